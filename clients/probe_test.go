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

// An idle consumer probes its queue with basic.get, and the response can contain a message even if the
// consumer has stopped waiting for it. The consumer must then close the probe's channel, even if it keeps
// the connection, because the broker does not requeue that message while the channel is open.
func TestLateProbeHoldsNoMessage(t *testing.T) {
	for name, test := range map[string]struct {
		late, cancelled bool // why the consumer stops waiting for the response
	}{
		"response after the timeout":                {late: true},
		"response after the consumer was cancelled": {cancelled: true},
	} {
		t.Run(name, func(t *testing.T) {
			handled := map[string]int{}
			_, stats := runConsumerFor(t, time.Minute, func(b *fakeBroker) {
				var consumerChannel, probeChannel atomic.Pointer[fakeChannel]
				b.afterSubscribe = func(c *fakeChannel) { consumerChannel.Store(c) }
				// If onGet returns true, the broker responds with basic.get-empty. If it returns false, the broker
				// sends nothing. Only the first probe is answered late.
				b.onGet = func(c *fakeChannel) bool {
					if !probeChannel.CompareAndSwap(nil, c) {
						return true
					}
					if test.cancelled {
						consumerChannel.Load().cancelConsumer()
						time.AfterFunc(time.Millisecond, func() { c.sendGetOk(1, "held") })
						return false
					}
					// Another delivery shows that the connection is healthy.
					time.AfterFunc(time.Second, func() { consumerChannel.Load().deliver(1, "meanwhile") })
					time.AfterFunc(5*time.Second, func() { c.sendGetOk(1, "held") })
					return false
				}
				// Like a real broker, redeliver the message once the probe's channel has been closed.
				b.onChannelClose = func(c *fakeChannel) {
					if c == probeChannel.Load() {
						time.AfterFunc(time.Second, func() { consumerChannel.Load().deliver(2, "held") })
					}
				}
			}, func(_ context.Context, d Delivery) error {
				handled[d.ID]++
				return nil
			}, WithProbe(2*time.Second))
			require.Zero(t, stats.Reconnects, "the healthy connection must be kept")
			require.Contains(t, handled, "held")
		})
	}
}

// A probe needs its own channel. Here the producer and the consumer occupy both channels that the broker
// allows, so the consumer can probe only after the producer has been closed.
func TestProbesWaitForAChannel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		b := serveFakeBroker(t, network.listen("broker:5672"), ackAll)
		b.limitChannels(2)
		b.afterSubscribe = func(*fakeChannel) {}
		var probes atomic.Int32
		b.onGet = func(*fakeChannel) bool {
			probes.Add(1)
			return true
		}
		c := newTestClient(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network))
		p := newSharedProducer(t, c)
		consumer, err := c.NewConsumer("q", succeed)
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		runErr := make(chan error, 1)
		go func() { runErr <- consumer.Run(ctx) }()
		time.Sleep(time.Hour)
		require.Zero(t, probes.Load())
		require.Equal(t, 2, b.connections(), "the first connection is closed for exceeding the limit")
		require.NoError(t, p.Close(t.Context()))
		time.Sleep(time.Minute)
		require.NotZero(t, probes.Load())
		require.Equal(t, 2, b.connections())
		cancel()
		require.NoError(t, <-runErr)
	})
}

// If a stream's replica is replaced while its node is frozen, RabbitMQ stops delivering to the consumers on
// that node, although the stream keeps growing. The consumer must resubscribe.
func TestConsumerResubscribesToAStalledStream(t *testing.T) {
	for name, test := range map[string]struct {
		// messages returns the stream's message count at a given time since the start of the test.
		messages func(since time.Duration) uint32
		// These are the expected totals after four minutes. Only the first subscription gets a message, so the
		// consumer sees no further deliveries however the count changes.
		subscriptions, connections int
	}{
		"grows":              {func(since time.Duration) uint32 { return 10 + uint32(since/time.Second) }, 4, 1},
		"is quiet":           {func(time.Duration) uint32 { return 10 }, 1, 1},
		"drops old messages": {func(since time.Duration) uint32 { return 1000 - uint32(since/time.Second) }, 1, 1},
		// The count is 0 from 15 s on, which is what a node reports if it cannot reach the leader.
		"leader is unreachable": {func(since time.Duration) uint32 {
			return 10 * uint32(max(0, 15-since/time.Second))
		}, 2, 2},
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
			require.Equal(t, test.connections, b.connections())
		})
	}
}

// A queue without a majority does not respond to basic.consume, but applies it once the majority is back.
// Repeated attempts would leave dead consumers behind, so the consumer must probe with basic.get, and
// subscribe again only after the queue has responded.
func TestASilentQueueGetsOneAttemptToSubscribe(t *testing.T) {
	// responseTime is how long the broker takes to respond. Two responses in a row take longer than the
	// consumer's connect timeout.
	const responseTime = 900 * time.Millisecond
	var unanswered atomic.Int32
	var handled []string
	runConsumerFor(t, 3*time.Minute, func(b *fakeBroker) {
		recoversAt := time.Now().Add(time.Minute)
		b.nodeName = func(int) string { return "rabbit1" }
		// Like a real broker, close the connection if the queue does not respond for too long.
		giveUpAfter := func(c *fakeChannel, d time.Duration) {
			time.AfterFunc(d, func() { c.closeConnection(541, "INTERNAL_ERROR") })
		}
		b.onSubscribe = func(c *fakeChannel) bool {
			silent := time.Now().Before(recoversAt)
			if silent {
				unanswered.Add(1)
				giveUpAfter(c, 30*time.Second)
			}
			<-time.After(responseTime)
			return !silent
		}
		var messageFetched atomic.Bool
		b.onGet = func(c *fakeChannel) (empty bool) {
			if time.Now().Before(recoversAt) {
				giveUpAfter(c, 7*time.Second)
				return false
			}
			<-time.After(responseTime)
			empty = messageFetched.Swap(true)
			if !empty {
				c.sendGetOk(1, "first")
			}
			return empty
		}
		b.afterSubscribe = func(c *fakeChannel) { c.deliver(2, "second") }
	}, func(_ context.Context, d Delivery) error {
		handled = append(handled, d.ID)
		return nil
	}, WithProbe(time.Second))
	require.EqualValues(t, 1, unanswered.Load())
	require.Equal(t, []string{"first", "second"}, handled)
}

// The first basic.consume gets no response, so the consumer probes the queue before it tries again. If the
// broker refuses that probe, the consumer must subscribe without probing.
func TestConsumerResubscribesWhenProbesAreRefused(t *testing.T) {
	var handled []string
	runConsumerFor(t, time.Minute, func(b *fakeBroker) {
		var triedBefore atomic.Bool
		b.onSubscribe = func(c *fakeChannel) bool {
			first := !triedBefore.Swap(true)
			if first {
				_ = c.Close()
			}
			return !first
		}
		b.onGet = func(c *fakeChannel) bool {
			c.closeChannel(405, "RESOURCE_LOCKED")
			return false
		}
		b.afterSubscribe = func(c *fakeChannel) { c.deliver(1, "first") }
	}, func(_ context.Context, d Delivery) error {
		handled = append(handled, d.ID)
		return nil
	}, WithProbe(time.Second))
	require.Equal(t, []string{"first"}, handled)
}

// A network partition stops a steady flow of deliveries. The consumer must reconnect if the node that it is
// connected to is cut off. It must stay connected if only the queue's leader, on another node, is cut off.
func TestSilenceAfterASteadyFlow(t *testing.T) {
	const (
		detectionTime = 2200 * time.Millisecond // the time for the nodes to detect a partitioned leader
		electionTime  = detectionTime + 50*time.Millisecond
		forever       = time.Hour
	)
	for name, test := range map[string]struct {
		leaderReachableAt time.Duration // when the node can reach a leader again
		noMajority        bool          // whether basic.get gets no response on the first connection
		forbidden         bool          // whether the passive declaration is refused
		reconnectWithin   time.Duration // the deadline for reconnecting; 0 if the consumer must stay connected
	}{
		"the leader on another node is partitioned": {leaderReachableAt: electionTime},
		"this node is a partitioned leader": {noMajority: true,
			reconnectWithin: defaultConfirmTimeout * 21 / 20},
		"this node is a partitioned follower": {leaderReachableAt: forever,
			reconnectWithin: defaultConfirmTimeout * 11 / 10},
		"the user has only read permission": {forbidden: true},
	} {
		t.Run(name, func(t *testing.T) {
			var reconnectedAfter time.Duration
			b, _ := runConsumerFor(t, time.Minute, func(b *fakeBroker) {
				began := time.Now()
				leaderReachable := func() bool {
					return b.connections() > 1 ||
						time.Since(began) >= test.leaderReachableAt
				}
				b.afterSubscribe = func(c *fakeChannel) {
					reconnectedAfter = time.Since(began)
					// Only the first subscription, which starts at time zero, gets deliveries. These two are the test's
					// "steady flow".
					if reconnectedAfter == 0 {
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
				// A node that cannot reach the leader waits up to 250 ms and then reports zero consumers.
				b.consumerCount = func() uint32 {
					if leaderReachable() {
						return 1
					}
					time.Sleep(min(250*time.Millisecond, detectionTime-time.Since(began)))
					return 0
				}
				b.onGet = func(*fakeChannel) bool {
					assert.True(t, leaderReachable(), "basic.get must not be sent while the leader is unreachable")
					return !test.noMajority || b.connections() > 1
				}
			}, succeed, WithProbe(time.Second))
			require.LessOrEqual(t, reconnectedAfter, test.reconnectWithin)
			require.Equal(t, test.reconnectWithin > 0, b.connections() > 1)
		})
	}
}

// A node that is frozen for 2 s does not cause a reconnect, regardless of how soon after the last delivery
// the pause starts. The frozen node is either the consumer's own node or another node that hosts the
// leader.
func TestShortNodePauseCausesNoReconnect(t *testing.T) {
	const pause = 2 * time.Second
	for pauseStart := 50 * time.Millisecond; pauseStart < 2*time.Second; pauseStart += 100 * time.Millisecond {
		for _, ownNode := range []bool{true, false} {
			b, _ := runConsumerFor(t, time.Minute, func(b *fakeBroker) {
				began := time.Now()
				// awaitPauseEnd waits up to limit for the pause to end, and reports whether the node is running. It
				// returns true immediately if the pause has not started yet.
				awaitPauseEnd := func(limit time.Duration) bool {
					remaining := pauseStart + pause - time.Since(began)
					if remaining > pause {
						return true
					}
					time.Sleep(min(remaining, limit))
					return remaining <= limit
				}
				b.afterSubscribe = func(c *fakeChannel) {
					c.deliver(1, "a")
					c.deliver(2, "b")
				}
				b.consumerCount = func() uint32 {
					// If the consumer's own node is frozen, it responds after the pause. Otherwise it waits 250 ms for the
					// leader and then reports zero consumers.
					if ownNode && awaitPauseEnd(pause) || awaitPauseEnd(250*time.Millisecond) {
						return 1
					}
					return 0
				}
				b.onGet = func(*fakeChannel) bool { return awaitPauseEnd(pause) }
			}, succeed, WithProbe(time.Second))
			require.Equal(t, 1, b.connections(), "pause starts at %v, on the consumer's own node: %v", pauseStart,
				ownNode)
		}
	}
}
