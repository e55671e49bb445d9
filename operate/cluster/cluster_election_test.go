//go:build cluster

package cluster_test

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/traffic"
)

// TestFollowersCallElectionsAtOnce tests prompt_election, Warren's Erlang module that starts Raft elections
// as soon as a node is gone. The test kills a node that leads several queues. For each queue, a follower on
// another node must start an election immediately. As a control, the test then disables the module. The
// queues still get new leaders, but no immediate election may be logged.
//
//cluster:long
//cluster:shared
func TestFollowersCallElectionsAtOnce(t *testing.T) {
	c := livetest.Open(t)
	victim, survivors := c.Nodes()[2], c.Nodes()[:2]
	const queueCount = 12

	elections := killLeader(t, c, victim, queueCount)
	assert.Positive(t, elections[survivors[0].Name], "%v", elections)
	assert.Positive(t, elections[survivors[1].Name], "%v", elections)
	assert.GreaterOrEqual(t, elections[survivors[0].Name]+elections[survivors[1].Name], queueCount, "%v",
		elections)

	// The control: disable the module on the surviving nodes until the test ends. With any other exit reason,
	// the module would be restarted.
	for _, node := range survivors {
		_, err := c.Run(t.Context(), node.Container, "rabbitmqctl", "eval",
			"exit(whereis(prompt_election), shutdown).")
		require.NoError(t, err)
		t.Cleanup(func() {
			_, err := c.Run(context.Background(), node.Container, "rabbitmqctl", "eval",
				"prompt_election:start(null).")
			assert.NoError(t, err)
		})
	}
	assert.Empty(t, killLeader(t, c, victim, queueCount))
}

// TestIdleFollowersForwardRequestsAfterAPause pauses a node until the other nodes have disconnected from it.
// The queues are idle, so their leader sends nothing to the node's followers when it is back. Those followers
// must nevertheless forward requests to the leader again.
//
//cluster:shared
func TestIdleFollowersForwardRequestsAfterAPause(t *testing.T) {
	c := livetest.Open(t)
	leader, follower := c.Nodes()[0], c.Nodes()[2]
	// Whether a follower is affected depends on its random election timer, so the test needs several queues.
	const queueCount = 12
	for i := range queueCount {
		q := traffic.Queue{Name: fmt.Sprintf("warren-test-idle-%d", i), Type: "quorum", Replicas: 3,
			Node: leader.NodeName}
		require.NoError(t, q.Declare(t.Context(), c))
		defer func() { assert.NoError(t, q.Delete(context.Background(), c)) }()
	}
	livetest.WaitHealthy(t, c)

	// awaitTrue waits until an Erlang expression is true on a node.
	awaitTrue := func(node topology.NodeOutput, goal, expression string) error {
		return wait.Within(t.Context(), time.Minute, time.Second, goal, func(ctx context.Context) error {
			output, err := c.Run(ctx, node.Container, "rabbitmqctl", "eval", expression)
			if err != nil {
				return err
			}
			if output != "true" {
				return fmt.Errorf("%s reports %s", node.Name, output)
			}
			return nil
		})
	}
	require.NoError(t, c.Pause(t.Context(), follower.Container))
	assert.NoError(t, awaitTrue(leader, "the paused node to be disconnected",
		fmt.Sprintf("not lists:member('%s', nodes()).", follower.NodeName)))
	require.NoError(t, c.Unpause(t.Context(), follower.Container))
	livetest.WaitHealthy(t, c)

	// Only a leader answers ra:members. The request does not make the leader send anything to its followers.
	assert.NoError(t, awaitTrue(follower, "all followers to forward a request",
		"lists:all(fun({Group, _, _}) -> element(1, ra:members({Group, node()}, 2000)) =:= ok end, "+
			"ets:tab2list(ra_leaderboard))."))
}

// A node dies while its consumers hold unacknowledged messages. Other consumers must receive those messages
// before the node returns. The test has three queues with one message each. As a control, one of them is
// configured to wait 45 seconds for a disconnected consumer, almost as long as RabbitMQ 4.3 does by
// default. The messages of the other two queues must be redelivered first.
//
//cluster:shared
func TestConsumersOfADeadNodeAreReplaced(t *testing.T) {
	c := livetest.Open(t)
	openChannel := func(node int) *amqp.Channel {
		connection, err := amqp.Dial(c.Outputs().AsAdministrator().AMQPURLs[node])
		require.NoError(t, err)
		t.Cleanup(func() { _ = connection.CloseDeadline(time.Now().Add(time.Second)) })
		channel, err := connection.Channel()
		require.NoError(t, err)
		return channel
	}
	// delivered receives the name of the queue for each delivery.
	delivered := make(chan string, 10)
	consume := func(channel *amqp.Channel, queue string) {
		deliveries, err := channel.Consume(queue, "", false, false, false, false, nil)
		require.NoError(t, err)
		go func() {
			for range deliveries {
				delivered <- queue
			}
		}()
	}
	nextDelivery := func() string {
		select {
		case queue := <-delivered:
			return queue
		case <-time.After(2 * time.Minute):
			return "no delivery"
		}
	}
	survivorChannel, victimChannel := openChannel(0), openChannel(2)
	for queue, arguments := range map[string]map[string]any{
		"warren-test-competing": {},
		"warren-test-single":    {"x-single-active-consumer": true},
		"warren-test-control":   {"x-consumer-disconnected-timeout": 45_000},
	} {
		arguments[topology.QueueTypeArgument] = topology.QuorumQueue
		livetest.DeclareQueue(t, c, queue, arguments)
		// The consumer on the node that will be killed receives a message and never acknowledges it. A second
		// consumer then waits on a surviving node.
		consume(victimChannel, queue)
		require.NoError(t, victimChannel.Publish("", queue, false, false, amqp.Publishing{}))
		require.Equal(t, queue, nextDelivery())
		consume(survivorChannel, queue)
	}

	require.NoError(t, c.Kill(t.Context(), c.Nodes()[2].Container))
	assert.ElementsMatch(t, []string{"warren-test-competing", "warren-test-single"},
		[]string{nextDelivery(), nextDelivery()})
	require.NoError(t, c.Start(t.Context(), c.Nodes()[2].Container))
	livetest.WaitHealthy(t, c)
}

// electionLogLine matches the line that a node logs when its followers start elections, and captures the
// number of Raft groups.
var electionLogLine = regexp.MustCompile(`Node rabbit@\S+ does not respond: calling an election in (\d+) of the Raft groups that it led`)

// killLeader declares queues that are led by victim, kills victim, waits for new leaders, and starts it
// again. It returns the number of immediate elections that each node started, keyed by node name.
func killLeader(t *testing.T, c *cluster.Cluster, victim topology.NodeOutput, queueCount int) map[string]int {
	t.Helper()
	start := time.Now()
	names := make([]string, queueCount)
	for i := range names {
		names[i] = fmt.Sprintf("warren-test-%d-%d", start.Unix(), i)
		q := traffic.Queue{Name: names[i], Type: "quorum", Replicas: 3, Node: victim.NodeName}
		require.NoError(t, q.Declare(t.Context(), c))
		defer func() { assert.NoError(t, q.Delete(context.Background(), c)) }()
	}
	livetest.WaitHealthy(t, c)
	require.NoError(t, c.Kill(t.Context(), victim.Container))
	require.NoError(t, wait.Within(t.Context(), time.Minute, 200*time.Millisecond, "new leaders",
		func(ctx context.Context) error {
			for _, name := range names {
				leader, err := c.Leader(ctx, traffic.VHost, name)
				if err != nil {
					return err
				}
				if leader.Name == victim.Name {
					return fmt.Errorf("queue %s is still led by %s", name, leader.Name)
				}
			}
			return nil
		}))

	elections := map[string]int{}
	for _, node := range c.Nodes() {
		text, err := c.Logs(t.Context(), node.Container, start, time.Now())
		require.NoError(t, err)
		for _, match := range electionLogLine.FindAllStringSubmatch(text, -1) {
			groups, err := strconv.Atoi(match[1])
			require.NoError(t, err)
			elections[node.Name] += groups
		}
	}
	require.NoError(t, c.Start(t.Context(), victim.Container))
	livetest.WaitHealthy(t, c)
	return elections
}
