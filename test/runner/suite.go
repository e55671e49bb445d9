package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gofrs/flock"

	"warren/internal/english"
	"warren/internal/progress"
)

// defaultWorkers is the default for --workers. Each test has a stack to itself, and two stacks saturate two
// cores.
const defaultWorkers = 2

// lockFile is locked during a run. It is relative to the repository.
const lockFile = ".warren/cluster-tests.lock"

// suiteOptions contains the flags of a run of the short tier or of the long suite.
type suiteOptions struct {
	// long selects the long suite, which includes the tests of the short tier and records its results.
	long bool
	// budget is the time within which the tests should finish. Zero means no limit.
	budget time.Duration
	// The tests are divided into shardCount parts, of which only the part with the number shard runs. The first
	// part has the number 1.
	shard, shardCount int
	// only selects tests by their ID.
	only *regexp.Regexp
	// since is the oldest git revision on which a recorded pass still counts in the long suite.
	since string
	// workers is the number of tests that run at the same time.
	workers int
}

func parseSuiteOptions(args []string) (suiteOptions, error) {
	options := suiteOptions{shard: 1, shardCount: 1, only: regexp.MustCompile("")}
	flags := flag.NewFlagSet("tools/cluster-tests", flag.ContinueOnError)
	flags.BoolVar(&options.long, "long", false, "run the long suite instead of the short tier")
	flags.DurationVar(&options.budget, "budget", 0, "start only the tests that should finish within this time")
	flags.StringVar(&options.since, "since", "HEAD",
		"with --long, skip the tests that have passed on this `COMMIT` or on a later commit")
	flags.IntVar(&options.workers, "workers", defaultWorkers, "run this many tests at the same time")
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
		return suiteOptions{}, fmt.Errorf("unexpected argument %s: select tests with --only", flags.Arg(0))
	}
	if options.workers < 1 {
		return suiteOptions{}, errors.New("--workers must be at least 1")
	}
	return options, nil
}

// suite runs the short tier or the long suite. It runs each test in its own process. The long suite saves
// each result immediately, so that the next run can continue with the tests that have not passed yet.
type suite struct {
	suiteOptions
	// tests contains all tests of the long suite, including those that the options do not select.
	tests []clusterTest
	// commit is the commit that the long suite is testing.
	commit string
	report progress.Func
	// runTest runs one test with additional environment variables. deploySharedStack returns the environment
	// variables that select a new stack, and a function that removes it. Unit tests replace both.
	runTest           func(ctx context.Context, test clusterTest, env []string) (result, error)
	deploySharedStack func(ctx context.Context) (env []string, remove func() error, err error)

	started time.Time
	// mu protects record while tests are running.
	mu     sync.Mutex
	record *record
}

// runSuite runs the short tier or the long suite, in the repository in the working directory.
func runSuite(ctx context.Context, tests []clusterTest, args []string) error {
	options, err := parseSuiteOptions(args)
	if err != nil {
		return err
	}
	tests = slices.DeleteFunc(slices.Clone(tests), func(t clusterTest) bool { return t.tier == tierManual })

	// Two runs in one repository would overwrite each other's results and logs.
	lock := flock.New(lockFile)
	isLocked, err := lock.TryLock()
	if err != nil {
		return err
	}
	if !isLocked {
		return errors.New("the cluster tests are already running in this repository")
	}
	defer lock.Close()

	record, err := loadRecord(".")
	if err != nil {
		return err
	}
	processes, err := newTestProcesses(!options.long)
	if err != nil {
		return err
	}
	defer os.RemoveAll(processes.binaryDir)

	s := &suite{
		suiteOptions: options, tests: tests, record: record, report: progress.To(os.Stdout),
		runTest: processes.run, deploySharedStack: deploySharedStack,
	}
	return s.run(ctx)
}

// run runs the pending tests. It returns an error unless every selected test has passed.
func (s *suite) run(ctx context.Context) error {
	// The results of the long suite never excuse a test from a run of the short tier.
	if s.long {
		if err := s.record.acceptSince(ctx, s.since); err != nil {
			return err
		}
		commit, err := checkedOutCommit(ctx, s.record.root)
		if err != nil {
			return err
		}
		s.commit = commit
	}
	s.started = time.Now()
	selected := s.selectTests()
	if len(selected) == 0 {
		return errors.New("no test matches --only and --shard")
	}
	pending := s.pendingTests(selected)
	s.report.Printf("%s to run, of %d. Their output goes to %s.", english.Plural(len(pending), "test"),
		len(selected), logDirectory)

	var alone, together []clusterTest
	for _, test := range pending {
		if test.runsAlone {
			alone = append(alone, test)
		} else {
			together = append(together, test)
		}
	}
	aloneErr := s.runConcurrently(ctx, alone, 1)
	togetherErr := s.runConcurrently(ctx, together, s.workers)

	s.report.Printf("Finished after %s.", time.Since(s.started).Round(time.Second))
	saveErr := s.save()
	return errors.Join(aloneErr, togetherErr, saveErr, s.checkAllPassed(selected))
}

// runConcurrently starts the tests in the given order, and runs at most limit of them at the same time.
func (s *suite) runConcurrently(ctx context.Context, tests []clusterTest, limit int) error {
	queue := make(chan clusterTest, len(tests))
	for _, test := range tests {
		queue <- test
	}
	close(queue)
	errs := make([]error, limit)
	var group sync.WaitGroup
	for i := range limit {
		group.Go(func() { errs[i] = s.work(ctx, queue) })
	}
	group.Wait()
	return errors.Join(errs...)
}

// selectTests applies --long, --shard and --only. A test's shard does not depend on earlier results, so that
// every machine divides the tests in the same way.
func (s *suite) selectTests() []clusterTest {
	var selected []clusterTest
	for i, test := range s.tests {
		inTier := s.long || test.tier == tierShort
		if inTier && i%s.shardCount == s.shard-1 && s.only.MatchString(test.id()) {
			selected = append(selected, test)
		}
	}
	return selected
}

// pendingTests returns the selected tests that have to run, in the order in which they should start. The
// tests that use a shared stack come last, so that a worker never has two stacks at once. Within both
// groups, the slowest tests come first, so that no core is idle while a slow test finishes the run.
func (s *suite) pendingTests(selected []clusterTest) []clusterTest {
	slowestFirst := slices.SortedStableFunc(slices.Values(selected), func(a, b clusterTest) int {
		return cmp.Compare(s.record.results[b.id()].Seconds, s.record.results[a.id()].Seconds)
	})
	var standalone, shared []clusterTest
	for _, test := range slowestFirst {
		switch {
		case s.record.hasPassed(test):
		case test.usesSharedStack:
			shared = append(shared, test)
		default:
			standalone = append(standalone, test)
		}
	}
	return append(standalone, shared...)
}

// fitsInBudget reports whether the test would finish within the budget if it took as long as the last time.
// A test that has never run fits as long as any time is left.
func (s *suite) fitsInBudget(test clusterTest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.budget == 0 || time.Since(s.started)+s.record.results[test.id()].duration() < s.budget
}

// nextTest returns the next test in the queue that fits in the budget, or false if there is none.
func (s *suite) nextTest(ctx context.Context, queue <-chan clusterTest) (clusterTest, bool) {
	for test := range queue {
		if ctx.Err() == nil && s.fitsInBudget(test) {
			return test, true
		}
	}
	return clusterTest{}, false
}

// work runs tests from the queue, one at a time. A test that fails does not cause an error, but a test that
// cannot be started or recorded does.
func (s *suite) work(ctx context.Context, queue <-chan clusterTest) error {
	for {
		test, ok := s.nextTest(ctx, queue)
		if !ok {
			return nil
		}
		var err error
		if test.usesSharedStack {
			err = s.runOnSharedStack(ctx, test, queue)
		} else {
			_, err = s.runAndRecord(ctx, test, nil)
		}
		if err != nil {
			return err
		}
	}
}

// runOnSharedStack deploys a stack, and uses it for a test and for the tests that follow in the queue. It
// returns after the first failure, which may have left the stack in a state that would fail the later tests.
func (s *suite) runOnSharedStack(
	ctx context.Context, test clusterTest, queue <-chan clusterTest,
) (err error) {
	s.report.Printf("deploying a shared stack")
	env, remove, err := s.deploySharedStack(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, remove()) }()

	for ok := true; ok; test, ok = s.nextTest(ctx, queue) {
		outcome, err := s.runAndRecord(ctx, test, env)
		if err != nil || outcome == failed {
			return err
		}
	}
	return nil
}

func (s *suite) runAndRecord(ctx context.Context, test clusterTest, env []string) (outcome, error) {
	s.report.Printf("started  %s", test.id())
	start := time.Now()
	result, err := s.runTest(ctx, test, env)
	if err != nil {
		return "", fmt.Errorf("running %s: %w", test.id(), err)
	}
	if ctx.Err() != nil {
		return "", context.Cause(ctx) // An interrupted test has no result.
	}
	result.Seconds = int(time.Since(start).Seconds())
	result.Commit = s.commit
	result.isCurrent = true

	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.checkUnchanged(ctx); err != nil {
		return "", fmt.Errorf("the result of %s is not recorded: %w", test.id(), err)
	}
	s.report.Printf("%-8s %s after %s", result.Outcome, test.id(), result.duration())
	for _, line := range result.logExcerpt {
		s.report.Printf("    %.300s", strings.ReplaceAll(line, "\t", "  "))
	}
	s.record.results[test.id()] = result
	return result.Outcome, s.save()
}

// checkUnchanged returns an error if the code has been edited since the long suite started. Tests are
// compiled from the working tree, so their results would be recorded for the wrong code.
func (s *suite) checkUnchanged(ctx context.Context) error {
	if !s.long {
		return nil
	}
	commit, err := checkedOutCommit(ctx, s.record.root)
	if err != nil {
		return err
	}
	if commit != s.commit {
		return fmt.Errorf("the checkout changed from %s to %s during the run", s.commit, commit)
	}
	return nil
}

// save saves the results of the long suite. The short tier runs reduced versions of some tests, so its
// results are not saved.
func (s *suite) save() error {
	if !s.long {
		return nil
	}
	return s.record.save(s.tests)
}

// checkAllPassed returns an error that lists the tests that have failed or were skipped, and counts the
// tests that have not run.
func (s *suite) checkAllPassed(tests []clusterTest) error {
	var problems []string
	notRun := 0
	for _, test := range tests {
		switch {
		case s.record.hasPassed(test):
		case s.record.results[test.id()].isCurrent:
			problems = append(problems,
				fmt.Sprintf("%s %s: see %s", test.id(), s.record.results[test.id()].Outcome, logFile(test)))
		default:
			notRun++
		}
	}
	if notRun > 0 {
		problems = append(problems,
			english.Plural(notRun, "test")+" did not run. The long suite continues with them if you run it again")
	}
	if len(problems) > 0 {
		return errors.New("not all tests have passed:\n  " + strings.Join(problems, "\n  "))
	}
	s.report.Printf("All selected tests have passed.")
	return nil
}
