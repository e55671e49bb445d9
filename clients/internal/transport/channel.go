package transport

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// abandonTimeout is how long Abandon waits for the library's account of what went wrong.
const abandonTimeout = 2 * time.Second

// Channel is one AMQP channel on a connection. It is over when the channel or the connection fails.
type Channel struct {
	*amqp.Channel
	Conn *Conn
	// Opening is how long it took to open and prepare the channel, which tells how busy the broker is.
	Opening time.Duration

	silence   time.Duration   // how long an unanswered call may leave the connection to its other users
	ctx       context.Context // ends, with the cause, when it is over
	cancel    context.CancelCauseFunc
	listeners sync.WaitGroup
	release   func()
}

// Open opens a channel. A call over it that is not answered when its context ends aborts the connection,
// unless others use it and it has served one of them within the time called silence.
func (c *Conn) Open(ctx context.Context, silence time.Duration) (*Channel, error) {
	if err := c.limit.check(int(c.channels.Add(1))); err != nil {
		c.channels.Add(-1)
		return nil, fmt.Errorf("open a channel: %w", err)
	}
	// It counts from now on, so that whoever gives up leaves the connection to a single other user, too.
	leave := c.addUser()
	release := sync.OnceFunc(func() {
		if !c.amqp.IsClosed() { // from then on the count tells how many were too many
			c.channels.Add(-1)
		}
		leave()
	})
	doubt := func(cause error) bool { return c.giveUp(cause, silence) }
	opened, err := await(ctx, "open a channel", doubt, func() (*amqp.Channel, error) {
		opened, err := c.amqp.Channel()
		if err == nil && ctx.Err() != nil { // too late: nobody has use for it
			return nil, errors.Join(ctx.Err(), opened.Close())
		}
		return opened, err
	})
	if err != nil {
		release()
		return nil, err
	}
	ch := &Channel{Channel: opened, Conn: c, silence: silence, release: release}
	ch.ctx, ch.cancel = context.WithCancelCause(context.Background())
	// When the connection fails, the library closes its channels with the connection's reason.
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	ch.Listen(func() { ch.Fail(closeReason(<-closed)) })
	return ch, nil
}

// IsFull reports whether another channel would cost the connection, as far as the broker has told. Whoever
// can do without the channel asks first.
func (c *Conn) IsFull() bool { return c.limit.isReached(int(c.channels.Load())) }

// Listen runs f, which ends when the client library has closed the Go channel that f listens on, as it does
// with every listener's when the AMQP channel, or the connection, closes. Whoever registers a listener must
// go on receiving until then: the library's only reader waits for it, for 5 s.
func (ch *Channel) Listen(f func()) { ch.listeners.Go(f) }

// Done is closed when the channel is over.
func (ch *Channel) Done() <-chan struct{} { return ch.ctx.Done() }

// IsDone reports whether the channel is over.
func (ch *Channel) IsDone() bool { return ch.ctx.Err() != nil }

// Cause is why the channel is over; nil as long as it is not. If the connection is over, its cause is the
// better one.
func (ch *Channel) Cause() error {
	cause := context.Cause(ch.ctx)
	if errors.Is(cause, amqp.ErrClosed) && ch.Conn.IsDone() {
		return ch.Conn.Cause()
	}
	return cause
}

// Fail ends the channel; only the first cause counts.
func (ch *Channel) Fail(cause error) { ch.cancel(cause) }

// ReportSilence ends the channel over which nothing has been heard for so long, and the connection with it as
// Conn.ReportSilence does.
func (ch *Channel) ReportSilence(cause error, silence time.Duration) (aborted bool) {
	ch.Fail(cause)
	return ch.Conn.ReportSilence(cause, silence)
}

// Abandon ends the channel after a call of the client library has failed. The library says on its close
// listeners, at about the same time, why; that account is better than the call's own error, which is often
// just "not open".
func (ch *Channel) Abandon(err error) {
	timer := time.NewTimer(abandonTimeout)
	defer timer.Stop()
	select {
	case <-ch.Done():
	case <-ch.Conn.Done():
	case <-timer.C:
		ch.Conn.Abort(err)
	}
	ch.Fail(err)
}

// Await makes a call of the client library that brings a value, and does not wait for it longer than ctx.
func Await[T any](ctx context.Context, ch *Channel, what string, call func() (T, error)) (T, error) {
	giveUp := func(cause error) bool {
		ch.Fail(cause)
		return ch.Conn.giveUp(cause, ch.silence)
	}
	return await(ctx, what, giveUp, call)
}

// Call makes a call of the client library, and does not wait for it longer than ctx. The call must not
// write to variables that others read: it may still be under way.
func (ch *Channel) Call(ctx context.Context, what string, call func() error) error {
	_, err := Await(ctx, ch, what, func() (struct{}, error) { return struct{}{}, call() })
	return err
}

// Close closes the channel with the closing handshake of the protocol, if that takes no longer than ctx and
// closeTimeout allow. It returns when no goroutine of the channel is left, and an error unless the broker has
// answered.
func (ch *Channel) Close(ctx context.Context) error {
	defer ch.release()
	ctx, cancel := WithTimeout(ctx, closeTimeout)
	defer cancel()
	err := errors.New("the channel was lost")
	if !ch.Conn.IsDone() && !ch.IsClosed() {
		err = ch.Call(ctx, "close the channel", ch.Channel.Close)
	}
	if !ch.Abandoned() {
		ch.listeners.Wait() // the library tells why the channel is over, if it was not us
	}
	ch.Fail(amqp.ErrClosed)
	return err
}

// Abandoned reports whether the channel stays open after Close, because the broker did not answer and the
// connection was left to its other users. What the library still owes comes when the connection ends.
func (ch *Channel) Abandoned() bool { return !ch.IsClosed() && !ch.Conn.IsDone() }

// limitTTL is how long a known limit is trusted. An operator may raise it.
const limitTTL = 5 * time.Minute

// ChannelLimit is how many channels the broker allows on a connection, as far as that is known. The broker
// reveals the limit of a user (max-channels) only when a client exceeds it, by closing the connection with
// all its channels.
type ChannelLimit struct {
	mu      sync.Mutex
	limit   int // 0: not known
	learned time.Time
}

// isReached reports whether so many channels are all that the broker allows, by the last known limit.
func (l *ChannelLimit) isReached(channels int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.limit > 0 && channels >= l.limit
}

// learn finds out from the reason why a connection ended whether it had too many channels, open or being
// opened.
func (l *ChannelLimit) learn(cause error, channels int) {
	var reply *amqp.Error
	if !errors.As(cause, &reply) || !reply.Server || reply.Code != amqp.NotAllowed ||
		!strings.Contains(reply.Reason, "channels") {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.limit, l.learned = max(channels-1, 1), time.Now()
}

// check reports whether a connection may have so many channels. An old limit is forgotten when more channels
// are needed than it allows, because an operator may have raised it.
func (l *ChannelLimit) check(channels int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.limit == 0 || channels <= l.limit {
		return nil
	}
	if time.Since(l.learned) > limitTTL {
		l.limit = 0
		return nil
	}
	return fmt.Errorf("the broker allows %d channels, and all are in use: %w", l.limit, amqp.ErrChannelMax)
}
