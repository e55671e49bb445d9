package clients

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

// The connection is lost while a handler is running, and the broker stays unreachable. Run must report that
// the message will be redelivered, whether the consumer is stopped before or after the handler finishes.
// The same applies if the consumer reconnected once, but lost that connection too before it received
// anything.
func TestLostAcknowledgementAtTheEnd(t *testing.T) {
	slow := func(context.Context, Delivery) error {
		time.Sleep(5 * time.Second)
		return nil
	}
	const wantErrText = "the queue may redeliver"
	// The numbers are how many connections the broker accepts, and when the consumer is stopped.
	require.ErrorContains(t, runWithLostConnections(t, 1, 3*time.Second, slow), wantErrText)
	require.ErrorContains(t, runWithLostConnections(t, 1, 10*time.Second, slow), wantErrText)
	require.ErrorContains(t, runWithLostConnections(t, 2, 10*time.Second, slow), wantErrText)
}

// If the connection is lost before a failed message can be requeued, Run does not return an error, because
// the broker requeues the message anyway.
func TestLostRejectionAtTheEnd(t *testing.T) {
	fail := func(context.Context, Delivery) error { return errors.New("not now") }
	require.NoError(t, runWithLostConnections(t, 1, 3*time.Second, fail, WithRetryBackoff(time.Hour, time.Hour)))
}

// runWithLostConnections runs a consumer for the given duration and returns the result of Run. The first
// connection delivers one message. Each connection is dropped after a second. The broker becomes
// unreachable once the consumer has connected as many times as the connections argument specifies.
func runWithLostConnections(t *testing.T, connections int, duration time.Duration, h Handler,
	opts ...ConsumerOption) (
	err error,
) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		b := serveFakeBroker(t, network.listen("broker:5672"), nil)
		b.afterSubscribe = func(c *fakeChannel) {
			if c.connNumber == 1 {
				c.deliver(1, "m")
			}
			time.AfterFunc(time.Second, func() {
				network.setRefuseDials(c.connNumber == connections)
				_ = c.Close()
			})
		}
		consumer, newErr := NewConsumer([]string{"amqp://user:password@broker:5672/"}, "q", h,
			append(opts, withNetwork(network))...)
		require.NoError(t, newErr)
		err = consumer.Run(testContext(t, duration))
		require.Equal(t, connections, b.connections())
	})
	return err
}

// A long connection name is truncated to fit into the consumer tag, without splitting a character.
func TestLongConnectionName(t *testing.T) {
	b := startFakeBroker(t, nil)
	tags := make(chan string, 100)
	b.afterSubscribe = func(c *fakeChannel) {
		tags <- c.consumerTag
		c.deliver(1, "m")
	}
	// "é" takes two bytes, and the leading "x" makes every "é" start at an odd offset.
	_, stop := startConsumer(t, b, succeed, WithConnectionName("x"+strings.Repeat("é", 200)))
	eventually(t, func() bool { return len(b.settlements()) == 1 })
	require.NoError(t, stop())
	require.Equal(t, 1, b.connections())
	require.True(t, utf8.ValidString(<-tags))
}

func TestShutdownOnAFrozenNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startSlowBroker(t, nil)
		attachQueue(b.fakeBroker, false).add("a")
		c, err := NewConsumer([]string{b.uri()}, "q", succeed, withNetwork(b.network))
		require.NoError(t, err)
		stop := runInBackground(t, c)
		synctest.Wait()
		b.setDelay(time.Hour)
		began := time.Now()
		require.ErrorContains(t, stop(), "acknowledgements may have been lost")
		require.LessOrEqual(t, time.Since(began), defaultHeartbeat*3/2)
	})
}
