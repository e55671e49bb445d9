package clients

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"warren/clients/internal/transport"
)

// Locator tells the name of the node that a producer should be connected to, such as "rabbit@rabbit1"; empty
// if there is none just now. ctx ends after 5 s, and nobody waits any longer. After an error, the producer
// stays where it is and asks again later.
type Locator func(ctx context.Context) (node string, err error)

// A message for a queue goes to the queue's leader. From any other node it takes an extra hop, which costs
// the cluster a part of its throughput (docs/benchmarks.md has the figures). Load balancers do not know
// leaders, and leaders move. So a producer that knows where the leader is looks for a connection to that
// node, while the current one still serves. It moves there once nothing is on its way over the old
// connection.

const (
	// affinityDelay is how long a connection that replaces another must have worked before the leader's node is
	// looked up. Right after a failure the answer may be the node that failed, and all clients would ask at
	// once.
	affinityDelay = 2 * time.Second
	// locateTimeout is how long an answer may take.
	locateTimeout = 5 * time.Second
)

// seek looks for a better place than the session's until it is stopped.
func (p *Producer) seek(s *session, delay time.Duration) (stop func()) {
	if p.cfg.locate == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(p.ctx)
	var seeker sync.WaitGroup
	seeker.Go(func() { p.seekAffinity(ctx, s, delay) })
	return func() {
		cancel()
		seeker.Wait()
	}
}

// seekAffinity looks for a session on the right node until it finds one or ctx ends.
func (p *Producer) seekAffinity(ctx context.Context, s *session, delay time.Duration) {
	select {
	case <-ctx.Done():
		return
	case <-s.proven:
	}
	if nodeName(s.Conn) == "" {
		p.cfg.logger.Warn("the broker does not tell the names of its nodes: no affinity",
			"endpoint", s.Conn.Endpoint,
			"hint", "set server_properties of application rabbit to [{node, <<\"its name\">>}] "+
				"in each node's advanced.config")
		return
	}
	for wait := delay; sleep(ctx, jitter(wait)) == nil; wait = p.cfg.affinityInterval {
		next, err := p.seekOnce(ctx, s)
		if next != nil {
			p.handOver(next)
			return
		}
		if err != nil && ctx.Err() == nil {
			p.cfg.logger.Info("staying on this node", "node", nodeName(s.Conn), "error", err)
		}
	}
}

// jitter draws a time around d, so that clients that began together do not go on together.
func jitter(d time.Duration) time.Duration { return d/2 + rand.N(d+1) }

// seekOnce returns a session on the node where it should be; nil if s is there already.
func (p *Producer) seekOnce(ctx context.Context, s *session) (*session, error) {
	node, err := p.locate(ctx)
	if err != nil {
		return nil, fmt.Errorf("locate the node to be connected to: %w", err)
	}
	if node == "" || node == nodeName(s.Conn) {
		return nil, nil
	}
	conn, err := p.opener.connector.reach(ctx, node)
	if err != nil {
		return nil, err
	}
	ch, err := p.opener.open(ctx, conn, confirmMode)
	if err != nil {
		_ = conn.Close(ctx)
		return nil, err
	}
	return p.newSession(ch, time.Now()), nil
}

// locate asks the application. It does not wait longer than ctx allows, so that the application can't hold up
// a reconnect.
func (p *Producer) locate(ctx context.Context) (string, error) {
	ctx, cancel := transport.WithTimeout(ctx, locateTimeout)
	defer cancel()
	type answer struct {
		node string
		err  error
	}
	answers := make(chan answer, 1)
	go func() {
		node, err := p.cfg.locate(ctx)
		answers <- answer{node, err}
	}()
	select {
	case a := <-answers:
		return a.node, a.err
	case <-ctx.Done():
		return "", fmt.Errorf("no answer: %w", context.Cause(ctx))
	}
}

// handOver makes next take the place of the current session as soon as nothing is on its way over that.
func (p *Producer) handOver(next *session) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.successor = next
	p.tracker.leave()
}

// takeSuccessor returns the session to go on with, if one was found.
func (p *Producer) takeSuccessor() *session {
	p.mu.Lock()
	next := p.successor
	p.successor = nil
	if next != nil {
		p.tracker.stats.Moves++
	}
	p.mu.Unlock()
	if next != nil {
		p.cfg.logger.Info("moved to another node", "node", nodeName(next.Conn), "endpoint", next.Conn.Endpoint)
	}
	return next
}

const (
	// maxReachAttempts is how many connections are opened at most through one endpoint to reach a certain node.
	// A load balancer that prefers the node with the fewest connections sends one to each node if all are
	// equally busy.
	maxReachAttempts = 4
	// maxDetours is how many connections to other nodes stay open meanwhile. Without them such a load balancer
	// would choose the same node each time. More of them would burden a cluster with many clients.
	maxDetours = 2
)

// nodeProperty is the server property by which nodes of Warren's clusters tell clients their names. RabbitMQ
// itself does that in AMQP 1.0 only.
const nodeProperty = "node"

// nodeName is the name of the node that a connection has led to; empty if it does not tell.
func nodeName(conn *transport.Conn) string { return conn.Property(nodeProperty) }

// reach connects to the named node: through the endpoint that last led there, or one after the other.
func (c *connector) reach(ctx context.Context, node string) (*transport.Conn, error) {
	var detours []*transport.Conn
	defer func() {
		for _, conn := range detours {
			_ = conn.Close(ctx)
		}
	}()
	route := c.route(node)
	for _, e := range route {
		conn, _, _, err := c.dial(ctx, e, c.cfg.connectTimeout, 0)
		if ctx.Err() != nil {
			if conn != nil {
				_ = conn.Close(ctx)
			}
			return nil, ctx.Err()
		}
		if err != nil {
			continue
		}
		led := nodeName(conn)
		c.mu.Lock()
		c.nodes[e.String()] = led
		c.mu.Unlock()
		if led == node {
			return conn, nil
		}
		detours = append(detours, conn)
		if len(detours) > maxDetours {
			_ = detours[0].Close(ctx)
			detours = detours[1:]
		}
	}
	return nil, fmt.Errorf("%d attempts to connect to %s failed or led to other nodes", len(route), node)
}

// route is the order of endpoints to try: all once, beginning with the one that last led to the node. If
// there is only one, which may be a load balancer, it is tried several times.
func (c *connector) route(node string) []transport.Endpoint {
	if len(c.endpoints) == 1 {
		return slices.Repeat(c.endpoints, maxReachAttempts)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	route := slices.Concat(c.endpoints[c.next:], c.endpoints[:c.next])
	known := func(e transport.Endpoint) int {
		switch c.nodes[e.String()] {
		case node:
			return 0
		case "":
			return 1
		default:
			return 2
		}
	}
	slices.SortStableFunc(route, func(a, b transport.Endpoint) int { return known(a) - known(b) })
	return route
}
