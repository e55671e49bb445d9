package clients

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// publishUntilAcked publishes one message to a broker that nacks every attempt until accepts returns true.
// Connections and channels are each numbered from 1, and accepts receives the numbers of those that the
// attempt used. publishUntilAcked returns how long publishing took, and how many channels and connections
// were used.
func publishUntilAcked(
	t *testing.T, accepts func(connection, channel int) bool,
) (took time.Duration, channels, connections int) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		var mu sync.Mutex
		channelNumbers := make(map[*fakeChannel]int) // channels are numbered in the order of their first message
		serveFakeBroker(t, network.listen("broker:5672"), func(c *fakeChannel, tag uint64, _ published) {
			mu.Lock()
			defer mu.Unlock()
			if channelNumbers[c] == 0 {
				channelNumbers[c] = len(channelNumbers) + 1
			}
			connections = max(connections, c.connNumber)
			if accepts(c.connNumber, channelNumbers[c]) {
				c.ack(tag)
			} else {
				c.nack(tag)
			}
		})
		p, err := NewProducer([]string{"amqp://user:password@broker:5672/"}, withNetwork(network))
		require.NoError(t, err)
		began := time.Now()
		require.NoError(t, p.Publish(t.Context(), Message{RoutingKey: "q"}))
		took = time.Since(began)
		require.NoError(t, p.Close(t.Context()))
		channels = len(channelNumbers)
	})
	return took, channels, connections
}

// If a channel looks up a queue's leader right after that leader has failed, the broker nacks every message
// on the channel until the failed node is back (observed on RabbitMQ 3.10). The producer must recover by
// opening a new channel.
func TestAnotherChannelWhenOneRefuses(t *testing.T) {
	took, channels, connections := publishUntilAcked(t, func(_, channel int) bool { return channel > 1 })
	require.Less(t, took, 2*time.Second)
	require.Equal(t, 2, channels)
	require.Equal(t, 1, connections)
}

// If the broker also nacks the message on a second channel, the producer opens a new connection.
func TestAnotherConnectionWhenChannelsRefuse(t *testing.T) {
	took, channels, connections := publishUntilAcked(t, func(connection, _ int) bool { return connection > 1 })
	require.Less(t, took, 4*time.Second)
	// There are two channels on the first connection, and one on the second.
	require.Equal(t, 3, channels)
	require.Equal(t, 2, connections)
}

// A full queue nacks messages on every channel, so new channels do not help. The producer must open only a
// few of them while the queue stays full for 25 s.
func TestFullQueueOpensFewChannels(t *testing.T) {
	var began time.Time
	hasRoom := func(int, int) bool {
		if began.IsZero() {
			began = time.Now()
		}
		return time.Since(began) > 25*time.Second
	}
	took, channels, _ := publishUntilAcked(t, hasRoom)
	require.Greater(t, took, 25*time.Second)
	require.LessOrEqual(t, channels, 7)
}
