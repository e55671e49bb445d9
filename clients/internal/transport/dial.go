package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// Config contains the settings for a connection.
type Config struct {
	Name      string        // shown in the management UI
	TLS       *tls.Config   // for amqps endpoints
	Heartbeat time.Duration // the AMQP heartbeat interval
	// Shared is true if several producers and consumers can use the connection. Such a connection stays open
	// even while nothing uses it.
	Shared bool
	// Timeout is how long an endpoint can be silent before an attempt to connect fails. Zero means no timeout.
	Timeout time.Duration
	// WriteTimeout is how long a write can make no progress. Zero selects DefaultWriteTimeout.
	WriteTimeout time.Duration
	// HandshakeLatency receives the response time while the handshake is still in progress. It may be nil.
	HandshakeLatency *Latency
	// HedgeDelay is how long to wait before starting a second, parallel attempt to connect. Zero disables the
	// second attempt. See Dial.
	HedgeDelay time.Duration
	// Network opens the network connection. If it is nil, a net.Dialer is used.
	Network func(ctx context.Context, network, address string) (net.Conn, error)
	// Channels remembers the broker's channel limit across connections. If it is nil, the connection uses its
	// own ChannelLimit.
	Channels *ChannelLimit
	// Limiter limits the concurrent attempts per endpoint. If it is nil, a process-wide limiter is used.
	Limiter *DialLimiter
}

// DefaultHedgeDelay is the delay between two connection attempts that RFC 8305, section 5, recommends.
// Connecting to a healthy node takes only milliseconds.
const DefaultHedgeDelay = 250 * time.Millisecond

// Dial waits for a slot from the limiter and then connects to an endpoint. It fails if ctx is done, or if
// the endpoint sends nothing for cfg.Timeout. It does not give up on a slow endpoint that is still sending
// data.
//
// If nothing at all is received within cfg.HedgeDelay, Dial starts one more attempt in parallel (a hedge).
// This helps while a load balancer is starting: a packet that is lost on the way to it is retransmitted
// only after a second, whereas a new connection succeeds immediately. There is no hedge if the endpoint has
// sent any data or is accepting other clients. Such an endpoint is slow rather than starting, and a hedge
// would add to its load.
//
// The first connection to succeed is returned, and the other is closed. hedged reports whether a second
// attempt was started, and hedgeWon reports whether it was the attempt that succeeded.
func Dial(ctx context.Context, e Endpoint, cfg Config) (c *Conn, hedged, hedgeWon bool, err error) {
	limiter := cfg.Limiter
	if limiter == nil {
		limiter = &processLimiter
	}
	release, err := limiter.acquire(ctx, e.address(), cfg.Timeout)
	if err != nil {
		return nil, false, false, fmt.Errorf("waiting for other attempts to connect to this endpoint: %w", err)
	}
	defer func() { release(c != nil) }()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	type outcome struct {
		conn  *Conn
		err   error
		hedge bool
	}
	outcomes := make(chan outcome)
	var lastRead Timestamp // when data was last received
	start := func(hedge bool) {
		go func() {
			conn, err := dialOnce(ctx, e, cfg, &lastRead)
			outcomes <- outcome{conn, err, hedge}
		}()
	}
	began := time.Now()
	start(false)
	inProgress := 1
	hedge, stopHedge := after(cfg.HedgeDelay)
	defer stopHedge()
	silence, stopSilence := after(cfg.Timeout)
	defer func() { stopSilence() }()
	for inProgress > 0 {
		select {
		case <-hedge:
			if c == nil && lastRead.IsZero() && !limiter.isBusy(e.address(), began) {
				hedged = true
				inProgress++
				start(true)
			}
		case <-silence:
			remaining := cfg.Timeout - lastRead.Since()
			if remaining <= 0 {
				cancel(Timeout(cfg.Timeout))
			}
			silence, stopSilence = after(remaining)
		case o := <-outcomes:
			inProgress--
			switch {
			case o.err != nil:
				err = o.err
			case c == nil:
				c = o.conn
				hedgeWon = o.hedge
				cancel(nil) // stop the other attempt
			default:
				o.conn.Abort(amqp.ErrClosed)
				o.conn.wait()
			}
			// Once an attempt has ended, do not start a hedge.
			hedge = nil
		}
	}
	if c != nil {
		err = nil
	}
	return c, hedged, hedgeWon, err
}

// after is like time.After, but also returns a function that stops the timer. If d is not positive, the
// timer never fires.
func after(d time.Duration) (<-chan time.Time, func()) {
	if d <= 0 {
		return nil, func() {}
	}
	timer := time.NewTimer(d)
	return timer.C, func() { timer.Stop() }
}

// dialOnce makes a single attempt to connect. amqp091-go does not accept a context and could wait forever,
// so dialOnce closes the socket when ctx is done.
func dialOnce(ctx context.Context, e Endpoint, cfg Config, lastRead *Timestamp) (*Conn, error) {
	if cfg.Channels == nil {
		cfg.Channels = new(ChannelLimit)
	}
	properties := amqp.NewConnectionProperties()
	properties["connection_name"] = cfg.Name
	dialNetwork := cfg.Network
	if dialNetwork == nil {
		dialNetwork = (&net.Dialer{}).DialContext
	}
	var s *socket
	stop := func() bool { return true }
	conn, err := amqp.DialConfig(e.raw, amqp.Config{
		SASL:            e.authentication(properties),
		Heartbeat:       cfg.Heartbeat,
		Properties:      properties,
		TLSClientConfig: cfg.TLS.Clone(),
		Dial: func(kind, address string) (net.Conn, error) {
			conn, err := dialNetwork(ctx, kind, address)
			if err != nil {
				return nil, err
			}
			s = &socket{
				Conn:             conn,
				writeTimeout:     cmp.Or(cfg.WriteTimeout, DefaultWriteTimeout),
				handshakeLatency: cmp.Or(cfg.HandshakeLatency, new(Latency)),
			}
			s.lastRead.Store(lastRead)
			stop = context.AfterFunc(ctx, func() { _ = conn.Close() })
			return s, nil
		},
	})
	// stop returns false if ctx is done and the socket has therefore been closed.
	if !stop() {
		if err == nil {
			c := newConn(e, conn, s, cfg)
			c.Abort(amqp.ErrClosed)
			c.wait()
		}
		return nil, fmt.Errorf("no response: %w", context.Cause(ctx))
	}
	if err != nil {
		if s != nil {
			_ = s.Close()
		}
		return nil, err
	}
	return newConn(e, conn, s, cfg), nil
}
