package clients

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// ackAll is an onPublish callback for the fake broker that confirms every message.
func ackAll(c *fakeChannel, tag uint64, _ published) { c.ack(tag) }

// newTestProducer creates a producer and closes it when the test ends, ignoring any unconfirmed messages.
func newTestProducer(t *testing.T, endpoints []string, opts ...ProducerOption) *Producer {
	t.Helper()
	p, err := NewProducer(endpoints, opts...)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = p.Close(ctx)
	})
	return p
}

// testContext returns a context that expires after timeout or when the test ends.
func testContext(t testing.TB, timeout time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	t.Cleanup(cancel)
	return ctx
}

func TestPublishConfirms(t *testing.T) {
	b := startFakeBroker(t, ackAll)
	p := newTestProducer(t, []string{b.uri()})
	require.NoError(t,
		p.Publish(testContext(t, 5*time.Second), Message{ID: "one", Exchange: "x", RoutingKey: "k",
			Body: []byte("hello")}))
	require.Equal(t, []published{{exchange: "x", routingKey: "k", id: "one", body: "hello", conn: 1}},
		b.received())
	require.NoError(t, p.Close(testContext(t, 5*time.Second)))
	require.ErrorIs(t, p.Publish(context.Background(), Message{}), ErrClosed)
	require.NoError(t, p.Close(context.Background()), "a second Close must succeed")
}

func TestNackedMessageIsRetried(t *testing.T) {
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, _ published) {
		if tag <= 2 {
			c.nack(tag)
		} else {
			c.ack(tag)
		}
	})
	p := newTestProducer(t, []string{b.uri()})
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{}))
	require.EqualValues(t, 2, p.Stats().NegativeConfirms)
	require.Len(t, b.received(), 3)
}

func TestNackedUntilTheTimeout(t *testing.T) {
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, _ published) { c.nack(tag) })
	p := newTestProducer(t, []string{b.uri()}, WithPublishTimeout(300*time.Millisecond))
	err := p.Publish(context.Background(), Message{})
	require.ErrorIs(t, err, ErrNacked)
	require.NotErrorIs(t, err, ErrUnconfirmed)
	require.ErrorIs(t, err, context.DeadlineExceeded)
}

// The broker sends basic.return just before the ack of an unroutable message. The producer must match each
// return to the right message, even if all messages have the same ID.
func TestReturned(t *testing.T) {
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, m published) {
		if m.routingKey == "nowhere" {
			c.returnUnroutable(m)
		}
		c.ack(tag)
	})
	p := newTestProducer(t, []string{b.uri()})
	var confirmations []*Confirmation
	for i := range 500 {
		m := Message{ID: "same"}
		if i%3 == 0 {
			m.RoutingKey = "nowhere"
		}
		c, err := p.PublishAsync(context.Background(), m)
		require.NoError(t, err)
		confirmations = append(confirmations, c)
	}
	for i, c := range confirmations {
		err := c.Wait(testContext(t, 5*time.Second))
		if i%3 == 0 {
			require.ErrorIs(t, err, ErrUnroutable)
			require.ErrorContains(t, err, "312 NO_ROUTE")
		} else {
			require.NoError(t, err)
		}
	}
	require.EqualValues(t, 167, p.Stats().Returned, "every third message must be returned")
}

// Messages that are in flight when the connection is lost are republished in order, with the same IDs.
func TestRepublishedAfterReconnect(t *testing.T) {
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, _ published) {
		switch {
		case c.connNumber > 1 || tag <= 2:
			c.ack(tag)
		case tag == 5:
			_ = c.Close()
		}
	})
	p := newTestProducer(t, []string{b.uri()})
	var confirmations []*Confirmation
	for i := range 5 {
		c, err := p.PublishAsync(context.Background(), Message{ID: fmt.Sprint(i)})
		require.NoError(t, err)
		confirmations = append(confirmations, c)
	}
	for _, c := range confirmations {
		require.NoError(t, c.Wait(testContext(t, 5*time.Second)))
	}
	var firstConnIDs, secondConnIDs []string
	for _, m := range b.received() {
		if m.conn == 1 {
			firstConnIDs = append(firstConnIDs, m.id)
		} else {
			secondConnIDs = append(secondConnIDs, m.id)
		}
	}
	require.Equal(t, []string{"0", "1", "2", "3", "4"}, firstConnIDs)
	// Messages 2 to 4 were never confirmed, so they must be republished. Messages 0 and 1 may be republished
	// too, if their confirms were lost with the connection.
	require.Subset(t, secondConnIDs, []string{"2", "3", "4"})
	require.IsIncreasing(t, secondConnIDs)
	require.EqualValues(t, 1, p.Stats().Reconnects)
}

// If a broker accepts messages but never confirms them, the producer moves to the next endpoint after the
// confirm timeout.
func TestOverdueConfirm(t *testing.T) {
	neverConfirms := startFakeBroker(t, func(*fakeChannel, uint64, published) {})
	good := startFakeBroker(t, ackAll)
	states := make(chan StateChange, 100)
	p := newTestProducer(t, []string{neverConfirms.uri(), good.uri()}, WithConfirmTimeout(200*time.Millisecond),
		WithStateChange(func(c StateChange) { states <- c }))
	start := time.Now()
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{ID: "m"}))
	require.Less(t, time.Since(start), 2*time.Second)
	require.Equal(t, "m", neverConfirms.received()[0].id)
	require.Equal(t, "m", good.received()[0].id)
	for {
		change := <-states
		if change.To == Disconnected {
			require.ErrorIs(t, change.Err, ErrConfirmTimeout)
			break
		}
	}
}

// After a reconnect, the first confirm has a short timeout, because a message that was sent to a failed
// leader is never confirmed.
func TestFirstConfirmAfterALostConnection(t *testing.T) {
	dying := startFakeBroker(t, func(c *fakeChannel, tag uint64, _ published) {
		if tag == 1 {
			c.ack(tag)
			return
		}
		c.Close()
	})
	neverConfirms := startFakeBroker(t, func(*fakeChannel, uint64, published) {})
	good := startFakeBroker(t, ackAll)
	p := newTestProducer(t, []string{dying.uri(), neverConfirms.uri(), good.uri()},
		WithConfirmTimeout(time.Minute))
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{ID: "before"}))
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{ID: "after"}))
	require.Equal(t, "after", neverConfirms.received()[0].id)
	require.Equal(t, "after", good.received()[0].id)
}

// After a reconnect, the broker never confirms the first two copies of a message, as happens on channels
// that were opened during a leader election. The producer must send each further copy on a new channel,
// without reconnecting again.
func TestRenewedChannel(t *testing.T) {
	var republishes atomic.Int64
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, m published) {
		switch {
		case m.id == "before":
			c.ack(tag)
		case c.connNumber == 1:
			c.Close()
		case republishes.Add(1) == 3:
			c.ack(tag)
		}
	})
	p := newTestProducer(t, []string{b.uri()}, WithConfirmTimeout(time.Minute))
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{ID: "before"}))
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{ID: "after"}))
	require.Equal(t, 2, b.connections())
	require.EqualValues(t, 1, p.Stats().Reconnects)
	// "before" was sent once, and "after" was sent once on the first connection and three times on the second.
	require.EqualValues(t, 5, p.Stats().Published)
}

// publishAcrossReconnect publishes messages to a broker that drops the first connection while they are in
// flight. It first publishes a message with the ID "before", which is confirmed, so that the first
// connection is known to work. The broker calls onPublish for the republished messages.
func publishAcrossReconnect(t *testing.T, messages []Message, onPublish func(c *fakeChannel, tag uint64,
	m published)) (*fakeBroker, []*Confirmation) {
	t.Helper()
	var unanswered atomic.Int64
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, m published) {
		switch {
		case c.connNumber > 1:
			onPublish(c, tag, m)
		case m.id == "before":
			c.ack(tag)
		case unanswered.Add(1) == int64(len(messages)):
			c.Close()
		}
	})
	p := newTestProducer(t, []string{b.uri()}, WithConfirmTimeout(time.Minute))
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{ID: "before"}))
	var confirmations []*Confirmation
	for _, m := range messages {
		c, err := p.PublishAsync(t.Context(), m)
		require.NoError(t, err)
		confirmations = append(confirmations, c)
	}
	return b, confirmations
}

// After a reconnect, the producer reopens its channel until it gets a first confirm. This phase is called
// probation. Each queue elects its own leader, so a confirm from the queue "soon" must not stop these
// attempts for the queue "late".
func TestEveryDestinationNeedsAFirstConfirm(t *testing.T) {
	var lateAttempts atomic.Int64
	_, confirmations := publishAcrossReconnect(t, []Message{{RoutingKey: "soon"}, {RoutingKey: "late"}},
		func(c *fakeChannel, tag uint64, m published) {
			if m.routingKey == "soon" || lateAttempts.Add(1) == 3 {
				c.ack(tag)
			}
		})
	for _, c := range confirmations {
		require.NoError(t, c.Wait(testContext(t, 5*time.Second)))
	}
	require.EqualValues(t, 3, lateAttempts.Load())
}

// After a reconnect, only one message is in flight until the first confirm arrives, so that reopening the
// channel does not duplicate all unconfirmed messages. Here the broker confirms only the third copy of that
// message.
func TestOneMessageInFlightDuringProbation(t *testing.T) {
	var calls atomic.Int64
	b, confirmations := publishAcrossReconnect(t, []Message{{ID: "0"}, {ID: "1"}, {ID: "2"}},
		func(c *fakeChannel,
			tag uint64, _ published) {
			if calls.Add(1) >= 3 {
				c.ack(tag)
			}
		})
	for _, c := range confirmations {
		require.NoError(t, c.Wait(testContext(t, 5*time.Second)))
	}
	var ids []string
	for _, m := range b.received() {
		if m.conn == 2 {
			ids = append(ids, m.id)
		}
	}
	require.Equal(t, []string{"0", "0", "0", "1", "2"}, ids)
}

// If the first message after a reconnect is cancelled, it does not block the messages behind it.
func TestFirstMessageCancelledDuringProbation(t *testing.T) {
	ctx, giveUp := context.WithCancel(t.Context())
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, m published) {
		switch {
		case m.id == "before" || m.id == "behind" && c.connNumber > 1:
			c.ack(tag)
		case m.id == "given up" && c.connNumber > 1:
			giveUp()
		case m.id == "behind":
			c.Close()
		}
	})
	p := newTestProducer(t, []string{b.uri()}, WithConfirmTimeout(time.Minute))
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{ID: "before"}))
	givenUp, err := p.PublishAsync(ctx, Message{ID: "given up"})
	require.NoError(t, err)
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{ID: "behind"}))
	require.ErrorIs(t, givenUp.Wait(testContext(t, 5*time.Second)), ErrUnconfirmed)
}

// The producer quickly skips endpoints that never respond or that fail during the handshake, and does not
// report them as a wrong password.
func TestWedgedEndpoints(t *testing.T) {
	silent := listen(t) // the kernel accepts connections, but nothing responds
	defer silent.Close()
	dying := startFakeBroker(t, ackAll)
	dying.onAccept = func(*fakeConn) error { return errors.New("die") }
	good := startFakeBroker(t, ackAll)
	var refusals atomic.Int64
	p := newTestProducer(t, []string{"amqp://u:p@" + silent.Addr().String(), dying.uri(), good.uri()},
		WithConnectTimeout(200*time.Millisecond),
		WithStateChange(func(c StateChange) {
			if errors.Is(c.Err, ErrAuthentication) {
				refusals.Add(1)
			}
		}))
	start := time.Now()
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{}))
	require.Less(t, time.Since(start), 2*time.Second)
	require.Zero(t, refusals.Load())
	require.Equal(t, 1, dying.connections())
}

// The application may never check the outcome of PublishAsync, so its failures are logged in batches, and
// the last batch is logged before Close returns. Errors that Publish returns are not logged.
func TestFailuresAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		p, err := NewProducer([]string{"amqp://user:password@broker:5672/"}, withNetwork(newMemoryNetwork()),
			WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))))
		require.NoError(t, err)
		// publish cancels the context of its messages when it returns, which makes all of them fail.
		publish := func(messages int) {
			ctx, cancel := context.WithCancel(t.Context()) // like the context of an HTTP request
			defer cancel()
			for i := range messages {
				_, err := p.PublishAsync(ctx, Message{ID: fmt.Sprint("m", i)})
				require.NoError(t, err)
			}
		}
		require.ErrorIs(t, p.Publish(testContext(t, time.Second), Message{}), ErrUnconfirmed)
		publish(3)
		time.Sleep(2 * time.Second) // The first batch is logged during this pause.
		publish(2)
		require.NoError(t, p.Close(t.Context()))
		synctest.Wait()
		require.Equal(t, 2, strings.Count(log.String(), "messages not confirmed"), log.String())
		require.Contains(t, log.String(), `messages=3 error="publish m0: not confirmed: context canceled`)
		require.Contains(t, log.String(), "messages=2 ")
	})
}

// blockingLogHandler is a slog.Handler that blocks until the channel is closed.
type blockingLogHandler chan struct{}

func (l blockingLogHandler) Enabled(context.Context, slog.Level) bool  { return true }
func (l blockingLogHandler) Handle(context.Context, slog.Record) error { <-l; return nil }
func (l blockingLogHandler) WithAttrs([]slog.Attr) slog.Handler        { return l }
func (l blockingLogHandler) WithGroup(string) slog.Handler             { return l }

// A blocked logger does not block Close.
func TestCloseWithAStuckLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := make(blockingLogHandler)
		defer close(log)
		p, err := NewProducer([]string{"amqp://user:password@broker:5672/"}, withNetwork(newMemoryNetwork()),
			WithLogger(slog.New(log)))
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		_, err = p.PublishAsync(ctx, Message{})
		require.NoError(t, err)
		cancel()
		began := time.Now()
		require.NoError(t, p.Close(t.Context()))
		require.Less(t, time.Since(began), 5*time.Second)
	})
}

// With WithCredentials, the producer picks up a changed password.
func TestCredentialsThatChange(t *testing.T) {
	oldBroker := startFakeBroker(t, func(c *fakeChannel, _ uint64, _ published) { c.Close() })
	oldBroker.password = "old"
	newBroker := startFakeBroker(t, ackAll)
	newBroker.password = "new"
	var calls atomic.Int64
	p := newTestProducer(t, []string{oldBroker.uri(), newBroker.uri()},
		WithCredentials(func(context.Context) (string, string, error) {
			switch calls.Add(1) {
			case 1, 2: // the second broker refuses the old password
				return "user", "old", nil
			case 3:
				return "", "", errors.New("the vault is sealed")
			default:
				return "user", "new", nil
			}
		}))
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{}))
	require.GreaterOrEqual(t, calls.Load(), int64(4))
}

// While the connection is blocked, the confirm timeout does not run and the producer does not reconnect.
func TestBlocked(t *testing.T) {
	var blockedChannel atomic.Pointer[fakeChannel]
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, _ published) {
		if tag == 1 {
			blockedChannel.Store(c)
			c.block()
			return
		}
		c.ack(tag)
	})
	states := make(chan StateChange, 100)
	p := newTestProducer(t, []string{b.uri()}, WithConfirmTimeout(100*time.Millisecond),
		WithStateChange(func(c StateChange) { states <- c }))
	first, err := p.PublishAsync(context.Background(), Message{})
	require.NoError(t, err)
	// Wait until the producer has noticed that the connection is blocked.
	for (<-states).To != Blocked {
	}
	err = p.Publish(testContext(t, 500*time.Millisecond), Message{}) // longer than the confirm timeout
	require.ErrorIs(t, err, ErrBlocked)
	require.ErrorContains(t, err, "low on memory")
	require.ErrorContains(t, err, "never sent")
	second, err := p.PublishAsync(context.Background(), Message{})
	require.NoError(t, err)

	blockedChannel.Load().unblock()
	blockedChannel.Load().ack(1)
	require.NoError(t, first.Wait(testContext(t, 5*time.Second)))
	require.NoError(t, second.Wait(testContext(t, 5*time.Second)))
	require.Zero(t, p.Stats().Reconnects)
}

// If one message causes a channel exception, only that message fails, and the others are confirmed.
func TestChannelExceptionFailsOnlyOneMessage(t *testing.T) {
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, m published) {
		if m.exchange == "missing" {
			c.closeChannel(404, "NOT_FOUND - no exchange 'missing' in vhost '/'")
			return
		}
		c.ack(tag)
	})
	p := newTestProducer(t, []string{b.uri()})
	var confirmations []*Confirmation
	for i := range 20 {
		m := Message{ID: fmt.Sprint(i)}
		if i == 7 {
			m.Exchange = "missing"
		}
		c, err := p.PublishAsync(context.Background(), m)
		require.NoError(t, err)
		confirmations = append(confirmations, c)
	}
	for i, c := range confirmations {
		err := c.Wait(testContext(t, 10*time.Second))
		if i == 7 {
			require.ErrorIs(t, err, ErrChannelException)
			require.ErrorContains(t, err, "no exchange 'missing'")
		} else {
			require.NoError(t, err)
		}
	}
}

// If an attempt was lost with its connection, the outcome is unknown even if a later attempt was nacked.
func TestUnknownOutcome(t *testing.T) {
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, _ published) {
		if c.connNumber == 1 {
			_ = c.Close()
			return
		}
		c.nack(tag)
	})
	p := newTestProducer(t, []string{b.uri()}, WithPublishTimeout(500*time.Millisecond))
	require.ErrorIs(t, p.Publish(context.Background(), Message{}), ErrUnconfirmed)
}

func TestCloseListsTheUnconfirmed(t *testing.T) {
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, m published) {
		if m.id == "good" {
			c.ack(tag)
		}
	})
	p := newTestProducer(t, []string{b.uri()})
	var confirmations []*Confirmation
	for _, id := range []string{"bad-1", "good", "bad-2"} {
		c, err := p.PublishAsync(context.Background(), Message{ID: id})
		require.NoError(t, err)
		confirmations = append(confirmations, c)
	}
	require.NoError(t, confirmations[1].Wait(testContext(t, 5*time.Second)))
	err := p.Close(testContext(t, 100*time.Millisecond))
	var unconfirmed *UnconfirmedError
	require.ErrorAs(t, err, &unconfirmed)
	require.Equal(t, []string{"bad-1", "bad-2"}, unconfirmed.MessageIDs)
	require.ErrorIs(t, err, ErrUnconfirmed)
	require.ErrorIs(t, confirmations[0].Err(), ErrUnconfirmed)
	require.ErrorIs(t, confirmations[0].Err(), ErrClosed)
}

// The window limits the number of messages in flight, and callers block while it is full.
func TestWindow(t *testing.T) {
	b := startFakeBroker(t, func(*fakeChannel, uint64, published) {})
	p := newTestProducer(t, []string{b.uri()}, WithWindow(3), WithConfirmTimeout(time.Minute))
	for range 3 {
		_, err := p.PublishAsync(context.Background(), Message{})
		require.NoError(t, err)
	}
	_, err := p.PublishAsync(testContext(t, 100*time.Millisecond), Message{})
	require.ErrorIs(t, err, ErrUnconfirmed)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.Equal(t, 3, p.Stats().InFlight)
}

// The publish timeout starts only when the message has a slot in the window.
func TestPublishTimeoutExcludesWaitingForTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		b := serveFakeBroker(t, network.listen("broker:5672"), func(c *fakeChannel, tag uint64, _ published) {
			time.AfterFunc(time.Second, func() { c.ack(tag) })
		})
		p := newTestProducer(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network),
			WithWindow(1), WithPublishTimeout(1500*time.Millisecond))
		var publishing sync.WaitGroup
		for range 5 {
			publishing.Go(func() { assert.NoError(t, p.Publish(t.Context(), Message{})) })
		}
		publishing.Wait()
		require.Len(t, b.received(), 5)
	})
}
