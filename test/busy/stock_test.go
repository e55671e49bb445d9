//go:build cluster

package busy

import (
	"context"
	"encoding/binary"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/topology"
)

// stock is a queue whose messages are published before the test, and must all be there after it. The
// messages are numbered from 0.
type stock struct {
	queue, queueType string
	messages         int
	// held is true if slow consumers hold the messages without acknowledging them.
	held bool
}

// deadLetterQueue is declared in testdata/app.yaml.
const deadLetterQueue = "dead-letters"

func (s size) stocks() []stock {
	return []stock{
		{queue: "backlog.quorum", queueType: topology.QuorumQueue, messages: s.backlog / 5 * 4},
		{queue: "backlog.classic", queueType: topology.ClassicQueue, messages: s.backlog / 5},
		{queue: "slow.quorum", queueType: topology.QuorumQueue, messages: s.unacknowledged / 2, held: true},
		{queue: "slow.classic", queueType: topology.ClassicQueue, messages: s.unacknowledged / 2, held: true},
		{queue: deadLetterQueue, queueType: topology.QuorumQueue, messages: s.deadLetters},
	}
}

const (
	// batchSize is the number of messages that are confirmed or acknowledged together, and the number that a
	// slow consumer holds.
	batchSize = 1000
	// messageSize is the size of a message's body in bytes.
	messageSize = 100
)

// publish fills the queue. All messages must be confirmed, without causing an alarm.
func (s stock) publish(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	began := time.Now()
	conn, channel := openChannel(t, c)
	defer conn.Close()
	var alarms journal
	recordAlarms(conn, &alarms)
	require.NoError(t, channel.Confirm(false))

	for first := 0; first < s.messages; first += batchSize {
		var confirmations []*amqp.DeferredConfirmation
		for number := first; number < min(first+batchSize, s.messages); number++ {
			body := make([]byte, messageSize)
			binary.BigEndian.PutUint32(body, uint32(number))
			confirmation, err := channel.PublishWithDeferredConfirm("", s.queue, false, false,
				amqp.Publishing{DeliveryMode: amqp.Persistent, Body: body})
			require.NoError(t, err)
			confirmations = append(confirmations, confirmation)
		}
		for _, confirmation := range confirmations {
			select {
			case <-confirmation.Done():
				require.True(t, confirmation.Acked(), "a message for %s was not confirmed", s.queue)
			case <-time.After(patience):
				require.Fail(t, "no confirm", "from %s, with the alarms %v", s.queue, alarms.take())
			}
		}
	}
	assert.Empty(t, alarms.take(), "resource alarms while %s was filled", s.queue)
	t.Logf("%s received %d messages in %.0f s", s.queue, s.messages, time.Since(began).Seconds())
}

// assertIntact consumes the queue, and asserts that it contains every message.
func (s stock) assertIntact(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	conn, channel := openChannel(t, c)
	defer conn.Close()
	require.NoError(t, channel.Qos(2*batchSize, 0, false))
	deliveries, err := channel.Consume(s.queue, "", false, false, false, false, nil)
	require.NoError(t, err)

	seen := map[uint32]bool{}
	for len(seen) < s.messages {
		select {
		case delivery, open := <-deliveries:
			require.True(t, open, "the consumer of %s was canceled", s.queue)
			seen[binary.BigEndian.Uint32(delivery.Body)] = true
			if delivery.DeliveryTag%batchSize == 0 {
				require.NoError(t, delivery.Ack(true))
			}
		case <-time.After(patience):
			assert.Fail(t, "messages were lost", "%s has %d of %d messages", s.queue, len(seen), s.messages)
			return
		}
	}
	t.Logf("%s still has all %d messages", s.queue, s.messages)
}

// openChannel connects through the load balancer. The caller must close the connection.
func openChannel(t *testing.T, c *cluster.Cluster) (*amqp.Connection, *amqp.Channel) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	conn, err := c.DialAMQP(ctx, c.Outputs().Users["app"].AMQPURL, nil)
	require.NoError(t, err)
	channel, err := conn.Channel()
	require.NoError(t, err)
	return conn, channel
}
