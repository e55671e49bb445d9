//go:build cluster

package main_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/test/testcluster"
	"warren/topology"
)

// messagesPerQueue is the number of messages that only rabbit1 and rabbit3 receive.
const messagesPerQueue = 50

// heldBack is a part of the warning that a node logs about a replica that it does not start.
const heldBack = "This node has lost data of queue '"

// TestLostFilesEraseNoMessages takes files from rabbit3 while rabbit2 is outdated, and starts these two nodes
// first. If rabbit3 voted, rabbit2 would become the leader and erase the messages on rabbit1.
//
//cluster:long
func TestLostFilesEraseNoMessages(t *testing.T) {
	for _, image := range images {
		t.Run(image, func(t *testing.T) {
			c := damagedCluster{testcluster.New(t, image, 3), t, image}
			c.StartNodes()
			c.awaitServing("rabbit1", "rabbit2", "rabbit3")
			c.loseFilesOfSomeReplicas()
			c.loseSharedFiles("wal", "rm quorum/*/*.wal")
			c.loseSharedFiles("all", "rm -r quorum")
		})
	}
}

// TestANodeWithoutMetadataWaits is like TestLostFilesEraseNoMessages for the files of the metadata store.
//
//cluster:long
func TestANodeWithoutMetadataWaits(t *testing.T) {
	for _, image := range images {
		t.Run(image, func(t *testing.T) {
			c := damagedCluster{testcluster.New(t, image, 3), t, image}
			c.StartNodes()
			c.awaitServing("rabbit1", "rabbit2", "rabbit3")
			if c.Cluster.Cluster.Series.NewClustersUseKhepri() {
				// The node that has formed the cluster has no segments yet, and so forgets all other members.
				c.loseMetadata("truncated", "rm -f coordination/*/*.wal coordination/*/*/*.segment")
			}
			c.loseMetadata("missing", "rm -rf coordination schema.DAT")
		})
	}
}

type damagedCluster struct {
	*testcluster.Cluster
	t     *testing.T
	image string
}

func (c damagedCluster) loseFilesOfSomeReplicas() {
	damaged := []string{"gone", "emptied", "segments", "running"}
	c.declare(append(damaged, "busy", "nowhere", "deleted", "shrunk")...)
	c.kill("rabbit2")
	c.declare("young")
	c.publish(append(damaged, "young", "shrunk")...)
	c.eval("rabbit1", `Delete = fun(Name) ->
			{ok, Q} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"/">>, queue, Name)),
			{ok, _} = rabbit_amqqueue:delete(Q, false, false, <<"test">>)
		end, Delete(<<"deleted">>),
		ok = rabbit_quorum_queue:delete_member(<<"/">>, <<"shrunk">>, rabbit@rabbit2).`)
	// The sleep lets Ra save how much it has applied.
	c.eval("rabbit3", `ra_log_wal:force_roll_over(ra_log_wal), timer:sleep(12000).`)
	c.publish("busy") // Only the beginning of its log is in a segment.
	damaged = append(damaged, "busy")
	c.Docker("exec", c.Container("rabbit3"), "sh", "-c", inDataDirectory("rm -r quorum/*/2F_RUN*"))
	c.kill("rabbit1", "rabbit3")
	c.changeFiles("rabbit3", "rm -r quorum/*/2F_GON* quorum/*/2F_EMP*/*")
	c.changeFiles("rabbit3", "rm quorum/*/2F_SEG*/*.segment quorum/*/2F_BUS*/*.segment")
	for _, node := range []string{"rabbit1", "rabbit2", "rabbit3"} {
		c.changeFiles(node, "rm -r quorum/*/2F_NOW*")
	}

	c.startOutdatedNodesFirst(func() {
		c.requireMessages("rabbit2", "young") // rabbit2 has never had this replica, so its vote is harmless.
		c.Await("the agent to explain why it waits", func(ctx context.Context) error {
			return c.checkReport(ctx, "rabbit3", func(s peer.Status) bool {
				return slices.ContainsFunc(s.Node.Problems, func(p peer.Problem) bool {
					return p.Name == "gone" && strings.Contains(p.Obstacle, "no leader")
				})
			})
		})
		c.eval("rabbit3", `rabbit_maintenance:drain(), rabbit_maintenance:revive(),
			[undefined = whereis(Q) || Q <- `+servers(damaged)+`].`)
	})
	c.awaitReplicas(append(damaged, "nowhere", "young")...)
	c.requireMessages("rabbit1", append(damaged, "shrunk")...)
	c.publish("nowhere")
	for node, want := range map[string][]string{
		"rabbit1": {"nowhere"}, "rabbit2": {"nowhere"}, "rabbit3": append(damaged, "nowhere"),
	} {
		assert.ElementsMatch(c.t, want, c.heldQueues(node), node)
	}
}

func (c damagedCluster) loseSharedFiles(queue, command string) {
	c.crash(queue, command)
	c.startOutdatedNodesFirst(func() { c.eval("rabbit3", "undefined = whereis('%2F_"+queue+"').") })
	c.awaitReplicas(queue, "gone", "nowhere")
	c.requireMessages("rabbit1", queue, "gone", "nowhere")
}

func (c damagedCluster) loseMetadata(queue, command string) {
	c.crash(queue, command)
	c.start("rabbit2", "rabbit3")
	c.Await("rabbit3 to explain why it waits", func(ctx context.Context) error {
		return c.checkReport(ctx, "rabbit3", func(s peer.Status) bool {
			return s.Phase == peer.Preparing && strings.Contains(s.Reason, "metadata store")
		})
	})
	// The other nodes connect to rabbit3 while they boot, but not afterwards.
	c.Docker("pause", c.Container("rabbit3"))
	c.start("rabbit1")
	if !c.Cluster.Cluster.Series.NewClustersUseKhepri() {
		c.forceBoot("rabbit1")
	}
	c.awaitServing("rabbit1", "rabbit2")
	c.Docker("unpause", c.Container("rabbit3"))
	c.awaitServing("rabbit1", "rabbit2", "rabbit3")
	c.StartJob("join-"+queue, c.Desired(plan.ScopeJoin, "rabbit3"))
	c.AwaitJob("join-" + queue)
	c.awaitReplicas(queue)
	c.requireMessages("rabbit3", queue)
}

// forceBoot follows docs/troubleshooting.md#nodes-keep-waiting-for-mnesia-tables.
func (c damagedCluster) forceBoot(node string) {
	c.Await(node+" to wait for Mnesia", func(ctx context.Context) error {
		return c.tryEval(ctx, node, "yes = mnesia:system_info(is_running).")
	})
	c.Docker("exec", c.Container(node), "rabbitmqctl", "force_boot")
	c.Docker("restart", c.Container(node))
}

// crash fills a queue without rabbit2, kills the other nodes, and runs a command in the data of rabbit3.
func (c damagedCluster) crash(queue, command string) {
	c.declare(queue)
	c.kill("rabbit2")
	c.publish(queue)
	c.kill("rabbit1", "rabbit3")
	c.changeFiles("rabbit3", command)
}

// startOutdatedNodesFirst calls check while only rabbit2 and rabbit3 are running. With Mnesia, they cannot
// boot without rabbit1, so all nodes start together.
func (c damagedCluster) startOutdatedNodesFirst(check func()) {
	c.start("rabbit2", "rabbit3")
	if c.Cluster.Cluster.Series.NewClustersUseKhepri() {
		c.awaitServing("rabbit2", "rabbit3")
		check()
	}
	c.start("rabbit1")
	c.awaitServing("rabbit1", "rabbit2", "rabbit3")
}

// kill first saves what Mnesia has buffered, so that a node only loses the files that the test takes from it.
func (c damagedCluster) kill(nodes ...string) {
	if !c.Cluster.Cluster.Series.NewClustersUseKhepri() {
		syncMnesiaLog(c.t, c.Cluster, nodes...)
	}
	c.onContainers("kill", nodes)
}

func (c damagedCluster) start(nodes ...string) { c.onContainers("start", nodes) }

func (c damagedCluster) onContainers(command string, nodes []string) {
	arguments := []string{command}
	for _, node := range nodes {
		arguments = append(arguments, c.Container(node))
	}
	c.Docker(arguments...)
}

func inDataDirectory(command string) string {
	return "cd " + topology.DataPath + "/mnesia/rabbit@rabbit? && " + command
}

// changeFiles runs a shell command in the data directory of a stopped node.
func (c damagedCluster) changeFiles(node, command string) {
	c.Docker("run", "--rm", "--network", "none", "--volumes-from", c.Container(node), "--entrypoint", "sh",
		c.image, "-c", inDataDirectory(command))
}

// heldQueues returns the queues whose replica a node has ever held back.
func (c damagedCluster) heldQueues(node string) []string {
	var queues []string
	for _, rest := range strings.Split(c.Docker("logs", c.Container(node)), heldBack)[1:] {
		queue, _, _ := strings.Cut(rest, "'")
		queues = append(queues, queue)
	}
	slices.Sort(queues)
	return slices.Compact(queues)
}

func (c damagedCluster) tryEval(ctx context.Context, node, expression string) error {
	_, err := c.valueOf(ctx, node, expression)
	return err
}

func (c damagedCluster) valueOf(ctx context.Context, node, expression string) (string, error) {
	return c.Run(ctx, rabbitmq.Command{
		Tool: rabbitmq.CTL, Node: topology.NodeName(node), Args: []string{"eval", expression},
	})
}

func (c damagedCluster) eval(node, expression string) {
	c.t.Helper()
	require.NoError(c.t, c.tryEval(c.t.Context(), node, expression))
}

func (c damagedCluster) checkReport(ctx context.Context, node string, holds func(peer.Status) bool) error {
	status, err := c.Peers.Status(ctx, node)
	if err == nil && !holds(status) {
		return fmt.Errorf("%s reports %+v: %+v", node, status, status.Node)
	}
	return err
}

// awaitServing waits until the nodes are serving, and have recorded which cluster they are in.
func (c damagedCluster) awaitServing(nodes ...string) {
	c.t.Helper()
	c.Await(strings.Join(nodes, ", "), func(ctx context.Context) error {
		var errs []error
		for _, node := range nodes {
			errs = append(errs, c.checkReport(ctx, node, func(s peer.Status) bool {
				return s.Node.Serving && s.Node.ClusterID != ""
			}))
		}
		return errors.Join(errs...)
	})
}

// servers returns an Erlang list with the names of the queues' replicas.
func servers(queues []string) string {
	return "['%2F_" + strings.Join(queues, "', '%2F_") + "']"
}

// awaitReplicas waits until each of the queues has a working voter on every node.
func (c damagedCluster) awaitReplicas(queues ...string) {
	c.t.Helper()
	c.Await("all replicas", func(ctx context.Context) error {
		return c.tryEval(ctx, "rabbit1", `Servers = `+servers(queues)+`,
			[[] = Servers -- maps:keys(erpc:call(Node, node_repair, local_voters, [Servers]))
			 || Node <- [rabbit@rabbit1, rabbit@rabbit2, rabbit@rabbit3]].`)
	})
}

// withChannel calls use with a channel to a node, in confirm mode.
func (c damagedCluster) withChannel(node string, use func(*amqp.Channel)) {
	address, _, _ := strings.Cut(c.Docker("port", c.Container(node), fmt.Sprint(topology.AMQPPort)), "\n")
	connection, err := amqp.DialConfig("amqp://"+address, amqp.Config{SASL: []amqp.Authentication{
		&amqp.PlainAuth{Username: topology.AgentUsername, Password: c.Secrets.AgentPassword()},
	}})
	require.NoError(c.t, err)
	defer connection.Close()
	channel, err := connection.Channel()
	require.NoError(c.t, err)
	require.NoError(c.t, channel.Confirm(false))
	use(channel)
}

func (c damagedCluster) declare(queues ...string) {
	c.withChannel("rabbit1", func(channel *amqp.Channel) {
		for _, queue := range queues {
			_, err := channel.QueueDeclare(queue, true, false, false, false,
				amqp.Table{"x-queue-type": "quorum", "x-queue-leader-locator": "client-local"})
			require.NoError(c.t, err)
		}
	})
}

func (c damagedCluster) publish(queues ...string) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
	defer cancel()
	c.withChannel("rabbit1", func(channel *amqp.Channel) {
		for _, queue := range queues {
			for range messagesPerQueue {
				confirmation, err := channel.PublishWithDeferredConfirm("", queue, false, false, amqp.Publishing{})
				require.NoError(c.t, err)
				confirmed, err := confirmation.WaitContext(ctx)
				require.NoError(c.t, err)
				require.True(c.t, confirmed, queue)
			}
		}
	})
}

// describe returns the state of each replica of a queue, or the reason why it is not available.
func (c damagedCluster) describe(queue string) string {
	overviews := "[ra:member_overview({'%2F_" + queue + "', Node}) || Node <- [node() | nodes()]]."
	output, err := c.valueOf(c.t.Context(), "rabbit1", overviews)
	if err != nil {
		return err.Error()
	}
	return output
}

// requireMessages requires that a node delivers all messages of the queues. They stay in their queues.
func (c damagedCluster) requireMessages(node string, queues ...string) {
	c.t.Helper()
	c.withChannel(node, func(channel *amqp.Channel) {
		for _, queue := range queues {
			deliveries, err := channel.Consume(queue, "", false, false, false, false, nil)
			require.NoError(c.t, err, queue)
			for i := range messagesPerQueue {
				select {
				case _, open := <-deliveries:
					require.True(c.t, open, "the consumer of %s was disconnected", queue)
				case <-time.After(time.Minute):
					c.t.Fatalf("%s has only %d of %d messages: %s", queue, i, messagesPerQueue, c.describe(queue))
				}
			}
			c.t.Logf("%s has %d of %d messages", queue, messagesPerQueue, messagesPerQueue)
		}
	})
}
