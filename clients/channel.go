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
	silenceTimeout time.Duration     // how long the broker can be silent before the connection may be closed
	backoff        backoff           // the delay after the broker refuses or closes a channel
	isFatal        func(error) bool  // reports whether an error should stop the retries
	classify       func(error) error // wraps broker exceptions in this package's errors
	// handsOver is true if the prepare function is responsible for closing the channel, even if it fails.
	handsOver bool

	failures   int               // consecutive channels that failed
	timeouts   int               // attempts that have timed out since a channel was last opened
	slowSetup  transport.Latency // the latest setup that took longer than the configured timeout
	disruptive bool              // whether one of those failures may have closed a shared connection
	openedAt   time.Time         // when the current channel was opened
}

// newChannelOpener returns an opener with its own state tracker and default settings.
func newChannelOpener(connector *connector, cfg *connectionConfig) *channelOpener {
	return &channelOpener{
		connector:      connector,
		state:          newStateTracker(cfg),
		silenceTimeout: defaultConfirmTimeout,
		backoff:        cfg.reconnect,
		isFatal:        func(error) bool { return false },
		classify:       channelError,
	}
}

// connect opens a channel on the current connection and initializes it with prepare. It retries until it
// succeeds, ctx is done, or an error is fatal. The backoff state is preserved between calls.
func (o *channelOpener) connect(
	ctx context.Context, prepare func(context.Context, *transport.Channel) error,
) (*transport.Channel, error) {
	for {
		conn, refused, err := o.connector.connect(ctx, o.state)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if err != nil {
			if refused || o.isFatal(err) {
				return nil, err
			}
			continue
		}
		if o.failures > 0 {
			delay := o.backoff.fullJitter(o.failures - 1)
			if o.disruptive {
				delay = o.backoff.equalJitter(o.failures - 1)
			}
			if err := sleep(ctx, delay); err != nil {
				return nil, err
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
			if ch != nil && !o.handsOver {
				o.connector.closeChannel(ctx, ch)
			}
			return nil, ctx.Err()
		}
		if err == nil {
			o.openedAt = time.Now()
			o.state.set(Connected, conn.Endpoint.String(), nil)
			return ch, nil
		}
		o.state.set(Disconnected, conn.Endpoint.String(), err)
		// If a new login may help, retry at once on a new connection.
		if o.connector.relogin(conn, err) {
			continue
		}
		if o.isFatal(err) {
			return nil, err
		}
		o.countFailure(conn, !endedBeforeOpen)
	}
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

// resetFailures resets the backoff after a channel has worked.
func (o *channelOpener) resetFailures() {
	o.failures = 0
	o.timeouts = 0
	o.disruptive = false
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
	openCtx, cancelOpen := transport.WithTimeout(ctx, o.timeout(conn))
	defer cancelOpen()
	ch, err := conn.Open(openCtx, o.silenceTimeout)
	if err != nil {
		return nil, o.recordSetupError(conn, err)
	}
	prepareCtx, cancelPrepare := transport.WithTimeout(ctx, o.timeout(conn))
	defer cancelPrepare()
	if err := prepare(prepareCtx, ch); err != nil {
		if !o.handsOver {
			o.connector.closeChannel(prepareCtx, ch)
		}
		return nil, o.recordSetupError(conn, o.classify(err))
	}
	o.timeouts = 0
	ch.OpenDuration = time.Since(began)
	if ch.OpenDuration > o.connector.cfg.connectTimeout {
		o.slowSetup.Record(ch.OpenDuration)
	}
	return ch, nil
}

// timeout returns the timeout for one step of setting up a channel on conn. Unlike the backoff, it keeps
// growing across connections, because a timeout usually ends the connection.
func (o *channelOpener) timeout(conn *transport.Conn) time.Duration {
	timeout := o.connector.scaleTimeout(o.connector.cfg.connectTimeout, o.timeouts)
	return conn.Latency.Extend(o.slowSetup.Extend(timeout))
}

// recordSetupError counts err if it is a timeout, and returns it with the endpoint added.
func (o *channelOpener) recordSetupError(conn *transport.Conn, err error) error {
	if isTimeout(err) {
		o.timeouts++
	}
	return fmt.Errorf("setting up a channel on %s: %w", conn.Endpoint, err)
}

// recordLoss records that a channel on conn has to be replaced because of cause. wasHealthy reports whether
// the channel did useful work, and callPending reports whether a call was still waiting for a response.
func (o *channelOpener) recordLoss(conn *transport.Conn, cause error, wasHealthy, callPending bool) {
	loggedInAgain := o.connector.relogin(conn, cause)
	wasStable := !callPending && time.Since(o.openedAt) > stableAfter
	if loggedInAgain || wasHealthy || wasStable {
		o.resetFailures()
	} else {
		o.countFailure(conn, callPending)
	}
	o.state.set(Disconnected, conn.Endpoint.String(), o.classify(cause))
}

// enableConfirms puts a new channel into confirm mode.
func enableConfirms(ctx context.Context, ch *transport.Channel) error {
	return ch.Call(ctx, "enable publisher confirms", func() error { return ch.Confirm(false) })
}
