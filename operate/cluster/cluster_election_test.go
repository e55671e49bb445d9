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

// TestFollowersCallElectionsAtOnce kills a node that leads queues. For each queue, a follower on one of the
// other nodes must call an election at once. Without the module prompt_election the queues get new leaders as
// well, but no such call may be logged: that shows that the test can fail.
func TestFollowersCallElectionsAtOnce(t *testing.T) {
	c := livetest.Open(t)
	dead, left := c.Nodes()[2], c.Nodes()[:2]
	const queues = 12

	elections := killLeader(t, c, dead, queues)
	assert.Positive(t, elections[left[0].Name], "%v", elections)
	assert.Positive(t, elections[left[1].Name], "%v", elections)
	assert.GreaterOrEqual(t, elections[left[0].Name]+elections[left[1].Name], queues, "%v", elections)

	for _, node := range left {
		_, err := c.Run(t.Context(), node.Container, "rabbitmqctl", "eval", "exit(whereis(prompt_election), kill).")
		require.NoError(t, err)
		t.Cleanup(func() {
			_, err := c.Run(context.Background(), node.Container, "rabbitmqctl", "eval",
				"prompt_election:start(null).")
			assert.NoError(t, err)
		})
	}
	assert.Empty(t, killLeader(t, c, dead, queues))
}

// A node dies while its consumers have messages. Other consumers must get them before the node is back. The
// control is a queue that waits nearly as long as RabbitMQ 4.3 does by itself: it must not be the first.
func TestConsumersOfADeadNodeAreReplaced(t *testing.T) {
	c := livetest.Open(t)
	open := func(node int) *amqp.Channel {
		connection, err := amqp.Dial(c.Outputs().AsAdministrator().AMQPURLs[node])
		require.NoError(t, err)
		t.Cleanup(func() { _ = connection.CloseDeadline(time.Now().Add(time.Second)) })
		channel, err := connection.Channel()
		require.NoError(t, err)
		return channel
	}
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
	next := func() string {
		select {
		case queue := <-delivered:
			return queue
		case <-time.After(2 * time.Minute):
			return "no delivery"
		}
	}
	surviving, dying := open(0), open(2)
	for queue, arguments := range map[string]map[string]any{
		"warren-test-competing": {},
		"warren-test-single":    {"x-single-active-consumer": true},
		"warren-test-control":   {"x-consumer-disconnected-timeout": 45_000},
	} {
		arguments[topology.QueueTypeArgument] = topology.QuorumQueue
		livetest.Queue(t, c, queue, arguments)
		consume(dying, queue)
		require.NoError(t, dying.Publish("", queue, false, false, amqp.Publishing{}))
		require.Equal(t, queue, next())
		consume(surviving, queue)
	}

	require.NoError(t, c.Kill(t.Context(), c.Nodes()[2].Container))
	assert.ElementsMatch(t, []string{"warren-test-competing", "warren-test-single"}, []string{next(), next()})
	require.NoError(t, c.Start(t.Context(), c.Nodes()[2].Container))
	livetest.Healthy(t, c)
}

// called is what a node logs when its followers call elections, with the number of groups.
var called = regexp.MustCompile(`Node rabbit@\S+ is gone: calling an election in (\d+) of the Raft groups that it led`)

// killLeader kills a node that leads so many queues, waits until others lead them, and starts it again. It
// returns in how many groups each of the others called an election at once, by the name of the node.
func killLeader(t *testing.T, c *cluster.Cluster, victim topology.NodeOutput, queues int) map[string]int {
	t.Helper()
	began := time.Now()
	names := make([]string, queues)
	for i := range names {
		names[i] = fmt.Sprintf("warren-test-%d-%d", began.Unix(), i)
		q := traffic.Queue{Name: names[i], Type: "quorum", Replicas: 3, Node: victim.NodeName}
		require.NoError(t, q.Declare(t.Context(), c))
		defer func() { assert.NoError(t, q.Delete(context.Background(), c)) }()
	}
	livetest.Healthy(t, c)
	require.NoError(t, c.Kill(t.Context(), victim.Container))
	require.NoError(t, wait.Within(t.Context(), time.Minute, 200*time.Millisecond, "new leaders",
		func(ctx context.Context) error {
			for _, name := range names {
				leader, err := c.Leader(ctx, traffic.VHost, name)
				if err == nil && leader.Name == victim.Name {
					err = fmt.Errorf("queue %s is still led by %s", name, leader.Name)
				}
				if err != nil {
					return err
				}
			}
			return nil
		}))

	elections := map[string]int{}
	for _, node := range c.Nodes() {
		text, err := c.Logs(t.Context(), node.Container, began, time.Now())
		require.NoError(t, err)
		for _, match := range called.FindAllStringSubmatch(text, -1) {
			groups, err := strconv.Atoi(match[1])
			require.NoError(t, err)
			elections[node.Name] += groups
		}
	}
	require.NoError(t, c.Start(t.Context(), victim.Container))
	livetest.Healthy(t, c)
	return elections
}
