package clients

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients/internal/transport"
)

// lastResortTimeout is the minimum timeout for subscribing while a whole round of subscriptions is waiting
// for the queue. No node is then likely to be faster, and further attempts would make a slow queue slower.
const lastResortTimeout = 30 * time.Second

// startSubscription subscribes on a new channel, and takes over the responsibility for closing it. ctx limits
// only the wait for basic.qos. If the queue does not respond in time, startSubscription returns the
// subscription with an error, and it continues in the background as a retired subscription.
func (c *Consumer) startSubscription(
	ctx context.Context, run *consumerRun, ch *transport.Channel,
) (*subscription, error) {
	err := ch.Call(ctx, "set the prefetch", func() error { return ch.Qos(c.cfg.prefetch, 0, false) })
	if err != nil {
		c.opener.connector.closeChannel(ctx, ch)
		return nil, err
	}
	sub := &subscription{
		Channel: ch, tag: c.cfg.tag, isStream: c.offsets != nil, runCtx: run.ctx,
		subscribed: make(chan struct{}), settled: make(chan struct{}, 1), finished: make(chan struct{}),
	}
	sub.active, sub.deactivate = context.WithCancelCause(run.ctx)
	if sub.tag == "" {
		sub.tag = c.newTag()
	}
	if !sub.isStream {
		sub.Protect()
	}
	timeout := c.opener.timeout(ch.Conn)
	run.subscriptions.Go(func() {
		defer close(sub.finished)
		c.serve(run, sub, timeout)
	})
	select {
	case <-sub.subscribed:
	case <-sub.active.Done():
	}
	select {
	case <-sub.subscribed: // this takes precedence if the subscription has already ended again
		return sub, nil
	default:
		return sub, sub.awaitRetirement()
	}
}

// serve runs a subscription from basic.consume until its channel is closed. Its calls to the queue have no
// deadline until Run shuts down. timeout only determines when a replacement is started.
func (c *Consumer) serve(run *consumerRun, sub *subscription, timeout time.Duration) {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	probeCtx, cancelProbe := context.WithCancel(ctx)
	var supervisor sync.WaitGroup
	defer supervisor.Wait()
	supervisor.Go(func() {
		c.supervise(run, sub, cancelProbe)
		cancelProbe()
		if !sub.IsClosed() { // calls on a closed channel return by themselves, with the broker's exception
			cancel(errStoppedWaiting)
		}
	})

	deliveries, err := c.subscribe(ctx, run, sub, timeout)
	if err != nil {
		sub.retire(err)
	} else {
		close(sub.subscribed)
		var calls sync.WaitGroup
		calls.Go(func() { c.probe(probeCtx, sub, run.pool) })
		calls.Go(func() { sub.cancelWhenInactive(ctx) })
		c.deliver(ctx, sub, deliveries, run.pool)
		calls.Wait()
	}
	err = c.closeSubscription(ctx, sub, run.pool)
	if err != nil && run.ctx.Err() != nil && sub.responsive.Load() {
		run.mu.Lock()
		defer run.mu.Unlock()
		run.closeErr = errors.Join(run.closeErr, err)
	}
}

// errStoppedWaiting matches context.Canceled, so that it does not end a connection that has other users.
var errStoppedWaiting = fmt.Errorf("the consumer stopped waiting for the broker: %w", context.Canceled)

// supervise retires a subscription whose channel or connection has ended. It returns when the subscription
// should stop waiting for the broker: the channel has ended, or the shutdown has timed out.
func (c *Consumer) supervise(run *consumerRun, sub *subscription, cancelProbe func()) {
	select {
	case <-sub.Done():
		sub.retire(sub.Cause())
	case <-sub.Conn.Done():
		sub.retire(sub.Conn.Cause())
	case <-sub.active.Done():
	}
	select {
	case <-sub.Done():
		return
	case <-sub.runCtx.Done():
	}
	// A queue that has stopped responding delays the shutdown only briefly.
	timeout := max(closeTimeout, min(c.queueLatency.Extend(sub.Conn.CloseTimeout()), c.cfg.shutdownTimeout))
	select {
	case <-sub.Done():
		return
	case <-time.After(timeout):
	}
	cancelProbe()
	// A queue that answers a probe but not basic.consume is only slow, and will still assign messages.
	if !sub.responsive.Load() && sub.unsettled.Load() == 0 && run.probed.Load() == 0 {
		return
	}
	expired := time.After(c.cfg.shutdownTimeout + closeTimeout - timeout)
	select {
	case <-sub.Done():
		return
	case <-expired:
		return
	case <-sub.Conn.Heartbeats().Done():
	}
	// The node is probably frozen, so keep waiting only if that can prevent failed deliveries.
	if sub.holdsMessages() {
		select {
		case <-sub.Done():
		case <-expired:
		}
	}
}

// awaitTurn waits until no earlier subscription is waiting for the queue on the same node. A second attempt
// there would not be faster, and if the queue has no majority, each attempt can become a dead consumer (see
// probeBeforeSubscribing). If the wait takes longer than timeout, sub is retired, so that the next node is
// tried. The caller must call release when its attempt has ended. The turn also ends if heartbeats stop,
// because a new connection to the node may still work.
func (c *Consumer) awaitTurn(
	run *consumerRun, sub *subscription, timeout time.Duration,
) (release func(), err error) {
	node := c.opener.connector.nodeKey(sub.Conn)
	if node == "" {
		return func() {}, nil
	}
	run.mu.Lock()
	if run.turns[node] == nil {
		run.turns[node] = make(chan struct{}, 1)
	}
	turn := run.turns[node]
	run.mu.Unlock()

	stop := c.watch(sub, "consume "+c.queue, timeout, c.opener.silenceTimeout)
	defer stop()
	select {
	case turn <- struct{}{}:
		held, endTurn := context.WithCancel(sub.Conn.Heartbeats())
		context.AfterFunc(held, func() { <-turn })
		return endTurn, nil
	case <-sub.active.Done():
		return nil, context.Cause(sub.active)
	}
}

// subscribe sends basic.consume and waits for the response. The subscription is retired if that takes longer
// than timeout.
func (c *Consumer) subscribe(
	ctx context.Context, run *consumerRun, sub *subscription, timeout time.Duration,
) (<-chan amqp.Delivery, error) {
	release, err := c.awaitTurn(run, sub, timeout)
	if err != nil {
		return nil, err
	}
	defer release()
	if c.mayProbe() && c.mayLackMajority(ctx, run, sub) {
		timeout = max(timeout, c.opener.silenceTimeout)
		if err := c.probeBeforeSubscribing(ctx, sub, run.pool, timeout); err != nil {
			return nil, err
		}
		run.probed.Add(1)
		defer run.probed.Add(-1)
	}
	if err := sub.Cause(); err != nil {
		return nil, err
	}
	if err := context.Cause(sub.active); err != nil {
		return nil, err
	}
	var offset any
	if c.offsets != nil {
		offset = c.offsets.resumeOffset()
	}
	arguments := c.cfg.consumeArguments(offset)
	operation := "consume " + c.queue
	began := time.Now()
	unanswered := int(run.unanswered.Add(1))
	defer run.unanswered.Add(-1)
	if unanswered >= c.opener.connector.roundSize() {
		timeout = max(timeout, lastResortTimeout)
	}
	stop := c.watch(sub, operation, c.queueLatency.Extend(timeout), c.opener.silenceTimeout)
	defer stop()
	deliveries, err := transport.Await(ctx, sub.Channel, operation, func() (<-chan amqp.Delivery, error) {
		return sub.Consume(c.queue, sub.tag, false, c.cfg.exclusive, false, false, arguments)
	})
	c.subscribePending.Store(err != nil && !isChannelException(err))
	if err != nil {
		if c.offsets != nil && errors.Is(channelError(err), ErrQueueNotFound) {
			c.offsets.startOver()
		}
		return nil, err
	}
	if c.offsets != nil {
		c.offsets.recordStart(arguments[streamOffsetKey], began)
	}
	// Do not mark the connection as healthy yet, because it could fail right after every subscription. deliver
	// marks it when a message arrives.
	sub.Conn.Touch()
	c.recordLatency(sub, time.Since(began))
	run.hasSubscribed.Store(true)
	sub.responsive.Store(true)
	sub.markActive()
	return deliveries, nil
}

// newTag returns a consumer tag that consists of the connection name, truncated if necessary, and a random
// ID.
func (c *Consumer) newTag() string {
	id := "-" + newUUID()
	name := c.cfg.name[:min(len(c.cfg.name), maxShortString-len(id))]
	return strings.ToValidUTF8(name, "") + id
}

// cancelWhenInactive sends basic.cancel when the subscription is retired or Run shuts down.
func (sub *subscription) cancelWhenInactive(ctx context.Context) {
	<-sub.active.Done()
	if sub.IsDone() {
		return
	}
	err := sub.Call(ctx, "cancel the consumer", func() error { return sub.Cancel(sub.tag, false) })
	if err != nil {
		sub.Fail(err)
	}
}

// deliver passes deliveries to the handler pool until the consumer has been cancelled or the channel ends.
func (c *Consumer) deliver(
	ctx context.Context, sub *subscription, deliveries <-chan amqp.Delivery, pool *handlerPool,
) {
	for !sub.IsDone() {
		select {
		case <-sub.Done():
		case d, ok := <-deliveries:
			if !ok {
				if sub.active.Err() == nil && !sub.IsClosed() {
					sub.Fail(c.cancellationError(ctx, sub))
				}
				return
			}
			sub.healthy.Store(true)
			sub.Conn.MarkHealthy()
			c.dispatch(sub, d, pool)
		}
	}
}

// cancellationError determines why the broker cancelled the consumer. Since RabbitMQ 4.3, a quorum queue
// cancels a consumer that does not acknowledge a delivery in time. That is assumed to be the cause if there
// are unacknowledged deliveries and the queue still exists.
func (c *Consumer) cancellationError(ctx context.Context, sub *subscription) error {
	unsettled := sub.unsettled.Load()
	if unsettled == 0 {
		return ErrCancelled
	}
	ctx, cancel := context.WithTimeout(ctx, sub.Conn.Latency.Extend(c.cfg.connectTimeout))
	defer cancel()
	if _, err := c.declarePassive(ctx, sub.Channel, "inspect"); err != nil {
		return ErrCancelled
	}
	return fmt.Errorf("%w: %w with %d unacknowledged deliveries",
		ErrDeliveryTimeout, ErrCancelled, unsettled)
}

// dispatch passes a delivery to the handler pool, unless the channel ends first. During the shutdown, it
// keeps the delivery for closeSubscription. If the message were requeued before the consumer has been
// cancelled, the queue would deliver it again.
func (c *Consumer) dispatch(sub *subscription, d amqp.Delivery, pool *handlerPool) {
	sub.beginDelivery()
	if c.offsets != nil {
		c.offsets.begin(headerInt(d.Headers[streamOffsetKey]))
	}
	if sub.runCtx.Err() == nil {
		select {
		case pool.jobs <- job{sub: sub, delivery: d, pool: pool}:
			return
		case <-sub.Done():
			return
		case <-sub.runCtx.Done():
		}
	}
	sub.endDelivery()
	sub.mu.Lock()
	defer sub.mu.Unlock()
	sub.unhandled = append(sub.unhandled, d)
}

// closeSubscription settles the messages of a subscription that receives no more deliveries, and closes its
// channels. It returns an error unless the acknowledgements have reached the broker.
func (c *Consumer) closeSubscription(ctx context.Context, sub *subscription, pool *handlerPool) error {
	// Write through Call, so that a blocked write cannot delay the shutdown.
	for _, d := range sub.unhandled {
		err := sub.Cause()
		if err == nil {
			err = sub.Call(ctx, "requeue", func() error { return d.Nack(false, true) })
		}
		c.countLostAck(sub, err)
	}
	sub.awaitSettled(pool.stopped)
	flushCtx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	_ = sub.Call(flushCtx, "requeue", func() error {
		sub.flushRetries()
		return nil
	})
	if err := sub.Cause(); err != nil {
		c.closeProbeChannelLater(ctx, sub)
		c.opener.connector.closeChannel(sub.runCtx, sub.Channel)
		return err
	}
	sub.closeProbeChannel(ctx)
	return sub.CloseWithoutTimeout(ctx)
}
