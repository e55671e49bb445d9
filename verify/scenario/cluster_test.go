//go:build cluster

package scenario

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
	"warren/verify/traffic"
)

// newStackEnv returns an environment, which sets up the queue and the traffic for a scenario. It uses a
// quorum queue, and publishes on every path (every way in which clients can connect). At twice the rate,
// two stacks saturate two cores, and a node then takes minutes to boot.
func newStackEnv(c *cluster.Cluster) StackEnv {
	return StackEnv{
		Cluster: c,
		Queue:   traffic.Queue{Type: "quorum"},
		Traffic: traffic.Config{Paths: traffic.Paths(c.Outputs()), Rate: 50, Size: 256},
	}
}

// busyMachineLimits returns generous time limits for a machine that is running other tests at the same
// time. The tests in this file check what happens to messages, not how fast a node boots.
func busyMachineLimits() Limits {
	limits := DefaultLimits()
	limits.Healthy, limits.Flow = 6*time.Minute, time.Minute
	return limits
}

// runOnCluster runs a scenario. If WARREN_TEST_REPORT is set, it saves the report in that directory.
func runOnCluster(
	t *testing.T, env StackEnv, s Scenario, limits Limits,
) (report.Scenario, history.History) {
	t.Helper()
	require.NoError(t, env.Sweep(t.Context()))
	runner := Runner{Cluster: env.Cluster, Env: env, Limits: limits, Progress: func(p Progress) {
		if p.PhaseChanged {
			t.Logf("%5.1f s: %s", p.Elapsed.Seconds(), p.Phase)
		}
	}}
	result, h := runner.Run(t.Context(), s)
	t.Logf("%s%s", result.Status(), result.Summary())
	if dir := os.Getenv("WARREN_TEST_REPORT"); dir != "" {
		dir = filepath.Join(dir, t.Name())
		run := NewRun(env, 0)
		run.Scenarios, run.Duration = []report.Scenario{result}, result.Duration
		require.NoError(t, report.Write(dir, run))
		require.NoError(t, h.Save(filepath.Join(dir, "history.jsonl.gz")))
	}
	return result, h
}

// These faults complement those that verify.Run injects by default.
//
//cluster:long
//cluster:shared
func TestShortSelectionPasses(t *testing.T) {
	c := livetest.Open(t)
	faults, err := Select(fault.All(), []string{"pair-partitioned", "all-nodes-killed", "memory-alarm"})
	require.NoError(t, err)
	env := newStackEnv(c)
	dir := filepath.Join(cmp.Or(os.Getenv("WARREN_TEST_REPORT"), t.TempDir()), t.Name())
	suite := Suite{
		Runner: Runner{Cluster: c, Env: env, Limits: busyMachineLimits()}, Run: NewRun(env, 0), Dir: dir,
		Before: env.Sweep,
		Done:   func(s report.Scenario) { t.Logf("%s: %s%s", s.Name, s.Status(), s.Summary()) },
	}
	// A hold time of 0 keeps each fault in effect for its default duration.
	run, err := suite.RunAll(t.Context(),
		slices.Values(WithCalibration(OnePerFault(faults, 0), topology.QuorumQueue)))
	require.NoError(t, err)
	t.Log(run.SpeedNote())
	// WithCalibration adds a first scenario that measures the speed of the machine.
	require.Len(t, run.Scenarios, len(faults)+1)
	for _, result := range run.Scenarios {
		t.Run(result.Name, func(t *testing.T) {
			require.Equal(t, report.Passed, result.Status(), "%v", result.Failures())
			assert.Zero(t, result.Verdict.Lost.Count)
			assert.Zero(t, result.Verdict.Unexpected.Count)
			if result.Name != fault.Restart().Name { // The machine is measured with light traffic.
				assert.Greater(t, result.Verdict.Confirmed, 1000)
			}
			assert.NotZero(t, result.Recovery)
			h, err := history.Load(filepath.Join(dir, result.HistoryFile))
			require.NoError(t, err)
			// Count the stored messages, which wait in a separate queue until the end of the run.
			stored := 0
			for _, p := range h.Publishes {
				if p.Path == history.Stored && p.Outcome == history.Confirmed {
					stored++
				}
			}
			assert.Greater(t, stored, 100, "the cluster must have held messages that it could lose")
		})
	}
}

// TestFaultyDisksUnderTraffic covers the faults that fill a disk. This test has a stack of its own, because
// other tests could have used up the repair budget of a shared stack.
//
//cluster:long
func TestClusterRepairsItself(t *testing.T) {
	env := newStackEnv(livetest.Connect(t, livestack.New(t, map[string]any{}).MustUp()))
	env.Traffic.Rate = lightRate
	for _, f := range fault.Standard() {
		if f.Expect.RepairedWithin == 0 {
			continue
		}
		t.Run(f.Name, func(t *testing.T) {
			result, _ := runOnCluster(t, env, Single(f, 0), busyMachineLimits())
			require.Equal(t, report.Passed, result.Status(), "%v", result.Failures())
			assert.Len(t, result.Outages, 1)
			assert.Positive(t, result.Repairs)
		})
	}
}

// Every workload must meet its guarantee when the leader of its queue is killed.
//
//cluster:long
//cluster:shared
func TestWorkloads(t *testing.T) {
	c := livetest.Open(t)
	faults, err := Select(fault.All(), []string{"leader-killed"})
	require.NoError(t, err)
	faults[0].Expect = checker.Expectation{} // Do not limit the outage.
	for _, w := range traffic.Workloads() {
		t.Run(w.Name, func(t *testing.T) {
			if err := w.CheckSupported(c.Outputs().RabbitMQSeries); err != nil {
				t.Skip(err)
			}
			env := newStackEnv(c).WithWorkload(w)
			env.Traffic.Rate = 20
			limits := busyMachineLimits()
			limits.Drain = 30 * time.Second
			result, h := runOnCluster(t, env, Single(faults[0], 0), limits)
			v := result.Verdict
			t.Logf("%d confirmed, %d lost, %d nacked, %d recovered, %d delivered %d times; no confirm for %s, no "+
				"delivery for %s", v.Confirmed, v.Lost.Count, v.Nacked, v.Recovered.Count, v.Delivered, v.Deliveries,
				v.Overall.Confirms.Longest.Length(), v.Overall.Deliveries.Longest.Length())
			assert.Equal(t, w.Name, h.Workload)
			assert.Equal(t, report.Passed, result.Status(), "%v", result.Failures())
		})
	}
}

// This test injects a fault while each node is limited to a quarter of a CPU, so that clients time out on
// calls that the broker answers later. WARREN_TEST_REPEAT sets the number of repetitions, which is 1 by
// default.
//
//cluster:shared
func TestStarvedClusterLosesNothing(t *testing.T) {
	c := livetest.Open(t)
	repeat, err := strconv.Atoi(cmp.Or(os.Getenv("WARREN_TEST_REPEAT"), "1"))
	require.NoError(t, err)
	faults, err := Select(fault.All(), []string{"load-balancer-killed"})
	require.NoError(t, err)
	faults[0].Expect = checker.Expectation{} // Do not limit the outage.
	var containers []string
	for _, node := range c.Nodes() {
		containers = append(containers, node.Container)
	}
	starved, err := fault.ThrottleContainers(t.Context(), c, "starved", containers, 0.25)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, starved.Heal(context.Background())) })
	for n := range repeat {
		t.Run(strconv.Itoa(n), func(t *testing.T) {
			result, _ := runOnCluster(t, newStackEnv(c), Single(faults[0], 0), busyMachineLimits())
			require.Equal(t, report.Passed, result.Status(), "%v", result.Failures())
		})
	}
}

// messageStoreLostFault returns a fault that kills the node of a classic queue and deletes its messages on
// disk, as if the disk had been replaced.
func messageStoreLostFault() fault.Fault {
	return fault.Fault{
		Name: "message-store-lost",
		Description: "The node of the queue is killed and its message store deleted; then the node is " +
			"started again.",
		Requires: func(*cluster.Cluster) error { return nil },
		Inject: func(ctx context.Context, c *cluster.Cluster, target fault.Target) (*fault.Injection, error) {
			node, err := c.Leader(ctx, target.VHost, target.Queue)
			if err != nil {
				return nil, err
			}
			return livetest.LoseMessageStore(ctx, c, fault.Target{Node: node})
		},
	}
}

// This test and the next one lose messages on purpose, to show that the checker detects the loss.
//
//cluster:shared
func TestClassicQueueWhoseDiskIsLostLosesMessages(t *testing.T) {
	c := livetest.Open(t)
	env := newStackEnv(c)
	env.Queue = traffic.Queue{Type: "classic", Node: c.Nodes()[1].NodeName}
	limits := busyMachineLimits()
	limits.Drain = 5 * time.Second
	result, _ := runOnCluster(t, env, Single(messageStoreLostFault(), 5*time.Second), limits)

	require.Empty(t, result.Error)
	requireLost(t, result)
}

//cluster:long
//cluster:shared
func TestProducerWithoutConfirmsLosesMessages(t *testing.T) {
	c := livetest.Open(t)
	env := newStackEnv(c)
	env.Traffic.Unconfirmed = true
	env.Traffic.Rate = 250 // More messages in flight means more are lost.
	limits := busyMachineLimits()
	limits.Drain = 5 * time.Second
	faults, err := Select(fault.All(), []string{"all-nodes-killed"})
	require.NoError(t, err)
	faults[0].Expect = checker.Expectation{} // Without confirms, sending succeeds even without a quorum.
	result, _ := runOnCluster(t, env, Single(faults[0], 0), limits)

	require.Empty(t, result.Error)
	requireLost(t, result)
}

// requireLost requires that the scenario failed because of lost messages, and that the result lists them.
func requireLost(t *testing.T, result report.Scenario) {
	t.Helper()
	require.Equal(t, report.Failed, result.Status())
	v := result.Verdict
	require.Positive(t, v.Lost.Count)
	require.NotEmpty(t, v.Lost.IDs)
	require.Len(t, v.Violations, 1)
	assert.Equal(t, checker.Lost, v.Violations[0].Kind)
	assert.Equal(t, v.Lost.IDs, v.Violations[0].Messages.IDs)
	t.Logf("%s First lost message: %s", v.Violations[0].Text, v.Lost.IDs[0])
}

//cluster:shared
func TestFaultWithoutEffectIsAnErrorOnTheCluster(t *testing.T) {
	c := livetest.Open(t)
	ineffective := fault.Fault{Name: "ineffective", Requires: func(*cluster.Cluster) error { return nil },
		Inject: func(context.Context, *cluster.Cluster, fault.Target) (*fault.Injection, error) {
			return nil, errors.New("rabbit1 still reaches rabbit2")
		}}
	result, _ := runOnCluster(t, newStackEnv(c), Single(ineffective, time.Second), busyMachineLimits())
	require.Equal(t, report.Failed, result.Status())
	assert.Contains(t, result.Error, "rabbit1 still reaches rabbit2")
}

// An interrupted scenario heals its fault. That must also work if the interrupt arrives while the Docker
// engine is stopping a node, because the engine goes on stopping the node after the request is canceled.
//
//cluster:long
//cluster:shared
func TestInterruptedScenarioLeavesAHealthyCluster(t *testing.T) {
	c := livetest.Open(t)
	// Each entry names a fault, and the phase of its scenario in which the interrupt arrives.
	for name, phase := range map[string]string{"pair-partitioned": "hold", "rolling-restart": "inject"} {
		t.Run(name, func(t *testing.T) {
			faults, err := Select(fault.All(), []string{name})
			require.NoError(t, err)
			ctx, interrupt := context.WithCancelCause(t.Context())
			runner := Runner{Cluster: c, Env: newStackEnv(c), Limits: busyMachineLimits(),
				Progress: func(p Progress) {
					if p.Phase == phase && !p.PhaseChanged { // Skip the report that announces the phase.
						interrupt(errors.New("the user pressed Ctrl-C"))
					}
				}}
			result, _ := runner.Run(ctx, Single(faults[0], time.Hour))
			assert.Contains(t, result.Error, "the user pressed Ctrl-C")
			leftovers, err := fault.Leftovers(t.Context(), c)
			require.NoError(t, err)
			assert.Empty(t, leftovers)
			for _, node := range c.Nodes() {
				state, err := c.State(t.Context(), node.Container)
				require.NoError(t, err)
				assert.EqualValues(t, "running", state, node.Name)
			}
			livetest.WaitHealthy(t, c)
		})
	}
}
