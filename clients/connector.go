package clients

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"warren/clients/internal/transport"
)

// connector manages a connection for any number of users (producers, consumers and requesters). It connects
// on first use, and reconnects to the next endpoint when the connection is lost.
//
// [transport.Conn.ReportSilence] decides whether the timeout of one user ends the connection for all.
type connector struct {
	dedicated bool // whether the connector belongs to a single producer or consumer

	cfg              connectionConfig
	endpoints        []transport.Endpoint
	transport        transport.Config
	handshakeLatency transport.Latency // the response time during the latest handshake
	ctx              context.Context   // cancelled when the connector is closed
	stop             context.CancelFunc
	credentials      credentialsSource

	mu            sync.Mutex
	conn          *transport.Conn // nil while disconnected
	dialing       *dialAttempt    // the attempt in progress, or nil
	race          *dialRace       // nil unless the connector is trying to connect
	next          int             // the index of the endpoint to try next
	failures      int             // attempts since the last healthy connection
	authenticated bool            // whether a login has ever succeeded
	refusals      int             // consecutive refused logins
	refusedBy     map[int]bool    // the indexes of the endpoints whose latest response was a refused login
	refusalErr    error           // the latest refusal; nil once a login has succeeded
	lastRelogin   time.Time       // when a connection was last closed by relogin
	refusingNode  string          // the node that the latest relogin tried to leave, if any
	background    sync.WaitGroup  // goroutines that are dialing or closing
}

// dialAttempt is a single attempt to connect. All users that need a connection wait for the same attempt.
type dialAttempt struct {
	endpoint transport.Endpoint
	done     chan struct{} // closed when the attempt has finished

	// These fields may be read after done is closed.
	dialResult
	permanent bool // whether retrying is pointless until the configuration changes
}

// newConnector creates a connector for the given AMQP URIs, without connecting. A dedicated connector
// belongs to a single producer or consumer.
func newConnector(uris []string, cfg connectionConfig, dedicated bool) (*connector, error) {
	endpoints, err := transport.ParseEndpoints(uris)
	if err != nil {
		return nil, err
	}
	c := &connector{dedicated: dedicated, cfg: cfg, endpoints: endpoints, refusedBy: make(map[int]bool)}
	c.transport = transport.Config{
		Name: cfg.name, TLS: cfg.tls, Heartbeat: cfg.heartbeat, Shared: !dedicated, Network: cfg.network,
		Limiter: cfg.dialLimiter, Handshake: &c.handshakeLatency, Channels: new(transport.ChannelLimit),
	}
	c.ctx, c.stop = context.WithCancel(context.Background())
	return c, nil
}

// close closes the connection permanently.
func (c *connector) close(ctx context.Context) error {
	c.stop()
	defer c.background.Wait()
	return c.disconnect(ctx)
}

// connect returns the current connection. If there is none, it makes a single attempt to connect and
// returns the result. refused reports that further attempts are pointless, because the connector is closed
// or the login has failed permanently (see finishLocked).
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
	c.dropConnLocked()
	if c.dialing == nil {
		c.dialLocked()
	}
	attempt := c.dialing
	c.mu.Unlock()

	state.set(Connecting, attempt.endpoint.String(), nil)
	select {
	case <-attempt.done:
		if attempt.err != nil {
			state.set(Disconnected, c.endpoints[attempt.index].String(), attempt.err)
		}
		return attempt.conn, attempt.permanent, attempt.err
	case <-ctx.Done():
		return nil, false, ctx.Err()
	}
}

// takeConnLocked removes and returns the current connection, which may be nil. The failure count is reset
// only if the connection was healthy. Otherwise a connection that opens successfully but fails on the first
// message would be replaced in a tight loop.
func (c *connector) takeConnLocked() *transport.Conn {
	conn := c.conn
	c.conn = nil
	if conn != nil && conn.WasHealthy() {
		c.failures = 0
	}
	return conn
}

// dropConnLocked discards the current connection and closes it in the background.
func (c *connector) dropConnLocked() {
	if conn := c.takeConnLocked(); conn != nil {
		c.background.Go(func() { _ = conn.Close(c.ctx) })
	}
}

// dialLocked starts an attempt to connect to the next endpoint.
func (c *connector) dialLocked() {
	if c.race == nil {
		c.race = newDialRace(c)
	}
	race, index, delay := c.race, c.next, c.delayLocked()
	attempt := &dialAttempt{endpoint: c.endpoints[index], done: make(chan struct{})}
	attempt.err = ErrClosed // the outcome if disconnect cancels the attempt
	c.next = (index + 1) % len(c.endpoints)
	c.dialing = attempt
	c.background.Go(func() {
		defer close(attempt.done)
		result := dialResult{index: index, err: ErrClosed}
		select {
		case result = <-race.results:
		case <-race.ctx.Done():
		case <-time.After(delay):
			result = race.attempt(index)
		}
		c.mu.Lock()
		stillWanted := c.dialing == attempt
		if stillWanted {
			c.finishLocked(attempt, result)
		}
		c.mu.Unlock()
		if !stillWanted && result.conn != nil {
			_ = result.conn.Close(c.ctx)
		}
	})
}

// endRaceLocked cancels all dials that are in progress.
func (c *connector) endRaceLocked() {
	if c.race != nil {
		c.race.end()
		c.race = nil
	}
}

// withCredentials returns e with the credentials that the application currently supplies, if any.
func (c *connector) withCredentials(ctx context.Context, e transport.Endpoint) (transport.Endpoint, error) {
	if c.cfg.credentials == nil {
		return e, nil
	}
	username, password, err := c.credentials.get(ctx, c.ctx, *c.cfg.credentials)
	if err != nil {
		return e, connectError(e, fmt.Errorf("getting the credentials: %w", err))
	}
	return e.WithCredentials(username, password), nil
}

// dial connects to e, and logs in with the credentials that e contains.
func (c *connector) dial(ctx context.Context, e transport.Endpoint) (*transport.Conn, error) {
	ctx, cancel := transport.WithTimeout(ctx, max(transport.Patience, c.cfg.connectTimeout))
	defer cancel()
	conn, err := transport.Dial(ctx, e, c.transport)
	if err != nil {
		return nil, connectError(e, err)
	}
	return conn, nil
}

// readProperty returns a server property of the node behind e, without logging in.
func (c *connector) readProperty(ctx context.Context, e transport.Endpoint, name string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.connectTimeout)
	defer cancel()
	return transport.ReadProperty(ctx, e, c.transport, name)
}

// indexOf returns the index of an endpoint.
func (c *connector) indexOf(e transport.Endpoint) int {
	return slices.IndexFunc(c.endpoints, func(x transport.Endpoint) bool { return x.String() == e.String() })
}

// endpointsFrom returns all endpoints, starting offset places after the endpoint of conn.
func (c *connector) endpointsFrom(conn *transport.Conn, offset int) []transport.Endpoint {
	first := c.indexOf(conn.Endpoint) + offset
	return slices.Concat(c.endpoints[first:], c.endpoints[:first])
}

// move aborts conn, so that its users reconnect to e.
func (c *connector) move(conn *transport.Conn, e transport.Endpoint, cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn == conn {
		c.next = c.indexOf(e)
		conn.Abort(cause)
	}
}

// finishLocked records the outcome of an attempt for the users that are waiting for it.
//
// It marks the attempt as a permanent failure if every endpoint has refused the username or virtual
// host, and no login has ever succeeded, because that indicates a configuration error. Retries continue if
// only some endpoints refuse the login, since those may be nodes with an empty database. They also continue
// if a login has succeeded before. Until the first successful login, other connection errors include the
// latest refusal, so that they do not hide it.
func (c *connector) finishLocked(attempt *dialAttempt, result dialResult) {
	c.dialing = nil
	c.failures++ // reset once the connection has proved healthy
	attempt.dialResult = result
	if result.err == nil {
		c.endRaceLocked()
		c.conn = result.conn
		c.next = (result.index + 1) % len(c.endpoints)
		c.authenticated = true
		c.refusals = 0
		c.refusalErr = nil
		return
	}
	if !isLoginRefusal(result.err) {
		c.refusals = 0
		if !isTimeout(result.err) { // the response to the login is still to come
			delete(c.refusedBy, result.index)
		}
		attempt.err = withReason(result.err, c.refusalErr)
		return
	}
	// Remember the refusal only if no login has ever succeeded. Otherwise it may come from a node that has
	// just lost its data.
	if !c.authenticated {
		c.refusalErr = result.err
	}
	c.refusals++
	c.refusedBy[result.index] = true
	attempt.permanent = !c.authenticated && len(c.refusedBy) == len(c.endpoints)
}

// lastRefusal returns the latest refused login, or nil once a login has succeeded.
func (c *connector) lastRefusal() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.refusalErr
}

// closeChannel closes a channel. If ctx is already done, it closes the channel in the background, unless
// the connector is closed too.
func (c *connector) closeChannel(ctx context.Context, ch *transport.Channel) {
	c.mu.Lock()
	later := ctx.Err() != nil && c.ctx.Err() == nil
	if later {
		c.background.Go(func() { _ = ch.Close(c.ctx) })
	}
	c.mu.Unlock()
	if !later {
		_ = ch.Close(ctx)
	}
}

// disconnect closes the connection, and cancels any attempt to connect. The connector can connect again
// afterwards.
func (c *connector) disconnect(ctx context.Context) error {
	c.mu.Lock()
	c.endRaceLocked()
	c.dialing = nil
	conn := c.takeConnLocked()
	c.mu.Unlock()
	if conn == nil {
		return nil
	}
	if err := conn.Close(ctx); err != nil {
		return fmt.Errorf("close the connection to %s: %w", conn.Endpoint, err)
	}
	return nil
}

// adopt makes conn the current connection and closes the previous connection.
func (c *connector) adopt(conn *transport.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropConnLocked()
	c.conn = conn
	c.next = (c.indexOf(conn.Endpoint) + 1) % len(c.endpoints)
}

// roundSize returns the number of attempts in a round: one per endpoint, but at least three, because an
// endpoint can be a load balancer.
func (c *connector) roundSize() int { return max(len(c.endpoints), 3) }

// scaleTimeout increases a timeout after consecutive timeouts, so that an operation on a slow broker
// eventually succeeds. The timeout is unchanged during the first round, in which a healthy node may still be
// found. It is twice the original value in the second round, five times that value in the third, and
// doubles with every further round.
func (c *connector) scaleTimeout(timeout time.Duration, timeouts int) time.Duration {
	rounds := timeouts / c.roundSize()
	if rounds < 2 {
		return timeout << rounds
	}
	const overflowLimit = math.MaxInt64 / 16 // callers multiply the result
	return backoff{base: 5 * timeout, ceiling: overflowLimit}.bound(rounds - 2)
}

// isTimeout reports whether err was caused by one of the library's own timeouts.
func isTimeout(err error) bool { return errors.As(err, new(transport.Timeout)) }

// A login that has been refused for a long time is unlikely to succeed until the configuration changes, and
// every attempt creates work for the broker and the application. After maxQuickRefusals consecutive
// refusals, the backoff ceiling is therefore raised to at least refusedCeiling. With the default backoff,
// that happens after about a minute. The client thus still recovers quickly if logins fail for a few
// seconds while an operator changes the password.
const (
	maxQuickRefusals = 400
	refusedCeiling   = 5 * time.Second
)

// delayLocked returns the delay before the next attempt. There is no delay until every endpoint has been
// tried since the last healthy connection.
func (c *connector) delayLocked() time.Duration {
	if c.failures < len(c.endpoints) {
		return 0
	}
	reconnectBackoff := c.cfg.reconnect
	if c.refusals > maxQuickRefusals {
		reconnectBackoff.ceiling = max(reconnectBackoff.ceiling, refusedCeiling)
	}
	return reconnectBackoff.fullJitter(c.failures - len(c.endpoints))
}

// reloginInterval is the minimum time between two reconnects that are caused by refused operations. It
// limits the load from an application that is missing a permission, or keeps returning an expired token.
const reloginInterval = time.Minute

// relogin closes the connection if refusalErr shows that a new login may help. It reports whether the caller
// should retry the refused operation on a new connection. In two cases, RabbitMQ keeps a connection open but
// refuses every operation on it:
//
//   - Up to RabbitMQ 4.2.5, the connection's OAuth token has expired. The application may be able to supply a
//     new token.
//   - The node's metadata store has stopped, for example after a disk error. Another node can still work.
//     This looks exactly like a missing permission, so a connection that has other users is not closed.
func (c *connector) relogin(conn *transport.Conn, refusalErr error) bool {
	canRenewToken := c.cfg.credentials != nil && isTokenExpired(refusalErr)
	canChangeNode := c.dedicated && len(c.endpoints) > 1 && errors.Is(channelError(refusalErr), ErrAccessRefused)
	if !canRenewToken && !canChangeNode {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.ctx.Err() != nil:
		return false
	case c.conn != conn: // another user has already replaced the connection
		return true
	case !c.lastRelogin.IsZero() && time.Since(c.lastRelogin) < reloginInterval:
		return false
	}
	c.lastRelogin = time.Now()
	c.refusingNode = ""
	if !canRenewToken {
		c.refusingNode = nodeName(conn)
	}
	c.dropConnLocked()
	return true
}

// recentlyLeft reports whether relogin left the node less than reloginInterval ago. A producer must not move
// back to that node yet, because relogin could not leave it again.
func (c *connector) recentlyLeft(node string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return node == c.refusingNode && time.Since(c.lastRelogin) < reloginInterval
}

const (
	// maxDialsPerSearch is the maximum number of connections that are opened through a single endpoint to
	// reach a specific node. If all nodes are equally busy, a least-connections load balancer routes one
	// connection to each node.
	maxDialsPerSearch = 4
	// maxWrongNodeConns is the maximum number of connections that dialNode keeps open after they have reached
	// the wrong node. If it closed them at once, a least-connections load balancer would choose the same wrong
	// node every time. A higher limit would burden a cluster that has many clients.
	maxWrongNodeConns = 2
)

// dialNode connects to the named node. If there are several endpoints, it tries those that greet it with that
// name. A single endpoint is tried several times, because it may be a load balancer.
func (c *connector) dialNode(ctx context.Context, node string) (*transport.Conn, error) {
	var wrongNodeConns []*transport.Conn
	defer func() {
		for _, conn := range wrongNodeConns {
			_ = conn.Close(ctx)
		}
	}()
	endpoints := c.endpoints
	if len(endpoints) == 1 {
		endpoints = slices.Repeat(endpoints, maxDialsPerSearch)
	}
	for _, e := range endpoints {
		if len(c.endpoints) > 1 {
			if name, _ := c.readProperty(ctx, e, nodeProperty); name != node {
				continue
			}
		}
		e, err := c.withCredentials(ctx, e)
		if err != nil {
			return nil, err
		}
		conn, err := c.dial(ctx, e)
		if err != nil {
			continue
		}
		if nodeName(conn) == node {
			return conn, nil
		}
		wrongNodeConns = append(wrongNodeConns, conn)
		if len(wrongNodeConns) > maxWrongNodeConns {
			_ = wrongNodeConns[0].Close(ctx)
			wrongNodeConns = wrongNodeConns[1:]
		}
	}
	return nil, fmt.Errorf("%d attempts to connect to %s failed or led to other nodes", len(endpoints), node)
}
