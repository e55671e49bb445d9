package clients

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A probe that is answered too late may bring a message. Its channel has to be closed then, also if the
// connection goes on, because the broker holds the message for as long as the channel is open.
func TestLateProbeHoldsNoMessage(t *testing.T) {
	for name, get := range map[string]struct {
		late, cancelled bool
	}{
		"answered too late":              {late: true},
		"answered when there is no more": {cancelled: true},
	} {
		t.Run(name, func(t *testing.T) {
			handled := map[string]int{}
			b, _ := runInBubble(t, time.Minute, func(b *fakeBroker) {
				var consumer, probe atomic.Pointer[fakeChannel]
				b.onConsume = func(c *fakeChannel) { consumer.Store(c) }
				b.onGet = func(c *fakeChannel) bool {
					if !probe.CompareAndSwap(nil, c) {
						return true
					}
					if get.cancelled {
						consumer.Load().cancelConsumer()
						time.AfterFunc(time.Millisecond, func() { c.got(1, "held") })
						return false
					}
					// Something else shows that nothing is wrong with the connection.
					time.AfterFunc(time.Second, func() { consumer.Load().deliver(1, "meanwhile") })
					time.AfterFunc(5*time.Second, func() { c.got(1, "held") })
					return false
				}
				b.onChannelClose = func(c *fakeChannel) {
					if c == probe.Load() {
						time.AfterFunc(time.Second, func() { consumer.Load().deliver(2, "held") })
					}
				}
			}, func(_ context.Context, d Delivery) error { handled[d.ID]++; return nil }, WithProbe(2*time.Second))
			require.Equal(t, 1, b.connections(), "nothing was wrong with it")
			require.Contains(t, handled, "held")
		})
	}
}

// While all channels that the broker allows are in use a consumer does not probe. It does when one is free.
func TestProbesWaitForAChannel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		b := serveFakeBroker(t, network.listen("broker:5672"), ackAll)
		b.allowChannels(2)
		b.onConsume = func(*fakeChannel) {}
		var probes atomic.Int32
		b.onGet = func(*fakeChannel) bool {
			probes.Add(1)
			return true
		}
		c := newTestClient(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network))
		p := sharedProducer(t, c)
		consumer, err := c.NewConsumer("q", succeed)
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		ran := make(chan error, 1)
		go func() { ran <- consumer.Run(ctx) }()
		time.Sleep(time.Hour)
		require.Zero(t, probes.Load())
		require.Equal(t, 2, b.connections(), "one was lost to find out")
		require.NoError(t, p.Close(t.Context()))
		time.Sleep(time.Minute)
		require.NotZero(t, probes.Load())
		require.Equal(t, 2, b.connections())
		cancel()
		require.NoError(t, <-ran)
	})
}

// RabbitMQ forgets the consumers of a stream whose replica is replaced while the node is frozen. They hear
// nothing any more, although the stream grows.
func TestAStreamThatGrowsAndBringsNothingIsSubscribedToAgain(t *testing.T) {
	for name, test := range map[string]struct {
		messages                   func(since time.Duration) uint32
		subscriptions, connections int // in four minutes, if only the first one brings something
	}{
		"grows":              {func(since time.Duration) uint32 { return 10 + uint32(since/time.Second) }, 4, 1},
		"is quiet":           {func(time.Duration) uint32 { return 10 }, 1, 1},
		"drops old messages": {func(since time.Duration) uint32 { return 1000 - uint32(since/time.Second) }, 1, 1},
		"is out of its reach": {func(since time.Duration) uint32 {
			return 10 * uint32(max(0, 15-since/time.Second))
		}, 2, 2},
	} {
		t.Run(name, func(t *testing.T) {
			subscriptions := 0
			b, _ := runInBubble(t, 4*time.Minute, func(b *fakeBroker) {
				began := time.Now()
				b.messages = func() uint32 { return test.messages(time.Since(began)) }
				b.onConsume = func(c *fakeChannel) {
					if subscriptions++; subscriptions == 1 {
						c.deliver(1, "m")
					}
				}
			}, succeed, WithStreamOffset("first"))
			require.Equal(t, test.subscriptions, subscriptions)
			require.Equal(t, test.connections, b.connections())
		})
	}
}

// A queue without a majority answers nothing, and carries out later what it was asked.
func TestASilentQueueGetsOneAttemptToSubscribe(t *testing.T) {
	const slow = 900 * time.Millisecond // two such answers take longer than one attempt to connect may
	var unanswered atomic.Int32
	var handled []string
	runInBubble(t, 3*time.Minute, func(b *fakeBroker) {
		back := time.Now().Add(time.Minute)
		b.onSubscribe = func(*fakeChannel) bool {
			silent := time.Now().Before(back)
			if silent {
				unanswered.Add(1)
			}
			<-time.After(slow)
			return !silent
		}
		var taken atomic.Bool
		b.onGet = func(c *fakeChannel) (empty bool) {
			if time.Now().Before(back) {
				return false
			}
			<-time.After(slow)
			if empty = taken.Swap(true); !empty {
				c.got(1, "first")
			}
			return empty
		}
		b.onConsume = func(c *fakeChannel) { c.deliver(2, "second") }
	}, func(_ context.Context, d Delivery) error { handled = append(handled, d.ID); return nil },
		WithProbe(time.Second))
	require.EqualValues(t, 1, unanswered.Load())
	require.Equal(t, []string{"first", "second"}, handled)
}

func TestAQueueThatRefusesProbesIsSubscribedToAgain(t *testing.T) {
	var handled []string
	runInBubble(t, time.Minute, func(b *fakeBroker) {
		var tried atomic.Bool
		b.onSubscribe = func(*fakeChannel) bool { return tried.Swap(true) }
		b.onGet = func(c *fakeChannel) bool { c.closeChannel(405, "RESOURCE_LOCKED"); return false }
		b.onConsume = func(c *fakeChannel) { c.deliver(1, "first") }
	}, func(_ context.Context, d Delivery) error { handled = append(handled, d.ID); return nil },
		WithProbe(time.Second))
	require.Equal(t, []string{"first"}, handled)
}

// A steady flow of deliveries stops, because a node was cut off.
func TestSilenceAfterASteadyFlow(t *testing.T) {
	const (
		noticed = 2200 * time.Millisecond // by the nodes, when a leader was cut off
		elected = noticed + 50*time.Millisecond
		forever = time.Hour
	)
	for name, test := range map[string]struct {
		until      time.Duration // when the node reaches a leader again
		noMajority bool
		forbidden  bool          // the passive declaration
		leaves     time.Duration // by when; 0 if the consumer stays
	}{
		"the leader was cut off, not this node": {until: elected},
		"this node was cut off, and leads":      {noMajority: true, leaves: defaultConfirmTimeout * 21 / 20},
		"this node was cut off, and follows":    {until: forever, leaves: defaultConfirmTimeout * 11 / 10},
		"the user may only read":                {forbidden: true},
	} {
		t.Run(name, func(t *testing.T) {
			var left time.Duration
			b, _ := runInBubble(t, time.Minute, func(b *fakeBroker) {
				began := time.Now()
				healthy := func() bool { return b.connections() > 1 || time.Since(began) >= test.until }
				b.onConsume = func(c *fakeChannel) {
					if left = time.Since(began); left == 0 {
						c.deliver(1, "a")
						c.deliver(2, "b")
					}
				}
				b.onDeclare = func(c *fakeChannel) bool {
					if test.forbidden {
						c.closeChannel(403, "ACCESS_REFUSED")
					}
					return !test.forbidden
				}
				b.consumers = func() uint32 {
					if healthy() {
						return 1
					}
					time.Sleep(min(250*time.Millisecond, noticed-time.Since(began)))
					return 0
				}
				b.onGet = func(*fakeChannel) bool {
					assert.True(t, healthy(), "this basic.get would cost the connection")
					return !test.noMajority || b.connections() > 1
				}
			}, succeed, WithProbe(time.Second))
			require.LessOrEqual(t, left, test.leaves)
			require.Equal(t, test.leaves > 0, b.connections() > 1)
		})
	}
}

// Whenever a pause of 2 s begins after the last delivery, it is no reason to leave.
func TestAPauseAfterASteadyFlowIsNoFailure(t *testing.T) {
	const pause = 2 * time.Second
	for from := 50 * time.Millisecond; from < 2*time.Second; from += 100 * time.Millisecond {
		for _, ownNode := range []bool{true, false} {
			b, _ := runInBubble(t, time.Minute, func(b *fakeBroker) {
				began := time.Now()
				// outlasts waits for the end of the pause, but no longer than limit.
				outlasts := func(limit time.Duration) bool {
					rest := from + pause - time.Since(began)
					if rest > pause {
						return true
					}
					time.Sleep(min(rest, limit))
					return rest <= limit
				}
				b.onConsume = func(c *fakeChannel) {
					c.deliver(1, "a")
					c.deliver(2, "b")
				}
				b.consumers = func() uint32 {
					if ownNode && outlasts(pause) || outlasts(250*time.Millisecond) {
						return 1
					}
					return 0
				}
				b.onGet = func(*fakeChannel) bool { return outlasts(pause) }
			}, succeed, WithProbe(time.Second))
			require.Equal(t, 1, b.connections(), "from %v, the consumer's own node: %v", from, ownNode)
		}
	}
}
