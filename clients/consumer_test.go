package clients

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// startConsumer runs a consumer against a fake broker. stop cancels the consumer and returns the result of
// Run.
func startConsumer(t *testing.T, b *fakeBroker, h Handler, opts ...ConsumerOption) (c *Consumer,
	stop func() error) {
	t.Helper()
	c, err := NewConsumer([]string{b.uri()}, "q", h, opts...)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	runErr := make(chan error, 1)
	go func() { runErr <- c.Run(ctx) }()
	t.Cleanup(cancel)
	return c, func() error {
		cancel()
		return <-runErr
	}
}

// eventually fails the test unless condition becomes true within 10 s.
func eventually(t *testing.T, condition func() bool) {
	t.Helper()
	require.Eventually(t, condition, 10*time.Second, time.Millisecond)
}

// Each message is acknowledged, requeued or dead-lettered according to the result of its handler. A panic
// affects only the message that caused it.
func TestSettlements(t *testing.T) {
	b := startFakeBroker(t, nil)
	b.afterSubscribe = func(c *fakeChannel) {
		for i, id := range []string{"good", "fails", "panics", "poison"} {
			c.deliver(uint64(i+1), id)
		}
	}
	c, stop := startConsumer(t, b, func(_ context.Context, d Delivery) error {
		switch d.ID {
		case "fails":
			return errors.New("temporary failure")
		case "panics":
			panic("bug")
		case "poison":
			return fmt.Errorf("permanent failure: %w", ErrDeadLetter)
		}
		return nil
	}, WithRetryByQueue())
	eventually(t, func() bool { return len(b.settlements()) == 4 })
	require.NoError(t, stop())
	// Each entry has the form "connection: action delivery-tag". "reject" means that the message is
	// dead-lettered.
	require.Equal(t, []string{"1: ack 1", "1: requeue 2", "1: requeue 3", "1: reject 4"}, b.settlements())
	require.Equal(t, ConsumerStats{Delivered: 4, Handled: 1, Failed: 2, DeadLettered: 1}, c.Stats())
}

// A message is not acknowledged while its handler is running, and the concurrency limit is respected. Of
// the five messages, two reach a handler. The other three are requeued with a nack when the consumer stops.
func TestNothingAcknowledgedEarly(t *testing.T) {
	b := startFakeBroker(t, nil)
	b.afterSubscribe = func(c *fakeChannel) {
		for tag := range uint64(5) {
			c.deliver(tag+1, "")
		}
	}
	var running atomic.Int64
	release := make(chan struct{})
	_, stop := startConsumer(t, b, func(context.Context, Delivery) error {
		running.Add(1)
		<-release
		return nil
	}, WithConcurrency(2))
	eventually(t, func() bool { return running.Load() == 2 })
	require.Empty(t, b.settlements())
	stopped := make(chan error)
	go func() { stopped <- stop() }()
	eventually(t, func() bool { return len(b.settlements()) == 3 }) // the unhandled messages are requeued
	require.Equal(t, []string{"1: nack 3", "1: nack 4", "1: nack 5"}, b.settlements())
	require.EqualValues(t, 2, running.Load())
	close(release)
	require.NoError(t, <-stopped)
	require.ElementsMatch(t, []string{"1: ack 1", "1: ack 2"}, b.settlements()[3:])
}

// The connection is lost before a handled message is acknowledged. The broker redelivers the message, and
// deduplication acknowledges it without calling the handler again.
func TestLostAcknowledgement(t *testing.T) {
	b := startFakeBroker(t, nil)
	// Every connection gets the same message "m". Its delivery tag is the number of the connection.
	b.afterSubscribe = func(c *fakeChannel) { c.deliver(uint64(c.connNumber), "m") }
	var handled atomic.Int64
	c, stop := startConsumer(t, b, func(context.Context, Delivery) error {
		handled.Add(1)
		// Drop the connection, and return only after the consumer has reconnected.
		b.mu.Lock()
		_ = b.conns[0].Close()
		b.mu.Unlock()
		eventually(t, func() bool { return b.connections() == 2 })
		return nil
	}, WithDeduplication(10))
	eventually(t, func() bool { return len(b.settlements()) == 1 })
	require.NoError(t, stop())
	require.Equal(t, []string{"2: ack 2"}, b.settlements())
	require.EqualValues(t, 1, handled.Load())
	require.Equal(t, ConsumerStats{
		Delivered: 2, Handled: 1, Duplicates: 1, AcksLost: 1, Reconnects: 1,
	}, c.Stats())
}

// A consumer resubscribes after the broker has cancelled it.
func TestCancelledByTheBroker(t *testing.T) {
	b := startFakeBroker(t, nil)
	var subscriptions atomic.Int64
	b.afterSubscribe = func(c *fakeChannel) {
		if subscriptions.Add(1) == 1 {
			c.cancelConsumer()
		} else {
			c.deliver(1, "")
		}
	}
	causes := make(chan error, 10)
	_, stop := startConsumer(t, b, func(context.Context, Delivery) error { return nil },
		WithStateChange(func(c StateChange) {
			if c.To == Disconnected {
				causes <- c.Err
			}
		}))
	require.ErrorIs(t, <-causes, ErrCancelled)
	eventually(t, func() bool { return len(b.settlements()) == 1 })
	require.NoError(t, stop())
}

// A handler that exceeds the shutdown timeout is cancelled, and Run returns an error. Run can be called
// again afterwards.
func TestSlowHandlerIsCancelled(t *testing.T) {
	b := startFakeBroker(t, nil)
	b.afterSubscribe = func(c *fakeChannel) { c.deliver(1, "") }
	started := make(chan struct{}, 2)
	c, stop := startConsumer(t, b, func(ctx context.Context, _ Delivery) error {
		started <- struct{}{}
		<-ctx.Done()
		return ctx.Err()
	}, WithShutdownTimeout(50*time.Millisecond))
	<-started
	require.ErrorContains(t, c.Run(context.Background()), "already running")
	err := stop()
	require.ErrorContains(t, err, "handlers did not finish: timed out after 50ms")
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.NotContains(t, b.settlements(), "1: ack 1")

	// Run the consumer a second time.
	ctx, cancel := context.WithCancel(context.Background())
	runErr := make(chan error)
	go func() { runErr <- c.Run(ctx) }()
	<-started
	cancel()
	require.Error(t, <-runErr)
	require.Equal(t, 2, b.connections())
}

// A consumer that starts at the offset "next" loses its connection before it has received a message.
// Subscribing at "next" again would skip the messages published during the reconnect, so the consumer must
// resume from the time of its first subscription.
func TestStreamResumesBeforeItsFirstMessage(t *testing.T) {
	var began time.Time
	var offsets []string
	runConsumerFor(t, 10*time.Second, func(b *fakeBroker) {
		began = time.Now()
		b.afterSubscribe = func(c *fakeChannel) {
			_, offset, _ := strings.Cut(c.consumeArguments, streamOffsetKey)
			offsets = append(offsets, offset)
			if len(offsets) == 1 {
				time.AfterFunc(5*time.Second, func() { _ = c.Close() })
			}
		}
	}, succeed, WithStreamOffset("next"))
	require.Len(t, offsets, 2)
	// The offsets are encoded AMQP field values, in which S marks a string and T marks a timestamp.
	require.Equal(t, "S\x00\x00\x00\x04next", offsets[0])
	require.Equal(t, byte('T'), offsets[1][0], "the second offset must be a timestamp")
	from := time.Unix(int64(binary.BigEndian.Uint64([]byte(offsets[1][1:]))), 0)
	// The timestamp may be slightly earlier than the first subscription, because the consumer allows for clock
	// skew.
	require.WithinRange(t, from, began.Add(-5*time.Second), began)
}

// A new stream reuses the offsets of a deleted stream with the same name, so the consumer must not resume at
// its old offset. A stream that is only unavailable keeps its offsets.
func TestStreamStartsOverOnlyAfterItWasDeleted(t *testing.T) {
	for reason, startsOver := range map[string]bool{
		"NOT_FOUND - no queue 'q' in vhost '/'":                                      true,
		"NOT_FOUND - home node 'rabbit@a' of durable queue 'q' in vhost '/' is down": false,
	} {
		t.Run(reason, func(t *testing.T) {
			var subscriptions []string
			runConsumerFor(t, time.Minute, func(b *fakeBroker) {
				began := time.Now()
				b.onSubscribe = func(c *fakeChannel) bool {
					if len(subscriptions) == 1 && time.Since(began) < 10*time.Second {
						c.closeChannel(404, reason)
						return false
					}
					return true
				}
				b.afterSubscribe = func(c *fakeChannel) {
					subscriptions = append(subscriptions, c.consumeArguments)
					if len(subscriptions) == 1 {
						c.deliver(1, "m")
						time.AfterFunc(5*time.Second, func() { _ = c.Close() })
					}
				}
			}, succeed, WithStreamOffset(7), WithProbe(0))
			require.Len(t, subscriptions, 2)
			require.Equal(t, startsOver, strings.Contains(subscriptions[1], "first"))
		})
	}
}

// The broker also responds with NOT_FOUND if the node that hosts a queue is down. That queue still exists,
// so a consumer with WithRequiredQueue must wait for it instead of failing.
func TestRequiredQueueWhoseNodeIsDown(t *testing.T) {
	handled := 0
	runConsumerFor(t, time.Minute, func(b *fakeBroker) {
		began := time.Now()
		b.onSubscribe = func(c *fakeChannel) bool {
			if time.Since(began) < 30*time.Second {
				c.closeChannel(404, "NOT_FOUND - home node 'rabbit@a' of durable queue 'q' in vhost '/' is down or "+
					"inaccessible")
				return false
			}
			return true
		}
		b.afterSubscribe = func(c *fakeChannel) { c.deliver(1, "m") }
	}, func(context.Context, Delivery) error {
		handled++
		return nil
	}, WithRequiredQueue())
	require.Equal(t, 1, handled)
}

// If a stream's replica is replaced while its node is frozen, RabbitMQ stops delivering to the consumers on
// that node, although the stream keeps growing. The consumer must resubscribe.
func TestConsumerResubscribesToAStalledStream(t *testing.T) {
	for name, test := range map[string]struct {
		// messages returns the stream's message count at a given time since the start of the test.
		messages func(since time.Duration) uint32
		// This is the expected total after four minutes. Only the first subscription gets a message, so the
		// consumer sees no further deliveries however the count changes.
		subscriptions int
	}{
		"grows":              {func(since time.Duration) uint32 { return 10 + uint32(since/time.Second) }, 4},
		"is quiet":           {func(time.Duration) uint32 { return 10 }, 1},
		"drops old messages": {func(since time.Duration) uint32 { return 1000 - uint32(since/time.Second) }, 1},
		// The count is 0 from 15 s on, which is what a node reports if it cannot reach the leader.
		"leader is unreachable": {func(since time.Duration) uint32 {
			return 10 * uint32(max(0, 15-since/time.Second))
		}, 1},
		"leader is unreachable for a while": {func(since time.Duration) uint32 {
			if since > 35*time.Second && since < 75*time.Second {
				return 0
			}
			return 10
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			subscriptions := 0
			b, _ := runConsumerFor(t, 4*time.Minute, func(b *fakeBroker) {
				began := time.Now()
				b.messageCount = func() uint32 { return test.messages(time.Since(began)) }
				b.afterSubscribe = func(c *fakeChannel) {
					subscriptions++
					if subscriptions == 1 {
						c.deliver(1, "m")
					}
				}
			}, succeed, WithStreamOffset("first"))
			require.Equal(t, test.subscriptions, subscriptions)
			require.Equal(t, 1, b.connections())
		})
	}
}
