//go:build cluster

package repair

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
	"warren/operate/cluster"
	"warren/test/livetest"
	"warren/verify/fault"
	"warren/verify/traffic"
)

// These are the times for which a state is held. Each exceeds the time after which an agent that misjudged
// the state would act.
const (
	// quickRepairTime covers stopped replicas, virtual hosts and Raft systems, and the maintenance flag.
	quickRepairTime = 25 * time.Second
	frozenVMTime    = 150 * time.Second
	stalledBootTime = 200 * time.Second
)

// TestAgentsLeaveOtherStatesAlone puts a cluster into states that a person has chosen, or that a restart
// would not improve. The agents must not repair anything during these states, or while the cluster recovers.
//
//cluster:long
func TestAgentsLeaveOtherStatesAlone(t *testing.T) {
	_, c := deploy(t, nil)
	const queue = "untouched"
	fillQueue(t, c, queue)
	livetest.WaitHealthy(t, c)

	for _, test := range []struct {
		fault string
		hold  time.Duration
		// inEffect is an Erlang expression that is true on the affected node while the fault lasts.
		inEffect string
	}{
		{"memory-alarm", quickRepairTime,
			"lists:keymember({resource_limit, memory, node()}, 1, rabbit_alarm:get_alarms())."},
		{"disk-alarm", quickRepairTime,
			"lists:keymember({resource_limit, disk, node()}, 1, rabbit_alarm:get_alarms())."},
		// The nodes first have to detect the partition.
		{"follower-partitioned", 2 * quickRepairTime, "nodes() =:= []."},
		// A VM in which RabbitMQ is not running resembles a stalled boot.
		{"app-stopped", stalledBootTime, "not rabbit:is_running()."},
	} {
		t.Run(test.fault, func(t *testing.T) {
			assertNoRepairs := watchRepairs(t, c)
			f, err := fault.Find(test.fault)
			require.NoError(t, err)
			injection, err := f.Inject(t.Context(), c, fault.Target{VHost: traffic.VHost, Queue: queue})
			require.NoError(t, err)
			time.Sleep(test.hold)
			inEffect, err := c.Run(t.Context(), injection.Nodes[0].Container, "rabbitmqctl", "eval", test.inEffect)
			assert.NoError(t, err)
			assert.Equal(t, "true", inEffect, "the fault must still be in effect")
			require.NoError(t, injection.Heal(t.Context()))
			livetest.WaitHealthy(t, c)
			assertNoRepairs()
		})
	}

	node := c.Nodes()[2]
	t.Run("paused", func(t *testing.T) {
		assertNoRepairs := watchRepairs(t, c)
		require.NoError(t, c.Pause(t.Context(), node.Container))
		time.Sleep(frozenVMTime)
		require.NoError(t, c.Unpause(t.Context(), node.Container), "the container must still be paused")
		// The agent was paused too, so it can only act now.
		time.Sleep(quickRepairTime)
		livetest.WaitHealthy(t, c)
		assertNoRepairs()
	})
	t.Run("drained", func(t *testing.T) {
		assertNoRepairs := watchRepairs(t, c)
		run(t, c, node, "rabbitmq-upgrade", "drain")
		time.Sleep(quickRepairTime)
		assert.Equal(t, "true", eval(t, c, node, "rabbit_maintenance:is_being_drained_local_read(node())."))
		assert.False(t, c.Serves(t.Context(), node), "the node must still refuse clients")
		// RabbitMQ's revive can skip a replica, which the agent is then right to restart.
		assertNoRepairs()
		run(t, c, node, "rabbitmq-upgrade", "revive")
		livetest.WaitHealthy(t, c)
	})
	requireAllMessages(t, c, node, queue)
}

// watchRepairs returns a function that asserts that no agent has attempted a repair, and that no node's
// container has restarted, since watchRepairs was called.
func watchRepairs(t *testing.T, c *cluster.Cluster) (assertNoRepairs func()) {
	t.Helper()
	started := startTimes(t, c)
	before := map[string]map[peer.ProblemKind]int{}
	for _, node := range c.Nodes() {
		before[node.Name] = livetest.Repairs(t, c, node)
	}
	return func() {
		t.Helper()
		assert.Equal(t, started, startTimes(t, c), "no container may be restarted")
		for _, node := range c.Nodes() {
			assert.Equal(t, before[node.Name], livetest.Repairs(t, c, node), "the repairs on %s", node.Name)
		}
	}
}
