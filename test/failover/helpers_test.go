//go:build cluster

package failover

import (
	"context"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/fault"
)

// patience is how long a test waits for something that normally takes a second or less. It is shorter than
// the timeouts of the metadata store and of a leader's handover, which are 30 seconds.
const patience = 20 * time.Second

// client is a connection with one channel in confirm mode.
type client struct {
	*amqp.Channel
	connection *amqp.Connection
}

// connect opens a connection to a node until the test ends. Its heartbeats are too rare to notice a fault.
func connect(t *testing.T, c *cluster.Cluster, node topology.NodeOutput) client {
	t.Helper()
	index := slices.IndexFunc(c.Nodes(), func(n topology.NodeOutput) bool { return n.Name == node.Name })
	connection, err := amqp.DialConfig(c.Outputs().AsAdministrator().AMQPURLs[index],
		amqp.Config{Heartbeat: time.Minute})
	require.NoError(t, err)
	connected := client{connection: connection}
	t.Cleanup(connected.abandon)
	connected.Channel, err = connection.Channel()
	require.NoError(t, err)
	require.NoError(t, connected.Confirm(false))
	return connected
}

// abandon closes the connection without waiting for long.
func (c client) abandon() {
	_ = c.connection.CloseDeadline(time.Now().Add(100 * time.Millisecond)) // The node may not respond.
}

// publish reports whether the broker has confirmed a message in time.
func (c client) publish(exchange, key, body string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	confirmation, err := c.PublishWithDeferredConfirm(exchange, key, false, false,
		amqp.Publishing{Body: []byte(body)})
	if err != nil {
		return false
	}
	confirmed, err := confirmation.WaitContext(ctx)
	return confirmed && err == nil
}

// declareLedBy declares a quorum queue whose leader is on a node, and deletes it when the test ends.
func declareLedBy(
	t *testing.T, c *cluster.Cluster, node topology.NodeOutput, name string, arguments amqp.Table,
) fault.Target {
	t.Helper()
	arguments[topology.QueueTypeArgument] = topology.QuorumQueue
	arguments["x-queue-leader-locator"] = "client-local"
	declarer := connect(t, c, node)
	defer declarer.abandon()
	_, err := declarer.QueueDeclare(name, true, false, false, false, arguments)
	require.NoError(t, err)
	return livetest.DeclareQueue(t, c, name, arguments) // The queue exists, so this only arranges its deletion.
}

// evaluate returns the value of an Erlang expression on a node.
func evaluate(t *testing.T, c *cluster.Cluster, node topology.NodeOutput, expression string) string {
	t.Helper()
	value, err := c.Run(t.Context(), node.Container, "rabbitmqctl", "eval", expression)
	require.NoError(t, err)
	return value
}
