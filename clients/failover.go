package clients

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"warren/clients/internal/transport"
)

// If the leader of a queue is overloaded, subscribing again does harm. The leader works through the requests
// one by one, RabbitMQ closes the connection of each request that takes too long, and the messages that were
// assigned to it count as failed deliveries. A consumer whose response is overdue therefore keeps waiting
// until a second connection shows that the leader is not the cause. It uses a passive declaration, which the
// leader answers without writing to its log.

const (
	// promptResponse is how much longer than opening a channel a passive declaration can take if the leader is
	// not busy. RabbitMQ waits 250 ms for a busy leader.
	promptResponse = 100 * time.Millisecond
	// recheckDelay is the initial delay between two checks of the leader.
	recheckDelay = 200 * time.Millisecond
	// quickRounds is the number of rounds of checks that are made without a delay. They outlast an election.
	quickRounds = 3
)

// watch starts a failover unless stop is called within the timeout. It does not interrupt the operation. The
// timeout restarts when the broker unblocks the connection. For silence, see failOver.
func (c *Consumer) watch(sub *subscription, operation string, timeout, silence time.Duration) (stop func()) {
	ctx, stop := context.WithCancel(sub.active)
	go func() {
		for {
			var expired <-chan time.Time
			blocking, changed := sub.Conn.Blocking()
			if !blocking.Active {
				expired = time.After(timeout)
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return
			case <-expired:
				c.failOver(ctx, sub, fmt.Errorf("%s: no response: %w", operation, transport.Timeout(timeout)), silence)
				return
			}
		}
	}()
	return stop
}

// failOver retires a subscription as soon as the queue responds promptly on a new connection, unless ctx is
// done first. The new connection replaces the subscription's connection, unless that has received a response
// within the duration silence. A subscription to a stream is retired without this check.
//
// A prompt response from the subscription's own node shows that the consumer is not waiting for a busy
// leader, but that node may be isolated. The consumer then prefers any other node, even a node that is still
// waiting for an election.
func (c *Consumer) failOver(ctx context.Context, sub *subscription, cause error, silence time.Duration) {
	if sub.isStream {
		sub.Conn.ReportSilence(cause, silence)
		sub.retire(cause)
		return
	}
	connector := c.opener.connector
	retry := backoff{base: recheckDelay, ceiling: 2 * time.Second}
	wasBusy := false
	for attempt := 0; ctx.Err() == nil; attempt++ {
		conn, err := connector.dialAlternative(ctx, attempt)
		if err == nil {
			prompt := c.respondsPromptly(ctx, conn)
			if prompt && wasBusy {
				// The leader has just caught up, so the overdue response may be on its way.
				_ = sleep(ctx, recheckDelay)
				prompt = c.respondsPromptly(ctx, conn)
			}
			if prompt {
				conn = connector.avoidNode(ctx, connector.nodeKey(sub.Conn), conn, attempt)
			}
			if prompt && ctx.Err() == nil {
				replaced := connector.replaceSilent(sub.Conn, conn, cause, silence)
				sub.retire(cause)
				if !replaced {
					_ = conn.Close(connector.ctx)
				}
				return
			}
			wasBusy = true
			_ = conn.Close(ctx)
		}
		if rounds := (attempt + 1) / connector.roundSize(); rounds >= quickRounds {
			_ = sleep(ctx, retry.equalJitter(rounds-quickRounds))
		}
	}
}

// respondsPromptly reports whether a passive declaration of the queue on conn is answered without a delay. A
// refusal counts as an answer, so that a consumer without permission to declare the queue can fail over too.
func (c *Consumer) respondsPromptly(ctx context.Context, conn *transport.Conn) bool {
	timeout := conn.Latency.Extend(c.cfg.connectTimeout)
	ctx, cancel := transport.WithTimeout(ctx, timeout)
	defer cancel()
	ch, err := conn.Open(ctx, timeout)
	if err != nil {
		return false
	}
	defer func() { _ = ch.Close(ctx) }()
	began := time.Now()
	_, err = c.declarePassive(ctx, ch, "inspect")
	answered := err == nil || isChannelException(err)
	return answered && isPrompt(conn, time.Since(began))
}

// isPrompt reports whether a passive declaration was too fast to have waited for a busy leader.
func isPrompt(conn *transport.Conn, took time.Duration) bool {
	return took < conn.Latency.Last()+promptResponse
}

// nodeKey identifies the node of a connection. It returns an empty string if the node reports no name and
// there is only one endpoint, which may be a load balancer.
func (c *connector) nodeKey(conn *transport.Conn) string {
	if len(c.endpoints) == 1 {
		return nodeName(conn)
	}
	return cmp.Or(nodeName(conn), conn.Endpoint.String())
}

// avoidNode returns conn, which dialAlternative opened in the given attempt, unless it leads to node and the
// rest of a round finds another node. In that case, it closes conn and returns the new connection.
func (c *connector) avoidNode(
	ctx context.Context, node string, conn *transport.Conn, attempt int,
) *transport.Conn {
	if node == "" || c.nodeKey(conn) != node {
		return conn
	}
	for i := 1; i < c.roundSize(); i++ {
		other, err := c.dialAlternative(ctx, attempt+i)
		if err != nil {
			continue
		}
		if c.nodeKey(other) != node {
			_ = conn.Close(ctx)
			return other
		}
		_ = other.Close(ctx)
	}
	return conn
}

// dialAlternative opens an additional connection. Successive attempts use successive endpoints, starting with
// the endpoint that a reconnect would use. Only one user dials at a time, because the first to succeed
// usually replaces the connection for all.
func (c *connector) dialAlternative(ctx context.Context, attempt int) (*transport.Conn, error) {
	if err := c.alternativeDials.acquire(ctx, c.ctx.Done()); err != nil {
		return nil, err
	}
	defer c.alternativeDials.release()
	timeout := c.dialTimeout(min(attempt, 2*c.roundSize()))
	c.mu.Lock()
	endpoint := c.endpoints[(c.next+attempt)%len(c.endpoints)]
	hedgeDelay := c.hedgeDelayLocked(timeout)
	c.mu.Unlock()
	conn, _, _, err := c.dial(ctx, endpoint, timeout, hedgeDelay)
	return conn, err
}

// replaceSilent calls ReportSilence on a connection. If that ends the current connection, it makes
// alternative the current connection and returns true.
func (c *connector) replaceSilent(
	silent, alternative *transport.Conn, cause error, silence time.Duration,
) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	ended := silent.ReportSilence(cause, silence)
	if !ended || c.conn != silent || c.ctx.Err() != nil {
		return false
	}
	c.dropConnLocked()
	c.conn = alternative
	for i, e := range c.endpoints {
		if e.String() == alternative.Endpoint.String() {
			c.next = (i + 1) % len(c.endpoints)
		}
	}
	return true
}
