package clients

import (
	"context"
	"fmt"
	"sync"
	"time"

	"warren/clients/internal/transport"
)

// connector makes one connection after the other, for any number of users: when the first of them needs it,
// and again, at the next endpoint, when the connection is lost.
//
// If a user of the connection gets no answer, the connection stays open as long as it serves
// other users, or while the broker has blocked it. If it serves nobody, it is closed for all.
type connector struct {
	private bool // belongs to one producer or consumer

	cfg       connectionConfig
	endpoints []transport.Endpoint
	channels  transport.ChannelLimit
	ctx       context.Context // ends when the connector is closed
	stop      context.CancelFunc

	mu              sync.Mutex
	conn            *transport.Conn   // nil while there is none
	dialing         *dialAttempt      // the attempt under way; nil if there is none
	next            int               // the endpoint to try next
	failures        int               // attempts since a connection last proved useful
	authenticated   bool              // whether the broker has ever accepted our credentials and virtual host
	refusals        int               // attempts in a row that endpoints have refused
	refusal         error             // the last one; nil once an endpoint has accepted us
	lastErr         error             // why the last attempt failed; nil if it did not
	futileHedges    int               // attempts in a row that were hedged, and in vain
	lastRelogin     time.Time         // when a connection was last left for newer credentials
	credentialsCall *credentialsCall  // nil unless the application is being asked for the credentials
	nodes           map[string]string // the node that each endpoint has led to last
	background      sync.WaitGroup    // connections being closed
}

// dialAttempt is one attempt to connect, which every user that needs a connection meanwhile waits for.
type dialAttempt struct {
	endpoint transport.Endpoint
	cancel   context.CancelFunc
	waiting  int
	done     chan struct{}

	// To be read after done is closed.
	conn    *transport.Conn
	err     error
	refused bool // there is no use in trying again before someone has changed something
}

// newConnector makes a connector for a cluster that is reached at any of the endpoints, AMQP URIs. It does
// not connect. One that is private belongs to a single user, a producer or a consumer.
func newConnector(uris []string, cfg connectionConfig, private bool) (*connector, error) {
	endpoints, err := transport.ParseEndpoints(uris)
	if err != nil {
		return nil, err
	}
	c := &connector{private: private, cfg: cfg, endpoints: endpoints, nodes: make(map[string]string)}
	c.ctx, c.stop = context.WithCancel(context.Background())
	return c, nil
}

// close closes the connection for good.
func (c *connector) close(ctx context.Context) error {
	c.stop()
	c.mu.Lock()
	conn := c.conn
	c.conn = nil
	c.mu.Unlock()
	var err error
	if conn != nil {
		if err = conn.Close(ctx); err != nil {
			err = fmt.Errorf("close the connection to %s: %w", conn.Endpoint, err)
		}
	}
	c.background.Wait()
	return err
}

// connect returns the connection, and makes one if there is none: one attempt, whose failure it returns.
// refused says that there is no use in more of them.
func (c *connector) connect(ctx context.Context, state *stateTracker) (
	conn *transport.Conn, refused bool, err error,
) {
	c.mu.Lock()
	if c.ctx.Err() != nil {
		c.mu.Unlock()
		return nil, true, ErrClosed
	}
	if c.conn != nil && !c.conn.IsDone() {
		defer c.mu.Unlock()
		return c.conn, false, nil
	}
	c.forgetLocked()
	if c.dialing == nil {
		c.dialLocked()
	}
	d := c.dialing
	d.waiting++
	c.mu.Unlock()

	state.set(Connecting, d.endpoint.String(), nil)
	select {
	case <-d.done:
		if d.err != nil {
			state.set(Disconnected, d.endpoint.String(), d.err)
		}
		return d.conn, d.refused, d.err
	case <-ctx.Done():
		c.abandonDial(d)
		return nil, false, ctx.Err()
	}
}

// forgetLocked drops a connection that is over, or of no use any more. The count of failures starts again
// only if the connection did what it was for. A connection that opens well, and then fails at the first
// message, must not be replaced at once over and over.
func (c *connector) forgetLocked() {
	if c.conn == nil {
		return
	}
	if c.conn.WasHealthy() {
		c.failures = 0
	}
	conn := c.conn
	c.conn = nil
	c.background.Go(func() { _ = conn.Close(c.ctx) })
}

// dialLocked starts an attempt on the next endpoint.
func (c *connector) dialLocked() {
	ctx, cancel := context.WithCancel(c.ctx)
	d := &dialAttempt{endpoint: c.endpoints[c.next], cancel: cancel, done: make(chan struct{})}
	c.next = (c.next + 1) % len(c.endpoints)
	c.dialing = d
	delay, timeout := c.delayLocked(), c.scaleTimeout(c.cfg.connectTimeout, c.failures)
	hedgeDelay := c.hedgeDelayLocked(timeout)
	c.background.Go(func() {
		defer cancel()
		err := sleep(ctx, delay)
		var conn *transport.Conn
		var hedged, hedgeWon bool
		if err == nil {
			c.mu.Lock()
			c.lastErr = nil // whoever gives up from here on does not know what is wrong now
			c.mu.Unlock()
			conn, hedged, hedgeWon, err = c.dial(ctx, d.endpoint, timeout, hedgeDelay)
		}
		c.mu.Lock()
		c.recordHedgeLocked(hedged, hedgeWon, err)
		wanted := c.dialing == d
		if wanted {
			c.finishLocked(d, conn, err)
			c.lastErr = d.err
		}
		c.mu.Unlock()
		if !wanted && conn != nil {
			_ = conn.Close(c.ctx)
		}
		close(d.done)
	})
}

// dial makes one attempt.
func (c *connector) dial(ctx context.Context, e transport.Endpoint, timeout, hedgeDelay time.Duration) (
	conn *transport.Conn, hedged, hedgeWon bool, err error,
) {
	if c.cfg.credentials != nil { // before the time of the attempt begins
		username, password, err := c.credentials(ctx)
		if err != nil {
			return nil, false, false, connectError(e, fmt.Errorf("ask for the credentials: %w", err))
		}
		e = e.WithCredentials(username, password)
	}
	conn, hedged, hedgeWon, err = transport.Dial(ctx, e, transport.Config{
		Name: c.cfg.name, TLS: c.cfg.tls, Heartbeat: c.cfg.heartbeat, Shared: !c.private,
		Timeout: timeout, HedgeDelay: hedgeDelay,
		Network: c.cfg.network, Channels: &c.channels, Limiter: c.cfg.dialLimiter,
	})
	if err != nil {
		return nil, hedged, hedgeWon, connectError(e, err)
	}
	return conn, hedged, hedgeWon, nil
}

// finishLocked reports the outcome of an attempt to the connection's users.
//
// It tells them to stop trying if all endpoints, one after the other, have refused the user or the virtual
// host, and none has ever accepted them. That is a mistake in the configuration. If only some refuse them,
// these may be nodes with an empty database, and the attempts go on. The same is true once an endpoint has
// accepted them. Until then, the errors of other attempts tell of the last refusal, which they would hide.
func (c *connector) finishLocked(d *dialAttempt, conn *transport.Conn, err error) {
	c.dialing = nil
	c.failures++ // until the connection proves useful
	d.conn, d.err = conn, err
	if err == nil {
		c.conn = conn
		c.authenticated, c.refusals, c.refusal = true, 0, nil
		c.nodes[conn.Endpoint.String()] = nodeName(conn)
		return
	}
	if !isLoginRefusal(err) {
		c.refusals = 0
		d.err = withReason(err, c.refusal)
		return
	}
	if !c.authenticated { // later, an endpoint that refuses may be a node that has just lost its data
		c.refusal = err
	}
	c.refusals++
	d.refused = !c.authenticated && c.refusals >= len(c.endpoints)
}

// lastError is why the last attempt to connect failed; nil if it did not.
func (c *connector) lastError() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lastErr
}

// abandonDial is called by a user that does not wait for an attempt any longer.
func (c *connector) abandonDial(d *dialAttempt) {
	c.mu.Lock()
	d.waiting--
	last := d.waiting == 0 && c.dialing == d
	if last {
		c.dialing, c.refusals = nil, 0
	}
	c.mu.Unlock()
	if last {
		d.cancel()
		<-d.done
	}
}

// closeChannel closes a channel, without waiting for the broker any longer than ctx.
func (c *connector) closeChannel(ctx context.Context, ch *transport.Channel) {
	if ctx.Err() == nil || !c.closeLater(ch) {
		_ = ch.Close(ctx)
	}
}

// closeLater closes a channel without waiting for the broker at all. It does nothing and returns false if the
// connector is closed.
func (c *connector) closeLater(ch *transport.Channel) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return false
	}
	c.background.Go(func() { _ = ch.Close(c.ctx) })
	return true
}

// disconnect closes the connection of a private connector, which may connect again.
func (c *connector) disconnect(ctx context.Context) error {
	c.mu.Lock()
	conn := c.conn
	c.conn = nil
	if conn != nil && conn.WasHealthy() {
		c.failures = 0
	}
	c.mu.Unlock()
	if conn == nil {
		return nil
	}
	return conn.Close(ctx)
}

// adopt makes a connection the current one, and closes the one before.
func (c *connector) adopt(conn *transport.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := c.conn; old != nil {
		c.background.Go(func() { _ = old.Close(c.ctx) })
	}
	c.conn = conn
}

// scaleTimeout stretches a deadline after failures in a row, so that a slow broker is not given up again and
// again. The deadline doubles after a round of all endpoints, of three attempts at least. After another round
// it is five times its value.
func (c *connector) scaleTimeout(timeout time.Duration, failures int) time.Duration {
	return timeout * [...]time.Duration{1, 2, 5}[min(failures/max(len(c.endpoints), 3), 2)]
}

// A login that is refused for long stays refused until somebody changes something, and each attempt costs the
// broker and the application a login. So the ceiling of the backoff is at least refusedCeiling after so many
// refusals in a row. With the default backoff they take about a minute. A password that is being changed may
// be refused for some seconds.
const (
	maxQuickRefusals = 400
	refusedCeiling   = 5 * time.Second
)

// delayLocked is the wait before the next attempt: none until every endpoint has been tried since things last
// went well.
func (c *connector) delayLocked() time.Duration {
	if c.failures < len(c.endpoints) {
		return 0
	}
	pause := c.cfg.reconnect
	if c.refusals > maxQuickRefusals {
		pause.ceiling = max(pause.ceiling, refusedCeiling)
	}
	return pause.fullJitter(c.failures - len(c.endpoints))
}

// hedgeDelayLocked is how long an attempt goes on by itself; 0 for always. It doubles each time that a hedge
// did not help, for then the broker is slow, and more attempts make it slower.
func (c *connector) hedgeDelayLocked(timeout time.Duration) time.Duration {
	delay := c.cfg.hedgeDelay << min(c.futileHedges, 16)
	if delay >= timeout {
		return 0
	}
	return delay
}

func (c *connector) recordHedgeLocked(hedged, hedgeWon bool, err error) {
	switch {
	case hedged && !hedgeWon:
		c.futileHedges++
	case err == nil:
		c.futileHedges = 0
	}
}

// reloginInterval is how long connections are kept after one was left because of its credentials. It bounds
// what a program costs that gets no better ones.
const reloginInterval = time.Minute

// credentialsTimeout is how long the application may take to find the credentials. It may ask a vault.
const credentialsTimeout = 10 * time.Second

// credentialsRetry is after how long the application's function is called again although it has not returned.
// It may wait for a server that is gone.
const credentialsRetry = time.Minute

// credentialsCall is what the application's function says when it is asked for the credentials.
type credentialsCall struct {
	asked              time.Time
	came               chan struct{} // closed when the rest is there
	username, password string
	err                error
}

// credentials asks the application for the user and the password. The application's function may ignore its
// context. So there is one call at a time: an attempt that begins meanwhile waits for the same answer.
func (c *connector) credentials(ctx context.Context) (username, password string, err error) {
	c.mu.Lock()
	a := c.credentialsCall
	if a == nil || time.Since(a.asked) > credentialsRetry {
		a = &credentialsCall{asked: time.Now(), came: make(chan struct{})}
		c.credentialsCall = a
		go c.ask(a)
	}
	c.mu.Unlock()
	ctx, cancel := transport.WithTimeout(ctx, credentialsTimeout)
	defer cancel()
	select {
	case <-a.came:
		return a.username, a.password, a.err
	case <-ctx.Done():
		return "", "", fmt.Errorf("no answer: %w", context.Cause(ctx))
	}
}

// ask calls the application's function.
func (c *connector) ask(a *credentialsCall) {
	ctx, cancel := context.WithTimeout(c.ctx, credentialsTimeout)
	defer cancel()
	a.username, a.password, a.err = (*c.cfg.credentials)(ctx)
	c.mu.Lock()
	if c.credentialsCall == a {
		c.credentialsCall = nil
	}
	c.mu.Unlock()
	close(a.came)
}

// relogin leaves the connection if the token that it was opened with has expired, and the application may
// have a newer one. Up to 4.2.5, RabbitMQ keeps such a connection, and refuses what comes over it. relogin
// reports whether to repeat over another connection what was refused.
func (c *connector) relogin(conn *transport.Conn, refusal error) bool {
	if c.cfg.credentials == nil || !isTokenExpired(refusal) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.ctx.Err() != nil:
		return false
	case c.conn != conn: // another user has left it
		return true
	case !c.lastRelogin.IsZero() && time.Since(c.lastRelogin) < reloginInterval:
		return false
	}
	c.lastRelogin = time.Now()
	c.forgetLocked()
	return true
}
