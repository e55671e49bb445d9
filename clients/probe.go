package clients

import (
	"context"
	"errors"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients/internal/transport"
)

// maxProbeDoublings is the maximum number of times that the interval between probes doubles. A probe is a
// basic.get that checks whether the queue is still available.
const maxProbeDoublings = 4

// probe sends basic.get to the queue whenever the consumer has been idle for the configured time, and ends
// the subscription if there is no response. The interval increases while the consumer stays idle.
//
// A node that is partitioned from its peers keeps its client connections open and still responds to
// heartbeats, so a consumer on that node would wait for deliveries until the partition heals. To detect
// this, the consumer needs a request that only a majority of the queue's replicas can answer, and basic.get
// is the only harmless request of that kind. A passive declaration does not work, because a leader that has
// been partitioned still answers it, including the consumer count (observed on RabbitMQ 4.3). If basic.get
// returns a message, the message is handled like any other.
func (c *Consumer) probe(ctx context.Context, sub *subscription, pool *handlerPool) {
	if c.cfg.probeIdle == 0 {
		return
	}
	if c.cfg.hasStreamOffset {
		c.watchStream(ctx, sub)
		return
	}
	idleProbes := 0 // probes since the last activity
	lastActivity := sub.lastActivity.Load()
	for !c.probeRefused.Load() {
		pause := c.cfg.probeIdle << min(idleProbes, maxProbeDoublings)
		select {
		case <-ctx.Done():
			return
		case <-sub.Done():
			return
		case <-time.After(sub.timeUntilIdle(pause)):
		}
		if activity := sub.lastActivity.Load(); activity != lastActivity {
			idleProbes = 0
			lastActivity = activity
			continue
		}
		if sub.timeUntilIdle(pause) > 0 {
			continue
		}
		if sub.Conn.IsBlocked() || sub.probeChannel == nil && sub.Conn.IsFull() {
			sub.markActive() // postpone the probe
			continue
		}

		d, found, err := c.probeOnce(ctx, sub)
		if c.ignoreProbeError(ctx, sub, err) {
			c.abandonProbe(ctx, sub)
			sub.markActive()
			continue
		}
		if err != nil {
			c.handleProbeFailure(sub, err)
			return
		}

		c.probeTimeouts.Store(0)
		sub.healthy.Store(true)
		sub.Conn.MarkHealthy()
		sub.markActive()
		idleProbes++
		lastActivity = sub.lastActivity.Load()
		if found && !c.dispatch(ctx, sub, d, pool) {
			return
		}
		if !found {
			sub.closeProbeChannel(ctx)
		}
	}
}

// ignoreProbeError reports whether a probe failed for a reason that is unrelated to the health of the
// queue. If so, it also undoes the increment of probeTimeouts that beginProbe made.
func (c *Consumer) ignoreProbeError(ctx context.Context, sub *subscription, err error) bool {
	if err == nil {
		return false
	}
	postponed := errors.Is(err, errProbePostponed) || errors.Is(err, amqp.ErrChannelMax)
	if ctx.Err() == nil && !sub.Conn.IsBlocked() && !postponed {
		return false
	}
	c.probeTimeouts.Add(-1)
	return true
}

// handleProbeFailure reacts to a failed probe. Depending on the error, it disables probing, ends the
// subscription, or reports that the connection is unresponsive.
func (c *Consumer) handleProbeFailure(sub *subscription, err error) {
	switch {
	case isProbeUnsupported(err):
		c.cfg.logger.Info("the queue cannot be probed", "queue", c.queue, "error", err)
		c.probeRefused.Store(true)
	case brokerReply(err) != nil:
		sub.probePending = true
		sub.Fail(err) // the broker responded with an error, so resubscribe
	case errors.Is(err, errNoLeader):
		sub.ReportSilence(err, c.cfg.probeIdle)
	default:
		sub.probePending = true
		timeout := c.probeTimeout(int(c.probeTimeouts.Load()))
		sub.ReportSilence(err, timeout)
	}
}

// probeTimeout returns the timeout for a probe after the given number of consecutive timeouts.
func (c *Consumer) probeTimeout(timeouts int) time.Duration {
	return c.opener.connector.scaleTimeout(c.opener.silenceTimeout, timeouts)
}

// beginProbe returns the timeout to use for the next probe. It also increments probeTimeouts in advance, as
// if the probe had timed out. A successful probe resets that counter.
func (c *Consumer) beginProbe() time.Duration { return c.probeTimeout(int(c.probeTimeouts.Add(1) - 1)) }

// probeOnce sends one probe. It uses a separate channel, so that a channel exception does not affect the
// subscription.
func (c *Consumer) probeOnce(
	ctx context.Context, sub *subscription,
) (d amqp.Delivery, found bool, err error) {
	timeout := c.beginProbe()
	ctx, cancel := transport.WithTimeout(ctx, timeout)
	defer cancel()
	if sub.probeChannel == nil || sub.probeChannel.IsDone() {
		if sub.probeChannel, err = sub.Conn.Open(ctx, timeout); err != nil {
			sub.probeChannel = nil
			return amqp.Delivery{}, false, err
		}
	}
	// Check the leader only for the first probe after a steady flow of deliveries has stopped, and only if the
	// RabbitMQ user may declare the queue passively.
	if !sub.steadyFlow.Swap(false) || c.passiveRefused.Load() {
		return c.get(ctx, sub.probeChannel)
	}
	if err := c.checkLeader(ctx, sub); err != nil {
		return amqp.Delivery{}, false, err
	}
	// Both this node and the leader are responsive. If the queue still does not respond, it has had no
	// majority since the deliveries stopped. The time that the consumer has already been idle is therefore
	// deducted from the timeout, but at most half of the timeout.
	remaining := max(timeout-c.cfg.probeIdle, timeout/2)
	ctx, cancel = transport.WithTimeout(ctx, remaining)
	defer cancel()
	return c.get(ctx, sub.probeChannel)
}

// checkLeader makes up to maxLeaderChecks passive declarations, leaderCheckInterval apart. Each takes 250
// ms if the leader is unresponsive, so together they outlast a short pause of the leader. If the node knows
// of no leader, it responds immediately. The attempts are then used up quickly, which is what happens when
// the other nodes elect a leader without this node.
const (
	maxLeaderChecks     = 16
	leaderCheckInterval = 25 * time.Millisecond
)

var (
	errNoLeader       = errors.New("the node cannot reach the leader of the queue")
	errProbePostponed = errors.New("the probe was postponed")
)

// checkLeader checks whether the node can reach the queue's leader. It returns nil if the first attempt
// succeeds, and errProbePostponed if a later attempt succeeds or deliveries resume.
//
// When a steady flow of deliveries stops, the leader may have been partitioned. The subscription would
// resume automatically with the next leader. However, if a basic.get is waiting for the old leader, the
// broker closes the whole connection with INTERNAL_ERROR when it gives up on that leader. A passive
// declaration is safe, because it simply reports zero consumers if the leader does not respond.
func (c *Consumer) checkLeader(ctx context.Context, sub *subscription) error {
	ch := sub.probeChannel
	for attempt := range maxLeaderChecks {
		q, err := c.declarePassive(ctx, ch, "inspect")
		var reply *amqp.Error
		switch {
		// Older brokers require the configure permission even for a passive declaration.
		case errors.As(err, &reply) && reply.Code == amqp.AccessRefused:
			c.passiveRefused.Store(true)
			return errProbePostponed
		case err != nil:
			return err
		case q.Consumers > 0 && attempt == 0:
			return nil
		case q.Consumers > 0, sub.timeUntilIdle(c.cfg.probeIdle) > 0:
			return errProbePostponed
		}
		if sleep(ctx, leaderCheckInterval) != nil {
			break
		}
	}
	return errNoLeader
}

// declarePassive declares the queue passively and returns its state. operation describes the call in error
// messages.
func (c *Consumer) declarePassive(
	ctx context.Context, ch *transport.Channel, operation string,
) (amqp.Queue, error) {
	return transport.Await(ctx, ch, operation+" "+c.queue, func() (amqp.Queue, error) {
		return ch.QueueDeclarePassive(c.queue, true, false, false, false, nil)
	})
}

// get fetches one message with basic.get.
func (c *Consumer) get(ctx context.Context, ch *transport.Channel) (d amqp.Delivery, found bool, err error) {
	type result struct {
		delivery amqp.Delivery
		found    bool
	}
	r, err := transport.Await(ctx, ch, "probe "+c.queue, func() (r result, err error) {
		r.delivery, r.found, err = ch.Get(c.queue, false)
		return r, err
	})
	return r.delivery, r.found, err
}

// mayProbe reports whether the consumer is allowed to send basic.get before it subscribes.
func (c *Consumer) mayProbe() bool {
	return c.cfg.probeIdle > 0 && !c.cfg.hasStreamOffset && !c.cfg.exclusive && !c.probeRefused.Load()
}

// probeAndSubscribe subscribes only after the queue has responded to a probe. It is used when the previous
// basic.consume got no response. Each of the two steps has its own timeout, which increases while the queue
// stays unresponsive.
//
// A quorum queue without a majority stores every basic.consume and applies them all once the majority is
// back. It then finds that their channels are closed, and passes the same messages from one dead consumer
// to the next. Each handover counts as a failed delivery, and the messages are dropped at the delivery
// limit. Abandoned probes are safer, because they do not receive the messages that other abandoned probes
// have returned.
func (c *Consumer) probeAndSubscribe(ctx context.Context, ch *transport.Channel) (*subscription, error) {
	timeout := c.beginProbe()
	probeCtx, cancel := transport.WithTimeout(ctx, timeout)
	defer cancel()
	d, found, err := c.get(probeCtx, ch)
	if isProbeUnsupported(err) {
		c.probeRefused.Store(true)
		err = errProbeUnsupported
	}
	if err != nil {
		return nil, err
	}
	subscribeCtx, cancel := transport.WithTimeout(ctx, timeout)
	defer cancel()
	sub, err := c.subscribe(subscribeCtx, ch)
	if err != nil {
		return nil, err
	}
	c.probeTimeouts.Store(0)
	if found {
		sub.probedDelivery = &d
	}
	return sub, nil
}

// errProbeUnsupported is returned when the broker has closed a channel because of a probe. The next channel
// subscribes without probing.
var errProbeUnsupported = errors.New("the queue cannot be probed")

// mayBePending reports whether the broker may still apply a call that failed with err. That is possible
// unless the broker refused the call with a channel exception.
func mayBePending(err error) bool {
	return err != nil && !isChannelException(err)
}

// closeProbeChannel closes the probe channel. It must not be called while a message from that channel is
// unacknowledged.
func (sub *subscription) closeProbeChannel(ctx context.Context) {
	if sub.probeChannel != nil {
		_ = sub.probeChannel.Close(ctx)
		sub.probeChannel = nil
	}
}

// abandonProbe closes the probe channel when the result of a probe is no longer needed. An abandoned probe
// can still fetch a message, and only closing its channel returns that message to the queue. The channel is
// closed in the background, because the broker may still be busy with the probe.
func (c *Consumer) abandonProbe(ctx context.Context, sub *subscription) {
	if sub.probeChannel == nil {
		return
	}
	if !c.opener.connector.closeLater(sub.probeChannel) {
		_ = sub.probeChannel.Close(ctx)
	}
	sub.probeChannel = nil
}

// isProbeUnsupported reports whether the broker refused basic.get because the queue is a stream (in which
// case the broker closes the connection) or has a single active consumer.
func isProbeUnsupported(err error) bool {
	reply := brokerReply(err)
	return reply != nil && (reply.Code == amqp.NotImplemented || reply.Code == amqp.ResourceLocked)
}
