package clients

import (
	"context"
	"fmt"
	"time"

	"warren/clients/internal/transport"
)

// stableAfter is how long a channel has to last before it counts as one that does not fail at once.
const stableAfter = 5 * time.Second

// closeTimeout is how long closing the channel and the connection may take together.
const closeTimeout = 3 * time.Second

// channelOpener opens one channel after the other for a producer or a consumer, and keeps its state.
type channelOpener struct {
	connector *connector
	state     *stateTracker
	silence   time.Duration     // how long the connection may not answer this user while it serves others
	backoff   backoff           // between channels over one connection that the broker refuses or closes
	isFatal   func(error) bool  // whether an error ends the attempts
	classify  func(error) error // gives the reasons of the broker a name

	failures   int       // channels in a row that were of no use
	disruptive bool      // whether one of them may have cost the other users their connection
	opened     time.Time // when the current channel was
}

// newChannelOpener returns an opener with a state of its own, and with the defaults for its other settings.
func newChannelOpener(connector *connector, cfg *connectionConfig) *channelOpener {
	return &channelOpener{
		connector: connector,
		state:     newStateTracker(cfg),
		silence:   defaultConfirmTimeout,
		backoff:   cfg.reconnect,
		isFatal:   func(error) bool { return false },
		classify:  channelError,
	}
}

// connect opens a channel that prepare accepts, over the current connection. It tries until ctx ends or
// there is no use in it, and returns an error then. Calling it again after such an error goes on where it
// left off.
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
			pause := o.backoff.fullJitter(o.failures - 1)
			if o.disruptive {
				pause = o.backoff.equalJitter(o.failures - 1)
			}
			if err := sleep(ctx, pause); err != nil {
				return nil, err
			}
		}
		o.state.set(Connecting, conn.Endpoint.String(), nil)
		if blocking, _ := conn.Blocking(); blocking.Active { // by another user's messages
			o.blocked(conn, blocking)
		}
		over := conn.IsDone()
		ch, err := o.open(ctx, conn, prepare)
		if ctx.Err() != nil {
			if ch != nil {
				o.connector.closeChannel(ctx, ch)
			}
			return nil, ctx.Err()
		}
		if err == nil {
			o.opened = time.Now()
			o.state.set(Connected, conn.Endpoint.String(), nil)
			return ch, nil
		}
		o.state.set(Disconnected, conn.Endpoint.String(), err)
		if o.connector.relogin(conn, err) {
			continue
		}
		if o.isFatal(err) {
			return nil, err
		}
		o.countFailure(conn, !over)
	}
}

// blocked records that the broker has blocked the connection.
func (o *channelOpener) blocked(conn *transport.Conn, b transport.Blocking) {
	o.state.set(Blocked, conn.Endpoint.String(), fmt.Errorf("%w: %s", ErrBlocked, b.Reason))
}

// countFailure notes that a channel was of no use. asking says whether a call of this user was under way when
// that turned out. With a connection that is over the backoff is the connector's, unless it is shared and the
// call may have cost it. A queue without a majority does that each time, to all users.
func (o *channelOpener) countFailure(conn *transport.Conn, asking bool) {
	switch over := conn.Ended(); {
	case !over:
		o.failures++
	case asking && !o.connector.private:
		o.failures++
		o.disruptive = true
	case !o.disruptive:
		o.failures = 0
	}
}

// resetFailures notes that a channel was of use.
func (o *channelOpener) resetFailures() { o.failures, o.disruptive = 0, false }

// open opens one channel.
func (o *channelOpener) open(
	ctx context.Context, conn *transport.Conn, prepare func(context.Context, *transport.Channel) error,
) (*transport.Channel, error) {
	release, err := conn.AcquireOpenSlot(ctx)
	if err != nil {
		return nil, fmt.Errorf("connected to %s: %w", conn.Endpoint, err)
	}
	defer release()
	began := time.Now()
	timeout := o.connector.scaleTimeout(o.connector.cfg.connectTimeout, o.failures)
	ctx, cancel := transport.WithTimeout(ctx, timeout)
	defer cancel()
	ch, err := conn.Open(ctx, o.silence)
	if err != nil {
		return nil, fmt.Errorf("connected to %s: %w", conn.Endpoint, err)
	}
	if err := prepare(ctx, ch); err != nil {
		o.connector.closeChannel(ctx, ch)
		return nil, fmt.Errorf("connected to %s: %w", conn.Endpoint, o.classify(err))
	}
	ch.Opening = time.Since(began)
	return ch, nil
}

// lost records that a channel is over. useful says whether it has done what it was for, and asking whether
// a call was under way at the end that has brought no answer.
func (o *channelOpener) lost(ch *transport.Channel, useful, asking bool) {
	again := o.connector.relogin(ch.Conn, ch.Cause())
	if again || useful || !asking && time.Since(o.opened) > stableAfter {
		o.resetFailures()
	} else {
		o.countFailure(ch.Conn, asking)
	}
	o.state.set(Disconnected, ch.Conn.Endpoint.String(), o.classify(ch.Cause()))
}

// confirmMode puts a new channel into confirm mode.
func confirmMode(ctx context.Context, ch *transport.Channel) error {
	return ch.Call(ctx, "select confirm mode", func() error { return ch.Confirm(false) })
}
