package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"warren/internal/english"
	"warren/internal/progress"
	"warren/test/livestack"
)

const (
	// concurrentTests is the number of tests with their own stacks that run at the same time. Two stacks
	// saturate two cores.
	concurrentTests = 2
	// longTestTimeout limits one test in the long suite. It allows for the slowest test on a machine that is
	// three times slower than average.
	longTestTimeout = "3h"
	// logDirectory receives the output of each test in the long suite. It is relative to the repository.
	logDirectory = ".warren/test-logs"
)

// suiteOptions contains the flags that can follow --long.
type suiteOptions struct {
	// budget is the time within which the tests should finish. Zero means no limit.
	budget time.Duration
	// The tests are divided into shardCount parts, of which only the part with the number shard runs. The first
	// part has the number 1.
	shard, shardCount int
	// only selects tests by their ID.
	only *regexp.Regexp
	// rerun also selects the tests that have already passed on the current code.
	rerun bool
}

func parseSuiteOptions(args []string) (suiteOptions, error) {
	options := suiteOptions{shard: 1, shardCount: 1, only: regexp.MustCompile("")}
	flags := flag.NewFlagSet("tools/cluster-tests --long", flag.ContinueOnError)
	flags.DurationVar(&options.budget, "budget", 0, "start only the tests that should finish within this time")
	flags.BoolVar(&options.rerun, "rerun", false, "also run the tests that have passed on the current code")
	flags.Func("only", "run only the tests whose package or name matches this `REGEXP`",
		func(text string) error {
			var err error
			options.only, err = regexp.Compile(text)
			return err
		})
	flags.Func("shard", "run only one part of the tests, such as `2/8`", func(text string) error {
		_, err := fmt.Sscanf(text, "%d/%d", &options.shard, &options.shardCount)
		if err != nil || options.shard < 1 || options.shard > options.shardCount {
			return errors.New("expected a part and the number of parts, such as 2/8")
		}
		return nil
	})
	if err := flags.Parse(args); err != nil {
		return suiteOptions{}, err
	}
	if flags.NArg() > 0 {
		return suiteOptions{}, fmt.Errorf("--long does not accept the argument %s: select tests with --only",
			flags.Arg(0))
	}
	return options, nil
}

// suite runs the long suite. It runs each test in its own process, and records each result immediately, so
// that the next run can continue with the tests that have not passed yet.
type suite struct {
	suiteOptions
	// tests contains all tests of the suite, including those that the options do not select.
	tests  []clusterTest
	commit string
	report progress.Func
	// runTest runs one test with additional environment variables. withSharedStack deploys the shared stack
	// for the duration of a function. Unit tests replace both.
	runTest         func(ctx context.Context, test clusterTest, env []string) (result, error)
	withSharedStack func(ctx context.Context, use func(outputsFile string) error) error

	started time.Time
	// mu protects record while tests are running.
	mu     sync.Mutex
	record *record
}

// runLongSuite runs all tests except the manual tier, in the repository in the working directory.
func runLongSuite(ctx context.Context, tests []clusterTest, args []string) error {
	options, err := parseSuiteOptions(args)
	if err != nil {
		return err
	}
	tests = slices.DeleteFunc(slices.Clone(tests), func(t clusterTest) bool { return t.tier == tierManual })

	// Two runs in one repository would overwrite each other's results.
	lock, err := os.Open(filepath.Dir(resultsFile))
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return fmt.Errorf("the long suite is already running in this repository: %w", err)
	}

	record, err := loadRecord(ctx, ".", tests)
	if err != nil {
		return err
	}
	commit, err := git(ctx, ".", "describe", "--always", "--dirty", "--exclude=*")
	if err != nil {
		return err
	}
	s := &suite{
		suiteOptions: options, tests: tests, commit: commit, record: record, report: progress.To(os.Stdout),
		runTest: runAndLog, withSharedStack: livestack.WithSharedStack,
	}
	return s.run(ctx)
}

// run runs the pending tests. It returns an error unless every selected test has passed on the current code.
func (s *suite) run(ctx context.Context) error {
	s.started = time.Now()
	selected := s.selectTests()
	if len(selected) == 0 {
		return errors.New("no test matches --only and --shard")
	}
	standalone, shared := s.pendingTests(selected)
	s.report.Printf("%s to run, of %d. Their output goes to %s.",
		english.Plural(len(standalone)+len(shared), "test"), len(selected), logDirectory)

	standaloneErr := s.runTests(ctx, standalone, concurrentTests, nil)

	// The tests on the shared stack inject faults into it and measure pauses, so they run one at a time.
	var sharedErr error
	if ctx.Err() == nil && slices.ContainsFunc(shared, s.fitsInBudget) {
		sharedErr = s.withSharedStack(ctx, func(outputsFile string) error {
			return s.runTests(ctx, shared, 1, []string{livestack.OutputsVariable + "=" + outputsFile})
		})
	}

	saveErr := s.record.save(s.tests)
	return errors.Join(standaloneErr, sharedErr, saveErr, s.checkAllPassed(selected))
}

// selectTests applies --shard and --only. A test's shard does not depend on earlier results, so that every
// machine divides the tests in the same way.
func (s *suite) selectTests() []clusterTest {
	var selected []clusterTest
	for i, test := range s.tests {
		if i%s.shardCount == s.shard-1 && s.only.MatchString(test.id()) {
			selected = append(selected, test)
		}
	}
	return selected
}

// pendingTests returns the selected tests that have to run, divided by the kind of stack that they use. The
// slowest tests come first, so that no core is idle while a slow test finishes the run.
func (s *suite) pendingTests(selected []clusterTest) (standalone, shared []clusterTest) {
	slowestFirst := slices.SortedStableFunc(slices.Values(selected), func(a, b clusterTest) int {
		return cmp.Compare(s.record.results[b.id()].Seconds, s.record.results[a.id()].Seconds)
	})
	for _, test := range slowestFirst {
		if s.rerun {
			// Mark the result as outdated, so that the test does not count as passed unless it runs again.
			if last, ok := s.record.results[test.id()]; ok {
				last.Fingerprint = ""
				s.record.results[test.id()] = last
			}
		}
		switch {
		case s.record.hasPassed(test):
		case test.usesSharedStack:
			shared = append(shared, test)
		default:
			standalone = append(standalone, test)
		}
	}
	return standalone, shared
}

// fitsInBudget reports whether the test would finish within the budget if it took as long as the last time.
// A test that has never run fits as long as any time is left.
func (s *suite) fitsInBudget(test clusterTest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.budget == 0 || time.Since(s.started)+s.record.results[test.id()].duration() < s.budget
}

// runTests runs tests with the given number of workers. A test that fails does not cause an error, but a
// test that cannot be started or recorded does.
func (s *suite) runTests(ctx context.Context, tests []clusterTest, workers int, env []string) error {
	queue := make(chan clusterTest, len(tests))
	for _, test := range tests {
		queue <- test
	}
	close(queue)

	errs := make([]error, workers)
	var group sync.WaitGroup
	for worker := range workers {
		group.Go(func() {
			for test := range queue {
				if ctx.Err() == nil && s.fitsInBudget(test) {
					errs[worker] = errors.Join(errs[worker], s.runAndRecord(ctx, test, env))
				}
			}
		})
	}
	group.Wait()
	return errors.Join(errs...)
}

func (s *suite) runAndRecord(ctx context.Context, test clusterTest, env []string) error {
	s.report.Printf("started  %s", test.id())
	start := time.Now()
	result, err := s.runTest(ctx, test, env)
	if err != nil {
		return fmt.Errorf("running %s: %w", test.id(), err)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx) // An interrupted test has no result.
	}
	result.Seconds = int(time.Since(start).Seconds())
	result.Commit = s.commit
	result.Fingerprint = s.record.fingerprints[test.id()]

	// Each test compiles the working tree, so its result is only valid if that has not been edited.
	now, err := fingerprints(ctx, s.record.root, []clusterTest{test})
	if err != nil {
		return err
	}
	if now[test.id()] != result.Fingerprint {
		return fmt.Errorf("the result of %s is not recorded, because the code changed during the run", test.id())
	}
	s.report.Printf("%-8s %s after %s", result.Outcome, test.id(), result.duration())

	s.mu.Lock()
	defer s.mu.Unlock()
	s.record.results[test.id()] = result
	return s.record.save(s.tests)
}

// checkAllPassed returns an error that lists the tests that have failed or were skipped on the current code,
// and counts the tests that have not run.
func (s *suite) checkAllPassed(tests []clusterTest) error {
	var problems []string
	notRun := 0
	for _, test := range tests {
		switch {
		case s.record.hasPassed(test):
		case s.record.isCurrent(test):
			problems = append(problems,
				fmt.Sprintf("%s %s: see %s", test.id(), s.record.results[test.id()].Outcome, logFile(test)))
		default:
			notRun++
		}
	}
	if notRun > 0 {
		problems = append(problems,
			english.Plural(notRun, "test")+" did not run: run the suite again, without --rerun")
	}
	if len(problems) > 0 {
		return errors.New("not all tests have passed:\n  " + strings.Join(problems, "\n  "))
	}
	s.report.Printf("All selected tests have passed on the current code.")
	return nil
}

func logFile(test clusterTest) string { return filepath.Join(logDirectory, test.id()+".log") }

// runAndLog runs one test with `go test`, and writes its output to the test's log file.
func runAndLog(ctx context.Context, test clusterTest, env []string) (result, error) {
	if err := os.MkdirAll(filepath.Dir(logFile(test)), 0o755); err != nil {
		return result{}, err
	}
	log, err := os.Create(logFile(test))
	if err != nil {
		return result{}, err
	}
	defer log.Close()

	// With -parallel 1, a test whose subtests each deploy a stack has only one stack at a time.
	args := []string{test.pkg(), "-run", "^" + test.name + "$", "-v", "-parallel", "1",
		"-timeout", longTestTimeout}
	testErr := goTest(ctx, log, args, env...)

	output, err := os.ReadFile(logFile(test))
	if err != nil {
		return result{}, err
	}
	return result{Outcome: outcomeOf(test, output, testErr), SkippedSubtests: skippedSubtests(output)}, nil
}

// skippedSubtest matches the line with which `go test -v` reports a skipped subtest, and captures its name.
var skippedSubtest = regexp.MustCompile(`(?m)^ +--- SKIP: \w+/(\S+) `)

// skippedSubtests returns the names of the skipped subtests in the output of `go test -v`. Go reports a
// test as passed even if all of its subtests were skipped.
func skippedSubtests(output []byte) []string {
	var names []string
	for _, match := range skippedSubtest.FindAllSubmatch(output, -1) {
		names = append(names, string(match[1]))
	}
	return names
}

// outcomeOf determines the outcome of a test from the output and the error of `go test -v`. The exit status
// alone is not enough, because `go test` also succeeds if the test was skipped or was not found.
func outcomeOf(test clusterTest, output []byte, testErr error) outcome {
	switch {
	case testErr != nil:
		return failed
	case bytes.Contains(output, []byte("\n--- PASS: "+test.name+" (")):
		return passed
	default:
		return skipped
	}
}
