package clients

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// A state callback can call Stats without a deadlock while messages expire and no endpoint is reachable.
func TestCallbackUsesItsProducer(t *testing.T) {
	var p atomic.Pointer[Producer]
	var calls atomic.Int64
	producer := newTestProducer(t, []string{"amqp://u:p@127.0.0.1:1/"}, WithStateChange(func(StateChange) {
		if p := p.Load(); p != nil {
			p.Stats()
			calls.Add(1)
		}
	}))
	p.Store(producer)
	for range 5 {
		require.ErrorIs(t, producer.Publish(testContext(t, 100*time.Millisecond), Message{}), ErrUnconfirmed)
	}
	eventually(t, func() bool { return calls.Load() > 3 })
}

// A state callback can close its own producer.
func TestCallbackClosesItsProducer(t *testing.T) {
	b := startFakeBroker(t, ackAll)
	var p atomic.Pointer[Producer]
	closed := make(chan error, 1)
	p.Store(newTestProducer(t, []string{b.uri()}, WithStateChange(func(c StateChange) {
		if c.To == Connected {
			closed <- p.Load().Close(context.Background())
		}
	})))
	require.NoError(t, <-closed)
}

// The broker has blocked the connection in the middle of a large message, so the write is stuck. Every call
// must still return when its context is done.
func TestCallsReturnWhileAWriteIsStuck(t *testing.T) {
	release := make(chan struct{})
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, m published) {
		if tag == 1 {
			c.block()
			<-release // the broker reads nothing during this time
		}
		c.ack(tag)
	})
	defer close(release)
	states := make(chan StateChange, 100)
	p := newTestProducer(t, []string{b.uri()}, WithStateChange(func(c StateChange) { states <- c }))
	body := make([]byte, 8<<20)
	for range 8 {
		_, err := p.PublishAsync(context.Background(), Message{Body: body})
		require.NoError(t, err)
	}
	// Wait until the producer has noticed that the connection is blocked.
	for (<-states).To != Blocked {
	}
	began := time.Now()
	require.ErrorIs(t, p.Publish(testContext(t, 200*time.Millisecond), Message{Body: body}), ErrBlocked)
	var unconfirmed *UnconfirmedError
	require.ErrorAs(t, p.Close(testContext(t, 500*time.Millisecond)), &unconfirmed)
	require.Len(t, unconfirmed.MessageIDs, 8)
	require.Less(t, time.Since(began), 5*time.Second)
}

// A node blocks the connection in the middle of a large message, and then freezes and stops sending
// heartbeats. The producer must move to another node, although its write is stuck.
func TestNodeThatFreezesWhileItBlocks(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	frozen := startFakeBroker(t, func(c *fakeChannel, _ uint64, _ published) {
		c.block()
		<-release
	})
	defer close(release)
	frozen.muteHeartbeats.Store(true)
	good := startFakeBroker(t, ackAll)
	p := newTestProducer(t, []string{frozen.uri(), good.uri()}, WithHeartbeat(2*time.Second),
		WithConfirmTimeout(time.Minute)) // messages of this size take seconds on a busy machine
	body := make([]byte, 8<<20)
	var confirmations []*Confirmation
	for range 3 {
		c, err := p.PublishAsync(context.Background(), Message{Body: body})
		require.NoError(t, err)
		confirmations = append(confirmations, c)
	}
	for _, c := range confirmations {
		require.NoError(t, c.Wait(testContext(t, 30*time.Second)))
	}
	require.EqualValues(t, 1, p.Stats().Reconnects)
}

// However many messages expire, the producer never retains more messages than the window allows, whether
// they are unsent, blocked, nacked or unconfirmed.
func TestMemoryIsBoundedByTheWindow(t *testing.T) {
	const window = 10
	for name, onPublish := range map[string]func(c *fakeChannel, tag uint64, m published){
		"unanswered": func(*fakeChannel, uint64, published) {},
		"blocked":    func(c *fakeChannel, _ uint64, _ published) { c.block() },
		"nacked":     func(c *fakeChannel, tag uint64, _ published) { c.nack(tag) },
		"no broker":  nil,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := newMemoryNetwork()
				if onPublish != nil {
					serveFakeBroker(t, network.listen("broker:5672"), onPublish)
				}
				p := newTestProducer(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network),
					WithWindow(window))
				var publishers sync.WaitGroup
				for range 20 {
					publishers.Go(func() {
						for range 100 {
							ctx, cancel := context.WithTimeout(context.Background(), 3*time.Millisecond)
							_ = p.Publish(ctx, Message{})
							cancel()
						}
					})
				}
				publishers.Wait()
				p.mu.Lock()
				messages := p.tracker.window.length
				inFlight := p.tracker.sent.length
				p.mu.Unlock()
				require.LessOrEqual(t, messages, window)
				require.LessOrEqual(t, inFlight, window)
			})
		})
	}
}

// Overdue confirms cause a reconnect even if their messages have already expired.
func TestOverdueConfirmOfAnExpiredMessage(t *testing.T) {
	neverConfirms := startFakeBroker(t, func(*fakeChannel, uint64, published) {})
	good := startFakeBroker(t, ackAll)
	p := newTestProducer(t, []string{neverConfirms.uri(), good.uri()}, WithConfirmTimeout(300*time.Millisecond))
	eventually(t, func() bool { return p.Publish(testContext(t, 100*time.Millisecond), Message{}) == nil })
}

// The broker drops the first connection, and then takes 2 s for each confirm. The message must be confirmed
// without being sent dozens of times.
func TestBrokerThatIsSlowAfterAFailure(t *testing.T) {
	received, err := publishToSlowBroker(t, 2*time.Second, 1, 1)
	require.NoError(t, err)
	require.LessOrEqual(t, received["0"], maxCopies(2*time.Second))
}

// amqp091-go drops a basic.return that the application does not receive within 5 s. No return may be lost
// even if the producer is paused for longer than that.
func TestReturnsAreNotDropped(t *testing.T) {
	t.Parallel()
	const messages = 50
	release := make(chan struct{})
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, m published) {
		<-release
		c.returnUnroutable(m)
		c.ack(tag)
	})
	p := newTestProducer(t, []string{b.uri()}, WithWindow(messages), WithConfirmTimeout(time.Minute))
	var confirmations []*Confirmation
	for range messages {
		c, err := p.PublishAsync(context.Background(), Message{})
		require.NoError(t, err)
		confirmations = append(confirmations, c)
	}
	eventually(t, func() bool { return p.Stats().Published == messages })
	p.mu.Lock() // pauses the producer
	close(release)
	time.Sleep(6 * time.Second) // more than the 5 s after which amqp091-go drops a return
	p.mu.Unlock()
	for _, c := range confirmations {
		require.ErrorIs(t, c.Wait(testContext(t, 10*time.Second)), ErrUnroutable)
	}
}

// runConsumerFor runs a consumer against a fake broker for the given duration of virtual time. setUp
// configures the broker.
func runConsumerFor(
	t *testing.T, duration time.Duration, setUp func(*fakeBroker), h Handler, opts ...ConsumerOption,
) (broker *fakeBroker, stats ConsumerStats) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		broker = serveFakeBroker(t, network.listen("broker:5672"), nil)
		setUp(broker)
		opts := append([]ConsumerOption{withNetwork(network)}, opts...)
		c, err := NewConsumer([]string{"amqp://user:password@broker:5672/"}, "q", h, opts...)
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), duration)
		defer cancel()
		require.NoError(t, c.Run(ctx))
		stats = c.Stats()
	})
	return broker, stats
}

// succeed is a Handler that accepts every message.
func succeed(context.Context, Delivery) error { return nil }

// If the queue is missing, forbidden or in exclusive use, the consumer keeps its connection and retries
// with a backoff until it can subscribe.
func TestQueueThatIsNotAvailableYet(t *testing.T) {
	for name, refusal := range map[string]struct {
		code uint16
		text string
		want error
	}{
		"missing":          {404, "NOT_FOUND - no queue 'q' in vhost '/'", ErrQueueNotFound},
		"forbidden":        {403, "ACCESS_REFUSED - read access to queue 'q' refused", ErrAccessRefused},
		"in exclusive use": {403, "ACCESS_REFUSED - queue 'q' in vhost '/' in exclusive use", ErrQueueInUse},
		"exclusive": {405, "RESOURCE_LOCKED - cannot obtain exclusive access to locked queue 'q'",
			ErrQueueInUse},
	} {
		t.Run(name, func(t *testing.T) {
			var calls, handled atomic.Int64
			var reasonReported atomic.Bool
			b, stats := runConsumerFor(t, 2*time.Minute, func(b *fakeBroker) {
				began := time.Now()
				b.onSubscribe = func(c *fakeChannel) bool {
					calls.Add(1)
					if time.Since(began) < time.Minute {
						c.closeChannel(refusal.code, refusal.text)
						return false
					}
					return true
				}
				b.afterSubscribe = func(c *fakeChannel) { c.deliver(1, "m") }
			}, func(context.Context, Delivery) error {
				handled.Add(1)
				return nil
			}, WithStateChange(func(c StateChange) {
				if errors.Is(c.Err, refusal.want) {
					reasonReported.Store(true)
				}
			}))
			require.Equal(t, 1, b.connections())
			require.Zero(t, stats.Reconnects)
			require.EqualValues(t, 1, handled.Load())
			require.Greater(t, calls.Load(), int64(10), "the consumer must keep trying to subscribe")
			require.Less(t, calls.Load(), int64(100), "the consumer must back off between attempts")
			require.True(t, reasonReported.Load())
		})
	}
}

// A consumer needs only one channel.
func TestOneChannelAllowed(t *testing.T) {
	b, stats := runConsumerFor(t, time.Hour, func(b *fakeBroker) {
		b.limitChannels(1)
		b.afterSubscribe = func(c *fakeChannel) { c.deliver(1, "m") }
	}, succeed)
	require.Equal(t, 1, b.connections())
	require.EqualValues(t, 1, stats.Handled)
}

// A 30 s outage of a downstream service dead-letters no messages. Each message is retried a few times and
// then handled.
func TestDownstreamOutage(t *testing.T) {
	const messages, deliveryLimit = 20, 20
	for name, countsDeliveries := range map[string]bool{"quorum queue": true, "classic queue": false} {
		t.Run(name, func(t *testing.T) {
			var handlerCalls, handled, deadLettered atomic.Int64
			outageEnd := time.Time{}
			runConsumerFor(t, 3*time.Minute, func(b *fakeBroker) {
				outageEnd = time.Now().Add(30 * time.Second)
				var mu sync.Mutex
				failures := map[string]int{}
				ids := map[uint64]string{}
				lastTag := uint64(messages)
				b.afterSubscribe = func(c *fakeChannel) {
					for i := range uint64(messages) {
						ids[i+1] = fmt.Sprint("m", i)
						c.deliver(i+1, ids[i+1])
					}
				}
				// Redeliver each requeued message until it exceeds the delivery limit, as a queue would.
				b.onSettle = func(c *fakeChannel, action string, tag uint64) {
					mu.Lock()
					defer mu.Unlock()
					if action != "requeue" {
						return
					}
					id := ids[tag]
					failures[id]++
					if failures[id] > deliveryLimit {
						deadLettered.Add(1)
						return
					}
					lastTag++
					ids[lastTag] = id
					if countsDeliveries {
						c.redeliver(lastTag, id, failures[id])
					} else {
						c.deliver(lastTag, id)
					}
				}
			}, func(context.Context, Delivery) error {
				handlerCalls.Add(1)
				if time.Now().Before(outageEnd) {
					return errors.New("the downstream service is unavailable")
				}
				handled.Add(1)
				return nil
			}, WithPrefetch(messages))
			require.EqualValues(t, messages, handled.Load())
			require.Zero(t, deadLettered.Load())
			// With the default backoff, the delays before a message's 13th attempt add up to more than the 30 s of
			// the outage, so there are fewer than 14 attempts per message.
			require.Less(t, handlerCalls.Load(), int64(messages*14),
				"the retry backoff must limit the attempts per message")
		})
	}
}

// WithRetryByQueue requeues immediately only if the broker's version supports delayed retry. An unknown
// version is assumed to support it.
func TestRetryByQueueDependsOnTheVersion(t *testing.T) {
	for version, wantImmediate := range map[string]bool{
		"3.13.7": false, "4.0.5": false, "4.2.9": false, "4.3.0": true, "4.3.0-rc.1": true, "4.10.0": true,
		"5.0.0": true, "": true, "unknown": true,
	} {
		var requeuedAfter time.Duration
		runConsumerFor(t, time.Minute, func(b *fakeBroker) {
			b.version = version
			began := time.Now()
			b.afterSubscribe = func(c *fakeChannel) { c.deliver(1, "m") }
			b.onSettle = func(*fakeChannel, string, uint64) { requeuedAfter = time.Since(began) }
		}, func(context.Context, Delivery) error { return errors.New("no") }, WithRetryByQueue())
		require.Equal(t, wantImmediate, requeuedAfter < 10*time.Millisecond, "%s: %v", version, requeuedAfter)
	}
}

// Messages that are waiting for a retry are requeued immediately when the consumer stops.
func TestRetriesEndWithTheConsumer(t *testing.T) {
	b := startFakeBroker(t, nil)
	b.afterSubscribe = func(c *fakeChannel) { c.deliver(1, "m") }
	c, stop := startConsumer(t, b, func(context.Context, Delivery) error { return errors.New("no") },
		WithRetryBackoff(time.Hour, time.Hour))
	eventually(t, func() bool { return c.Stats().Failed == 1 })
	require.Empty(t, b.settlements())
	require.NoError(t, stop())
	require.Equal(t, []string{"1: requeue 1"}, b.settlements())
}

// An acknowledgement timeout is reported as ErrDeliveryTimeout, whether the broker closes the channel or
// cancels the consumer.
func TestDeliveryTimeoutIsReported(t *testing.T) {
	for name, endSubscription := range map[string]func(c *fakeChannel){
		"channel closed": func(c *fakeChannel) {
			c.closeChannel(406,
				"PRECONDITION_FAILED - delivery acknowledgement on channel 1 timed out. Timeout value used: 1800000 ms")
		},
		"consumer cancelled": func(c *fakeChannel) { c.cancelConsumer() },
	} {
		t.Run(name, func(t *testing.T) {
			causes := make(chan error, 10)
			var subscriptions atomic.Int64
			runConsumerFor(t, time.Minute, func(b *fakeBroker) {
				b.afterSubscribe = func(c *fakeChannel) {
					if subscriptions.Add(1) == 1 {
						c.deliver(1, "m")
						time.AfterFunc(time.Second, func() { endSubscription(c) })
					}
				}
			}, func(ctx context.Context, _ Delivery) error {
				return sleep(ctx, 10*time.Second)
			}, WithStateChange(func(c StateChange) {
				if c.To == Disconnected {
					causes <- c.Err
				}
			}))
			require.ErrorIs(t, <-causes, ErrDeliveryTimeout)
			require.EqualValues(t, 2, subscriptions.Load())
		})
	}
}

// While a producer with WithAffinity searches for a node that it can never reach, it keeps only a few
// connections open at a time.
func TestSearchHoldsFewConnections(t *testing.T) {
	b := startFakeBroker(t, ackAll)
	b.nodeName = roundRobin("a", "b")
	var maxOpen atomic.Int64
	b.onAccept = func(*fakeConn) error {
		maxOpen.Store(max(maxOpen.Load(), int64(b.openConnections())))
		return nil
	}
	var calls atomic.Int32
	p := newTestProducer(t, []string{b.uri()}, WithAffinity(fixedLocator("c", &calls)),
		withAffinityInterval(time.Hour))
	publishUntil(t, p, func() bool { return b.connections() == 1+maxDialsPerSearch && b.openConnections() == 1 })
	require.LessOrEqual(t, maxOpen.Load(), int64(1+maxWrongNodeConns+2),
		"only the current connection, maxDetours others, one opening and one closing may be open")
}

// A consumer can shut down even if its shared connection is blocked in the middle of a producer's large
// message.
func TestConsumerStopsWhileAWriteIsStuck(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	b := startFakeBroker(t, func(c *fakeChannel, _ uint64, _ published) {
		c.block()
		<-release // the broker reads nothing during this time
	})
	defer close(release)
	b.afterSubscribe = func(c *fakeChannel) {
		c.deliver(1, "is being handled")
		c.deliver(2, "waits for a handler")
	}
	blocked := make(chan struct{}, 100)
	noteBlocked := WithStateChange(func(c StateChange) {
		if c.To == Blocked {
			blocked <- struct{}{}
		}
	})
	client := newTestClient(t, []string{b.uri()}, WithHeartbeat(time.Minute), noteBlocked)
	handling := make(chan struct{})
	releaseHandler := make(chan struct{})
	consumer, err := client.NewConsumer("q", func(context.Context, Delivery) error {
		close(handling)
		<-releaseHandler
		return nil
	}, WithShutdownTimeout(time.Second))
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	runErr := make(chan error, 1)
	go func() { runErr <- consumer.Run(ctx) }()
	<-handling
	p := newSharedProducer(t, client)
	for range 3 {
		_, err := p.PublishAsync(context.Background(), Message{Body: make([]byte, 8<<20)})
		require.NoError(t, err)
	}
	<-blocked
	time.Sleep(100 * time.Millisecond) // wait until the write is stuck
	cancel()
	close(releaseHandler)
	select {
	case err := <-runErr:
		require.Error(t, err, "Run must report that the handled message will be redelivered")
	case <-time.After(20 * time.Second):
		t.Fatal("Run did not return")
	}
}

// A message is confirmed even if writing it takes longer than the confirm timeout.
func TestLargeMessageOnASlowLink(t *testing.T) {
	t.Parallel()
	network := newMemoryNetwork()
	network.bytesPerSecond = 1 << 20
	serveFakeBroker(t, network.listen("broker:5672"), ackAll)
	p := newTestProducer(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network),
		// A single confirm may take four times this timeout, or 1.6 s. Writing the message takes 2 s.
		WithConfirmTimeout(400*time.Millisecond))
	require.NoError(t, p.Publish(testContext(t, 20*time.Second), Message{Body: make([]byte, 2<<20)}))
}
