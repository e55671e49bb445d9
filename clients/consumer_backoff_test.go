package clients

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// If a queue has lost its majority, the broker either does not respond to basic.consume, or closes the
// connection. That ends the work of all producers and consumers that share the Client. The consumers of that
// queue must therefore wait longer and longer between their attempts.
func TestConsumersBackOffFromAQueueWithoutAMajority(t *testing.T) {
	// Both callbacks return false, which keeps the fake broker from sending its normal response.
	fail := func(c *fakeChannel) bool {
		c.closeConnection(541, "INTERNAL_ERROR")
		return false
	}
	hang := func(*fakeChannel) bool { return false }
	for name, onSubscribe := range map[string]func(*fakeChannel) bool{
		"consume hangs": hang, "consume closes the connection": fail,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := newMemoryNetwork()
				b := serveFakeBroker(t, network.listen("broker:5672"), ackAll)
				b.afterSubscribe = func(*fakeChannel) {}
				b.onSubscribe = onSubscribe
				c := newTestClient(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network))
				ctx, cancel := context.WithCancel(t.Context())
				var running sync.WaitGroup
				for range 2 {
					consumer, err := c.NewConsumer("q", succeed)
					require.NoError(t, err)
					running.Go(func() { require.NoError(t, consumer.Run(ctx)) })
				}
				p := newSharedProducer(t, c)
				for range 20 { // five minutes
					require.NoError(t, p.Publish(t.Context(), Message{}))
					time.Sleep(15 * time.Second)
				}
				require.Less(t, b.connections(), 120, "without a growing backoff there would be at least 160 connections")
				cancel()
				running.Wait()
			})
		})
	}
}
