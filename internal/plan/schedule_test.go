package plan_test

import (
	"flag"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"warren/internal/plan"
	"warren/test/model"
)

const (
	// schedulesVariable is the environment variable that sets the number of random schedules. A schedule is
	// one run of the simulated cluster in test/model.
	schedulesVariable = "WARREN_SCHEDULES"
	// defaultSchedules is the number of schedules if that variable is not set. That many schedules take a few
	// seconds.
	defaultSchedules = 300
	// mutantSchedules is the number of schedules within which the simulated cluster must catch a mutant, which
	// is a planner with one of its safety rules disabled.
	mutantSchedules = 5_000
)

// rapidChooser makes the choices of a schedule with rapid, which can shrink a failing schedule.
type rapidChooser struct{ t *rapid.T }

func (c rapidChooser) Choose(label string, n int) int {
	if n == 1 {
		return 0
	}
	return rapid.IntRange(0, n-1).Draw(c.t, label)
}

// checkSchedules runs a planner through random schedules, and fails at the first violation.
func checkSchedules(t rapid.TB, planner model.Planner, onResult func(model.Result)) {
	t.Helper()
	rapid.Check(t, func(t *rapid.T) {
		r := model.Run(rapidChooser{t}, planner)
		onResult(r)
		if r.Violation != "" {
			t.Fatalf("%s\n%s", r.Violation, r)
		}
	})
}

// onCommandLine returns the flags that were set on the command line. The result is computed once, before
// any test calls flag.Set, because flag.Visit cannot distinguish flags set by a test from flags on the
// command line.
var onCommandLine = sync.OnceValue(func() map[string]bool {
	given := map[string]bool{}
	flag.Visit(func(f *flag.Flag) { given[f.Name] = true })
	return given
})

// setFlag sets one of rapid's flags, unless it was set on the command line.
func setFlag(t rapid.TB, name, value string) {
	t.Helper()
	if !onCommandLine()[name] {
		require.NoError(t, flag.Set(name, value))
	}
}

// TestNoScheduleBreaksARule checks that no sequence of configuration changes, faults and interruptions
// breaks a rule. At the end of each schedule, either the cluster must match its configuration, or the
// planner must have refused to continue for a valid reason. The library rapid shrinks a failure to a short
// trace and prints its seed. Pass that seed with `-rapid.seed` to reproduce the failure.
func TestNoScheduleBreaksARule(t *testing.T) {
	schedules := defaultSchedules
	workers := 1
	if text, set := os.LookupEnv(schedulesVariable); set {
		n, err := strconv.Atoi(text)
		require.NoError(t, err, schedulesVariable)
		schedules = n
		workers = runtime.GOMAXPROCS(0)
		setFlag(t, "rapid.seed", "0") // Each worker gets a random seed.
		defer debug.SetGCPercent(debug.SetGCPercent(400))
	} else {
		setFlag(t, "rapid.seed", "1") // Every run uses the same schedules.
	}
	perWorker := (schedules + workers - 1) / workers
	setFlag(t, "rapid.checks", strconv.Itoa(perWorker))
	var mu sync.Mutex
	outcomes := map[string]int{}
	actionCounts := map[plan.Verb]int{}
	t.Run("schedules", func(t *testing.T) {
		for i := range workers {
			t.Run(strconv.Itoa(i+1), func(t *testing.T) {
				t.Parallel()
				checkSchedules(t, plan.Plan, func(r model.Result) {
					mu.Lock()
					defer mu.Unlock()
					outcomes[r.End]++
					for verb, n := range r.Actions {
						actionCounts[verb] += n
					}
				})
			})
		}
	})
	total := 0
	for _, n := range outcomes {
		total += n
	}
	if testing.Short() {
		schedules /= 5 // With -short, rapid runs a fifth of its checks. `make test FULL=1` runs all.
	}
	t.Logf("%d schedules ended: %v", total, outcomes)
	assert.GreaterOrEqual(t, total, schedules, "schedules that ran")
	t.Logf("actions: %v", actionCounts)
	assert.Greater(t, outcomes["done"], schedules/4, "too few schedules reached the desired state")
}
