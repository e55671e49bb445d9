//go:build cluster

package scenario

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/livetest"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/report"
	"warren/verify/traffic"
)

// Each case introduces a deliberate bug that loses messages. The loss must be found under a plan of three
// overlapping faults. The plan must then be shrunk to the one fault that triggers the loss, which the suite
// does by rerunning subsets of the plan. The plans are short and start with that fault, so that shrinking
// needs few runs.
//
// The first case publishes more than a thousand messages per second. Next to this test, a rolling restart in
// another test took five times as long as usual, and exceeded its limit for gaps in confirms.
//
//cluster:long
//cluster:shared
//cluster:alone
func TestSeededBugsAreFoundAndShrunk(t *testing.T) {
	c := livetest.Open(t)
	victim, other := c.Nodes()[1], c.Nodes()[2]
	scheduleWith := func(trigger string) Schedule {
		const s = time.Second
		return Schedule{
			{Fault: trigger, Node: victim.Name, From: 0, To: 3 * s},
			{Fault: "packets-duplicated", From: s, To: 4 * s},
			{Fault: "node-cpu-throttled", Node: other.Name, From: s, To: 4 * s},
		}
	}
	for name, bug := range map[string]struct {
		// seed introduces the bug into the StackEnv, which configures the queue and the traffic.
		seed func(*StackEnv)
		// trigger is the name of the fault that makes the bug lose messages.
		trigger string
	}{
		"a producer that does not wait for confirms": {func(r *StackEnv) {
			r.Traffic.Unconfirmed, r.Traffic.Rate = true, 400 // More messages in flight means more are lost.
		}, "node-killed"},
		"a consumer that acknowledges early": {func(r *StackEnv) { r.Traffic.EarlyAck = true },
			"node-killed"},
		"a volume that was swapped": {func(r *StackEnv) {
			r.Queue.Type, r.Traffic.Rate = topology.ClassicQueue, 20
		}, "volume-swapped"},
	} {
		t.Run(name, func(t *testing.T) {
			env := StackEnv{
				Cluster: c,
				Queue:   traffic.Queue{Type: topology.QuorumQueue, Node: victim.NodeName},
				Traffic: traffic.Config{Paths: traffic.Paths(c.Outputs()), Rate: 100, Size: 256},
			}
			bug.seed(&env)
			require.NoError(t, env.Sweep(t.Context()))
			limits := DefaultLimits()
			limits.WarmUp, limits.CoolDown, limits.Drain = time.Second, time.Second, 5*time.Second
			planned := FromSchedule("seeded", scheduleWith(bug.trigger))
			planned.Plan.Find = findWithVolumeSwap
			dir := t.TempDir()
			if reports := os.Getenv("WARREN_TEST_REPORT"); reports != "" {
				dir = filepath.Join(reports, t.Name())
			}
			suite := Suite{
				Runner: Runner{Cluster: c, Env: env, Limits: limits}, Dir: dir, Shrink: true,
				Done: func(s report.Scenario) {
					t.Logf("%s: %s%s, in %s", s.Description, s.Status(), s.Summary(), s.Duration.Round(time.Second))
				},
			}
			run, err := suite.RunAll(t.Context(), slices.Values([]Scenario{planned}))
			require.NoError(t, err)
			result := run.Scenarios[0]
			require.Equal(t, report.Failed, result.Status())
			require.Empty(t, result.Error)
			assert.Equal(t, checker.Lost, result.Verdict.Violations[0].Kind)
			t.Log(result.MinimalFailure)
			assert.Contains(t, result.MinimalFailure, "1 of 3 faults still fail")
			assert.Contains(t, result.MinimalFailure, bug.trigger)
		})
	}
}

// Two rounds with different workloads lose no messages, and the memory of every process is sampled in both.
//
//cluster:long
//cluster:shared
func TestRoundsLoseNothing(t *testing.T) {
	c := livetest.Open(t)
	var workloads []traffic.Workload
	for _, name := range []string{"quorum", "stream"} {
		w, err := traffic.FindWorkload(name)
		require.NoError(t, err)
		workloads = append(workloads, w)
	}
	env := newStackEnv(c)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	completed := 0
	run, err := Soak(ctx, SoakConfig{
		Env: env, Workloads: workloads, Duration: time.Hour, Round: 20 * time.Second, Seed: 7, MaxImpaired: 1,
		Suite: Suite{
			Runner: Runner{Cluster: c, Env: env, Limits: DefaultLimits()},
			Run:    NewRun(env, 7), Dir: t.TempDir(), Before: env.Sweep,
			Done: func(s report.Scenario) {
				t.Logf("%s: %s%s, in %s", s.Name, s.Status(), s.Summary(), s.Duration.Round(time.Second))
				completed++
				// Stop after the scenario that measures the machine's speed, and one round for each workload.
				if completed == 1+len(workloads) {
					cancel()
				}
			},
		},
	})
	require.Len(t, run.Scenarios, 1+len(workloads))
	assert.NotZero(t, run.Speed, "the first scenario measures the machine")
	for i, s := range run.Scenarios[1:] {
		assert.Contains(t, s.Name, workloads[i].Name)
		assert.Equal(t, report.Passed, s.Status(), "%v", s.Failures())
		assert.Zero(t, s.Verdict.Lost.Count)
		assert.Greater(t, s.Verdict.Confirmed, 1000)
	}
	require.ErrorIs(t, err, context.Canceled, "the soak test runs until it is canceled")

	require.Len(t, run.Memory, len(c.Nodes())+2, "the nodes, the load balancer and this process")
	secondRoundStart := run.Scenarios[2].Started.Sub(run.Started)
	for _, m := range run.Memory {
		require.NotEmpty(t, m.Samples, m.Name)
		assert.Less(t, m.Samples[0].At, secondRoundStart, m.Name)
		assert.Greater(t, m.Samples[len(m.Samples)-1].At, secondRoundStart, m.Name)
	}
	assert.Empty(t, run.Problems)
}

// findWithVolumeSwap is like fault.Find, but also knows the fault "volume-swapped". That fault restarts a
// node without its message store for classic queues, as if its volume had been swapped for an empty one.
func findWithVolumeSwap(name string) (fault.Fault, error) {
	if name != "volume-swapped" {
		return fault.Find(name)
	}
	return fault.Fault{Inject: livetest.LoseMessageStore}, nil
}
