package transport

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// Channel is an AMQP channel. It ends when the channel or its connection fails.
type Channel struct {
	*amqp.Channel
	Conn *Conn
	// OpenDuration is how long it took to open and prepare the channel. It indicates how busy the broker is.
	OpenDuration time.Duration

	silenceTimeout time.Duration   // see Conn.Open
	ctx            context.Context // cancelled, with the cause, when the channel ends
	cancel         context.CancelCauseFunc
	protected      atomic.Bool // see Protect
	listeners      sync.WaitGroup
	release        func() // removes the channel from the connection's count
}

// Open opens a channel, which counts as one user of the connection until it is closed. If a later call on
// the channel has not completed when its context is done, the connection may be aborted. silenceTimeout is
// how recently the connection must have received a response in order to be kept for its other users after
// such a call has timed out. See abortIfUnresponsive for the full rules.
func (c *Conn) Open(ctx context.Context, silenceTimeout time.Duration) (*Channel, error) {
	if err := c.channelLimit.check(int(c.channels.Add(1))); err != nil {
		c.channels.Add(-1)
		return nil, fmt.Errorf("open a channel: %w", err)
	}
	release := sync.OnceFunc(func() {
		if !c.amqp.IsClosed() { // ChannelLimit.learn needs the count at the time the connection closed
			c.channels.Add(-1)
		}
	})
	giveUp := func(cause error) bool { return c.abortIfUnresponsive(cause, silenceTimeout) }
	began := time.Now()
	opened, err := await(ctx, "open a channel", giveUp, func() (*amqp.Channel, error) {
		opened, err := c.amqp.Channel()
		if err == nil && ctx.Err() != nil { // the caller has already given up
			return nil, errors.Join(ctx.Err(), opened.Close())
		}
		return opened, err
	})
	if err != nil {
		release()
		return nil, err
	}
	c.Latency.Record(time.Since(began))
	ch := &Channel{Channel: opened, Conn: c, silenceTimeout: silenceTimeout, release: release}
	ch.ctx, ch.cancel = context.WithCancelCause(context.Background())
	// When the connection fails, amqp091-go closes its channels with the connection's error.
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	ch.Listen(func() { ch.Fail(closeReason(<-closed)) })
	return ch, nil
}

// Listen runs f in a goroutine that Close waits for. f must receive from an amqp091-go notification channel
// until that Go channel is closed, which happens when the AMQP channel or the connection closes. If f
// stopped receiving, amqp091-go's only goroutine that reads from the connection would block for 5 s while
// trying to send it a notification.
func (ch *Channel) Listen(f func()) { ch.listeners.Go(f) }

// Done returns a Go channel that is closed when the AMQP channel ends.
func (ch *Channel) Done() <-chan struct{} { return ch.ctx.Done() }

// IsDone reports whether the channel has ended.
func (ch *Channel) IsDone() bool { return ch.ctx.Err() != nil }

// Cause returns the reason why the channel ended, or nil if it has not ended. If the channel closed because
// the connection did, Cause returns the connection's more specific cause.
func (ch *Channel) Cause() error {
	cause := context.Cause(ch.ctx)
	if (errors.Is(cause, amqp.ErrClosed) || errors.Is(cause, errLost)) && ch.Conn.IsDone() {
		return ch.Conn.Cause()
	}
	return cause
}

// Fail marks the channel as ended, without telling the broker. The channel must still be closed. Only the
// first cause is recorded.
func (ch *Channel) Fail(cause error) {
	ch.cancel(cause)
	if ch.protected.Swap(false) && ch.Conn.protected.Add(-1) == 0 && ch.Conn.IsSilent() {
		ch.Conn.Abort(ErrNoHeartbeat)
	}
}

// Protect keeps timeouts from ending the connection until the channel has ended. Call it once, before asking
// a queue for messages. A timeout does not prove that the broker has failed, and closing the connection would
// count as a failed delivery of every message on the channel, including those that are still on their way.
func (ch *Channel) Protect() {
	ch.Conn.protected.Add(1)
	ch.protected.Store(true)
}

// FailWithCloseReason is like Fail, for use after an amqp091-go call has failed with err. It first waits for
// the close notification, whose reason is more useful than the call's own error, which is often just "not
// open". If no notification arrives within closeTimeout, it calls [Conn.ReportSilence].
func (ch *Channel) FailWithCloseReason(err error) {
	select {
	case <-ch.Done():
	case <-ch.Conn.Done():
	case <-time.After(closeTimeout):
		ch.Conn.ReportSilence(err, closeTimeout)
	}
	ch.Fail(err)
}

// Await runs an amqp091-go call that returns a value, and stops waiting for it when ctx is done. operation
// describes the call in error messages.
func Await[T any](ctx context.Context, ch *Channel, operation string, call func() (T, error)) (T, error) {
	giveUp := func(cause error) bool {
		ch.Fail(cause)
		return ch.Conn.abortIfUnresponsive(cause, ch.silenceTimeout)
	}
	return await(ctx, operation, giveUp, call)
}

// Call runs an amqp091-go call, and stops waiting for it when ctx is done. The call must not write to
// shared variables, because it can still be running after Call returns.
func (ch *Channel) Call(ctx context.Context, operation string, call func() error) error {
	_, err := Await(ctx, ch, operation, func() (struct{}, error) { return struct{}{}, call() })
	return err
}

// Close is like CloseWithoutTimeout, but waits at most for the connection's CloseTimeout.
func (ch *Channel) Close(ctx context.Context) error {
	ctx, cancel := WithTimeout(ctx, ch.Conn.CloseTimeout())
	defer cancel()
	return ch.CloseWithoutTimeout(ctx)
}

// CloseWithoutTimeout closes the channel with the AMQP closing handshake, waiting until ctx is done. It then
// waits for the channel's goroutines to exit. It returns an error unless the broker completed the handshake.
func (ch *Channel) CloseWithoutTimeout(ctx context.Context) error {
	defer ch.release()
	err := errors.New("the channel was lost")
	if ch.IsStillOpen() {
		err = ch.Call(ctx, "close the channel", ch.Channel.Close)
	}
	if !ch.IsStillOpen() {
		ch.listeners.Wait() // if the broker closed the channel, a listener records the reason
	}
	ch.Fail(amqp.ErrClosed)
	return err
}

// IsStillOpen reports whether the channel is still open after Close, because the broker did not respond and
// the connection was kept for its other users. Outstanding publisher confirms then complete only when the
// connection ends.
func (ch *Channel) IsStillOpen() bool { return !ch.IsClosed() && !ch.Conn.IsDone() }

// limitTTL is how long a learned channel limit is trusted, since an operator may raise it.
const limitTTL = 5 * time.Minute

// ChannelLimit remembers the maximum number of channels that the broker allows on a connection. The broker
// reveals the max-channels limit of a RabbitMQ user only when a client exceeds it, by closing the whole
// connection.
type ChannelLimit struct {
	mu        sync.Mutex
	limit     int // 0 if unknown
	learnedAt time.Time
}

// learn records the limit if cause shows that a connection was closed for having too many channels.
// channels includes the channels that were still being opened.
func (l *ChannelLimit) learn(cause error, channels int) {
	var reply *amqp.Error
	if !errors.As(cause, &reply) || !reply.Server || reply.Code != amqp.NotAllowed ||
		!strings.Contains(reply.Reason, "channels") {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.limit = max(channels-1, 1)
	l.learnedAt = time.Now()
}

// check returns an error if the given number of channels exceeds the known limit. A limit that is older
// than limitTTL is forgotten instead, because an operator may have raised it.
func (l *ChannelLimit) check(channels int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.limit == 0 || channels <= l.limit {
		return nil
	}
	if time.Since(l.learnedAt) > limitTTL {
		l.limit = 0
		return nil
	}
	return fmt.Errorf("the broker allows %d channels, and all are in use: %w", l.limit, amqp.ErrChannelMax)
}
