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

// Locator returns the name of the node that a producer should be connected to, such as "rabbit@rabbit1", or
// an empty string if there is currently no such node. ctx expires after 5 s, or later if earlier attempts
// have failed, and any later result is ignored. If the Locator returns an error, the producer keeps its
// connection and retries later.
type Locator func(ctx context.Context) (node string, err error)

// Every message for a queue is sent to the queue's leader. Publishing to any other node adds a network hop,
// which reduces the throughput of the cluster (see docs/benchmarks.md). Load balancers are not aware of
// leaders, and leaders move between nodes. A producer with a Locator therefore opens a second connection to
// the leader's node while it continues to use the current connection. It switches over once no messages are
// in flight on the old connection.

const (
	// affinityDelay is how long the producer waits after a reconnect before it looks up the leader's node.
	// Immediately after a failure, the lookup could return the failed node, and all clients would send their
	// queries at the same time.
	affinityDelay = 2 * time.Second
	// locateTimeout is the initial timeout for a call to the Locator.
	locateTimeout = 5 * time.Second
)

// startNodeSearch starts a goroutine that tries to replace the session s (the producer's current channel)
// with a session on the preferred node, which is the node that the Locator returns. The returned function
// stops the goroutine and waits for it to exit.
func (p *Producer) startNodeSearch(s *session, delay time.Duration) (stop func()) {
	if p.cfg.locate == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(p.ctx)
	var searcher sync.WaitGroup
	searcher.Go(func() { p.searchForPreferredNode(ctx, s, delay) })
	return func() {
		cancel()
		searcher.Wait()
	}
}

// searchForPreferredNode waits for the first confirm on s and then for about delay. After that, it
// periodically tries to open a session on the preferred node, until it succeeds or ctx is done.
func (p *Producer) searchForPreferredNode(ctx context.Context, s *session, delay time.Duration) {
	select {
	case <-ctx.Done():
		return
	case <-s.firstConfirm:
	}
	if nodeName(s.Conn) == "" {
		p.cfg.logger.Warn("affinity is disabled because the broker does not report its node name",
			"endpoint", s.Conn.Endpoint,
			"hint", "set rabbit.server_properties to [{node, <<\"NODE NAME\">>}] "+
				"in each node's advanced.config")
		return
	}
	failures := 0 // consecutive attempts that failed, which increase the timeouts
	for wait := delay; sleep(ctx, jitter(wait)) == nil; wait = p.cfg.affinityInterval {
		next, err := p.tryPreferredNode(ctx, s, failures)
		if next != nil {
			p.setSuccessor(next)
			return
		}
		if err == nil {
			failures = 0
			continue
		}
		failures++
		if ctx.Err() == nil {
			p.cfg.logger.Info("cannot move to the preferred node; keeping the current connection", "node",
				nodeName(s.Conn), "error", err)
		}
	}
}

// jitter returns a random duration between d/2 and 3d/2, so that clients that started together do not stay
// synchronized.
func jitter(d time.Duration) time.Duration { return d/2 + rand.N(d+1) }

// tryPreferredNode opens a session on the preferred node. It returns nil if s is already on that node, if
// there is no preferred node, or if the producer has recently left that node because it refused access.
func (p *Producer) tryPreferredNode(ctx context.Context, s *session, failures int) (*session, error) {
	node, err := p.locate(ctx, locateTimeout*time.Duration(1+failures))
	if err != nil {
		return nil, fmt.Errorf("locating the preferred node: %w", err)
	}
	if node == "" || node == nodeName(s.Conn) || p.opener.connector.recentlyLeft(node) {
		return nil, nil
	}
	conn, err := p.opener.connector.dialNode(ctx, node, failures)
	if err != nil {
		return nil, err
	}
	ch, err := p.opener.open(ctx, conn, enableConfirms)
	if err != nil {
		_ = conn.Close(ctx)
		return nil, err
	}
	return p.newSession(ch, time.Now()), nil
}

// locate calls the application's Locator. It returns when ctx is done or the timeout expires, even if the
// Locator is still running, so that the application cannot delay a reconnect.
func (p *Producer) locate(ctx context.Context, timeout time.Duration) (string, error) {
	ctx, cancel := transport.WithTimeout(ctx, timeout)
	defer cancel()
	type result struct {
		node string
		err  error
	}
	results := make(chan result, 1)
	go func() {
		node, err := p.cfg.locate(ctx)
		results <- result{node, err}
	}()
	select {
	case r := <-results:
		return r.node, r.err
	case <-ctx.Done():
		return "", fmt.Errorf("the locator did not return: %w", context.Cause(ctx))
	}
}

// setSuccessor schedules next to replace the current session as soon as no messages are in flight.
func (p *Producer) setSuccessor(next *session) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.successor = next
	p.tracker.beginMove()
}

// takeSuccessor removes and returns the session that was passed to setSuccessor, or nil if there is none.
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
	// maxDialsPerSearch is the maximum number of connections that are opened through a single endpoint to
	// reach a specific node. If all nodes are equally busy, a least-connections load balancer routes one
	// connection to each node.
	maxDialsPerSearch = 4
	// maxWrongNodeConns is the maximum number of connections that dialNode keeps open after they have reached
	// the wrong node. If it closed them at once, a least-connections load balancer would choose the same wrong
	// node every time. A higher limit would burden a cluster that has many clients.
	maxWrongNodeConns = 2
)

// nodeProperty is the server property in which the nodes of a Warren cluster report their names. RabbitMQ
// itself reports the node name only over AMQP 1.0.
const nodeProperty = "node"

// nodeName returns the name of the node at the other end of conn, or an empty string if the node does not
// report it.
func nodeName(conn *transport.Conn) string { return conn.Property(nodeProperty) }

// dialNode connects to the named node. It starts with the endpoint that most recently led to that node, and
// then tries the other endpoints in turn. failures is the number of earlier searches that have failed.
func (c *connector) dialNode(ctx context.Context, node string, failures int) (*transport.Conn, error) {
	var wrongNodeConns []*transport.Conn
	defer func() {
		for _, conn := range wrongNodeConns {
			_ = conn.Close(ctx)
		}
	}()
	endpoints := c.endpointOrder(node)
	for _, e := range endpoints {
		// A hedgeDelay of zero means that no second, parallel dial is started.
		conn, _, _, err := c.dial(ctx, e, c.dialTimeout(failures), 0)
		if ctx.Err() != nil {
			if conn != nil {
				_ = conn.Close(ctx)
			}
			return nil, ctx.Err()
		}
		if err != nil {
			continue
		}
		reachedNode := nodeName(conn)
		// Remember which node this endpoint led to, for endpointOrder.
		c.mu.Lock()
		c.nodes[e.String()] = reachedNode
		c.mu.Unlock()
		if reachedNode == node {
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

// endpointOrder returns the endpoints in the order in which dialNode should try them: each endpoint once,
// starting with any that most recently led to the node. A single endpoint is repeated several times,
// because it may be a load balancer.
func (c *connector) endpointOrder(node string) []transport.Endpoint {
	if len(c.endpoints) == 1 {
		return slices.Repeat(c.endpoints, maxDialsPerSearch)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	order := slices.Concat(c.endpoints[c.next:], c.endpoints[:c.next])
	// Try the endpoints that led to the node first, then unknown endpoints, then those that led to other
	// nodes.
	rank := func(e transport.Endpoint) int {
		switch c.nodes[e.String()] {
		case node:
			return 0
		case "":
			return 1
		default:
			return 2
		}
	}
	slices.SortStableFunc(order, func(a, b transport.Endpoint) int { return rank(a) - rank(b) })
	return order
}
