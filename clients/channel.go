package clients

import (
	"context"
	"fmt"
	"time"

	"warren/clients/internal/transport"
)

// stableAfter is how long a channel must stay open to be considered stable. The loss of a stable channel
// resets the backoff.
const stableAfter = 5 * time.Second

// closeTimeout is the minimum time that a producer or consumer waits for the broker when it is stopped.
const closeTimeout = 3 * time.Second

// channelOpener opens and reopens the channel of one producer, consumer or requester, and tracks its
// connection state. In this file, these are called the users of a connection, which they may share.
type channelOpener struct {
	connector      *connector
	state          *stateTracker
	silenceTimeout time.Duration // how long the broker can be silent before the connection may be closed
	backoff        backoff       // the delay after the broker refuses or closes a channel

	failures   int       // consecutive channels that failed
	disruptive bool      // whether one of those failures may have closed a shared connection
	openedAt   time.Time // when the current channel was opened
}

// newChannelOpener returns an opener with its own state tracker and default settings.
func newChannelOpener(connector *connector, cfg *connectionConfig) *channelOpener {
	return &channelOpener{
		connector:      connector,
		state:          newStateTracker(cfg),
		silenceTimeout: defaultConfirmTimeout,
		backoff:        cfg.reconnect,
	}
}

// connect opens a channel on the current connection and initializes it with prepare. It retries until it
// succeeds, ctx is done, or the login is refused. The backoff state is preserved between calls. The caller
// must call markConnected when the channel is ready for use.
func (o *channelOpener) connect(
	ctx context.Context, prepare func(context.Context, *transport.Channel) error,
) (*transport.Channel, error) {
	for {
		conn, refused, err := o.connector.connect(ctx, o.state)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if refused {
			return nil, err
		}
		if err != nil {
			continue
		}
		if o.failures > 0 {
			delay := o.backoff.fullJitter(o.failures - 1)
			if o.disruptive {
				delay = o.backoff.equalJitter(o.failures - 1)
			}
			select {
			case <-time.After(delay):
			case <-conn.Done():
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		o.state.set(Connecting, conn.Endpoint.String(), nil)
		// The broker blocks only connections that publish, but another user of this connection may have done so.
		if blocking, _ := conn.Blocking(); blocking.Active {
			o.markBlocked(conn, blocking)
		}
		// If the connection has already ended, the attempt below cannot be what closed it.
		endedBeforeOpen := conn.IsDone()
		ch, err := o.open(ctx, conn, prepare)
		if ctx.Err() != nil {
			if ch != nil {
				o.connector.closeChannel(ctx, ch)
			}
			return nil, ctx.Err()
		}
		if err == nil {
			return ch, nil
		}
		o.state.set(Disconnected, conn.Endpoint.String(), err)
		// If a new login may help, retry at once on a new connection.
		if !o.connector.relogin(conn, err) {
			o.countFailure(conn, !endedBeforeOpen)
		}
	}
}

// markConnected records that a channel on conn is ready for use.
func (o *channelOpener) markConnected(conn *transport.Conn) {
	o.openedAt = time.Now()
	o.state.set(Connected, conn.Endpoint.String(), nil)
}

// markBlocked records that the broker has blocked the connection.
func (o *channelOpener) markBlocked(conn *transport.Conn, b transport.Blocking) {
	o.state.set(Blocked, conn.Endpoint.String(), fmt.Errorf("%w: %s", ErrBlocked, b.Reason))
}

// countFailure updates the backoff after a channel has failed. callPending reports whether this user was
// waiting for a response at the time.
//
// If the whole connection has ended, the connector's backoff normally applies instead of the opener's. The
// exception is a shared connection that the pending call may have closed. A call to a queue without a
// majority closes the connection every time, so retrying it without a growing delay would keep disrupting
// the connection's other users.
func (o *channelOpener) countFailure(conn *transport.Conn, callPending bool) {
	switch connEnded := conn.Ended(); {
	case !connEnded:
		o.failures++
	case callPending && !o.connector.dedicated:
		o.failures++
		o.disruptive = true
	case !o.disruptive:
		o.failures = 0
	}
}

// open makes a single attempt to open and prepare a channel.
func (o *channelOpener) open(
	ctx context.Context, conn *transport.Conn, prepare func(context.Context, *transport.Channel) error,
) (*transport.Channel, error) {
	release, err := conn.AcquireOpenSlot(ctx)
	if err != nil {
		return nil, fmt.Errorf("setting up a channel on %s: %w", conn.Endpoint, err)
	}
	defer release()
	began := time.Now()
	ctx, cancel := transport.WithTimeout(ctx, transport.Patience)
	defer cancel()
	ch, err := conn.Open(ctx, o.silenceTimeout)
	if err != nil {
		return nil, fmt.Errorf("setting up a channel on %s: %w", conn.Endpoint, err)
	}
	if err := prepare(ctx, ch); err != nil {
		o.connector.closeChannel(ctx, ch)
		return nil, fmt.Errorf("setting up a channel on %s: %w", conn.Endpoint, err)
	}
	ch.OpenDuration = time.Since(began)
	return ch, nil
}

// recordLoss records that a channel on conn has to be replaced because of cause. wasHealthy reports whether
// the channel did useful work, and callPending reports whether a call was still waiting for a response. It
// reports whether the connection was closed in order to log in again.
func (o *channelOpener) recordLoss(conn *transport.Conn, cause error, wasHealthy, callPending bool) bool {
	loggedInAgain := o.connector.relogin(conn, cause)
	wasStable := !callPending && time.Since(o.openedAt) > stableAfter
	if loggedInAgain || wasHealthy || wasStable {
		o.failures, o.disruptive = 0, false
	} else {
		o.countFailure(conn, callPending)
	}
	o.state.set(Disconnected, conn.Endpoint.String(), cause)
	return loggedInAgain
}

// enableConfirms puts a new channel into confirm mode.
func enableConfirms(ctx context.Context, ch *transport.Channel) error {
	return ch.Call(ctx, "enable publisher confirms", func() error { return ch.Confirm(false) })
}
