//go:build cluster

package repair

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/traffic"
)

// timeout limits the wait for anything that normally takes at most 30 seconds.
const timeout = 90 * time.Second

// messageCount is the number of messages in a queue that fillQueue has declared.
const messageCount = 100

// deploy deploys a stack of three nodes, and waits until it is healthy.
func deploy(t *testing.T, config map[string]any) (*livestack.Stack, *cluster.Cluster) {
	t.Helper()
	s := livestack.New(t, config)
	c := livetest.Connect(t, s.MustUp())
	livetest.WaitHealthy(t, c)
	return s, c
}

// run runs a command in a node's container, and returns its output. It also works during a test's cleanup.
func run(t *testing.T, c *cluster.Cluster, node topology.NodeOutput, command ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), timeout)
	defer cancel()
	output, err := c.Run(ctx, node.Container, command...)
	require.NoError(t, err)
	return output
}

// eval evaluates an Erlang expression on a node, and returns the result.
func eval(t *testing.T, c *cluster.Cluster, node topology.NodeOutput, expression string) string {
	t.Helper()
	return run(t, c, node, "rabbitmqctl", "eval", expression)
}

// await waits until check returns nil.
func await(t *testing.T, limit time.Duration, goal string, check func(context.Context) error) {
	t.Helper()
	start := time.Now()
	require.NoError(t, wait.Within(t.Context(), limit, time.Second, goal, check))
	t.Logf("waited %.0f s for %s", time.Since(start).Seconds(), goal)
}

// awaitReport waits until the report of a node's agent meets a condition.
func awaitReport(
	t *testing.T, c *cluster.Cluster, node topology.NodeOutput, limit time.Duration, goal string,
	condition func(peer.Node) bool,
) {
	t.Helper()
	await(t, limit, goal, func(ctx context.Context) error {
		report, err := livetest.AgentReport(ctx, c, node)
		if err != nil {
			return err
		}
		if !condition(report) {
			return fmt.Errorf("the agent reports %+v", report)
		}
		return nil
	})
}

// startTimes returns the time at which each node's container was last started, by the node's name.
func startTimes(t *testing.T, c *cluster.Cluster) map[string]string {
	t.Helper()
	times := map[string]string{}
	for _, node := range c.Nodes() {
		inspected, err := c.Inspect(t.Context(), node.Container)
		require.NoError(t, err)
		times[node.Name] = inspected.State.StartedAt
	}
	return times
}

// endpointOf returns the administrator's AMQP URL for a direct connection to a node.
func endpointOf(c *cluster.Cluster, node topology.NodeOutput) string {
	i := slices.IndexFunc(c.Nodes(), func(n topology.NodeOutput) bool { return n.Name == node.Name })
	return c.Outputs().AsAdministrator().AMQPURLs[i]
}

// connect opens a connection that stays open until the test ends, and returns a channel of it.
func connect(t *testing.T, endpoint string) *amqp.Channel {
	t.Helper()
	connection, err := amqp.Dial(endpoint)
	require.NoError(t, err)
	t.Cleanup(func() { _ = connection.CloseDeadline(time.Now().Add(time.Second)) })
	channel, err := connection.Channel()
	require.NoError(t, err)
	return channel
}

// body returns the body of the message with the given index.
func body(i int) string { return fmt.Sprintf("message-%03d", i) }

// fillQueue declares a quorum queue that the first node leads, and publishes messageCount messages to it.
func fillQueue(t *testing.T, c *cluster.Cluster, name string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	leader := c.Nodes()[0]
	queue := traffic.Queue{Name: name, Type: topology.QuorumQueue, Replicas: 3, Node: leader.NodeName}
	require.NoError(t, queue.Declare(ctx, c))
	channel := connect(t, endpointOf(c, leader))
	require.NoError(t, channel.Confirm(false))
	for i := range messageCount {
		confirmation, err := channel.PublishWithDeferredConfirm("", name, false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte(body(i))})
		require.NoError(t, err)
		confirmed, err := confirmation.WaitContext(ctx)
		require.NoError(t, err)
		require.True(t, confirmed)
	}
}

// requireAllMessages requires that a consumer on a node receives every message that fillQueue has published.
// A quorum queue delivers through the replica on the consumer's node, so this shows that the replica works.
func requireAllMessages(t *testing.T, c *cluster.Cluster, node topology.NodeOutput, queue string) {
	t.Helper()
	deliveries, err := connect(t, endpointOf(c, node)).Consume(queue, "", true, false, false, false, nil)
	require.NoError(t, err)
	for i := range messageCount {
		select {
		case delivery, open := <-deliveries:
			require.True(t, open, "the consumer was disconnected")
			require.Equal(t, body(i), string(delivery.Body))
		case <-time.After(timeout):
			t.Fatalf("the consumer on %s received only %d of %d messages", node.Name, i, messageCount)
		}
	}
}

// crashReplica kills a node's replica of a queue until its supervisor gives up, which it does after three
// crashes in five seconds.
func crashReplica(t *testing.T, c *cluster.Cluster, node topology.NodeOutput, queue string) {
	t.Helper()
	eval(t, c, node, fmt.Sprintf(`[begin
		[exit(Pid, kill) || Pid <- [whereis('%%2F_%s')], is_pid(Pid)], timer:sleep(400)
	end || _ <- lists:seq(1, 6)].`, queue))
}
