package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/testimage"
)

// fakeRepository is a git repository with the files of sampleTests, whose tests are simulated.
type fakeRepository struct {
	t    *testing.T
	root string
	// tests is a copy of sampleTests that a test may change.
	tests []clusterTest
	// outcomes contains the outcomes of the tests that do not pass, by name.
	outcomes map[string]outcome
	// onRun, if set, is called while a test is running.
	onRun func(clusterTest)
	// stackOf maps the name of each test to the environment variable of the shared stack that it has used.
	stackOf map[string]string
}

func newFakeRepository(t *testing.T) *fakeRepository {
	t.Setenv(testimage.Variable, "")
	r := &fakeRepository{t: t, root: t.TempDir(), tests: slices.Clone(sampleTests), stackOf: map[string]string{}}
	_, err := git(t.Context(), r.root, "init", "--quiet")
	require.NoError(t, err)
	for _, file := range []string{"infra/up.go", "test/helper.go"} {
		r.write(file, "first version")
	}
	r.write(".gitignore", ".warren\n")
	for _, test := range sampleTests {
		r.write(test.file, "first version")
	}
	r.commit()
	return r
}

// commit commits all files, and returns the hash of the commit.
func (r *fakeRepository) commit() string {
	_, err := git(r.t.Context(), r.root, "add", ".")
	require.NoError(r.t, err)
	_, err = git(r.t.Context(), r.root, "-c", "user.name=Test", "-c", "user.email=test@example.com",
		"-c", "commit.gpgSign=false", "commit", "--quiet", "--allow-empty", "--no-gpg-sign", "--no-verify",
		"--message", "A change")
	require.NoError(r.t, err)
	hash, err := checkedOutCommit(r.t.Context(), r.root)
	require.NoError(r.t, err)
	return hash
}

func (r *fakeRepository) write(file, contents string) {
	path := filepath.Join(r.root, file)
	require.NoError(r.t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(r.t, os.WriteFile(path, []byte(contents), 0o644))
}

// runSuite runs the long suite with the given flags, and returns the names of the tests that it started.
func (r *fakeRepository) runSuite(ctx context.Context, args ...string) ([]string, error) {
	return r.run(ctx, append(args, "--long")...)
}

// run is like runSuite, but runs the short tier unless the flags contain --long.
func (r *fakeRepository) run(ctx context.Context, args ...string) ([]string, error) {
	options, err := parseSuiteOptions(args)
	require.NoError(r.t, err)
	record, err := loadRecord(r.root)
	require.NoError(r.t, err)

	var mu sync.Mutex
	var started []string
	s := &suite{suiteOptions: options, tests: r.tests, record: record}
	var deployed, removed atomic.Int32
	s.deploySharedStack = func(context.Context) ([]string, func() error, error) {
		remove := func() error {
			removed.Add(1)
			return nil
		}
		return []string{fmt.Sprint("STACK=", deployed.Add(1))}, remove, nil
	}
	s.runTest = func(_ context.Context, test clusterTest, env []string) (result, error) {
		assert.Equal(r.t, test.usesSharedStack, len(env) > 0, "%s must get the shared stack only if it asks for it",
			test.name)
		mu.Lock()
		started = append(started, test.name)
		r.stackOf[test.name] = strings.Join(env, " ")
		mu.Unlock()
		if r.onRun != nil {
			r.onRun(test)
		}
		if outcome, ok := r.outcomes[test.name]; ok {
			return result{Outcome: outcome}, nil
		}
		return result{Outcome: passed}, nil
	}
	err = s.run(ctx)
	assert.Equal(r.t, deployed.Load(), removed.Load(), "every shared stack must be removed")
	return started, err
}

func TestASecondRunContinuesWithTheTestsThatHaveNotPassed(t *testing.T) {
	r := newFakeRepository(t)
	r.outcomes = map[string]outcome{"TestUp": failed, "TestKill": skipped}
	started, err := r.runSuite(t.Context())
	assert.Len(t, started, 4, "a failure must not stop the other tests")
	assert.ErrorContains(t, err, "infra/TestUp failed: see .warren/test-logs/infra/TestUp.log")
	assert.ErrorContains(t, err, "verify/fault/TestKill skipped")

	r.outcomes = nil
	started, err = r.runSuite(t.Context())
	require.NoError(t, err)
	assert.ElementsMatch(t, []string{"TestUp", "TestKill"}, started)
}

func TestAPassCountsOnlyForItsImage(t *testing.T) {
	r := newFakeRepository(t)
	for _, run := range []struct {
		image     string
		wantTests int
	}{{"rabbitmq:4.3.9", 4}, {"", 4}, {"rabbitmq:4.4.2", 4}, {"rabbitmq:4.3.9", 0}, {"", 0}} {
		t.Setenv(testimage.Variable, run.image)
		started, err := r.runSuite(t.Context())
		require.NoError(t, err)
		assert.Len(t, started, run.wantTests, "%+v", run)
	}
}

func TestAPassCountsOnlySinceTheGivenCommit(t *testing.T) {
	r := newFakeRepository(t)
	first := r.commit()
	_, err := r.runSuite(t.Context())
	require.NoError(t, err)

	fix := r.commit()
	started, err := r.runSuite(t.Context(), "--only", "TestUp")
	require.NoError(t, err)
	assert.Equal(t, []string{"TestUp"}, started, "by default, only a pass on HEAD counts")
	record, err := loadRecord(r.root)
	require.NoError(t, err)
	assert.Equal(t, fix, record.results["infra/TestUp"].Commit)
	assert.Equal(t, first, record.results["infra/TestScale"].Commit)

	r.commit()
	started, err = r.runSuite(t.Context(), "--since", first)
	require.NoError(t, err)
	assert.Empty(t, started)

	started, err = r.runSuite(t.Context(), "--since", fix)
	require.NoError(t, err)
	assert.ElementsMatch(t, []string{"TestScale", "TestKill", "TestPublish"}, started)

	_, err = r.runSuite(t.Context(), "--since", "misspelled")
	assert.ErrorContains(t, err, "is not a commit")
}

func TestOnlyTheLongSuiteRefusesUncommittedChanges(t *testing.T) {
	r := newFakeRepository(t)
	r.write("infra/new.go", "first version")

	started, err := r.runSuite(t.Context())
	assert.Empty(t, started)
	assert.ErrorContains(t, err, "infra/new.go")

	_, err = r.run(t.Context())
	assert.NoError(t, err)
}

func TestTheBudgetLimitsWhichTestsStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFakeRepository(t)
		r.onRun = func(clusterTest) { time.Sleep(time.Hour) }

		// The two standalone tests run in the first hour. They have no recorded durations yet, so they start
		// although the budget is only half an hour.
		started, err := r.runSuite(t.Context(), "--budget", "30m")
		assert.ElementsMatch(t, []string{"TestUp", "TestScale"}, started)
		assert.ErrorContains(t, err, "2 tests did not run")

		// Now TestUp is known to take an hour. It does not fit, and its earlier pass must not count.
		r.commit()
		started, err = r.runSuite(t.Context(), "--budget", "30m", "--only", "TestUp")
		assert.Empty(t, started)
		assert.ErrorContains(t, err, "1 test did not run")
	})
}

func TestATestCanHaveTheMachineToItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFakeRepository(t)
		r.tests[1].runsAlone = true
		var running atomic.Int32
		r.onRun = func(test clusterTest) {
			running.Add(1)
			defer running.Add(-1)
			time.Sleep(time.Minute)
			if test.runsAlone {
				assert.EqualValues(t, 1, running.Load())
			}
			time.Sleep(time.Minute)
		}

		start := time.Now()
		_, err := r.runSuite(t.Context())
		require.NoError(t, err)
		assert.Equal(t, 6*time.Minute, time.Since(start), "the other three tests run two at a time")
	})
}

func TestWorkersLimitsHowManyTestsRunAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFakeRepository(t)
		r.onRun = func(clusterTest) { time.Sleep(time.Minute) }

		start := time.Now()
		_, err := r.runSuite(t.Context(), "--workers", "1")
		require.NoError(t, err)
		assert.Equal(t, 4*time.Minute, time.Since(start), "the four tests run one after another")
	})

	_, err := parseSuiteOptions([]string{"--workers", "0"})
	assert.ErrorContains(t, err, "at least 1")
}

func TestShardsCoverEveryTestOnce(t *testing.T) {
	r := newFakeRepository(t)
	var all []string
	for _, shard := range []string{"1/3", "2/3", "3/3"} {
		r.commit()
		started, err := r.runSuite(t.Context(), "--shard", shard)
		require.NoError(t, err)
		all = append(all, started...)
	}
	assert.ElementsMatch(t, []string{"TestUp", "TestScale", "TestKill", "TestPublish"}, all)

	_, err := r.runSuite(t.Context(), "--only", "TestMisspelled")
	assert.ErrorContains(t, err, "no test matches")
}

func TestAnInterruptedTestHasNoResult(t *testing.T) {
	r := newFakeRepository(t)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	r.onRun = func(clusterTest) { interrupt() }

	_, err := r.runSuite(ctx)
	assert.ErrorContains(t, err, "4 tests did not run")
}

func TestAResultIsDiscardedIfTheCodeChangesDuringTheRun(t *testing.T) {
	r := newFakeRepository(t)
	r.onRun = func(clusterTest) { r.commit() }

	_, err := r.runSuite(t.Context(), "--only", "TestUp")
	assert.ErrorContains(t, err, "the result of infra/TestUp is not recorded")
	assert.ErrorContains(t, err, "1 test did not run")
}

func TestTheShortTierIgnoresAndKeepsTheRecordedResults(t *testing.T) {
	r := newFakeRepository(t)
	_, err := r.runSuite(t.Context())
	require.NoError(t, err)

	r.outcomes = map[string]outcome{"TestUp": failed}
	started, err := r.run(t.Context())
	assert.ElementsMatch(t, []string{"TestUp", "TestPublish"}, started)
	assert.ErrorContains(t, err, "infra/TestUp failed")

	started, err = r.runSuite(t.Context())
	require.NoError(t, err)
	assert.Empty(t, started)
}

func TestASharedStackIsReusedUnlessATestHasFailedOnIt(t *testing.T) {
	for _, first := range []outcome{passed, failed} {
		synctest.Test(t, func(t *testing.T) {
			r := newFakeRepository(t)
			r.outcomes = map[string]outcome{"TestKill": first}
			// Keep one worker busy, so that the other worker runs both shared tests.
			r.onRun = func(test clusterTest) {
				if test.name == "TestUp" {
					time.Sleep(time.Hour)
				}
			}
			started, _ := r.runSuite(t.Context()) // The error depends on the first outcome.
			require.Len(t, started, 4)
			assert.Equal(t, first == passed, r.stackOf["TestKill"] == r.stackOf["TestPublish"])
		})
	}
}

func TestTheExcerptContainsTheFirstFailureAndTheEnd(t *testing.T) {
	noise := strings.Repeat("a log line\n", 500)
	lines := excerpt([]byte(noise + "Error Trace: up_test.go:1\n" + noise + "--- FAIL: TestUp\n"))
	assert.Equal(t, "Error Trace: up_test.go:1", lines[0])
	assert.Equal(t, "--- FAIL: TestUp", lines[len(lines)-1])
	assert.Less(t, len(lines), 500)
}

func TestOnlyAnExplicitPassCounts(t *testing.T) {
	test := clusterTest{name: "TestUp"}
	const pass = "=== RUN   TestUp\n--- PASS: TestUp (1.00s)\nPASS\n"
	assert.Equal(t, passed, outcomeOf(test, []byte(pass), nil))
	assert.Equal(t, failed, outcomeOf(test, []byte(pass), errors.New("a goroutine leaked")))
	assert.Equal(t, skipped, outcomeOf(test, []byte("=== RUN   TestUp\n--- SKIP: TestUp (0.00s)\nPASS\n"), nil))
	assert.Equal(t, skipped, outcomeOf(test, []byte(pass+"    --- SKIP: TestUp/ram-node (0.00s)\n"), nil))
	assert.Equal(t, skipped, outcomeOf(test, []byte("testing: warning: no tests to run\nPASS\n"), nil))
}
