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

// probe sends basic.get to the queue whenever the consumer has been idle for the configured time, and retires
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
	sub.closeProbeChannel(ctx) // mayLackMajority may have left it open

	idleProbes := 0 // probes since the last activity
	lastActivity := sub.lastActivity.Load()
	busySince := time.Now() // when the activity since the last probe was first noticed
	for !c.probeRefused.Load() && sub.active.Err() == nil {
		pause := c.cfg.probeIdle << min(idleProbes, maxProbeDoublings)
		select {
		case <-sub.active.Done():
			return
		case <-time.After(sub.timeUntilIdle(pause)):
		}
		if activity := sub.lastActivity.Load(); activity != lastActivity {
			if idleProbes > 0 {
				busySince = time.Now()
			}
			// Forget a slow period once deliveries have been flowing again, so that it does not delay a failover.
			if time.Since(busySince) > stableAfter {
				c.probeTimeouts.Store(0)
				c.recordLatency(sub, 0)
			}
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
		if !c.finishProbe(sub, err) {
			c.closeProbeChannelLater(ctx, sub)
			sub.markActive()
			idleProbes = 0
			lastActivity = sub.lastActivity.Load()
			busySince = time.Now()
			continue
		}

		sub.healthy.Store(true)
		sub.Conn.MarkHealthy()
		sub.markActive()
		idleProbes++
		lastActivity = sub.lastActivity.Load()
		if found {
			c.dispatch(sub, d, pool)
		} else {
			sub.closeProbeChannel(ctx)
		}
	}
}

// finishProbe records the result of a probe, and reports whether the probe succeeded. Depending on the error,
// it disables probing or retires the subscription.
func (c *Consumer) finishProbe(sub *subscription, err error) (succeeded bool) {
	switch {
	case isProbeUnsupported(err), isProbeUnsupported(sub.Cause()):
		c.cfg.logger.Info("the queue cannot be probed", "queue", c.queue, "error", err)
		c.probeRefused.Store(true)
	case sub.active.Err() != nil: // a late result must not reset the timeout
		return err == nil
	case err == nil:
		c.probeTimeouts.Store(0)
		sub.leaderMisses = 0
	case errors.Is(err, errProbePostponed), errors.Is(err, amqp.ErrChannelMax):
	case errors.Is(err, errNoLeader):
		sub.probePending.Store(false)
		sub.Conn.ReportSilence(err, c.cfg.probeIdle)
		sub.retire(err)
	case errors.Is(err, errSilentLeader):
		sub.probePending.Store(false)
		ctx, cancel := context.WithTimeout(sub.active, stableAfter<<min(sub.leaderMisses, maxProbeDoublings))
		defer cancel()
		c.failOver(ctx, sub, err, c.cfg.probeIdle)
		sub.leaderMisses++
		sub.steadyFlow.Store(true) // if the subscription was kept, check the leader again
	default:
		sub.retire(err)
		return false
	}
	sub.probePending.Store(false)
	return err == nil
}

// recordLatency records how long the queue took to respond to a subscription.
func (c *Consumer) recordLatency(sub *subscription, latency time.Duration) {
	sub.queueLatency = latency
	c.queueLatency.Record(latency)
}

// extend returns timeout, or a longer timeout if the node or the queue has been slow to respond.
func (sub *subscription) extend(timeout time.Duration) time.Duration {
	return max(sub.Conn.Latency.Extend(timeout), 2*sub.queueLatency)
}

// beginProbe opens the probe channel, and returns the timeout for each step of the probe. A
// probe uses a separate channel, so that a channel exception does not affect the subscription.
func (c *Consumer) beginProbe(ctx context.Context, sub *subscription) (time.Duration, error) {
	sub.probePending.Store(true)
	timeout := c.opener.connector.scaleTimeout(c.opener.silenceTimeout, int(c.probeTimeouts.Load()))
	stop := c.watch(sub, "open a channel", sub.extend(timeout), timeout)
	defer stop()
	sub.closeProbeChannel(ctx) // opening a new channel measures the current response time of the node
	var err error
	sub.probeChannel, err = sub.Conn.Open(ctx, timeout)
	return timeout, err
}

// probeOnce sends one probe.
func (c *Consumer) probeOnce(
	ctx context.Context, sub *subscription,
) (d amqp.Delivery, found bool, err error) {
	timeout, err := c.beginProbe(ctx, sub)
	if err != nil {
		return amqp.Delivery{}, false, err
	}
	remaining := timeout
	// RabbitMQ closes the connection if a basic.get takes 5 s longer than net_ticktime, so only check the
	// leader of a queue that is known to be slow.
	slow := sub.queueLatency > c.opener.silenceTimeout && c.queueLatency.Recent() > 0
	// Otherwise, check the leader only for the first probe after a steady flow of deliveries has stopped. The
	// RabbitMQ user must be allowed to declare the queue passively.
	if (sub.steadyFlow.Swap(false) || slow) && !c.passiveRefused.Load() {
		stop := c.watch(sub, "inspect "+c.queue, sub.extend(timeout), timeout)
		err := c.checkLeader(ctx, sub)
		stop()
		if slow && errors.Is(err, errSilentLeader) {
			err = errProbePostponed
		}
		if err != nil {
			return amqp.Delivery{}, false, err
		}
		// Both this node and the leader are responsive. If the queue still does not respond, it has had no
		// majority since the deliveries stopped. The time that the consumer has already been idle is therefore
		// deducted from the timeout, but at most half of the timeout.
		remaining = max(timeout-c.cfg.probeIdle, timeout/2)
	}
	sub.probeChannel.Protect()
	if slow || sub.active.Err() != nil {
		return amqp.Delivery{}, false, errProbePostponed
	}
	stop := c.watch(sub, "probe "+c.queue, sub.extend(remaining), timeout)
	defer stop()
	return c.get(ctx, sub, sub.probeChannel)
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
	errSilentLeader   = errors.New("the leader of the queue does not respond to the node")
	errProbePostponed = errors.New("the probe was postponed")
)

// checkLeader checks whether the node can reach the queue's leader. It returns nil if the first attempt
// succeeds, and errProbePostponed if a later attempt succeeds or deliveries resume. Otherwise it returns
// errNoLeader if the node no longer waits for a leader, and errSilentLeader if the leader may only be busy.
//
// When a steady flow of deliveries stops, the leader may have been partitioned. The subscription would
// resume automatically with the next leader. However, if a basic.get is waiting for the old leader, the
// broker closes the whole connection with INTERNAL_ERROR when it gives up on that leader. A passive
// declaration is safe, because it simply reports zero consumers if the leader does not respond.
func (c *Consumer) checkLeader(ctx context.Context, sub *subscription) error {
	ch := sub.probeChannel
	var took time.Duration
	for attempt := range maxLeaderChecks {
		began := time.Now()
		q, err := c.declarePassive(ctx, ch, "inspect")
		took = time.Since(began)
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
		if sleep(sub.active, leaderCheckInterval) != nil {
			break
		}
	}
	if isPrompt(sub.Conn, took) {
		return errNoLeader
	}
	return errSilentLeader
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

// get fetches one message with basic.get on ch, and records in sub how long that took.
func (c *Consumer) get(
	ctx context.Context, sub *subscription, ch *transport.Channel,
) (d amqp.Delivery, found bool, err error) {
	type result struct {
		delivery amqp.Delivery
		found    bool
	}
	began := time.Now()
	r, err := transport.Await(ctx, ch, "probe "+c.queue, func() (r result, err error) {
		r.delivery, r.found, err = ch.Get(c.queue, false)
		return r, err
	})
	if err == nil {
		c.recordLatency(sub, time.Since(began))
	}
	return r.delivery, r.found, err
}

// mayProbe reports whether the consumer is allowed to send basic.get before it subscribes.
func (c *Consumer) mayProbe() bool {
	return c.cfg.probeIdle > 0 && !c.cfg.hasStreamOffset && !c.cfg.exclusive && !c.probeRefused.Load()
}

// mayLackMajority reports whether a basic.consume could stay unanswered in the log of the queue's leader.
// That is likely if the previous basic.consume is overdue or was lost without a response. It is also
// possible whenever a subscription has been lost, provided that the leader still responds, which it proves by
// reporting consumers. A node that is waiting for an election is not probed, because basic.get would close
// the connection, whereas basic.consume finds the new leader.
//
// The leader is checked on the probe channel, which is closed once the consumer has subscribed. A close that
// timed out here would end the connection, and a slow broker would then never receive the basic.consume.
func (c *Consumer) mayLackMajority(ctx context.Context, run *consumerRun, sub *subscription) bool {
	if run.unanswered.Load() > 0 || c.subscribePending.Load() {
		return true
	}
	if !run.hasSubscribed.Load() || c.passiveRefused.Load() || sub.Conn.IsFull() {
		return false
	}
	timeout, err := c.beginProbe(ctx, sub)
	defer sub.probePending.Store(false)
	if err != nil {
		return false
	}
	stop := c.watch(sub, "inspect "+c.queue, sub.extend(timeout), timeout)
	defer stop()
	q, err := c.declarePassive(ctx, sub.probeChannel, "inspect")
	return err == nil && q.Consumers > 0 && sub.active.Err() == nil
}

// probeBeforeSubscribing waits until the queue has responded to a probe. It is used when the queue may have
// no majority.
//
// A quorum queue without a majority stores every basic.consume and applies them all once the majority is
// back. If the broker has given up on them by then, it passes the same messages from one dead consumer to the
// next. Each handover counts as a failed delivery, and the messages are dropped at the delivery limit. Dead
// probes are safer, because they do not receive the messages that other dead probes have returned.
func (c *Consumer) probeBeforeSubscribing(
	ctx context.Context, sub *subscription, pool *handlerPool, timeout time.Duration,
) error {
	stop := c.watch(sub, "probe "+c.queue, timeout, c.opener.silenceTimeout)
	d, found, err := c.get(ctx, sub, sub.Channel)
	stop()
	if isProbeUnsupported(err) {
		c.probeRefused.Store(true)
		return errProbeUnsupported
	}
	if found {
		sub.healthy.Store(true)
		c.dispatch(sub, d, pool)
	}
	return err
}

// errProbeUnsupported is returned when the broker has closed a channel because of a probe. The next channel
// subscribes without probing.
var errProbeUnsupported = errors.New("the queue cannot be probed")

// closeProbeChannel closes the probe channel. It must not be called while a message from that channel is
// unacknowledged.
func (sub *subscription) closeProbeChannel(ctx context.Context) {
	if sub.probeChannel != nil {
		_ = sub.probeChannel.CloseWithoutTimeout(ctx)
		sub.probeChannel = nil
	}
}

// closeProbeChannelLater closes the probe channel when the result of a probe is no longer needed. Such a
// probe can still fetch a message, and only closing its channel returns that message to the queue. The
// channel is closed in the background, because the broker may still be busy with the probe.
func (c *Consumer) closeProbeChannelLater(ctx context.Context, sub *subscription) {
	if sub.probeChannel == nil {
		return
	}
	if !c.opener.connector.closeLater(sub.probeChannel) {
		_ = sub.probeChannel.Close(ctx)
	}
	sub.probeChannel = nil
}

// isProbeUnsupported reports whether the broker refused basic.get because the queue is a stream (in which
// case the broker closes the connection) or a quorum queue with a single active consumer.
func isProbeUnsupported(err error) bool {
	reply := brokerReply(err)
	return reply != nil && (reply.Code == amqp.NotImplemented || reply.Code == amqp.ResourceLocked)
}
