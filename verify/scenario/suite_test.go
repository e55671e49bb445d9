package scenario

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
)

// What is random about a fault follows from the seed of the run.
func TestFaultsDrawFromTheSeedOfTheRun(t *testing.T) {
	var seeds []uint64
	f := fakeFault("a", nil, nil)
	f.Inject = func(_ context.Context, _ *cluster.Cluster, target fault.Target) (*fault.Injection, error) {
		seeds = append(seeds, target.Seed)
		return new(fakeInjection).injection(), nil
	}
	play := func(seed uint64, names ...string) []uint64 {
		seeds = nil
		var scenarios []Scenario
		for _, name := range names {
			scenarios = append(scenarios, Scenario{Name: name, Steps: []Step{{Fault: f}, {Fault: f}}})
		}
		_, err := Suite{Runner: quick(&fakeRig{}), Dir: t.TempDir(), Run: report.Run{Seed: seed}}.Play(t.Context(),
			slices.Values(scenarios))
		require.NoError(t, err)
		return seeds
	}
	first := play(7, "a", "a-2")
	require.Len(t, first, 4)
	slices.Sort(first)
	assert.Len(t, slices.Compact(slices.Clone(first)), 4, "also in a scenario that repeats another")
	again := play(7, "a-2", "a")
	slices.Sort(again)
	assert.Equal(t, first, again)
	assert.NotContains(t, play(8, "b"), first[0])
}

// limited is a scenario of a fault under which nothing may be confirmed for five seconds at most.
func limited() Scenario {
	f := fakeFault("limited", &fakeInjection{}, nil)
	f.Expect = checker.Expectation{MaxOutage: map[string]time.Duration{"": 5 * time.Second}}
	return Single(f, hold)
}

func TestMachineIsMeasuredBeforeTheFirstLimit(t *testing.T) {
	free := Single(fakeFault("free", &fakeInjection{}, nil), hold)
	names := func(workload string, scenarios ...Scenario) (names []string) {
		for _, s := range Measured(scenarios, workload) {
			names = append(names, s.Name)
		}
		return names
	}
	assert.Equal(t, []string{"free", "node-restarted", "limited", "limited"},
		names("quorum", free, limited(), limited()))
	assert.Equal(t, []string{"node-restarted", "plan"}, names("quorum", Planned("plan", nil)))
	assert.Equal(t, []string{"free"}, names("quorum", free), "nothing follows from the speed")
	assert.Equal(t, []string{"limited"}, names("classic", limited()), "a classic queue has no limits")
}

// On a machine on which a node takes twice as long to restart, an outage may be twice as long.
func TestLimitsFollowFromTheMeasurement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scenarios := Measured([]Scenario{limited()}, "quorum")
		slow := fakeFault("node-restarted", nil, nil)
		slow.Inject = func(context.Context, *cluster.Cluster, fault.Target) (*fault.Injection, error) {
			time.Sleep(30 * time.Second)
			return new(fakeInjection).injection(), nil
		}
		scenarios[0].Steps[0].Fault = slow
		run, err := Suite{Runner: quick(&fakeRig{}), Dir: t.TempDir()}.Play(t.Context(), slices.Values(scenarios))
		require.NoError(t, err)
		require.Equal(t, report.Passed, run.Status(), "%v", run.Scenarios[0].Failures())
		assert.Equal(t, 30*time.Second, run.Speed.Restart)
		assert.Contains(t, run.Scenarios[1].Promise, "confirms pause for no longer than 10s")
	})
}

func TestNodeThatDoesNotComeBackMeasuresNothing(t *testing.T) {
	assert.Zero(t, speedOf(history.History{}))
	assert.Zero(t, speedOf(history.History{Faults: []history.FaultWindow{{Begun: time.Second}}}))
}
