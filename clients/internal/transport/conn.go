// Package transport makes connections and channels to RabbitMQ on which every wait has an end.
// The client library takes no contexts; here the end of a context ends every call, if need be by closing the
// socket.
package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// closeTimeout is how long the broker may take to close a channel or a connection.
const closeTimeout = 2 * time.Second

// FrameOverhead is how many bytes of a frame with a message's properties are not theirs: the frame's own 8,
// and the 14 before the properties.
const FrameOverhead = 8 + 14

// Conn is a connection to an endpoint. It is never repaired: when it fails it is over, and another takes its
// place.
type Conn struct {
	Endpoint Endpoint

	amqp      *amqp.Connection
	socket    *socket
	shared    bool // it outlives its users
	users     atomic.Int32
	channels  atomic.Int32    // open or being opened
	limit     *ChannelLimit   // how many there may be
	used      Timestamp       // when the broker last answered a user
	healthy   atomic.Bool     // whether it ever did what it is for
	opening   chan struct{}   // holds an element for every user that opens a channel
	ctx       context.Context // ends, with the cause, when it is over
	cancel    context.CancelCauseFunc
	listeners sync.WaitGroup

	mu       sync.Mutex
	blocking Blocking
	changed  chan struct{} // closed when blocking changes
}

// Blocking reports whether the broker has stopped reading from a connection because it is short of memory or
// disk space.
type Blocking struct {
	Active bool
	Reason string
}

func newConn(e Endpoint, conn *amqp.Connection, s *socket, cfg Config) *Conn {
	s.heard.Store(nil)
	c := &Conn{
		Endpoint: e, amqp: conn, socket: s, shared: cfg.Shared, limit: cfg.Channels,
		opening: make(chan struct{}, maxOpening), changed: make(chan struct{}),
	}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	// The library gives up on a listener that does not receive within 5 s. These do nothing that waits, and
	// their buffers hold more than a broker says in that time.
	closed := conn.NotifyClose(make(chan *amqp.Error, 1))
	blocked := conn.NotifyBlocked(make(chan amqp.Blocking, 64))
	c.listeners.Go(func() {
		// The library tells this before it closes the channels, which it cannot as long as a write over one
		// of them is stuck. Closing the socket ends that write.
		reason := closeReason(<-closed)
		c.limit.learn(reason, int(c.channels.Load()))
		c.Abort(reason)
	})
	c.listeners.Go(func() {
		for b := range blocked {
			c.setBlocking(Blocking(b))
		}
	})
	return c
}

func (c *Conn) setBlocking(b Blocking) {
	c.socket.setBlocked(b.Active)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.blocking = b
	close(c.changed)
	c.changed = make(chan struct{})
}

// IsBlocked reports whether the broker has blocked the connection. Then it reads nothing, and so answers
// nothing.
func (c *Conn) IsBlocked() bool {
	blocking, _ := c.Blocking()
	return blocking.Active
}

// Blocking returns whether the broker has blocked the connection, and a channel that is closed when that
// changes.
func (c *Conn) Blocking() (Blocking, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.blocking, c.changed
}

// closeReason makes an error of what a close listener receives: nothing, when we have closed the connection;
// what the broker gave as the reason; or what went wrong with the socket, which the library reports as a
// reply code.
func closeReason(err *amqp.Error) error {
	switch {
	case err == nil:
		return amqp.ErrClosed
	case err.Server:
		return err
	default:
		return fmt.Errorf("connection lost: %s", err.Reason)
	}
}

// addUser counts one more user of the connection. It returns the function that counts it out again.
func (c *Conn) addUser() (release func()) {
	c.users.Add(1)
	return sync.OnceFunc(func() { c.users.Add(-1) })
}

// maxOpening is how many users of a connection open a channel at once, so that those of many users do not
// all come too late.
const maxOpening = 8

// AcquireOpenSlot waits until it is a user's turn to open a channel, which ends with release. While the
// broker has blocked the connection it is nobody's. It returns the error of ctx if that ends first, or why
// the connection is over.
func (c *Conn) AcquireOpenSlot(ctx context.Context) (release func(), err error) {
	for blocking, changed := c.Blocking(); blocking.Active; blocking, changed = c.Blocking() {
		select {
		case <-changed:
		case <-c.Done():
			return nil, c.Cause()
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	select {
	case c.opening <- struct{}{}:
		return func() { <-c.opening }, nil
	case <-c.Done():
		return nil, c.Cause()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// MarkHealthy records that the connection has done what it is for.
func (c *Conn) MarkHealthy() {
	c.healthy.Store(true)
	c.Touch()
}

// WasHealthy reports whether it ever did.
func (c *Conn) WasHealthy() bool { return c.healthy.Load() }

// Touch records that the broker has answered.
func (c *Conn) Touch() { c.used.Touch() }

// ReportSilence is called by a user that has heard nothing for a while. It closes the connection, unless the
// broker has blocked it, or other users share it and it has served one of them in the meantime. It reports
// whether it did.
func (c *Conn) ReportSilence(cause error, silence time.Duration) (aborted bool) {
	if c.users.Load() > 1 && (c.IsBlocked() || c.used.Since() < silence) {
		return false
	}
	c.Abort(cause)
	return true
}

// giveUp decides what happens to the connection when a call is not waited for any longer. If the caller
// wished to end the call, that says nothing about a connection that others use. Neither does it if the only
// user of a shared connection is closed or cancelled: the next one needs it. Otherwise it is in doubt.
func (c *Conn) giveUp(cause error, silence time.Duration) (aborted bool) {
	var timeout Timeout
	if c.users.Load() > 1 && !errors.As(cause, &timeout) || c.shared && errors.Is(cause, context.Canceled) {
		return false
	}
	return c.ReportSilence(cause, silence)
}

// Done is closed when the connection is over.
func (c *Conn) Done() <-chan struct{} { return c.ctx.Done() }

// IsDone reports whether the connection is over.
func (c *Conn) IsDone() bool { return c.ctx.Err() != nil }

// Ended is IsDone for use after an error of one of its channels. The library ends these a moment before the
// connection says why it is over.
func (c *Conn) Ended() bool {
	if c.amqp.IsClosed() {
		<-c.Done()
	}
	return c.IsDone()
}

// Cause is why the connection is over; nil as long as it is not.
func (c *Conn) Cause() error { return context.Cause(c.ctx) }

// Abort ends the connection and closes the socket, so that every call that waits for the broker returns. Only
// the first cause counts.
func (c *Conn) Abort(cause error) {
	c.cancel(cause)
	_ = c.socket.Close()
}

// Close ends the connection with the closing handshake of the protocol, which makes the broker process
// everything sent before. It does without if the connection is over already, or if the handshake takes longer
// than ctx and closeTimeout allow. It returns when no goroutine of the connection is left, and an error
// unless the broker has answered.
func (c *Conn) Close(ctx context.Context) error {
	err := errors.New("the connection was lost")
	if !c.IsDone() {
		ctx, cancel := WithTimeout(ctx, closeTimeout)
		defer cancel()
		_, err = await(ctx, "close", c.abortBecause, func() (struct{}, error) { return struct{}{}, c.amqp.Close() })
		if err != nil && strings.Contains(err.Error(), net.ErrClosed.Error()) {
			err = nil // a user that gave up at the same time has aborted it, and closed is what it is to be
		}
	}
	c.Abort(amqp.ErrClosed)
	c.wait()
	return err
}

// wait waits for what is left of a connection that was aborted.
func (c *Conn) wait() {
	_ = c.amqp.Close()
	c.listeners.Wait()
}

func (c *Conn) abortBecause(cause error) (aborted bool) {
	c.Abort(cause)
	return true
}

// Property is a property by which the broker has introduced itself, such as "version"; empty if it is no
// text.
func (c *Conn) Property(name string) string {
	value, _ := c.amqp.Properties[name].(string)
	return value
}

// MaxProperties is how many bytes the properties of a message may take in one frame; 0 for no limit.
func (c *Conn) MaxProperties() int { return max(c.amqp.Config.FrameSize-FrameOverhead, 0) }

// Cork has what is sent held back, until Uncork or until there is enough of it to be worth a write.
func (c *Conn) Cork() { c.socket.cork() }

// Uncork sends what was held back.
func (c *Conn) Uncork() { c.socket.uncork() }
