//go:build cluster

package hosts

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/parallel"
	"warren/internal/wait"
	"warren/lab/hosts"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/fault"
)

// stopGrace is the grace period that an operator would pass to `docker stop --time`.
const stopGrace = 3 * time.Minute

// TestEnginesRestart restarts the Docker engines of a stack under traffic, first one engine and then all at
// once. Afterwards, the nodes and load balancers must be running, and the nodes must still stop gracefully.
// The restarts must not rerun any job (a container that runs once during a deployment). Finally, the test
// removes the job containers, as `docker container prune` would. The stack must stay healthy, and the next
// deployment must succeed.
//
//cluster:long
func TestEnginesRestart(t *testing.T) {
	l, hosts := newLab(t, "engines", 3)
	s := livestack.New(t, map[string]any{"warren:hosts": hosts, "warren:ports": nil})
	c := livetest.Connect(t, s.MustUp())
	first := c.Nodes()[0]
	jobs := []string{c.Outputs().ReconcileJob, c.Outputs().LoadBalancer.ConfigJob, c.Nodes()[2].JoinJob}
	jobStartTimes := func() (times []string) {
		for _, job := range jobs {
			inspected, err := c.Inspect(t.Context(), job)
			require.NoError(t, err)
			times = append(times, inspected.State.StartedAt)
		}
		return times
	}
	before := jobStartTimes()

	start := time.Now()
	injectAndCheckOutages(t, c, restartEngines(l, "one-engine-restarted", l.Hosts[0]))
	requireDrained(t, c, first, start)
	injectAndCheckOutages(t, c, restartEngines(l, "all-engines-restarted", l.Hosts...))
	requireNoDiagnosis(t, c)
	stopAndStart(t, c, c.Nodes()[1])

	assert.Equal(t, before, jobStartTimes())
	for _, job := range jobs {
		require.NoError(t, c.DockerOf(job).Remove(t.Context(), job))
	}
	requireNoDiagnosis(t, c)
	stopAndStart(t, c, c.Nodes()[2])
	s.MustUp()
	requireNoDiagnosis(t, c)
	s.Destroy()
	assert.Empty(t, leftovers(t, hosts, s.Cluster))
}

// restartEngines returns a fault that restarts the engines of the given hosts at the same time. The
// resulting outage is logged, but the fault sets no limit on how long it may last.
func restartEngines(l *hosts.Lab, name string, targets ...hosts.Host) fault.Fault {
	return fault.Fault{
		Name: name, Description: "The Docker engines of hosts are restarted while their containers are running.",
		Requires: func(*cluster.Cluster) error { return nil },
		Inject: func(ctx context.Context, c *cluster.Cluster, _ fault.Target) (*fault.Injection, error) {
			return fault.Inject(ctx, c, name, func(ctx context.Context) error {
				return parallel.Each(targets, func(h hosts.Host) error { return l.RestartEngine(ctx, h) })
			}, func(context.Context) error { return nil })
		},
	}
}

// stopAndStart stops a node as `docker stop` does, requires that the node drained first, and starts it
// again.
func stopAndStart(t *testing.T, c *cluster.Cluster, node topology.NodeOutput) {
	t.Helper()
	stopTime := time.Now()
	require.NoError(t, c.Stop(t.Context(), node.Container, stopGrace))
	requireDrained(t, c, node, stopTime)
	require.NoError(t, c.Start(t.Context(), node.Container))
	require.NoError(t, doctor.WaitRecovered(t.Context(), c, recoveryStallTimeout))
}

// requireDrained requires that a node drained when it was stopped, as it should if the other nodes keep
// running.
func requireDrained(t *testing.T, c *cluster.Cluster, node topology.NodeOutput, since time.Time) {
	t.Helper()
	log, err := c.Logs(t.Context(), node.Container, since, time.Now())
	require.NoError(t, err)
	assert.Contains(t, log, "drain "+node.NodeName)
	// An agent logs this when it skips the drain because all nodes are stopping together.
	assert.NotContains(t, log, "all nodes stop")
}

// diagnoses returns the findings of `warren doctor` by name. It ignores unevenly spread queue leaders,
// which are expected because a node that has just restarted leads no queues.
func diagnoses(ctx context.Context, c *cluster.Cluster) (map[string]string, error) {
	examination, err := doctor.Examine(ctx, c, fault.Leftovers)
	if err != nil {
		return nil, err
	}
	findings := map[string]string{}
	for _, d := range doctor.Diagnose(examination) {
		if d.Name != "leaders-unbalanced" {
			findings[d.Name] += d.Summary + "\n"
		}
	}
	return findings, nil
}

// requireNoDiagnosis waits until the doctor reports no findings.
func requireNoDiagnosis(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	require.NoError(t,
		wait.WhileProgressing(t.Context(), recoveryStallTimeout, time.Second, "a cluster without a diagnosis",
			func(ctx context.Context) error {
				findings, err := diagnoses(ctx, c)
				if err != nil {
					return err
				}
				if len(findings) > 0 {
					return wait.AtStage(len(findings), fmt.Errorf("%v", findings))
				}
				return nil
			}))
}
