//go:build cluster

package repair

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"warren/internal/peer"
	"warren/operate/cluster"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/fault"
	"warren/verify/traffic"
)

// rebuildLimit is the time within which a cluster must have its replicas and use all its nodes again.
const rebuildLimit = time.Minute

// TestMissingReplicasAreRebuilt leaves nodes without the data of some replicas in several ways.
//
//cluster:long
func TestMissingReplicasAreRebuilt(t *testing.T) {
	_, c := deploy(t, nil)
	started := startTimes(t, c)
	rabbit1, rabbit2, rabbit3 := c.Nodes()[0], c.Nodes()[1], c.Nodes()[2]

	t.Run("short-lived queues and virtual hosts need no repair", func(t *testing.T) { testChurn(t, c) })
	t.Run("two nodes are paused in turn", func(t *testing.T) {
		for _, node := range []topology.NodeOutput{rabbit3, rabbit2} {
			require.NoError(t, c.Pause(t.Context(), node.Container))
			fillQueueWithout(t, c, node, "paused-"+node.Name)
			require.NoError(t, c.Unpause(t.Context(), node.Container))
			awaitConnected(t, c, 2)
		}
		awaitAllReplicas(t, c)
		requireAllMessages(t, c, rabbit3, "paused-rabbit3")
		requireAllMessages(t, c, rabbit2, "paused-rabbit2")
	})
	t.Run("two nodes are partitioned in turn", func(t *testing.T) { testPartitions(t, c) })
	t.Run("the files are deleted", func(t *testing.T) {
		fillQueue(t, c, "deleted")
		eval(t, c, rabbit2, `UID = ra_directory:uid_of(quorum_queues, '%2F_deleted'),
			ok = ra:stop_server(quorum_queues, {'%2F_deleted', node()}),
			ok = file:del_dir_r(ra_env:server_data_dir(quorum_queues, UID)).`)
		awaitAllReplicas(t, c)
		requireAllMessages(t, c, rabbit2, "deleted")
	})
	t.Run("a rebuild is interrupted", func(t *testing.T) {
		fillQueue(t, c, "interrupted")
		eval(t, c, rabbit2, `ok = rabbit_quorum_queue:delete_member(<<"/">>, <<"interrupted">>, node()),
			ok = rabbit_runtime_parameters:set_global('warren_lost_replicas.agent.rabbit@rabbit2',
				[[<<"/">>, <<"interrupted">>], [<<"/">>, <<"deleted meanwhile">>]], <<"test">>).`)
		awaitAllReplicas(t, c)
		requireAllMessages(t, c, rabbit2, "interrupted")
	})
	t.Run("a queue has no majority", func(t *testing.T) { testNoMajority(t, c) })
	assert.Equal(t, started, startTimes(t, c), "no container may be restarted")

	t.Run("a missing replica does not prevent the restart of a node", func(t *testing.T) {
		fillQueue(t, c, "postponed")
		// The alarm postpones the rebuild, and ends with the restart.
		run(t, c, rabbit2, "rabbitmqctl", "set_vm_memory_high_watermark", "0")
		eval(t, c, rabbit1, `ok = ra:force_delete_server(quorum_queues, {'%2F_postponed', rabbit@rabbit2}).`)
		awaitReport(t, c, rabbit2, timeout, "the missing replica", func(report peer.Node) bool {
			return len(report.Hazards.WithoutData) > 0
		})
		eval(t, c, rabbit2, stopRaftSystem)
		awaitReport(t, c, rabbit2, 2*timeout, "the restart", func(report peer.Node) bool {
			return report.Repairs[peer.RaftSystemStopped] == 1 && report.Serving
		})
		awaitAllReplicas(t, c)
		requireAllMessages(t, c, rabbit2, "postponed")
	})
	livetest.WaitHealthy(t, c)
}

// stopRaftSystem stops the Raft system of a node's quorum queues.
const stopRaftSystem = "ok = supervisor:terminate_child(ra_systems_sup, quorum_queues)."

// testChurn keeps declaring and deleting queues and virtual hosts. It reuses their names, so that an agent
// could mistake several of them for one.
func testChurn(t *testing.T, c *cluster.Cluster) {
	assertNoRepairs := watchRepairs(t, c)
	deadline := time.Now().Add(2 * quickRepairTime)
	var clients errgroup.Group
	for _, node := range c.Nodes() {
		channel := connect(t, endpointOf(c, node))
		clients.Go(func() error {
			for time.Now().Before(deadline) {
				_, err := channel.QueueDeclare(node.Name, true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
				if err != nil {
					return err
				}
				if _, err := channel.QueueDelete(node.Name, false, false, false); err != nil {
					return err
				}
			}
			return nil
		})
	}
	clients.Go(func() error {
		_, err := c.Run(t.Context(), c.Nodes()[0].Container, "rabbitmqctl", "eval", `[begin
			ok = rabbit_vhost:add(<<"brief">>, <<"test">>), ok = rabbit_vhost:delete(<<"brief">>, <<"test">>),
			timer:sleep(100)
		end || _ <- lists:seq(1, 50)], ok.`)
		return err
	})
	for time.Now().Before(deadline) {
		assert.NoError(t, checkServersUp(t.Context(), c, "rabbit1", "rabbit2", "rabbit3"))
		time.Sleep(time.Second)
	}
	require.NoError(t, clients.Wait())
	assertNoRepairs()
}

// testPartitions declares queues during two partitions. One node misses more queues than it rebuilds at once.
func testPartitions(t *testing.T, c *cluster.Cluster) {
	partition, err := fault.Find("leader-partitioned")
	require.NoError(t, err)
	nodes := []topology.NodeOutput{c.Nodes()[2], c.Nodes()[1]}
	for _, node := range nodes {
		// The fault finds its victim through a queue.
		led := traffic.Queue{
			Name: "led-by-" + node.Name, Type: topology.QuorumQueue, Replicas: 3, Node: node.NodeName,
		}
		require.NoError(t, led.Declare(t.Context(), c))
		injection, err := partition.Inject(t.Context(), c, fault.Target{VHost: traffic.VHost, Queue: led.Name})
		require.NoError(t, err)
		require.Equal(t, node.Name, injection.Nodes[0].Name)
		fillQueueWithout(t, c, node, "partitioned-"+node.Name)
		if node.Name == "rabbit2" {
			eval(t, c, c.Nodes()[0], `[spawn(fun() ->
				rabbit_amqqueue:declare(rabbit_misc:r(<<"/">>, queue, integer_to_binary(I)), true, false,
					[{<<"x-queue-type">>, longstr, <<"quorum">>}], none, <<"test">>)
			end) || I <- lists:seq(1, 60)], timer:sleep(20000).`)
		}
		require.NoError(t, injection.Heal(t.Context()))
		awaitConnected(t, c, 2)
	}
	awaitAllReplicas(t, c)
	for _, node := range nodes {
		requireAllMessages(t, c, node, "partitioned-"+node.Name)
	}
}

// testNoMajority deletes two of the three replicas of a queue. The agents must leave the queue alone, keep
// their nodes in service, and still repair other queues.
func testNoMajority(t *testing.T, c *cluster.Cluster) {
	rabbit1, rabbit2 := c.Nodes()[0], c.Nodes()[1]
	fillQueue(t, c, "minority")
	fillQueue(t, c, "unrelated")
	assertNoRepairs := watchRepairs(t, c)
	eval(t, c, rabbit1, `[ok = ra:force_delete_server(quorum_queues, {'%2F_minority', N}) || N <- nodes()].`)
	for _, node := range c.Nodes()[1:] {
		awaitReport(t, c, node, timeout, "the obstacle", func(report peer.Node) bool {
			return slices.ContainsFunc(report.Problems, func(p peer.Problem) bool { return p.Obstacle != "" })
		})
	}
	awaitServersUp(t, c, "rabbit1", "rabbit2", "rabbit3")
	for range 10 {
		time.Sleep(time.Second)
		require.NoError(t, checkServersUp(t.Context(), c, "rabbit1", "rabbit2", "rabbit3"))
	}
	assertNoRepairs()

	crashReplica(t, c, rabbit2, "unrelated")
	requireAllMessages(t, c, rabbit2, "unrelated")

	eval(t, c, rabbit1,
		`ok = rabbit_quorum_queue:force_shrink_member_to_current_member(<<"/">>, <<"minority">>).`)
	requireAllMessages(t, c, rabbit1, "minority")
	run(t, c, rabbit1, "rabbitmqctl", "delete_queue", "minority")
}

// fillQueueWithout calls fillQueue once the cluster has lost a node, which therefore never gets its replica.
func fillQueueWithout(t *testing.T, c *cluster.Cluster, absent topology.NodeOutput, queue string) {
	t.Helper()
	awaitConnected(t, c, 1)
	fillQueue(t, c, queue)
	eval(t, c, c.Nodes()[0], fmt.Sprintf(`{ok, Members, _} = ra:members({'%%2F_%s', node()}),
		true = lists:keymember('%s', 2, Members).`, queue, absent.NodeName))
}

// awaitConnected waits until the first node is connected to the given number of other nodes.
func awaitConnected(t *testing.T, c *cluster.Cluster, peers int) {
	t.Helper()
	await(t, timeout, fmt.Sprintf("%d connected peers", peers), func(ctx context.Context) error {
		_, err := c.Run(ctx, c.Nodes()[0].Container, "rabbitmqctl", "eval",
			fmt.Sprintf("%d = length(nodes()).", peers))
		return err
	})
}

// awaitAllReplicas waits until every quorum queue has a voter on every node, no rebuild is unfinished, and
// the load balancer uses all nodes.
func awaitAllReplicas(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	const check = `[] = [
		{Name, Node} || Q <- rabbit_amqqueue:list_by_type(quorum), {Name, _} <- [amqqueue:get_pid(Q)],
		Node <- rabbit_nodes:list_members(), maps:get(membership, ra:key_metrics({Name, Node})) =/= voter
	], [] = [P || P <- rabbit_runtime_parameters:list_global(),
		string:prefix(atom_to_list(proplists:get_value(name, P)), "warren_lost") =/= nomatch].`
	await(t, rebuildLimit, "all replicas and nodes", func(ctx context.Context) error {
		if _, err := c.Run(ctx, c.Nodes()[0].Container, "rabbitmqctl", "eval", check); err != nil {
			return err
		}
		return checkServersUp(ctx, c, "rabbit1", "rabbit2", "rabbit3")
	})
}
