//go:build cluster

package failover

import (
	"fmt"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/fault"
)

const exchange = "amq.fanout"

// subscription describes the queue of a subscriber. An empty name lets the broker choose one.
type subscription struct {
	name                  string
	exclusive, autoDelete bool
}

var subscriptions = []subscription{
	{"", true, false}, {"warren-test-exclusive", true, false}, {"warren-test-auto-delete", false, true},
}

type subscriber struct {
	client
	queue      string
	deliveries <-chan amqp.Delivery
}

func subscribe(t *testing.T, c *cluster.Cluster, node topology.NodeOutput, s subscription) subscriber {
	t.Helper()
	connected := connect(t, c, node)
	queue, err := connected.QueueDeclare(s.name, false, s.autoDelete, s.exclusive, false, nil)
	require.NoError(t, err)
	require.NoError(t, connected.QueueBind(queue.Name, "", exchange, false, nil))
	deliveries, err := connected.Consume(queue.Name, "", true, false, false, false, nil)
	require.NoError(t, err)
	return subscriber{connected, queue.Name, deliveries}
}

// outcome waits for a message, and says whether it arrived, the subscription ended, or nothing happened.
func (s subscriber) outcome(body string) string {
	timeout := time.After(patience)
	for {
		select {
		case delivery, isOpen := <-s.deliveries:
			if !isOpen {
				return "ended"
			}
			if string(delivery.Body) == body {
				return "received"
			}
		case <-timeout:
			return "deaf"
		}
	}
}

// The short tier only has the partition, in which the lost node keeps running.
//
//cluster:shared
func TestTemporaryQueuesEndWithTheirNode(t *testing.T) {
	c := livetest.Open(t)
	faults := []string{"leader-partitioned", "leader-paused", "leader-killed", "app-stopped"}
	if testing.Short() {
		faults = faults[:1]
	}
	for _, name := range faults {
		t.Run(name, func(t *testing.T) { testLossOfANode(t, c, name) })
	}
}

func testLossOfANode(t *testing.T, c *cluster.Cluster, faultName string) {
	survivor, other, victim := c.Nodes()[0], c.Nodes()[1], c.Nodes()[2]
	target := declareLedBy(t, c, victim, "warren-test-orders", amqp.Table{})
	publisher := connect(t, c, survivor)
	require.NoError(t, publisher.QueueBind(target.Queue, "", exchange, false, nil))
	lasting := declareLastingQueues(t, c, victim)

	// The moving subscribers leave the lost node, and the others stay connected to it.
	var moving, staying []subscriber
	for _, s := range subscriptions {
		moving = append(moving, subscribe(t, c, victim, s))
		if s.name != "" {
			s.name += "-staying"
		}
		staying = append(staying, subscribe(t, c, victim, s))
	}
	// This queue is on the lost node, but its subscriber is not, so no closed connection deletes it.
	visited := subscription{"warren-test-visited", false, true}
	_, err := moving[0].QueueDeclare(visited.name, false, visited.autoDelete, visited.exclusive, false, nil)
	require.NoError(t, err)
	staying = append(staying, subscribe(t, c, other, visited))
	unaffected := []subscriber{subscribe(t, c, other, subscription{"warren-test-elsewhere", false, true})}
	require.True(t, publisher.publish(exchange, "", "before"))

	chosen, err := fault.Find(faultName)
	require.NoError(t, err)
	injection, err := chosen.Inject(t.Context(), c, target)
	require.NoError(t, err)
	injected := time.Now()
	for _, s := range moving {
		s.abandon()
	}
	require.Eventually(t, func() bool { return publisher.publish(exchange, "", "probe") }, patience,
		50*time.Millisecond, "publishes should be confirmed while the node is lost")
	t.Logf("the first confirm came %s after the injection", time.Since(injected))
	for _, s := range append(slices.Clone(subscriptions), visited) {
		unaffected = append(unaffected, subscribe(t, c, survivor, s))
	}
	for _, name := range lasting {
		exists := evaluate(t, c, survivor, fmt.Sprintf("rabbit_amqqueue:exists(%s).", resource(name)))
		assert.Equal(t, "true", exists, "%s is not temporary", name)
	}

	require.NoError(t, injection.Heal(t.Context()))
	livetest.WaitHealthy(t, c)
	for _, s := range staying {
		assert.Equal(t, "ended", s.outcome("after"), s.queue)
	}
	require.True(t, publisher.publish(exchange, "", "after"))
	for _, s := range unaffected {
		assert.Equal(t, "received", s.outcome("after"), s.queue)
	}
}

// declareLastingQueues declares each kind of classic queue that is not temporary, and returns their names.
func declareLastingQueues(t *testing.T, c *cluster.Cluster, node topology.NodeOutput) []string {
	t.Helper()
	declarer := connect(t, c, node)
	defer declarer.abandon()
	var names []string
	for _, q := range []struct{ durable, autoDelete bool }{{true, false}, {true, true}, {false, false}} {
		name := fmt.Sprintf("warren-test-durable-%t-auto-delete-%t", q.durable, q.autoDelete)
		_, err := declarer.QueueDeclare(name, q.durable, q.autoDelete, false, false,
			amqp.Table{"x-queue-leader-locator": "client-local"})
		require.NoError(t, err)
		names = append(names, name)
	}
	janitor := connect(t, c, c.Nodes()[0])
	t.Cleanup(func() {
		for _, name := range names {
			_, err := janitor.QueueDelete(name, false, false, false)
			assert.NoError(t, err)
		}
	})
	return names
}

func resource(queue string) string {
	return fmt.Sprintf(`rabbit_misc:r(<<"/">>, queue, <<%q>>)`, queue)
}

//cluster:shared
func TestOnlyTemporaryQueuesStayOnTheirClientsNode(t *testing.T) {
	c := livetest.Open(t)
	node := c.Nodes()[1]
	declarer := connect(t, c, node)
	// nodesOf declares several queues, and returns the nodes on which they have been placed.
	nodesOf := func(durable, autoDelete bool, arguments amqp.Table) map[string]bool {
		nodes := map[string]bool{}
		for i := range 6 {
			name := fmt.Sprintf("warren-test-placed-%d", i)
			_, err := declarer.QueueDeclare(name, durable, autoDelete, false, false, arguments)
			require.NoError(t, err)
			defer func() {
				_, err := declarer.QueueDelete(name, false, false, false)
				assert.NoError(t, err)
			}()
			queue, err := c.Management(t.Context(), node).GetQueue("/", name)
			require.NoError(t, err)
			nodes[queue.Node] = true
		}
		return nodes
	}
	local := map[string]bool{node.NodeName: true}
	assert.Equal(t, local, nodesOf(false, true, nil))
	assert.Equal(t, local, nodesOf(true, true, nil))
	assert.NotEqual(t, local, nodesOf(true, true, amqp.Table{"x-queue-leader-locator": "balanced"}))
	assert.NotEqual(t, local, nodesOf(true, false, nil))
	assert.NotEqual(t, local, nodesOf(true, false, amqp.Table{topology.QueueTypeArgument: topology.QuorumQueue}))
}
