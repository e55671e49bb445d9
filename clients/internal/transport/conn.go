// Package transport wraps amqp091-go's connections and channels so that no operation blocks indefinitely.
// amqp091-go does not accept contexts. In this package, every call returns when its context is done, if
// necessary by closing the socket.
//
// A channel or a connection has ended when its Done channel is closed. Three verbs end one:
//
//   - Close performs the AMQP closing handshake, and releases the resources. Every channel and connection is
//     eventually closed, even if it has already ended in another way.
//   - Fail ends a channel for its user, and sends nothing to the broker.
//   - Abort ends a connection and closes its socket at once.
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

// closeTimeout is the timeout for closing a channel or a connection, unless the broker is slow.
const closeTimeout = 2 * time.Second

// Patience is the limit for every wait in which a broker that is only slow must not be given up: a handshake,
// the setup of a channel, a write, and the heartbeats of a connection with protected channels. Heartbeats and
// confirms reveal a failed broker much sooner. The value equals RabbitMQ's default heartbeat timeout.
const Patience = time.Minute

var errLost = errors.New("connection lost")

// ErrNoHeartbeat is the cause of a connection that has ended because heartbeats were missing.
var ErrNoHeartbeat = errors.New("connection lost: no heartbeat was received")

// FrameOverhead is the number of bytes in a content header frame that are not available for message
// properties: 8 bytes of framing and 14 bytes of header fields.
const FrameOverhead = 8 + 14

// Conn is a connection to an endpoint. Several users (producers, consumers and requesters) can share it,
// each with its own channel. A failed Conn is never repaired, only replaced.
type Conn struct {
	Endpoint Endpoint
	// Latency is the response time of the node, measured during the handshake and whenever a channel is
	// opened. Neither involves other nodes, so a partitioned node does not appear to be slow.
	Latency *Latency

	amqp         *amqp.Connection
	socket       *socket
	shared       bool            // whether it is meant for several users, and stays open without any
	channels     atomic.Int32    // channels that are open or being opened, each of which has one user
	protected    atomic.Int32    // channels that are protected; see Channel.Protect
	channelLimit *ChannelLimit   // the broker's limit on channels
	lastResponse Timestamp       // when MarkHealthy was last called
	lastDoubt    Timestamp       // when the connection was opened, or was last kept despite a timeout
	openSlots    chan struct{}   // a semaphore that limits concurrent attempts to open a channel
	ctx          context.Context // cancelled, with the cause, when the connection ends
	cancel       context.CancelCauseFunc
	// listeners tracks the goroutines that receive amqp091-go's close and blocked notifications.
	listeners sync.WaitGroup

	mu              sync.Mutex
	lastCheck       time.Time     // see ClaimCheck
	silent          chan struct{} // see Silent
	blocking        Blocking
	blockingChanged chan struct{} // closed when blocking changes
}

// Blocking describes whether the broker has stopped reading from a connection because it is low on memory
// or disk space.
type Blocking struct {
	Active bool   // whether the connection is currently blocked
	Reason string // the reason that the broker gave, such as "low on memory"
}

func newConn(e Endpoint, conn *amqp.Connection, s *socket, cfg Config) *Conn {
	c := &Conn{
		Endpoint: e, amqp: conn, socket: s, shared: cfg.Shared, channelLimit: cfg.Channels,
		openSlots: make(chan struct{}, maxOpening), blockingChanged: make(chan struct{}), Latency: &s.latency,
		silent: make(chan struct{}),
	}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	c.lastDoubt.Touch()
	s.owner.Store(c)
	// amqp091-go drops a notification that is not received within 5 s. These listeners never block, and their
	// buffers are larger than the number of notifications that a broker sends in that time.
	closed := conn.NotifyClose(make(chan *amqp.Error, 1))
	blocked := conn.NotifyBlocked(make(chan amqp.Blocking, 64))
	c.listeners.Go(func() {
		// amqp091-go sends this notification before it closes the channels, which it cannot do while a write is
		// blocked. Abort closes the socket, which unblocks the write.
		cause := closeReason(<-closed)
		c.channelLimit.learn(cause, int(c.channels.Load()))
		c.Abort(cause)
	})
	c.listeners.Go(func() {
		for b := range blocked {
			c.mu.Lock()
			c.blocking = Blocking(b)
			close(c.blockingChanged)
			c.blockingChanged = make(chan struct{})
			c.mu.Unlock()
		}
	})
	return c
}

// IsBlocked reports whether the broker has blocked the connection. The broker does not read from a blocked
// connection, so calls get no response.
func (c *Conn) IsBlocked() bool {
	blocking, _ := c.Blocking()
	return blocking.Active
}

// Blocking returns whether the broker has blocked the connection, and a channel that is closed when that
// changes.
func (c *Conn) Blocking() (Blocking, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.blocking, c.blockingChanged
}

// closeReason converts a close notification into an error. The notification is nil if the client closed the
// connection. Otherwise it is either an exception from the broker, or a socket error to which amqp091-go
// has assigned a reply code.
func closeReason(err *amqp.Error) error {
	switch {
	case err == nil:
		return amqp.ErrClosed
	case err.Server:
		return err
	default:
		return fmt.Errorf("%w: %s", errLost, err.Reason)
	}
}

// maxOpening is the maximum number of channels that are opened concurrently on a connection. It also
// limits how far a ChannelLimit can overestimate the broker's limit.
const maxOpening = 8

// AcquireOpenSlot waits until the caller is allowed to open a channel. The caller must call release
// afterwards. No slots are granted while the broker has blocked the connection. AcquireOpenSlot returns an
// error if ctx is done or the connection ends first.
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
	case c.openSlots <- struct{}{}:
		return func() { <-c.openSlots }, nil
	case <-c.Done():
		return nil, c.Cause()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// MarkHealthy records that the connection has done useful work, such as receiving a confirm or a delivery.
func (c *Conn) MarkHealthy() { c.lastResponse.Touch() }

// WasHealthy reports whether MarkHealthy has ever been called.
func (c *Conn) WasHealthy() bool { return c.lastResponse.Load() != 0 }

// IdleFor returns the time since the last call to MarkHealthy.
func (c *Conn) IdleFor() time.Duration { return c.lastResponse.Since() }

// UneventfulFor returns for how long the connection has been idle without a timeout of any user.
func (c *Conn) UneventfulFor() time.Duration { return min(c.IdleFor(), c.lastDoubt.Since()) }

// ClaimCheck returns true at most once within pause. It lets one user check the node for all of them.
func (c *Conn) ClaimCheck(pause time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.lastCheck) < pause {
		return false
	}
	c.lastCheck = time.Now()
	return true
}

// Silent returns a channel that is closed when heartbeats are missing. Only a connection with protected
// channels stays open then. If the broker responds again, later calls return a new channel.
func (c *Conn) Silent() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.silent
}

// IsSilent reports whether heartbeats are missing.
func (c *Conn) IsSilent() bool {
	select {
	case <-c.Silent():
		return true
	default:
		return false
	}
}

// markSilent records that heartbeats are missing, until resume is called. Only the socket's reader calls it.
func (c *Conn) markSilent() (resume func()) {
	close(c.silent)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.silent = make(chan struct{})
	}
}

// ReportSilence is called by a user that has received no response for the duration silence. It aborts the
// connection and returns true, with two exceptions. A connection with protected channels is kept until
// silence has grown to Patience. A connection that has other users is kept if the broker has blocked
// it, or if some user has received a response within that duration.
func (c *Conn) ReportSilence(cause error, silence time.Duration) (aborted bool) {
	isProtected := c.protected.Load() > 0 && silence < Patience
	if isProtected || c.channels.Load() > 1 && (c.IsBlocked() || c.IdleFor() < silence) {
		c.lastDoubt.Touch()
		return false
	}
	c.Abort(cause)
	return true
}

// abortIfUnresponsive decides whether to abort the connection when a caller stops waiting for a call. The
// connection is kept if it has other users and the call was ended by the caller's context rather than by
// one of the library's own time limits (see [Timeout]). A connection opened with Config.Shared is also kept
// if the context of its only user was cancelled, because the next user will need the connection. In all
// other cases, ReportSilence decides.
func (c *Conn) abortIfUnresponsive(cause error, silence time.Duration) (aborted bool) {
	timedOut := errors.As(cause, new(Timeout))
	hasOtherUsers := c.channels.Load() > 1
	cancelled := errors.Is(cause, context.Canceled)
	if (hasOtherUsers && !timedOut) || (c.shared && cancelled) {
		return false
	}
	return c.ReportSilence(cause, silence)
}

// Done returns a channel that is closed when the connection ends.
func (c *Conn) Done() <-chan struct{} { return c.ctx.Done() }

// IsDone reports whether the connection has ended.
func (c *Conn) IsDone() bool { return c.ctx.Err() != nil }

// Ended is like IsDone, but is for use after a channel error. When a connection fails, amqp091-go closes
// its channels just before the connection's cause is recorded, so Ended waits until the cause is available.
func (c *Conn) Ended() bool {
	if c.amqp.IsClosed() {
		<-c.Done()
	}
	return c.IsDone()
}

// Cause returns the reason why the connection ended, or nil if it has not ended.
func (c *Conn) Cause() error { return context.Cause(c.ctx) }

// Abort ends the connection and closes the socket, which unblocks every call that is waiting for the
// broker. Only the first cause is recorded.
func (c *Conn) Abort(cause error) {
	c.cancel(cause)
	_ = c.socket.Close()
}

// CloseTimeout returns the timeout for closing the connection or one of its channels.
func (c *Conn) CloseTimeout() time.Duration { return max(closeTimeout, LatencyFactor*c.Latency.Last()) }

// Close closes the connection with the AMQP closing handshake, which ensures that the broker has processed
// everything that was sent. It skips the handshake if the connection has already ended, and stops waiting
// when ctx is done or CloseTimeout expires. It then waits for the connection's goroutines to exit. It
// returns an error unless the broker completed the handshake.
func (c *Conn) Close(ctx context.Context) error {
	err := errors.New("the connection was lost")
	if !c.IsDone() {
		ctx, cancel := WithTimeout(ctx, c.CloseTimeout())
		defer cancel()
		stop := context.AfterFunc(ctx, func() { c.Abort(context.Cause(ctx)) })
		err = c.amqp.Close()
		if !stop() {
			err = fmt.Errorf("close: no response: %w", context.Cause(ctx))
		}
		if err != nil && strings.Contains(err.Error(), net.ErrClosed.Error()) {
			err = nil // another user aborted the connection at the same time, so it is closed anyway
		}
	}
	c.Abort(amqp.ErrClosed)
	_ = c.amqp.Close()
	c.listeners.Wait()
	return err
}

// Property returns a server property such as "version", or an empty string if the property is missing or is
// not a string.
func (c *Conn) Property(name string) string {
	value, _ := c.amqp.Properties[name].(string)
	return value
}

// MaxProperties returns the maximum size of a message's properties in bytes, or 0 if there is no limit.
func (c *Conn) MaxProperties() int { return max(c.amqp.Config.FrameSize-FrameOverhead, 0) }

// Cork buffers writes until Uncork is called or the buffer is full.
func (c *Conn) Cork() { c.socket.cork() }

// Uncork flushes the buffered writes.
func (c *Conn) Uncork() { c.socket.uncork() }
