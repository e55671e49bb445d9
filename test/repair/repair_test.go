//go:build cluster

package repair

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livetest"
	"warren/topology"
)

// TestHalfAliveNodes breaks parts of a running node. Clients must be served again without the test's help,
// and without the restart of a container.
func TestHalfAliveNodes(t *testing.T) {
	_, c := deploy(t, nil)
	livetest.AssertNoRepairs(t, c)
	started := startTimes(t, c)
	node := c.Nodes()[1]
	awaitRepair := func(t *testing.T, kind peer.ProblemKind) {
		t.Helper()
		awaitReport(t, c, node, timeout, "the repair", func(report peer.Node) bool {
			return report.Repairs[kind] > 0 && len(report.Problems) == 0 && report.Serving
		})
		awaitServersUp(t, c, "rabbit1", "rabbit2", "rabbit3")
	}

	t.Run("a crashed replica", func(t *testing.T) {
		fillQueue(t, c, "crashed")
		crashReplica(t, c, node, "crashed")
		requireAllMessages(t, c, node, "crashed")
		awaitRepair(t, peer.ReplicaStopped)
	})
	t.Run("a crashed virtual host", func(t *testing.T) {
		fillQueue(t, c, "kept")
		eval(t, c, node, crashVHost)
		awaitRepair(t, peer.VHostStopped)
		requireAllMessages(t, c, node, "kept")
	})
	t.Run("a stale maintenance flag", func(t *testing.T) {
		eval(t, c, node, "true = rabbit_maintenance:mark_as_being_drained().")
		awaitRepair(t, peer.StaleMaintenanceFlag)
		assert.Equal(t, "false", eval(t, c, node, "rabbit_maintenance:is_being_drained_local_read(node())."))
	})
	t.Run("killed modules", func(t *testing.T) {
		eval(t, c, node, "[exit(whereis(Module), kill) || Module <- [prompt_election, peer_addresses]].")
		await(t, timeout, "the modules to run again", func(ctx context.Context) error {
			_, err := c.Run(ctx, node.Container, "rabbitmqctl", "eval",
				"[] = [prompt_election, peer_addresses] -- registered().")
			return err
		})
	})
	t.Run("connection limits", func(t *testing.T) { testConnectionLimits(t, c) })

	assert.Equal(t, started, startTimes(t, c), "no container may be restarted")
	livetest.WaitHealthy(t, c)
}

// crashVHost kills the default virtual host until its supervisor gives up. It first disables the
// reconciliation with which RabbitMQ itself starts virtual hosts during the first minutes after a boot.
const crashVHost = `rpc:multicall(rabbit_vhosts, disable_reconciliation, []),
[begin
	timer:sleep(Pause), [exit(Pid, kill) || {ok, Pid} <- [rabbit_vhost_sup_sup:get_vhost_sup(<<"/">>)]]
end || Pause <- [0, 2000, 2000, 2000]].`

// testConnectionLimits checks that the load balancer avoids a node that is at its connection limit, unless
// all nodes are.
func testConnectionLimits(t *testing.T, c *cluster.Cluster) {
	reachConnectionLimit(t, c, c.Nodes()[1])
	awaitServersUp(t, c, "rabbit1", "rabbit3")
	// These connections stay open, so the load balancer would otherwise prefer the node that refuses them.
	for range 20 {
		connect(t, c.Outputs().AsAdministrator().AMQPURL)
	}

	reachConnectionLimit(t, c, c.Nodes()[0])
	reachConnectionLimit(t, c, c.Nodes()[2])
	awaitServersUp(t, c, "rabbit1", "rabbit2", "rabbit3")
	for range 5 {
		require.NoError(t, wait.Sleep(t.Context(), time.Second))
		require.NoError(t, checkServersUp(t.Context(), c, "rabbit1", "rabbit2", "rabbit3"))
	}
}

// reachConnectionLimit makes a node refuse new clients until the test ends, and waits until its agent knows.
func reachConnectionLimit(t *testing.T, c *cluster.Cluster, node topology.NodeOutput) {
	t.Helper()
	connect(t, endpointOf(c, node))
	previous := eval(t, c, node, `Previous = application:get_env(rabbit, connection_max, infinity),
		application:set_env(rabbit, connection_max, 1), Previous.`)
	t.Cleanup(func() { eval(t, c, node, "application:set_env(rabbit, connection_max, "+previous+").") })
	_, err := amqp.Dial(endpointOf(c, node))
	require.Error(t, err, "%s must refuse clients", node.Name)
	awaitReport(t, c, node, timeout, node.Name+" to report its limit", func(report peer.Node) bool {
		return report.Impairment.Limit == "connection_max"
	})
}

// awaitServersUp waits until checkServersUp succeeds.
func awaitServersUp(t *testing.T, c *cluster.Cluster, want ...string) {
	t.Helper()
	await(t, timeout, fmt.Sprintf("the load balancer to use %v", want), func(ctx context.Context) error {
		return checkServersUp(ctx, c, want...)
	})
}

// checkServersUp returns nil if the load balancer sends new AMQP clients to exactly the given nodes.
func checkServersUp(ctx context.Context, c *cluster.Cluster, want ...string) error {
	servers, err := c.Servers(ctx)
	if err != nil {
		return err
	}
	var up []string
	for _, server := range servers {
		if server.Proxy == "amqp" && server.Up() && !strings.HasSuffix(server.Name, topology.MinoritySuffix) {
			up = append(up, server.Name)
		}
	}
	if !slices.Equal(up, want) {
		return fmt.Errorf("the load balancer uses %v", up)
	}
	return nil
}
