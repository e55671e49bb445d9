package clients

import (
	"context"
	"errors"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients/internal/transport"
)

// maxProbeDoublings is how often the pause between probes doubles at most.
const maxProbeDoublings = 4

// probe asks the queue for a message, with basic.get, whenever the consumer has had nothing to do for the
// configured time, and gives the subscription up when there is no answer. As long as nothing happens it asks
// ever less often.
//
// A node that is cut off from the other nodes keeps its clients' connections and answers their heartbeats, so
// that a consumer connected to it would wait for deliveries until the cut heals. It has to ask something that
// only a majority of the queue's members can answer. basic.get is the one harmless question of that kind. A
// passive declaration is not: a node that was the queue's leader when it was cut off goes on answering it,
// consumers and all (seen on RabbitMQ 4.3). A message that basic.get does bring is handled like any other.
func (c *Consumer) probe(ctx context.Context, sub *subscription, pool *handlerPool) {
	if c.cfg.probeIdle == 0 {
		return
	}
	if c.cfg.stream {
		c.watchStream(ctx, sub)
		return
	}
	for quiet, last := 0, sub.touched.Load(); !c.probeRefused.Load(); {
		pause := c.cfg.probeIdle << min(quiet, maxProbeDoublings)
		select {
		case <-ctx.Done():
			return
		case <-sub.Done():
			return
		case <-time.After(sub.idleIn(pause)):
		}
		if touched := sub.touched.Load(); touched != last {
			quiet, last = 0, touched
			continue
		}
		if sub.idleIn(pause) > 0 {
			continue
		}
		if sub.Conn.IsBlocked() || sub.probing == nil && sub.Conn.IsFull() {
			sub.touch() // not now
			continue
		}
		d, found, err := c.probeOnce(ctx, sub)
		if c.excused(ctx, sub, err) {
			c.abandonProbe(ctx, sub)
			sub.touch()
			continue
		}
		if err != nil {
			c.probeFailed(sub, err)
			return
		}
		c.probeTimeouts.Store(0)
		sub.served.Store(true)
		sub.Conn.MarkHealthy()
		sub.touch()
		quiet++
		last = sub.touched.Load()
		if found && !c.pass(ctx, sub, d, pool) {
			return
		}
		if !found {
			sub.closeProbe(ctx)
		}
	}
}

// excused reports whether a probe has failed for a reason that says nothing of the queue. Then it does not
// count.
func (c *Consumer) excused(ctx context.Context, sub *subscription, err error) bool {
	postponed := errors.Is(err, errProbeLater) || errors.Is(err, amqp.ErrChannelMax)
	if err == nil || ctx.Err() == nil && !sub.Conn.IsBlocked() && !postponed {
		return false
	}
	c.probeTimeouts.Add(-1)
	return true
}

// probeFailed ends what a probe has shown to be of no use.
func (c *Consumer) probeFailed(sub *subscription, err error) {
	switch {
	case cannotProbe(err):
		c.cfg.logger.Info("the queue cannot be probed", "queue", c.queue, "error", err)
		c.probeRefused.Store(true)
	case brokerReply(err) != nil:
		sub.asking = true
		sub.Fail(err) // the queue has something to say: ask again with a subscription
	case errors.Is(err, errNoLeader):
		sub.ReportSilence(err, c.cfg.probeIdle)
	default:
		sub.asking = true
		timeout := c.probeTimeout(int(c.probeTimeouts.Load()))
		sub.ReportSilence(err, timeout)
	}
}

func (c *Consumer) probeTimeout(timeouts int) time.Duration {
	return c.opener.connector.scaleTimeout(c.opener.silence, timeouts)
}

// beginProbe counts a probe as unanswered until further notice, and returns how long it may take.
func (c *Consumer) beginProbe() time.Duration { return c.probeTimeout(int(c.probeTimeouts.Add(1) - 1)) }

// probeOnce makes one probe, over a channel of its own: an exception over it leaves the subscription alone.
func (c *Consumer) probeOnce(
	ctx context.Context, sub *subscription,
) (d amqp.Delivery, found bool, err error) {
	timeout := c.beginProbe()
	ctx, cancel := transport.WithTimeout(ctx, timeout)
	defer cancel()
	if sub.probing == nil || sub.probing.IsDone() {
		if sub.probing, err = sub.Conn.Open(ctx, timeout); err != nil {
			sub.probing = nil
			return amqp.Delivery{}, false, err
		}
	}
	if !sub.busy.Swap(false) || c.passiveRefused.Load() {
		return c.get(ctx, sub.probing)
	}
	if err := c.reachLeader(ctx, sub); err != nil {
		return amqp.Delivery{}, false, err
	}
	// Neither this node nor the leader has paused. If the queue is silent all the same, it has no majority,
	// and has had none since the deliveries stopped. So that time counts.
	rest := max(timeout-c.cfg.probeIdle, timeout/2)
	ctx, cancel = transport.WithTimeout(ctx, rest)
	defer cancel()
	return c.get(ctx, sub.probing)
}

// A node takes 250 ms to say that a leader is silent, and no time to say that it knows none. So these
// attempts outlast a leader that pauses, but end soon after an election that the node takes no part in.
const (
	leaderAttempts = 16
	leaderInterval = 25 * time.Millisecond
)

var (
	errNoLeader   = errors.New("the node can't reach the leader of the queue")
	errProbeLater = errors.New("the probe was postponed")
)

// reachLeader returns nil if the node reaches the queue's leader at the first attempt, and errProbeLater if
// it does at a later one or deliveries have resumed.
//
// When a steady flow of deliveries stops, the leader may have been cut off. The subscription would go on by
// itself with the next one. But a basic.get that waits for the old leader makes the broker close the whole
// connection (541) as soon as it gives that leader up. A passive declaration is harmless: without an answer
// from the leader, it reports no consumers.
func (c *Consumer) reachLeader(ctx context.Context, sub *subscription) error {
	ch := sub.probing
	for attempt := range leaderAttempts {
		q, err := c.declarePassive(ctx, ch, "look at")
		var reply *amqp.Error
		switch {
		case errors.As(err, &reply) && reply.Code == amqp.AccessRefused: // older brokers want "configure"
			c.passiveRefused.Store(true)
			return errProbeLater
		case err != nil:
			return err
		case q.Consumers > 0 && attempt == 0:
			return nil
		case q.Consumers > 0, sub.idleIn(c.cfg.probeIdle) > 0:
			return errProbeLater
		}
		if sleep(ctx, leaderInterval) != nil {
			break
		}
	}
	return errNoLeader
}

// declarePassive asks what the node knows of the queue. what names the purpose in errors.
func (c *Consumer) declarePassive(
	ctx context.Context, ch *transport.Channel, what string,
) (amqp.Queue, error) {
	return transport.Await(ctx, ch, what+" "+c.queue, func() (amqp.Queue, error) {
		return ch.QueueDeclarePassive(c.queue, true, false, false, false, nil)
	})
}

// get asks the queue for one message.
func (c *Consumer) get(ctx context.Context, ch *transport.Channel) (d amqp.Delivery, found bool, err error) {
	type answer struct {
		delivery amqp.Delivery
		found    bool
	}
	a, err := transport.Await(ctx, ch, "probe "+c.queue, func() (a answer, err error) {
		a.delivery, a.found, err = ch.Get(c.queue, false)
		return a, err
	})
	return a.delivery, a.found, err
}

// mayProbe reports whether the consumer may ask for a message before it has subscribed.
func (c *Consumer) mayProbe() bool {
	return c.cfg.probeIdle > 0 && !c.cfg.stream && !c.cfg.exclusive && !c.probeRefused.Load()
}

// probeAndSubscribe subscribes once the queue has answered a probe. It is for a queue that did not answer the
// last attempt. Each of the two steps has a time limit of its own, which grows while the queue is silent.
//
// A quorum queue without a majority keeps all such attempts, and carries them out when it has one again. It
// then finds that their channels are gone, and passes the same messages from one to the next. Each counts as
// a failed delivery, and at the delivery limit the messages are dropped. A probe that was given up gets no
// message that another one has given back.
func (c *Consumer) probeAndSubscribe(ctx context.Context, ch *transport.Channel) (*subscription, error) {
	timeout := c.beginProbe()
	probing, cancel := transport.WithTimeout(ctx, timeout)
	defer cancel()
	d, found, err := c.get(probing, ch)
	if cannotProbe(err) {
		c.probeRefused.Store(true)
		err = errNoProbe
	}
	if err != nil {
		return nil, err
	}
	subscribing, cancel := transport.WithTimeout(ctx, timeout)
	defer cancel()
	sub, err := c.subscribe(subscribing, ch)
	if err != nil {
		return nil, err
	}
	c.probeTimeouts.Store(0)
	if found {
		sub.first = &d
	}
	return sub, nil
}

// errNoProbe ends a channel that a probe has cost. The next one subscribes without a probe.
var errNoProbe = errors.New("the queue cannot be probed")

// mayBePending reports whether the broker may still carry out a call that has ended with err. It will not if
// it has refused the call with a channel exception.
func mayBePending(err error) bool {
	return err != nil && !isChannelException(err)
}

// closeProbe closes the prober's channel. It must not be called while a message that came over it is not
// settled.
func (sub *subscription) closeProbe(ctx context.Context) {
	if sub.probing != nil {
		_ = sub.probing.Close(ctx)
		sub.probing = nil
	}
}

// abandonProbe closes the prober's channel when the answer to a probe does not matter any more. A probe that
// nobody waits for any longer may still bring a message, and only the end of its channel returns that to the
// queue. The broker may be busy with the probe, so nothing waits for it to close the channel.
func (c *Consumer) abandonProbe(ctx context.Context, sub *subscription) {
	if sub.probing == nil {
		return
	}
	if !c.opener.connector.closeLater(sub.probing) {
		_ = sub.probing.Close(ctx)
	}
	sub.probing = nil
}

// cannotProbe reports whether the broker refuses basic.get for this queue, because it is a stream, which
// closes the connection, or has a single active consumer.
func cannotProbe(err error) bool {
	reply := brokerReply(err)
	return reply != nil && (reply.Code == amqp.NotImplemented || reply.Code == amqp.ResourceLocked)
}
