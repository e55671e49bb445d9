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
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
	"warren/verify/traffic"
)

// The random choices of a fault are derived from the seed of the run.
func TestFaultSeedsAreDerivedFromTheRunSeed(t *testing.T) {
	var seeds []uint64
	f := fakeFault("a", nil, nil)
	f.Inject = func(_ context.Context, _ *cluster.Cluster, target fault.Target) (*fault.Injection, error) {
		seeds = append(seeds, target.Seed)
		return new(fakeInjection).injection(), nil
	}
	seedsOf := func(seed uint64, names ...string) []uint64 {
		seeds = nil
		var scenarios []Scenario
		for _, name := range names {
			scenarios = append(scenarios, Scenario{Name: name, Steps: []Step{{Fault: f}, {Fault: f}}})
		}
		_, err := Suite{Runner: fastRunner(&fakeEnv{}), Dir: t.TempDir(),
			Run: report.Run{Seed: seed}}.RunAll(t.Context(),
			slices.Values(scenarios))
		require.NoError(t, err)
		return seeds
	}
	first := seedsOf(7, "a", "a-2")
	require.Len(t, first, 4)
	slices.Sort(first)
	assert.Len(t, slices.Compact(slices.Clone(first)), 4,
		"every step gets a distinct seed, even in a repeated scenario")
	// The seeds do not depend on the order of the scenarios.
	reordered := seedsOf(7, "a-2", "a")
	slices.Sort(reordered)
	assert.Equal(t, first, reordered)
	assert.NotContains(t, seedsOf(8, "b"), first[0])
}

// scenarioWithOutageLimit returns a scenario whose fault limits the pause in confirms to five seconds.
func scenarioWithOutageLimit() Scenario {
	f := fakeFault("limited", &fakeInjection{}, nil)
	// The key "" stands for all client paths together.
	f.Expect = checker.Expectation{MaxOutage: map[string]time.Duration{"": 5 * time.Second}}
	return Single(f, shortHold)
}

func TestMachineIsMeasuredBeforeTheFirstLimit(t *testing.T) {
	withoutLimits := Single(fakeFault("free", &fakeInjection{}, nil), shortHold)
	names := func(workload string, scenarios ...Scenario) (names []string) {
		for _, s := range WithCalibration(scenarios, workload) {
			names = append(names, s.Name)
		}
		return names
	}
	// "node-restarted" is the scenario that WithCalibration inserts to measure the machine's speed.
	assert.Equal(t, []string{"free", "node-restarted", "limited", "limited"},
		names("quorum", withoutLimits, scenarioWithOutageLimit(), scenarioWithOutageLimit()))
	assert.Equal(t, []string{"node-restarted", "plan"}, names("quorum", FromSchedule("plan", nil)))
	assert.Equal(t, []string{"free"}, names("quorum", withoutLimits), "no scenario depends on the speed")
	assert.Equal(t, []string{"limited"}, names("classic", scenarioWithOutageLimit()),
		"a classic queue has no limits")
}

// If a node takes twice as long to restart as on the reference machine, for which the limits are written,
// an outage may be twice as long. Here a restart takes 30 s instead of 15 s, so the limit of 5 s becomes 10
// s.
func TestLimitsScaleWithMeasuredSpeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scenarios := WithCalibration([]Scenario{scenarioWithOutageLimit()}, "quorum")
		slow := fakeFault("node-restarted", nil, nil)
		slow.Inject = func(context.Context, *cluster.Cluster, fault.Target) (*fault.Injection, error) {
			time.Sleep(30 * time.Second)
			return new(fakeInjection).injection(), nil
		}
		scenarios[0].Steps[0].Fault = slow
		run, err := Suite{Runner: fastRunner(&fakeEnv{}), Dir: t.TempDir()}.RunAll(t.Context(),
			slices.Values(scenarios))
		require.NoError(t, err)
		require.Equal(t, report.Passed, run.Status(), "%v", run.Scenarios[0].Failures())
		assert.Equal(t, 30*time.Second, run.Speed.Restart)
		assert.Contains(t, run.Scenarios[1].Guarantee, "confirms pause for no longer than 10s")
	})
}

func TestSpeedIsZeroIfTheNodeDoesNotComeBack(t *testing.T) {
	assert.Zero(t, measuredSpeed(history.History{}))
	assert.Zero(t, measuredSpeed(history.History{Faults: []history.FaultWindow{{Started: time.Second}}}))
}

func TestMachineIsMeasuredWithLightTraffic(t *testing.T) {
	overflow, err := traffic.FindWorkload("overflow")
	require.NoError(t, err)
	heavy := StackEnv{Traffic: traffic.Config{Paths: make([]traffic.Path, 7), Rate: 5000, Size: 1 << 20}}
	want := traffic.Config{Paths: make([]traffic.Path, 1), Rate: lightRate, Workload: traffic.DefaultWorkload()}
	assert.Equal(t, want, heavy.WithWorkload(overflow).withLightTraffic().Traffic)
}

func TestCheckMustPassBeforeTheFaultIsHealed(t *testing.T) {
	for passesAfter, want := range map[time.Duration]report.Status{
		time.Second: report.Passed, time.Hour: report.Failed,
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			injection := &fakeInjection{}
			f := fakeFault("checked", injection, nil)
			f.Check = func(context.Context, *cluster.Cluster, *fault.Injection) error {
				assert.Zero(t, injection.healCount)
				if time.Since(start) < passesAfter {
					return assert.AnError
				}
				return nil
			}
			result, _ := fastRunner(&fakeEnv{}).Run(t.Context(), Single(f, shortHold))
			assert.Equal(t, want, result.Status(), result.Error)
			assert.Equal(t, 1, injection.healCount)
		})
	}
}

func TestScenarioRefusesAProtectedStack(t *testing.T) {
	c, err := cluster.Open(topology.Outputs{ManagementURL: "http://127.0.0.1:1", Protected: true})
	require.NoError(t, err)
	defer c.Close()
	env := &fakeEnv{}
	runner := fastRunner(env)
	runner.Cluster = c
	result, _ := runner.Run(t.Context(), scenarioWithOutageLimit())
	assert.Contains(t, result.Error, "is protected")
	assert.Empty(t, env.calls)
}
