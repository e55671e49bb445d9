package clients

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// consumeFromThreeNodes starts a consumer on the first of three nodes, which delivers two messages. It
// returns how long the consumer takes to subscribe on another node, or an hour if it stays.
func consumeFromThreeNodes(t *testing.T, setUpFirst, setUpOther func(*fakeBroker)) time.Duration {
	network := newMemoryNetwork()
	began := time.Now()
	moved := make(chan struct{}, 100)
	var uris []string
	for i := range 3 {
		b := serveFakeBroker(t, network.listen(fmt.Sprintf("node%d:5672", i)), nil)
		b.nodeName = func(int) string { return fmt.Sprint("node", i) }
		uris = append(uris, b.uri())
		if i > 0 {
			b.afterSubscribe = func(*fakeChannel) { moved <- struct{}{} }
			setUpOther(b)
			continue
		}
		attachQueue(b, false).add("a", "b")
		b.onGet = func(*fakeChannel) bool { return false }
		b.onSubscribe = func(c *fakeChannel) bool { return c.connNumber == 1 }
		setUpFirst(b)
	}
	c, err := NewConsumer(uris, "q", succeed, withNetwork(network))
	require.NoError(t, err)
	runInBackground(t, c)
	select {
	case <-moved:
		return time.Since(began)
	case <-time.After(2 * time.Minute):
		return time.Hour
	}
}

// delayMethod makes a broker wait before it handles the given method.
func delayMethod(b *fakeBroker, method uint32, delay time.Duration) {
	b.beforeMethod = func(_ *fakeChannel, m uint32) {
		if m == method {
			time.Sleep(delay)
		}
	}
}

// Until the election, only the isolated leader answers a passive declaration promptly.
func TestConsumerLeavesAnIsolatedLeader(t *testing.T) {
	for election := 2400 * time.Millisecond; election < 4*time.Second; election += 200 * time.Millisecond {
		t.Run(election.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				electedAt := time.Now().Add(election)
				took := consumeFromThreeNodes(t, func(*fakeBroker) {}, func(b *fakeBroker) {
					b.beforeMethod = func(_ *fakeChannel, method uint32) {
						switch method {
						case queueDeclare:
							time.Sleep(min(250*time.Millisecond, time.Until(electedAt)))
						case basicConsume, basicGet:
							time.Sleep(time.Until(electedAt))
						}
					}
				})
				require.LessOrEqual(t, took, election+recheckDelay)
			})
		})
	}
}

func TestConsumerLeavesAnIsolatedFollower(t *testing.T) {
	const ms = time.Millisecond
	fast := func(*fakeBroker) {}
	slowLeader := func(b *fakeBroker) { delayMethod(b, queueDeclare, 150*ms) }
	slowNode := func(b *fakeBroker) { b.beforeMethod = func(*fakeChannel, uint32) { time.Sleep(900 * ms) } }
	slowConsume := func(b *fakeBroker) {
		b.beforeMethod = func(c *fakeChannel, method uint32) {
			if method == basicConsume && c.connNumber == 1 {
				time.Sleep(3 * time.Second)
			} else if c.connNumber > 1 && method == queueDeclare {
				time.Sleep(250 * ms)
			}
		}
	}
	undetected := func(b *fakeBroker) { delayMethod(b, queueDeclare, 250*ms) }
	for name, test := range map[string]struct {
		first, other func(*fakeBroker)
		within       time.Duration
	}{
		"the leader is slow":                      {fast, slowLeader, 2 * time.Second},
		"the other nodes are slow":                {fast, slowNode, 20 * time.Second},
		"the node has not detected the partition": {undetected, slowNode, 90 * time.Second},
		"subscribing was slow":                    {slowConsume, slowLeader, 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				took := consumeFromThreeNodes(t, func(b *fakeBroker) {
					b.consumerCount = func() uint32 { return 0 }
					test.first(b)
				}, test.other)
				require.LessOrEqual(t, took, test.within)
			})
		})
	}
}

// Each basic.consume that a queue without a majority receives can become a dead consumer.
func TestOverdueSubscriptionIsNotRepeated(t *testing.T) {
	for _, nodeName := range []func(int) string{nil, func(n int) string { return fmt.Sprint("node", n%3) }} {
		var attempts atomic.Int32
		runConsumerFor(t, time.Minute, func(b *fakeBroker) {
			b.nodeName = nodeName
			b.onGet = func(*fakeChannel) bool { return false }
			b.onSubscribe = func(*fakeChannel) bool {
				attempts.Add(1)
				return false
			}
		}, succeed)
		require.EqualValues(t, 1, attempts.Load())
	}
}

// A connection that goes silent during basic.consume does not keep the consumer away from its node.
func TestSilentConnectionGivesUpItsTurn(t *testing.T) {
	_, stats := runConsumerFor(t, 2*defaultHeartbeat, func(b *fakeBroker) {
		attachQueue(b, false).add("a")
		b.nodeName = func(int) string { return "node" }
		b.muteHeartbeats.Store(true)
		b.onSubscribe = func(c *fakeChannel) bool { return c.connNumber > 1 }
	}, succeed)
	require.EqualValues(t, 1, stats.Handled)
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

// After an idle hour, the slow confirms that preceded it extend the confirm timeout at most fivefold.
func TestOldConfirmLatencyIsLimited(t *testing.T) {
	for _, kind := range []string{"producer", "requester"} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := startSlowBroker(t, []uint32{basicPublish})
				b.afterSubscribe = func(*fakeChannel) {}
				client := b.client(t)
				var send func()
				if kind == "producer" {
					p := newSharedProducer(t, client)
					send = func() { _ = p.Publish(testContext(t, 13*time.Second), Message{}) }
				} else {
					r := client.NewRequester()
					defer r.Close(t.Context())
					send = func() { _, _ = r.Request(testContext(t, 13*time.Second), Message{}) }
				}
				for _, seconds := range []time.Duration{2, 3, 5, 9, 12} {
					b.setDelay(seconds * time.Second)
					send()
				}
				time.Sleep(time.Hour)
				require.Equal(t, 1, b.connections())
				b.setDelay(time.Minute)
				send()
				time.Sleep(time.Second)
				require.Greater(t, b.connections(), 1)
			})
		})
	}
}

// A plain client that is subscribed when its queue loses the majority just waits. A consumer that gives up
// its subscription because of a probe must not leave a dead consumer in the leader's log instead.
func TestOverdueProbeIsNotFollowedByASubscription(t *testing.T) {
	for _, nodeName := range []func(int) string{nil, func(n int) string { return fmt.Sprint("node", n%2) }} {
		var unanswered atomic.Int32
		_, stats := runConsumerFor(t, 2*time.Minute, func(b *fakeBroker) {
			b.nodeName = nodeName
			lostAt, recoversAt := time.Now(), time.Now().Add(time.Minute)
			// Like a real broker, close the connection if the queue does not respond for too long.
			responds := func(c *fakeChannel) bool {
				if time.Now().After(lostAt) && time.Now().Before(recoversAt) {
					time.AfterFunc(10*time.Second, func() { c.closeConnection(541, "INTERNAL_ERROR") })
					return false
				}
				return true
			}
			b.onGet = responds
			b.onSubscribe = func(c *fakeChannel) bool {
				if responds(c) {
					return true
				}
				unanswered.Add(1)
				return false
			}
			b.afterSubscribe = func(c *fakeChannel) {
				if c.connNumber > 1 {
					c.deliver(1, "after the outage")
				}
			}
		}, succeed)
		require.Zero(t, unanswered.Load())
		require.EqualValues(t, 1, stats.Handled)
	}
}

// Checking the leader before a subscription must not end the connection of a broker that is slow to close
// channels. The consumer would otherwise reconnect for ever without subscribing.
func TestOverdueProbeOnABrokerThatClosesSlowly(t *testing.T) {
	_, stats := runConsumerFor(t, 10*time.Minute, func(b *fakeBroker) {
		b.onGet = func(c *fakeChannel) bool { return c.connNumber > 1 }
		b.beforeMethod = func(_ *fakeChannel, method uint32) {
			if method == channelClose {
				time.Sleep(14 * time.Second)
			}
		}
		b.afterSubscribe = func(c *fakeChannel) {
			if c.connNumber > 1 {
				c.deliver(1, "after the failover")
			}
		}
	}, succeed)
	require.Positive(t, stats.Handled)
}

// A load balancer closes the connections to a node that has lost its majority, before any probe has timed
// out. The consumer must probe a leader that still responds, but not a node that is waiting for an election.
func TestSubscriptionAfterALostConnection(t *testing.T) {
	for consumers, want := range map[uint32][]string{
		30: {"consume", "get", "consume"},
		0:  {"consume", "consume"},
	} {
		var mu sync.Mutex
		var calls []string
		record := func(call string) func(*fakeChannel) bool {
			return func(*fakeChannel) bool {
				mu.Lock()
				defer mu.Unlock()
				calls = append(calls, call)
				return true
			}
		}
		runConsumerFor(t, 10*time.Second, func(b *fakeBroker) {
			b.consumerCount = func() uint32 { return consumers }
			b.onGet, b.onSubscribe = record("get"), record("consume")
			b.afterSubscribe = func(c *fakeChannel) {
				if c.connNumber == 1 {
					time.AfterFunc(time.Second, func() { _ = c.Close() })
				}
			}
		}, succeed, WithProbe(time.Minute))
		require.Equal(t, want, calls)
	}
}
