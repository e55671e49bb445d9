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

// stopGrace is what an operator gives a node with `docker stop --time`.
const stopGrace = 3 * time.Minute

// TestEnginesRestart restarts the Docker engines under a whole stack and its traffic: first one, then all at
// once. Nodes and load balancers are back afterwards, nodes stop as before, and no job has run again. Jobs
// that are pruned are not missed, and the next deployment runs them.
func TestEnginesRestart(t *testing.T) {
	l, hosts := newLab(t, "engines", 3)
	s := livestack.New(t, map[string]any{"warren:hosts": hosts, "warren:ports": nil})
	c := livetest.Connect(t, s.MustUp())
	first := c.Nodes()[0]
	jobs := []string{c.Outputs().ReconcileJob, c.Outputs().LoadBalancer.Config, c.Nodes()[2].JoinJob}
	started := func() (times []string) {
		for _, job := range jobs {
			inspected, err := c.Inspect(t.Context(), job)
			require.NoError(t, err)
			times = append(times, inspected.State.StartedAt)
		}
		return times
	}
	before := started()

	began := time.Now()
	judge(t, c, restartEngines(l, "one-engine-restarted", l.Hosts[0]))
	requireDrained(t, c, first, began)
	judge(t, c, restartEngines(l, "all-engines-restarted", l.Hosts...))
	requireNoDiagnosis(t, c)
	stopAndStart(t, c, c.Nodes()[1])

	assert.Equal(t, before, started())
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

// restartEngines is a fault: engines are restarted, all at once. How long clients wait for that is logged and
// not judged.
func restartEngines(l *hosts.Lab, name string, which ...hosts.Host) fault.Fault {
	return fault.Fault{
		Name: name, Description: "The Docker engines of hosts are restarted under their containers.",
		Requires: func(*cluster.Cluster) error { return nil },
		Inject: func(ctx context.Context, _ *cluster.Cluster, _ fault.Target) (*fault.Injection, error) {
			return fault.Inject(ctx, name, func(ctx context.Context) error {
				return parallel.Each(which, func(h hosts.Host) error { return l.RestartEngine(ctx, h) })
			}, func(context.Context) error { return nil })
		},
	}
}

// stopAndStart stops a node as `docker stop` does, requires that it handed over before, and starts it again.
func stopAndStart(t *testing.T, c *cluster.Cluster, node topology.NodeOutput) {
	t.Helper()
	told := time.Now()
	require.NoError(t, c.Stop(t.Context(), node.Container, stopGrace))
	requireDrained(t, c, node, told)
	require.NoError(t, c.Start(t.Context(), node.Container))
	require.NoError(t, doctor.WaitRecovered(t.Context(), c, recoveryStall))
}

// requireDrained requires that a node which was told to stop has drained, as if the others stayed.
func requireDrained(t *testing.T, c *cluster.Cluster, node topology.NodeOutput, since time.Time) {
	t.Helper()
	log, err := c.Logs(t.Context(), node.Container, since, time.Now())
	require.NoError(t, err)
	assert.Contains(t, log, "drain "+node.NodeName)
	assert.NotContains(t, log, "all nodes stop")
}

// diagnoses are what the doctor finds, by name. Leaders gather on the nodes that were not restarted last.
func diagnoses(ctx context.Context, c *cluster.Cluster) (map[string]string, error) {
	examination, err := doctor.Examine(ctx, c, fault.Leftovers)
	if err != nil {
		return nil, err
	}
	found := map[string]string{}
	for _, d := range doctor.Diagnose(examination) {
		if d.Name != "leaders-not-spread" {
			found[d.Name] += d.Found + "\n"
		}
	}
	return found, nil
}

// requireNoDiagnosis waits until the doctor finds nothing.
func requireNoDiagnosis(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	require.NoError(t, wait.Progress(t.Context(), recoveryStall, time.Second, "a cluster without a diagnosis",
		func(ctx context.Context) error {
			found, err := diagnoses(ctx, c)
			if err == nil && len(found) > 0 {
				err = wait.At(len(found), fmt.Errorf("%v", found))
			}
			return err
		}))
}
