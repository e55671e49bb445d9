package clients

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"warren/clients/internal/transport"
)

// Locator returns the name of the node that a producer should be connected to, such as "rabbit@rabbit1", or
// an empty string if there is currently no such node. ctx expires after a minute, and any later result is
// ignored. If the Locator returns an error, the producer keeps its connection and retries later.
type Locator func(ctx context.Context) (node string, err error)

// Every message for a queue is sent to the queue's leader. Publishing to any other node adds a network hop,
// which reduces the throughput of the cluster (see docs/benchmarks.md). Load balancers are not aware of
// leaders, and leaders move between nodes. A producer with a Locator therefore opens a second connection to
// the leader's node while it continues to use the current connection. It switches over once no messages are
// in flight on the old connection.

// affinityDelay is how long the producer waits after a reconnect before it looks up the leader's node.
// Immediately after a failure, the lookup could return the failed node, and all clients would send their
// queries at the same time.
const affinityDelay = 2 * time.Second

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
	for wait := delay; sleep(ctx, jitter(wait)) == nil; wait = p.cfg.affinityInterval {
		next, err := p.tryPreferredNode(ctx, s)
		if next != nil {
			p.setSuccessor(next)
			return
		}
		if err != nil && ctx.Err() == nil {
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
func (p *Producer) tryPreferredNode(ctx context.Context, s *session) (*session, error) {
	node, err := p.locate(ctx)
	if err != nil {
		return nil, fmt.Errorf("locating the preferred node: %w", err)
	}
	if node == "" || node == nodeName(s.Conn) || p.opener.connector.recentlyLeft(node) {
		return nil, nil
	}
	conn, err := p.opener.connector.dialNode(ctx, node)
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
func (p *Producer) locate(ctx context.Context) (string, error) {
	ctx, cancel := transport.WithTimeout(ctx, transport.Patience)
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
