package consume

import (
	"context"
	"errors"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients/internal/transport"
)

// streamCounted is how long after its last message a stream is asked how many it has. The node that leads the
// stream counts them every five seconds.
const streamCounted = 10 * time.Second

// mostStreamPauses is how often that time doubles at most while subscribing again brings nothing either,
// which makes a week. With a filter, a node may read for a long time until a message passes. It begins from
// the start when the consumer subscribes again.
const mostStreamPauses = 16

var errStalled = errors.New("the stream has new messages, and brings none")

// watchStream subscribes to a stream again that has grown and brings nothing, and leaves a node that can't
// reach the stream's leader.
//
// RabbitMQ reads a stream for a consumer when the replica on the node says that there is more. While the node
// is frozen or cut off from the others, that replica may be replaced, and the consumer is not told of the new
// one: it hears nothing any more (seen on 4.3.6). A stream can't be asked by basic.get. But a passive
// declaration asks its leader for the number of messages.
func (c *Consumer) watchStream(ctx context.Context, sub *subscription) {
	const unknown = -1
	idle := streamCounted << min(c.stalls.Load(), mostStreamPauses)
	last, before, pause := sub.touched.Load(), unknown, idle
	unreachable := 0 // how often in a row
	for {
		select {
		case <-ctx.Done():
			return
		case <-sub.Over():
			return
		case <-time.After(max(sub.idleIn(idle), pause)):
		}
		pause = time.Second
		if touched := sub.touched.Load(); touched != last {
			last, before, idle = touched, unknown, streamCounted
			c.stalls.Store(0)
		}
		if sub.idleIn(idle) > 0 || sub.Conn.IsBlocked() || sub.Conn.IsFull() {
			continue
		}
		messages, err := c.countMessages(ctx, sub)
		if c.excused(ctx, sub, err) {
			continue
		}
		if err != nil {
			c.probeFailed(sub, err)
			return
		}
		c.silences.Store(0)
		if ctx.Err() != nil || sub.Conn.IsBlocked() {
			continue
		}
		if before != unknown && messages > before && sub.touched.Load() == last {
			c.stalls.Add(1)
			sub.Fail(errStalled)
			return
		}
		pause = idle
		// A new leader has not counted yet, or there is none.
		if messages == 0 && (before > 0 || sub.served.Load()) {
			if unreachable++; unreachable == 2 {
				sub.Doubt(errNoLeader, streamCounted)
				return
			}
			continue
		}
		before, unreachable = messages, 0
	}
}

// countMessages asks how many messages the stream has, over a channel of its own. It is 0 if the node can't
// reach the stream's leader.
func (c *Consumer) countMessages(ctx context.Context, sub *subscription) (int, error) {
	timeout := c.probeTimeout(int(c.silences.Add(1) - 1))
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, transport.Timeout(timeout))
	defer cancel()
	ch, err := sub.Conn.Open(ctx, timeout)
	if err != nil {
		return 0, err
	}
	defer func() { _ = ch.Close(ctx) }()
	q, err := transport.Await(ctx, ch, "count the messages of "+c.cfg.Queue, func() (amqp.Queue, error) {
		return ch.QueueDeclarePassive(c.cfg.Queue, true, false, false, false, nil)
	})
	return q.Messages, err
}
