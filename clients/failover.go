package clients

import (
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
		if rounds := (attempt + 1) / connector.roundSize(); rounds > 0 {
			_ = sleep(ctx, retry.equalJitter(rounds-1))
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
	return answered && time.Since(began) < conn.Latency.Last()+promptResponse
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
