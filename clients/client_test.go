package clients

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func newTestClient(t *testing.T, endpoints []string, opts ...Option) *Client {
	t.Helper()
	c, err := NewClient(endpoints, opts...)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = c.Close(ctx)
	})
	return c
}

// newSharedProducer creates a producer on the client's connection and closes it when the test ends.
func newSharedProducer(t *testing.T, c *Client, opts ...ProducerOption) *Producer {
	t.Helper()
	p, err := c.NewProducer(opts...)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = p.Close(ctx)
	})
	return p
}

// All producers and consumers of a client (its "users") share one connection, even after a reconnect.
func TestUsersShareOneConnection(t *testing.T) {
	const users = 20
	b := startFakeBroker(t, ackAll)
	b.afterSubscribe = func(c *fakeChannel) { c.deliver(1, "m") }
	c := newTestClient(t, []string{b.uri()})
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	var handled atomic.Int64
	var producers []*Producer
	for range users {
		producers = append(producers, newSharedProducer(t, c))
		consumer, err := c.NewConsumer("q", func(context.Context, Delivery) error {
			handled.Add(1)
			return nil
		})
		require.NoError(t, err)
		running.Go(func() { _ = consumer.Run(ctx) })
	}
	publish := func() {
		for _, p := range producers {
			require.NoError(t, p.Publish(testContext(t, 10*time.Second), Message{}))
		}
	}
	publish()
	eventually(t, func() bool { return handled.Load() == users })
	require.Equal(t, 1, b.connections())
	// Drop the connection. Every consumer resubscribes and receives one more message.
	b.mu.Lock()
	_ = b.conns[0].Close()
	b.mu.Unlock()
	publish()
	eventually(t, func() bool { return handled.Load() == 2*users })
	require.Equal(t, 2, b.connections())
	cancel()
	running.Wait()
	require.NoError(t, producers[0].Close(testContext(t, 5*time.Second)))
	require.NoError(t, producers[1].Publish(testContext(t, 5*time.Second), Message{}),
		"closing one producer must not affect the others")
	require.Equal(t, 2, b.connections())
}

// Overdue confirms of one producer do not close a connection that still works for other producers.
func TestOverdueConfirmsKeepASharedConnection(t *testing.T) {
	t.Parallel()
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, m published) {
		if m.routingKey != "stuck" {
			c.ack(tag)
		}
	})
	c := newTestClient(t, []string{b.uri()})
	// The confirm timeout is long enough for the other producer, good, to get confirms within it even on a
	// busy machine.
	stuck := newSharedProducer(t, c, WithConfirmTimeout(500*time.Millisecond))
	good := newSharedProducer(t, c)
	ctx, cancel := context.WithTimeout(context.Background(), 4*time.Second)
	defer cancel()
	confirmation, err := stuck.PublishAsync(ctx, Message{RoutingKey: "stuck"})
	require.NoError(t, err)
	for ctx.Err() == nil {
		require.NoError(t, good.Publish(testContext(t, 5*time.Second), Message{}))
		time.Sleep(5 * time.Millisecond) // simulate a realistic publish rate
	}
	require.ErrorIs(t, confirmation.Wait(testContext(t, 5*time.Second)), ErrUnconfirmed)
	require.Equal(t, 1, b.connections())
	require.Greater(t, stuck.Stats().Published, int64(1), "the message must be republished on a new channel")
}

// Closing a client stops its producers and consumers.
func TestClientCloses(t *testing.T) {
	b := startFakeBroker(t, func(*fakeChannel, uint64, published) {})
	b.afterSubscribe = func(*fakeChannel) {}
	c, err := NewClient([]string{b.uri()})
	require.NoError(t, err)
	p := newSharedProducer(t, c)
	confirmation, err := p.PublishAsync(context.Background(), Message{})
	require.NoError(t, err)
	consumer, err := c.NewConsumer("q", succeed)
	require.NoError(t, err)
	runErr := make(chan error)
	go func() { runErr <- consumer.Run(context.Background()) }()
	eventually(t, func() bool { return len(b.received()) == 1 })
	require.NoError(t, c.Close(testContext(t, 5*time.Second)))
	require.ErrorIs(t, <-runErr, ErrClosed)
	require.ErrorIs(t, confirmation.Wait(testContext(t, 5*time.Second)), ErrClosed)
	eventually(t, func() bool { return errors.Is(p.Publish(context.Background(), Message{}), ErrClosed) })
}

func TestSharedConnectionHasOneConfiguration(t *testing.T) {
	c := newTestClient(t, []string{"amqp://h"}, WithConnectionName("app"))
	_, err := c.NewProducer(WithHeartbeat(time.Minute))
	require.ErrorContains(t, err, "the connection is shared")
	_, err = c.NewConsumer("q", succeed, WithConnectTimeout(time.Minute))
	require.ErrorContains(t, err, "the connection is shared")
	_, err = c.NewProducer(WithAffinity(func(context.Context) (string, error) { return "", nil }))
	require.ErrorContains(t, err, "requires a dedicated connection")
}

// The publish hook sees every message and its outcome, and can add headers. A slow hook slows down
// publishing, so that memory use stays bounded by the window.
func TestPublishHook(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		b := serveFakeBroker(t, network.listen("broker:5672"), func(c *fakeChannel, tag uint64, m published) {
			if m.routingKey == "nowhere" {
				c.returnUnroutable(m)
			}
			c.ack(tag)
		})
		var mu sync.Mutex
		outcomes := map[string]error{}
		p := newTestProducer(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network),
			WithWindow(3),
			WithPublishHook(func(_ context.Context, m *Message) func(error) {
				m.Headers = map[string]any{"traceparent": "00-1-1-01"}
				id := m.ID
				return func(err error) {
					time.Sleep(time.Second)
					mu.Lock()
					defer mu.Unlock()
					outcomes[id] = err
				}
			}))
		began := time.Now()
		for i := range 12 {
			m := Message{ID: fmt.Sprint(i)}
			if i == 5 {
				m.RoutingKey = "nowhere"
			}
			_, err := p.PublishAsync(context.Background(), m)
			require.NoError(t, err)
		}
		require.ErrorIs(t, p.Publish(context.Background(), Message{ID: "bad", Expiration: "x"}), ErrInvalidMessage)
		// The window holds three messages, and reporting each outcome to the hook takes a second. The twelfth
		// message therefore has to wait until nine outcomes have been reported.
		require.GreaterOrEqual(t, time.Since(began), 9*time.Second, "the hook must slow down publishing")
		require.NoError(t, p.Close(context.Background()))
		synctest.Wait()
		time.Sleep(2 * time.Second)
		mu.Lock()
		defer mu.Unlock()
		require.Len(t, outcomes, 13, "the hook must see the twelve valid messages and the invalid message")
		require.ErrorIs(t, outcomes["5"], ErrUnroutable)
		require.ErrorIs(t, outcomes["bad"], ErrInvalidMessage)
		require.NoError(t, outcomes["4"])
		require.Len(t, b.received(), 12)
	})
}

// A panic in the function that the hook returns neither crashes the application nor affects later messages.
func TestPublishHookPanics(t *testing.T) {
	b := startFakeBroker(t, ackAll)
	p := newTestProducer(t, []string{b.uri()}, WithWindow(1),
		WithPublishHook(func(context.Context, *Message) func(error) { return func(error) { panic("bug") } }))
	for range 3 {
		require.NoError(t, p.Publish(testContext(t, 10*time.Second), Message{}))
	}
	require.ErrorIs(t, p.Publish(testContext(t, time.Second), Message{Expiration: "x"}), ErrInvalidMessage)
}

// The handle hook provides the handler's context and receives the handler's result.
func TestHandleHook(t *testing.T) {
	type key struct{}
	b := startFakeBroker(t, nil)
	b.afterSubscribe = func(c *fakeChannel) { c.deliver(1, "m") }
	outcomes := make(chan error, 1)
	handlerErr := errors.New("failed")
	_, stop := startConsumer(t, b, func(ctx context.Context, _ Delivery) error {
		if ctx.Value(key{}) != "m" {
			return errors.New("the handler did not get the hook's context")
		}
		return handlerErr
	}, WithHandleHook(func(ctx context.Context, d Delivery) (context.Context, func(error)) {
		return context.WithValue(ctx, key{}, d.ID), func(err error) { outcomes <- err }
	}))
	require.ErrorIs(t, <-outcomes, handlerErr)
	require.NoError(t, stop())
}

// A consumer is cancelled while its basic.consume is waiting for a response. This must not close the shared
// connection, even though the other user, a producer, is idle. Run waits briefly, in case the queue is slow.
func TestCancelledCallKeepsTheConnection(t *testing.T) {
	b := startFakeBroker(t, ackAll)
	release := make(chan struct{})
	b.onSubscribe = func(*fakeChannel) bool {
		<-release
		return true
	}
	subscribed := make(chan struct{}, 1)
	b.afterSubscribe = func(*fakeChannel) { subscribed <- struct{}{} }
	c := newTestClient(t, []string{b.uri()})
	p := newSharedProducer(t, c)
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{}))
	consumer, err := c.NewConsumer("q", succeed)
	require.NoError(t, err)
	began := time.Now()
	require.NoError(t, consumer.Run(testContext(t, 100*time.Millisecond)))
	close(release)
	require.Less(t, time.Since(began), time.Second+closeTimeout)
	<-subscribed
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{}))
	require.Equal(t, 1, b.connections())
}

// Declarations that cannot be encoded in AMQP are rejected before anything is sent, so they cannot affect
// other users of the connection.
func TestInvalidDeclarations(t *testing.T) {
	c := newTestClient(t, []string{"amqp://u:p@127.0.0.1:1/"}) // nothing listens there
	ctx := testContext(t, 10*time.Second)
	long := strings.Repeat("x", 256)
	large := map[string]any{"x": strings.Repeat("x", 140_000)}
	declare := func(q Queue) error {
		_, err := c.DeclareQueue(ctx, q)
		return err
	}
	inspect := func(name string) error {
		_, err := c.InspectQueue(ctx, name)
		return err
	}
	for name, err := range map[string]error{
		"long queue name":               declare(Queue{Name: long}),
		"empty queue name":              declare(Queue{}),
		"unsupported argument type":     declare(Queue{Name: "q", Arguments: map[string]any{"x": struct{}{}}}),
		"large queue arguments":         declare(Queue{Name: "q", Arguments: large}),
		"long queue name in inspect":    inspect(long),
		"long queue name in delete":     c.DeleteQueue(ctx, long),
		"long exchange name":            c.DeclareExchange(ctx, Exchange{Name: long}),
		"empty exchange name":           c.DeclareExchange(ctx, Exchange{}),
		"long exchange type":            c.DeclareExchange(ctx, Exchange{Name: "x", Type: long}),
		"large exchange arguments":      c.DeclareExchange(ctx, Exchange{Name: "x", Arguments: large}),
		"long exchange name in inspect": c.InspectExchange(ctx, long),
		"long exchange name in delete":  c.DeleteExchange(ctx, long),
		"long binding key":              c.Bind(ctx, Binding{Exchange: "x", Queue: "q", RoutingKey: long}),
		"long queue name in binding":    c.Unbind(ctx, Binding{Exchange: "x", Queue: long}),
		"long exchange name in binding": c.Bind(ctx, Binding{Exchange: long, Queue: "q"}),
		"large binding arguments":       c.Unbind(ctx, Binding{Exchange: "x", Queue: "q", Arguments: large}),
		"empty queue name in binding":   c.Bind(ctx, Binding{Exchange: "x"}),
		"long argument name":            declare(Queue{Name: "q", Arguments: map[string]any{long: 1}}),
	} {
		require.Error(t, err, name)
		require.NotErrorIs(t, err, context.DeadlineExceeded, name)
		// The declaration must have failed during validation, without an attempt to connect.
		require.NotContains(t, err.Error(), "connect", name)
	}
}

// A declaration that causes a connection exception is retried only once, and then the error is returned.
func TestDeclarationThatClosesTheConnection(t *testing.T) {
	b := startFakeBroker(t, ackAll)
	b.onDeclare = func(c *fakeChannel) bool {
		c.closeConnection(503, "COMMAND_INVALID - unknown exchange type 'nosuch'")
		return false
	}
	c := newTestClient(t, []string{b.uri()})
	_, err := c.DeclareQueue(testContext(t, 10*time.Second), Queue{Name: "q"})
	require.ErrorContains(t, err, "unknown exchange type")
	require.NotErrorIs(t, err, context.DeadlineExceeded)
	require.Equal(t, 2, b.connections())
}

// Each exception from the broker matches at most one of this package's errors. A nil wantErr means that it
// matches none.
func TestRefusedDeclarations(t *testing.T) {
	for replyText, wantErr := range map[string]error{
		"PRECONDITION_FAILED - inequivalent arg 'durable' for queue 'q' in vhost '/'": ErrNotEquivalent,
		"PRECONDITION_FAILED - invalid property 'exclusive-queue' for queue 'q'":      nil,
		"NOT_FOUND - no exchange 'x' in vhost '/'":                                    ErrExchangeNotFound,
		"NOT_FOUND - no queue 'q' in vhost '/'":                                       ErrQueueNotFound,
	} {
		t.Run(replyText, func(t *testing.T) {
			b := startFakeBroker(t, ackAll)
			b.onDeclare = func(c *fakeChannel) bool {
				code := uint16(406)
				if strings.HasPrefix(replyText, "NOT_FOUND") {
					code = 404
				}
				c.closeChannel(code, replyText)
				return false
			}
			c := newTestClient(t, []string{b.uri()})
			_, err := c.DeclareQueue(testContext(t, 10*time.Second), Queue{Name: "q"})
			require.ErrorContains(t, err, replyText)
			for _, knownErr := range []error{ErrNotEquivalent, ErrExchangeNotFound, ErrQueueNotFound} {
				require.Equal(t, errors.Is(wantErr, knownErr), errors.Is(err, knownErr), "%v", knownErr)
			}
		})
	}
}

// A panic in the handle hook causes the message to be requeued. A panic in the function that the hook
// returns does not, because the message has already been handled. The map keys are the expected
// settlements, in the form "connection number: action delivery tag".
func TestHandleHookPanics(t *testing.T) {
	for want, hook := range map[string]HandleHook{
		"1: requeue 1": func(context.Context, Delivery) (context.Context, func(error)) { panic("bug") },
		"1: ack 1": func(ctx context.Context, _ Delivery) (context.Context, func(error)) {
			return ctx, func(error) { panic("bug") }
		},
	} {
		b := startFakeBroker(t, nil)
		b.afterSubscribe = func(c *fakeChannel) { c.deliver(1, "m") }
		_, stop := startConsumer(t, b, succeed, WithRetryByQueue(), WithHandleHook(hook))
		eventually(t, func() bool { return len(b.settlements()) == 1 })
		require.NoError(t, stop())
		require.Equal(t, []string{want}, b.settlements())
	}
}

// If a connection has more users than the broker allows channels, the users that have a channel keep
// working, and the others wait until a channel becomes available.
func TestMoreUsersThanChannels(t *testing.T) {
	const channelLimit, users = 3, 6
	b := startFakeBroker(t, ackAll)
	b.limitChannels(channelLimit)
	c := newTestClient(t, []string{b.uri()})
	var producers []*Producer
	for range users {
		producers = append(producers, newSharedProducer(t, c))
	}
	// publishWithAll publishes one message with each remaining producer, and splits the producers by whether
	// they succeeded.
	publishWithAll := func() (succeeded, failed []*Producer) {
		outcomes := make([]error, len(producers))
		var publishing sync.WaitGroup
		for i, p := range producers {
			publishing.Go(func() { outcomes[i] = p.Publish(testContext(t, time.Second), Message{}) })
		}
		publishing.Wait()
		for i, p := range producers {
			if outcomes[i] == nil {
				succeeded = append(succeeded, p)
			} else {
				failed = append(failed, p)
			}
		}
		return succeeded, failed
	}
	awaitWorkingProducers := func(want int) {
		t.Helper()
		require.Eventually(t, func() bool {
			succeeded, _ := publishWithAll()
			return len(succeeded) == want
		}, 30*time.Second, time.Millisecond)
	}
	awaitWorkingProducers(channelLimit)
	connections := b.connections()
	// Each waiting user can make the broker close the connection once, until the client has learned the limit.
	require.LessOrEqual(t, connections, users-channelLimit+1)
	// Close the producers that have a channel. The producers that were waiting must then get those channels.
	for range users / channelLimit {
		succeeded, failed := publishWithAll()
		require.Len(t, succeeded, channelLimit)
		for _, p := range succeeded {
			require.NoError(t, p.Close(testContext(t, 5*time.Second)))
		}
		producers = failed
		awaitWorkingProducers(len(producers))
	}
	require.Empty(t, producers)
	require.Equal(t, connections, b.connections(), "waiting users must not cause a reconnect")
}

// A consumer makes the broker close the shared connection while a producer's message is unconfirmed. The
// producer must republish the message rather than fail it as the cause of the exception.
func TestConnectionExceptionCausedByAnotherUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		b := serveFakeBroker(t, network.listen("broker:5672"), func(c *fakeChannel, tag uint64, _ published) {
			time.AfterFunc(200*time.Millisecond, func() { c.ack(tag) })
		})
		b.afterSubscribe = func(c *fakeChannel) {
			if c.connNumber == 1 {
				time.AfterFunc(time.Second, func() { c.closeConnection(540, "NOT_IMPLEMENTED") })
			}
		}
		c := newTestClient(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network))
		consumer, err := c.NewConsumer("s", succeed)
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		runErr := make(chan error, 1)
		go func() { runErr <- consumer.Run(ctx) }()
		p := newSharedProducer(t, c)
		// A confirm takes 200 ms, so this message is unconfirmed when the connection is closed.
		time.Sleep(900 * time.Millisecond)
		require.NoError(t, p.Publish(t.Context(), Message{}))
		require.Len(t, b.received(), 2, "the message must have been published twice")
		cancel()
		require.NoError(t, <-runErr)
	})
}

// A call that is cancelled while its channel is being opened does not close the connection, even if the
// only other user is a consumer that is busy handling a message.
func TestCancelledOpenKeepsTheConnectionForAnotherUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		b := serveFakeBroker(t, network.listen("broker:5672"), nil)
		b.afterSubscribe = func(c *fakeChannel) { c.deliver(1, "m") }
		var channels atomic.Int32
		b.onChannelOpen = func(*fakeChannel) bool { return channels.Add(1) == 1 } // only the first channel opens
		c := newTestClient(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network))
		consumer, err := c.NewConsumer("q", func(context.Context, Delivery) error {
			time.Sleep(10 * time.Second)
			return nil
		})
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		runErr := make(chan error, 1)
		go func() { runErr <- consumer.Run(ctx) }()
		time.Sleep(5 * time.Second)
		shortCtx, cancelShort := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancelShort()
		_, err = c.InspectQueue(shortCtx, "q")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		// Wait until the handler, which takes 10 s, has finished.
		time.Sleep(5*time.Second + 100*time.Millisecond)
		require.Equal(t, []string{"1: ack 1"}, b.settlements())
		require.Equal(t, 1, b.connections())
		cancel()
		require.NoError(t, <-runErr)
	})
}

// The broker never responds to the first channel.open. If the only user of the client is closed while it
// waits for that response, the connection stays open for the next user. If the only user times out instead,
// the next user gets a new connection.
func TestOnlyUserGivesUp(t *testing.T) {
	for name, test := range map[string]struct {
		giveUp      func(*testing.T, *Client)
		connections int // the expected number of connections
	}{
		"closed": {func(t *testing.T, c *Client) {
			r := c.NewRequester()
			synctest.Wait()
			require.NoError(t, r.Close(t.Context()))
		}, 1},
		"timed out": {func(t *testing.T, c *Client) {
			_, err := c.InspectQueue(testContext(t, time.Second), "q")
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := newMemoryNetwork()
				b := serveFakeBroker(t, network.listen("broker:5672"), nil)
				var channels atomic.Int32
				b.onChannelOpen = func(*fakeChannel) bool { return channels.Add(1) > 1 }
				c := newTestClient(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network))
				test.giveUp(t, c)
				_, err := c.InspectQueue(testContext(t, time.Second), "q")
				require.NoError(t, err)
				require.Equal(t, test.connections, b.connections())
			})
		})
	}
}

// All users of a blocked connection wait until it is unblocked. That includes a producer that is created
// while the connection is blocked.
func TestUsersWaitForABlockedConnection(t *testing.T) { synctest.Test(t, testBlockedConnection) }

// testBlockedConnection blocks a shared connection for one minute, and checks that its users neither
// reconnect nor resubscribe.
func testBlockedConnection(t *testing.T) {
	var blocked atomic.Bool
	block := func(c *fakeChannel) {
		if blocked.CompareAndSwap(false, true) {
			c.block()
			time.Sleep(time.Minute) // the broker reads nothing during this time
			c.unblock()
		}
	}
	network := newMemoryNetwork()
	b := serveFakeBroker(t, network.listen("broker:5672"), func(c *fakeChannel, tag uint64, _ published) {
		block(c)
		c.ack(tag)
	})
	var subscriptions atomic.Int32
	b.afterSubscribe = func(*fakeChannel) { subscriptions.Add(1) }
	c := newTestClient(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network))
	consumer, err := c.NewConsumer("q", succeed)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	runErr := make(chan error, 1)
	go func() { runErr <- consumer.Run(ctx) }()
	synctest.Wait()
	_, err = newSharedProducer(t, c).PublishAsync(t.Context(), Message{})
	require.NoError(t, err)
	time.Sleep(10 * time.Second)
	lateProducer := newSharedProducer(t, c)
	require.ErrorIs(t, lateProducer.Publish(testContext(t, 10*time.Second), Message{}), ErrBlocked)
	// The connection is unblocked 60 s after the block started. By the end of this sleep 50 s have passed, so
	// the next Publish has to wait for that.
	time.Sleep(30 * time.Second)
	require.NoError(t, lateProducer.Publish(t.Context(), Message{}))
	time.Sleep(time.Minute)
	require.EqualValues(t, 1, subscriptions.Load())
	require.Equal(t, 1, b.connections())
	cancel()
	require.NoError(t, <-runErr)
}
