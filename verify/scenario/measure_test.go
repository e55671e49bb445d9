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
		slow.Inject = func(context.Context, *cluster.Cluster, fault.Target) (fault.Injection, error) {
			time.Sleep(30 * time.Second)
			return &fakeInjection{}, nil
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
