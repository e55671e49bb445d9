package clients

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// If a partitioned node does not respond to a declaration, the client retries on the next node.
func TestDeclarationWithoutAnAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		partitioned := serveFakeBroker(t, network.listen("a:5672"), ackAll)
		// Returning false makes the broker leave queue.declare unanswered.
		partitioned.onDeclare = func(*fakeChannel) bool { return false }
		serveFakeBroker(t, network.listen("b:5672"), ackAll)
		c := newTestClient(t, []string{"amqp://user:password@a:5672/", "amqp://user:password@b:5672/"},
			withNetwork(network))
		_, err := c.DeclareQueue(testContext(t, time.Minute), Queue{Name: "q"})
		require.NoError(t, err)
		require.Equal(t, 1, partitioned.connections())
	})
}

// While the broker blocks the connection (connection.blocked), a declaration waits on one channel. It must
// not keep retrying on new channels.
func TestDeclarationOnABlockedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		b := serveFakeBroker(t, network.listen("broker:5672"), func(c *fakeChannel, tag uint64, _ published) {
			c.block()
			time.Sleep(time.Minute) // the broker reads nothing during this time
			c.unblock()
			c.ack(tag)
		})
		var channels atomic.Int32
		b.onChannelOpen = func(*fakeChannel) bool {
			channels.Add(1)
			return true
		}
		c := newTestClient(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network))
		_, err := newSharedProducer(t, c).PublishAsync(t.Context(), Message{})
		require.NoError(t, err)
		// Wait until the broker has received the message and blocked the connection.
		synctest.Wait()
		_, err = c.DeclareQueue(testContext(t, 5*time.Minute), Queue{Name: "q"})
		require.NoError(t, err)
		require.EqualValues(t, 2, channels.Load(), "only the producer and one declaration may open a channel")
		require.Equal(t, 1, b.connections())
	})
}
