//go:build cluster

package verify

import (
	"context"
	"encoding/json"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/disruption"
	"warren/internal/parallel"
	"warren/internal/testimage"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/fault"
	"warren/verify/traffic"
)

// TestExampleModule runs the test in examples/verify. One fault is enough, and shows that -run selects it.
//
//cluster:long
func TestExampleModule(t *testing.T) {
	// This stack is never deployed. The example's cluster takes its name, so it is removed whatever happens.
	s := livestack.New(t, nil)
	args, err := json.Marshal(map[string]any{"Name": s.Cluster, "Settings": map[string]any{
		"Image": testimage.Reference(), "HAProxyImage": topology.LocalHAProxyImage,
		"Ports": livestack.FreePorts(t),
	}})
	require.NoError(t, err)
	test := exec.CommandContext(t.Context(), "go", "test", "-tags", "cluster", "-v", "-timeout", "20m",
		"-run", "TestCluster/leader-killed")
	test.Dir = "../examples/verify"
	test.Env = append(test.Environ(), "CLUSTER_ARGS="+string(args))
	output, err := test.CombinedOutput()
	t.Logf("%s", output)
	require.NoError(t, err)
	assert.Contains(t, string(output), "--- PASS: TestCluster/leader-killed")
	assert.NotContains(t, string(output), "follower-stopped")
	s.AssertNothingLeft()
}

//cluster:long
func TestProtectedStackIsRefusedEvenWithOldOutputs(t *testing.T) {
	s := livestack.New(t, nil)
	old := s.MustUp()
	nodes := s.NodeIDs()
	s.Configure(map[string]any{"warren:protect": true})
	for _, outputs := range []topology.Outputs{s.MustUp(), old} {
		run, err := Run(t.Context(), outputs, Options{})
		require.ErrorIs(t, err, ErrProtected)
		assert.Empty(t, run.Scenarios)
	}

	s.Configure(map[string]any{"warren:protect": false})
	c, err := Open(t.Context(), s.MustUp(), nil)
	require.NoError(t, err)
	require.NoError(t, c.Close())
	assert.Equal(t, nodes, s.NodeIDs(), "changing the protection must not restart a node")
}

//cluster:shared
func TestRemovedMessageIsAnError(t *testing.T) {
	var removed string
	remove := func(ctx context.Context, c *cluster.Cluster, target fault.Target) (*fault.Injection, error) {
		connection, err := c.DialAMQP(ctx, c.Outputs().AMQPURL, nil)
		require.NoError(t, err)
		defer connection.Close()
		channel, err := connection.Channel()
		require.NoError(t, err)
		message, found, err := channel.Get(traffic.Queue{Name: target.Queue}.Stored().Name, true)
		require.NoError(t, err)
		require.True(t, found)
		removed = message.MessageId
		return &fault.Injection{Description: "took a message"}, nil
	}
	run, err := Run(t.Context(), livetest.Open(t).Outputs(), Options{
		Faults:   []fault.Fault{{Name: "message-removed", Inject: remove}},
		Duration: time.Second, DrainTimeout: 10 * time.Second, Progress: t.Output(),
	})
	require.ErrorIs(t, err, ErrFailed)
	t.Log(err)
	assert.Equal(t, []string{removed}, run.Scenarios[0].Verdict.Lost.IDs)
}

//cluster:shared
func TestCanceledRunHealsAndUnlocks(t *testing.T) {
	c := livetest.Open(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	partition := fault.Fault{
		Name: "interrupted", Inject: faultsNamed(t, "leader-partitioned")[0].Inject,
		Check: func(context.Context, *cluster.Cluster, *fault.Injection) error {
			// The run is canceled as soon as this rival reports that it has to wait for the lock.
			err := c.DisruptionLock().Acquire(ctx, "a rival", func(string) { cancel() })
			assert.ErrorAs(t, err, &disruption.HeldError{})
			return err
		},
	}
	_, err := Run(ctx, c.Outputs(),
		Options{Faults: []fault.Fault{partition}, Duration: time.Second, Progress: t.Output()})
	require.ErrorIs(t, err, context.Canceled)

	leftovers, err := fault.Leftovers(t.Context(), c)
	require.NoError(t, err)
	assert.Empty(t, leftovers)
	livetest.WaitHealthy(t, c)
	assert.NoError(t, c.DisruptionLock().Acquire(t.Context(), "a rival", func(line string) { t.Error(line) }))
}

//cluster:long
//cluster:shared
func TestRunsWithoutTheLockCanOverlap(t *testing.T) {
	outputs := livetest.Open(t).Outputs()
	durations := []time.Duration{minCommandHold, 2 * minCommandHold}
	assert.NoError(t, parallel.All(durations, func(duration time.Duration) error {
		_, err := RunExternal(t.Context(), outputs, Commands{},
			Options{Duration: duration, DrainTimeout: 10 * time.Second})
		return err
	}))
}

// A subscriber whose binding is gone stays connected, and receives nothing.
//
//cluster:long
//cluster:shared
func TestDeafSubscriberIsAnError(t *testing.T) {
	unbind := func(ctx context.Context, c *cluster.Cluster, target fault.Target) (*fault.Injection, error) {
		connection, err := c.DialAMQP(ctx, c.Outputs().AMQPURL, nil)
		require.NoError(t, err)
		defer connection.Close()
		channel, err := connection.Channel()
		require.NoError(t, err)
		queue := target.Queue + "-auto-delete-subscriber-1-over-rabbit1"
		return &fault.Injection{Description: "removed a binding"},
			channel.QueueUnbind(queue, "", target.Queue+"-events", nil)
	}
	run, err := Run(t.Context(), livetest.Open(t).Outputs(), Options{
		Faults: []fault.Fault{{Name: "binding-removed", Inject: unbind}}, Duration: time.Second,
		Progress: t.Output(),
	})
	require.ErrorIs(t, err, ErrFailed)
	failures := run.Scenarios[0].Failures()
	require.Len(t, failures, 1)
	assert.Contains(t, failures[0], ": auto-delete subscriber 1 over rabbit1 (connected).")
}
