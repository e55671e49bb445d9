package clients

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// slowBroker is a fake broker whose responses can be delayed, for tests in virtual time.
type slowBroker struct {
	*fakeBroker
	network *memoryNetwork
	delay   *atomic.Int64
}

// slowMethods lists the ways in which a broker can be slow. With no methods, the network delays everything
// that the broker sends, including the handshake, deliveries and heartbeats.
var slowMethods = map[string][]uint32{
	"everything": nil,
	"queue":      {basicConsume, basicCancel, basicPublish, queueDeclare},
	"login":      {connectionStartOk, connectionOpen},
	"open":       {channelOpen},
	"setup":      {confirmSelect, basicQos},
	"consume":    {basicConsume},
	"cancel":     {basicCancel},
	"declare":    {queueDeclare},
	"close":      {channelClose, connectionClose},
}

func startSlowBroker(t *testing.T, methods []uint32) *slowBroker {
	network := newMemoryNetwork()
	b := &slowBroker{serveFakeBroker(t, network.listen("broker:5672"), ackAll), network, &network.responseDelay}
	b.nodeName = func(connection int) string { return fmt.Sprint("node", connection%3) } // a load balancer
	if methods != nil {
		b.delay = new(atomic.Int64)
		b.beforeMethod = func(_ *fakeChannel, method uint32) {
			if slices.Contains(methods, method) {
				time.Sleep(time.Duration(b.delay.Load()))
			}
		}
	}
	return b
}

func (b *slowBroker) setDelay(d time.Duration) { b.delay.Store(int64(d)) }

// client returns a client that is closed when the test ends.
func (b *slowBroker) client(t *testing.T) *Client {
	c, err := NewClient([]string{b.uri()}, withNetwork(b.network))
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}

// runInBackground runs a consumer until stop is called, which returns the result of Run.
func runInBackground(t *testing.T, c *Consumer) (stop func() error) {
	ctx, cancel := context.WithCancel(t.Context())
	runErr := make(chan error, 1)
	go func() { runErr <- c.Run(ctx) }()
	stop = sync.OnceValue(func() error {
		cancel()
		return <-runErr
	})
	t.Cleanup(func() { _ = stop() })
	return stop
}

// forEachSlowBroker runs test for every way of being slow, with several delays. In each case, the broker is
// either slow from the start, or becomes slow just after the client has connected.
func forEachSlowBroker(t *testing.T, test func(t *testing.T, b *slowBroker)) {
	delays := []time.Duration{900 * time.Millisecond, 2 * time.Second, 5 * time.Second, 14 * time.Second}
	for name, methods := range slowMethods {
		for _, delay := range delays {
			for _, onset := range []time.Duration{0, 500 * time.Millisecond} {
				t.Run(fmt.Sprintf("%s takes %v after %v", name, delay, onset), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						b := startSlowBroker(t, methods)
						time.AfterFunc(onset, func() { b.setDelay(delay) })
						synctest.Wait()
						test(t, b)
					})
				})
			}
		}
	}
}

// Every kind of consumer handles every message of a slow broker, without a single failed delivery. It then
// stops reconnecting.
func TestConsumersOnASlowBroker(t *testing.T) {
	for name, kind := range map[string]struct {
		opts                 []ConsumerOption
		singleActive, stream bool
	}{
		"default":       {},
		"single active": {singleActive: true},
		"exclusive":     {opts: []ConsumerOption{WithExclusive()}},
		"no probes":     {opts: []ConsumerOption{WithProbe(0)}},
		"stream":        {opts: []ConsumerOption{WithStreamOffset("first")}, stream: true},
	} {
		t.Run(name, func(t *testing.T) {
			forEachSlowBroker(t, func(t *testing.T, b *slowBroker) {
				q := attachQueue(b.fakeBroker, kind.singleActive)
				opts := append([]ConsumerOption{withNetwork(b.network), WithShutdownTimeout(time.Minute)}, kind.opts...)
				c, err := NewConsumer([]string{b.uri()}, "q", succeed, opts...)
				require.NoError(t, err)
				stop := runInBackground(t, c)
				const bursts = 20
				for i := range bursts {
					q.add("a", "b", "c")
					time.Sleep(time.Duration(i) * 700 * time.Millisecond)
				}
				time.Sleep(8 * time.Minute)
				connections := b.connections()
				time.Sleep(2 * time.Minute)
				require.Equal(t, connections, b.connections(), "the consumer must stop reconnecting")
				require.Equal(t, 1, b.openConnections(), "the dials that have lost must be closed")
				require.NoError(t, stop())
				acked, failed := q.counts()
				require.Equal(t, 3*bursts, acked)
				if !kind.stream { // a stream has no delivery limit
					require.Zero(t, failed)
				}
			})
		})
	}
}

// A producer and a declaration succeed on a slow broker. Their timeouts do not cost a consumer on the same
// connection any delivery.
func TestSharedConnectionOnASlowBroker(t *testing.T) {
	forEachSlowBroker(t, func(t *testing.T, b *slowBroker) {
		q := attachQueue(b.fakeBroker, false)
		q.add("a", "b")
		client := b.client(t)
		c, err := client.NewConsumer("q", func(ctx context.Context, _ Delivery) error {
			return sleep(ctx, 10*time.Second)
		}, WithShutdownTimeout(time.Minute))
		require.NoError(t, err)
		stop := runInBackground(t, c)
		p := newSharedProducer(t, client, WithPublishTimeout(10*time.Minute))
		for range 3 {
			require.NoError(t, p.Publish(t.Context(), Message{}))
			time.Sleep(time.Second)
		}
		_, err = client.InspectQueue(testContext(t, 10*time.Minute), "q")
		require.NoError(t, err)
		time.Sleep(10 * time.Minute)
		require.NoError(t, stop())
		acked, failed := q.counts()
		require.Equal(t, 2+len(b.received()), acked)
		require.Zero(t, failed)
	})
}

func TestProducerOnASlowBroker(t *testing.T) {
	forEachSlowBroker(t, func(t *testing.T, b *slowBroker) {
		p := newTestProducer(t, []string{b.uri()}, withNetwork(b.network), WithPublishTimeout(5*time.Minute))
		for range 3 {
			require.NoError(t, p.Publish(t.Context(), Message{}))
			time.Sleep(time.Minute)
		}
	})
}

// A request whose confirm is overdue fails, but only until the timeout has grown.
func TestRequesterOnASlowBroker(t *testing.T) {
	forEachSlowBroker(t, func(t *testing.T, b *slowBroker) {
		b.afterSubscribe = func(*fakeChannel) {}
		b.onPublish = func(c *fakeChannel, tag uint64, m published) {
			c.ack(tag)
			c.deliverRaw(tag, c.rawProperties, m.body)
		}
		r := b.client(t).NewRequester()
		defer r.Close(t.Context())
		for i := range 15 {
			_, err := r.Request(testContext(t, 5*time.Minute), Message{})
			if i >= 10 {
				require.NoError(t, err)
			}
			time.Sleep(time.Second)
		}
	})
}

// If every response takes 6 s, no client can get its first confirm within the default publish timeout.
func TestOnlyTheDefaultPublishTimeoutIsExtended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startSlowBroker(t, nil)
		b.setDelay(6 * time.Second)
		p := newTestProducer(t, []string{b.uri()}, withNetwork(b.network))
		require.NoError(t, p.Publish(t.Context(), Message{}))
		require.Len(t, b.received(), 1)
		p = newTestProducer(t, []string{b.uri()}, withNetwork(b.network), WithPublishTimeout(30*time.Second))
		require.ErrorIs(t, p.Publish(t.Context(), Message{}), ErrUnconfirmed)
	})
}

// A consumer that is stopped while it holds messages returns them without a failed delivery.
func TestShutdownOnASlowBroker(t *testing.T) {
	forEachSlowBroker(t, func(t *testing.T, b *slowBroker) {
		q := attachQueue(b.fakeBroker, false)
		q.add("a", "b", "c", "d", "e", "f")
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		c, err := NewConsumer([]string{b.uri()}, "q", func(context.Context, Delivery) error {
			time.Sleep(time.Second)
			cancel()
			return nil
		}, withNetwork(b.network))
		require.NoError(t, err)
		require.NoError(t, c.Run(ctx))
		time.Sleep(time.Minute)
		acked, failed := q.counts()
		require.Positive(t, acked)
		require.Zero(t, failed)
	})
}

// Soon after a slow period has ended, clients leave an isolated node as quickly as if there had been none.
func TestFailoverAfterASlowPeriod(t *testing.T) {
	forEachSlowBroker(t, func(t *testing.T, b *slowBroker) {
		attachQueue(b.fakeBroker, false)
		var isolated atomic.Int32 // connections up to this number cannot reach the queue
		publish := b.onPublish
		b.onPublish = func(c *fakeChannel, tag uint64, m published) {
			if c.connNumber > int(isolated.Load()) {
				publish(c, tag, m)
			}
		}
		b.nodeName = func(int) string { return "a" }
		b.majority = func() string {
			if isolated.Load() > 0 {
				return noMajority
			}
			return "a,b,c"
		}
		other := serveFakeBroker(t, b.network.listen("other:5672"), nil)
		other.majority = func() string { return "b,c" }
		other.afterSubscribe = func(*fakeChannel) {}
		other.onAccept = func(*fakeConn) error { // the consumer must start on the slow node
			if isolated.Load() == 0 {
				return errors.New("not yet")
			}
			return nil
		}
		c, err := NewConsumer([]string{b.uri(), other.uri()}, "q", succeed, withNetwork(b.network))
		require.NoError(t, err)
		runInBackground(t, c)
		p := newTestProducer(t, []string{b.uri()}, withNetwork(b.network), WithPublishTimeout(5*time.Minute))
		publishFor := func(duration, interval time.Duration) {
			for began := time.Now(); time.Since(began) < duration; time.Sleep(interval) {
				require.NoError(t, p.Publish(t.Context(), Message{}))
			}
		}
		publishFor(4*time.Minute, 10*time.Second)
		b.setDelay(0)
		publishFor(40*time.Second, 200*time.Millisecond)

		isolated.Store(int32(b.connections()))
		reconnects := c.Stats().Reconnects
		require.NoError(t, p.Publish(testContext(t, defaultConfirmTimeout+100*time.Millisecond), Message{}))
		require.Equal(t, reconnects+1, c.Stats().Reconnects)
	})
}

// A consumer leaves a frozen node as soon as heartbeats are missing.
func TestConsumerLeavesAFrozenNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		frozen := startSlowBroker(t, nil)
		attachQueue(frozen.fakeBroker, false)
		healthy := serveFakeBroker(t, frozen.network.listen("healthy:5672"), nil)
		attachQueue(healthy, false).add("a")
		c, err := NewConsumer([]string{frozen.uri(), healthy.uri()}, "q", succeed,
			withNetwork(frozen.network), WithProbe(0))
		require.NoError(t, err)
		frozen.muteHeartbeats.Store(true)
		frozen.onCancel = func(*fakeChannel) { time.Sleep(2 * time.Minute) }
		stop := runInBackground(t, c)
		time.Sleep(defaultHeartbeat*3/2 + time.Millisecond)
		require.EqualValues(t, 1, c.Stats().Handled)
		time.Sleep(90 * time.Second)
		began := time.Now()
		require.NoError(t, stop())
		require.Zero(t, time.Since(began), "no subscription should be left on the frozen node")
	})
}

// A busy leader works through its requests one by one, so the consumer must not add to them.
func TestABusyLeaderGetsOneRequestAtATime(t *testing.T) {
	for _, delay := range []time.Duration{2 * time.Second, 3 * time.Second, 5 * time.Second} {
		var subscriptions, busyUntil atomic.Int64
		_, stats := runConsumerFor(t, 5*time.Minute, func(b *fakeBroker) {
			attachQueue(b, false).add("a", "b")
			b.beforeMethod = func(_ *fakeChannel, method uint32) {
				switch method {
				case basicConsume:
					busyUntil.Store(time.Now().Add(delay).UnixNano())
					time.Sleep(delay + 20*time.Millisecond) // the response also needs a write to the log
				case queueDeclare:
					time.Sleep(min(250*time.Millisecond, time.Until(time.Unix(0, busyUntil.Load()))))
				}
			}
			b.onSubscribe = func(*fakeChannel) bool {
				subscriptions.Add(1)
				return true
			}
		}, succeed)
		require.EqualValues(t, 2, stats.Handled, delay)
		require.EqualValues(t, 1, subscriptions.Load(), delay)
	}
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
