package clients

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients/internal/transport"
)

// Handler processes one message. If it returns nil, the message is acknowledged. If it returns an error or
// panics, the message is requeued after a delay (see [WithRetryBackoff]), and the queue counts a failed
// delivery. Quorum queues have a delivery limit, which is 20 by default since RabbitMQ 4.0. A message that
// exceeds the limit is sent to the queue's dead-letter exchange, or discarded if there is none. Return an
// error that matches [ErrDeadLetter] to dead-letter the message immediately.
//
// A handler must not call runtime.Goexit, for example through testing.T.FailNow. If it does, its message
// remains unacknowledged and the consumer loses one of its workers.
//
// The handler's context is not cancelled together with the context of [Consumer.Run], so that the handler
// can finish its work. It is cancelled when the shutdown timeout expires.
//
// If the connection is lost while a handler is running, the message cannot be acknowledged and will be
// delivered again. Handlers must tolerate such duplicates, or use [WithDeduplication].
type Handler func(ctx context.Context, d Delivery) error

// ErrDeadLetter can be returned or wrapped by a [Handler] to indicate that the message can never be
// processed. The message is dead-lettered, or discarded if the queue has no dead-letter exchange.
var ErrDeadLetter = errors.New("dead-letter the message")

// Consumer consumes messages from a queue. It never acknowledges a message before its handler has
// succeeded.
type Consumer struct {
	cfg    consumerConfig
	queue  string
	handle Handler

	opener   *channelOpener
	dedup    *dedup         // nil if deduplication is disabled
	failures *failureCounts // handler failures by message ID
	offsets  *streamOffsets // nil unless the queue is a stream
	counters consumerCounters
	running  atomic.Bool // whether Run is running
	// acksLost counts the handled messages that could not be acknowledged, for stopHandlers. Unlike
	// counters.acksLost, which Stats reports, it leaves out requeued messages.
	acksLost atomic.Int64

	// The remaining fields belong to the checks of whether the queue is still available. An idle consumer
	// makes such a check (a probe) by sending basic.get. See probe.go.
	//
	// probeRefused is true if the queue does not support basic.get.
	probeRefused   atomic.Bool
	passiveRefused atomic.Bool  // the user may not declare the queue, even passively
	streamStalls   atomic.Int32 // consecutive subscriptions to a growing stream without a delivery
	probeTimeouts  atomic.Int32 // consecutive probes that timed out
	// subscribePending is true if the last basic.consume failed on our side, but the queue may still apply it
	// later. Only the goroutine of Run uses it.
	subscribePending bool
}

// NewConsumer creates a consumer for the given queue, with a dedicated connection. The endpoints are used
// as described for [NewProducer]. NewConsumer returns an error only if its arguments are invalid.
func NewConsumer(endpoints []string, queue string, h Handler, opts ...ConsumerOption) (*Consumer, error) {
	cfg, err := newConsumerConfig(defaultConnectionConfig("warren-consumer"), opts)
	if err != nil {
		return nil, fmt.Errorf("new consumer: %w", err)
	}
	connector, err := newConnector(endpoints, cfg.connectionConfig, true)
	if err != nil {
		return nil, fmt.Errorf("new consumer: %w", err)
	}
	return newConsumer(connector, cfg, queue, h)
}

// NewConsumer creates a consumer for the given queue that uses its own channel on the client's connection.
// Passing a connection [Option] other than [WithLogger] or [WithStateChange] is an error.
func (c *Client) NewConsumer(queue string, h Handler, opts ...ConsumerOption) (*Consumer, error) {
	cfg, err := newConsumerConfig(c.connector.cfg, opts)
	if err != nil {
		return nil, fmt.Errorf("new consumer: %w", err)
	}
	if err := cfg.checkSameConnection(c.connector.cfg); err != nil {
		return nil, fmt.Errorf("new consumer: %w", err)
	}
	return newConsumer(c.connector, cfg, queue, h)
}

func newConsumer(connector *connector, cfg consumerConfig, queue string, h Handler) (*Consumer, error) {
	if queue == "" || h == nil {
		return nil, errors.New("new consumer: a queue name and a handler are required")
	}
	if err := checkShortString("queue", queue); err != nil {
		return nil, fmt.Errorf("new consumer: %w", err)
	}
	c := &Consumer{
		cfg: cfg, queue: queue, handle: h,
		opener: newChannelOpener(connector, &cfg.connectionConfig), failures: newFailureCounts(),
	}
	c.opener.backoff = backoff{base: 100 * time.Millisecond, ceiling: 5 * time.Second}
	if cfg.requireQueue {
		c.opener.isFatal = func(err error) bool {
			return errors.Is(err, ErrQueueNotFound) || errors.Is(err, ErrAccessRefused)
		}
	}
	if cfg.dedupWindow > 0 {
		c.dedup = newDedup(cfg.dedupWindow)
	}
	if cfg.hasStreamOffset {
		c.offsets = newStreamOffsets()
	}
	return c, nil
}

// Run consumes messages until ctx is done, reconnecting as often as necessary. It then shuts down
// gracefully. It stops accepting deliveries, requeues the messages that no handler has started on, waits
// for the running handlers and acknowledges their messages. Finally it closes the connection, or only its
// channel if the connection is shared.
//
// Run returns nil if the shutdown completed. An error means that some messages that were already handled
// will be delivered again. The error matches [context.DeadlineExceeded] if the handlers did not finish in
// time.
//
// Run returns before ctx is done only if retrying cannot help:
//
//   - with [ErrAuthentication] or [ErrVhost] if no endpoint has ever accepted the login;
//   - with [ErrQueueNotFound] or [ErrAccessRefused] if [WithRequiredQueue] is set;
//   - with [ErrClosed] if the [Client] was closed.
//
// Run can be called again after it has returned, but it must not be called concurrently.
func (c *Consumer) Run(ctx context.Context) error {
	if !c.running.CompareAndSwap(false, true) {
		return errors.New("run consumer: the consumer is already running")
	}
	defer c.running.Store(false)
	defer c.opener.state.set(Closed, "", nil)

	pool := startHandlerPool(ctx, c.cfg.concurrency, c.process)
	var last *subscription // the most recent subscription
	// lastHealthy is the most recent subscription that received a message, had a successful probe, or lasted
	// longer than redeliveryDelay.
	var lastHealthy *subscription
	for {
		var sub *subscription
		ch, err := c.opener.connect(ctx, func(attemptCtx context.Context, ch *transport.Channel) (err error) {
			if c.subscribePending && c.mayProbe() {
				sub, err = c.probeAndSubscribe(ctx, ch)
			} else {
				sub, err = c.subscribe(attemptCtx, ch)
			}
			return err
		})
		if err != nil {
			return c.shutDownUnsubscribed(ctx, err, pool, lastHealthy)
		}
		if last != nil && last.Conn != ch.Conn {
			c.counters.reconnects.Add(1)
		}
		last = sub
		sub.runCtx = ctx
		sub.prober.Go(func() { c.probe(ctx, sub, pool) })
		began := time.Now()
		c.deliver(ctx, sub, pool)
		if sub.healthy.Load() || time.Since(began) > redeliveryDelay {
			lastHealthy = sub
		}
		if ctx.Err() != nil {
			return c.shutDown(sub, lastHealthy, pool)
		}
		sub.flushRetries() // pending retries can no longer be requeued on this channel
		c.opener.connector.closeChannel(ctx, ch)
		sub.prober.Wait()
		c.abandonProbe(ctx, sub)
		c.opener.recordLoss(ch, sub.healthy.Load(), sub.probePending)
	}
}

// Stats returns a snapshot of the consumer's counters.
func (c *Consumer) Stats() ConsumerStats {
	n := &c.counters
	return ConsumerStats{
		Delivered:    n.delivered.Load(),
		Handled:      n.handled.Load(),
		Failed:       n.failed.Load(),
		DeadLettered: n.deadLettered.Load(),
		Duplicates:   n.duplicates.Load(),
		Redelivered:  n.redelivered.Load(),
		AcksLost:     n.acksLost.Load(),
		Reconnects:   n.reconnects.Load(),
	}
}

// redeliveryDelay is how long a subscription must last before the consumer assumes that the queue has
// redelivered the messages from earlier subscriptions, either to this consumer or to another.
const redeliveryDelay = 5 * time.Second

// shutDownUnsubscribed finishes Run when there is no active subscription. It reports err unless ctx is
// done, which means that the application requested the shutdown.
func (c *Consumer) shutDownUnsubscribed(
	ctx context.Context, err error, pool *handlerPool, lastHealthy *subscription,
) error {
	stopErr := c.stopHandlers(pool, lastHealthy)
	if ctx.Err() == nil {
		stopErr = errors.Join(err, stopErr)
	}
	if c.opener.connector.dedicated {
		_ = c.opener.connector.disconnect(ctx)
	}
	if stopErr != nil {
		return fmt.Errorf("consume %s: %w", c.queue, stopErr)
	}
	return nil
}

// subscribe starts consuming on a new channel.
func (c *Consumer) subscribe(ctx context.Context, ch *transport.Channel) (*subscription, error) {
	tag := c.cfg.tag
	if tag == "" {
		tag = c.newTag()
	}
	err := ch.Call(ctx, "set the prefetch", func() error { return ch.Qos(c.cfg.prefetch, 0, false) })
	if err != nil {
		return nil, err
	}
	var offset any
	if c.offsets != nil {
		offset = c.offsets.resumeOffset()
	}
	arguments := c.cfg.consumeArguments(offset)
	began := time.Now()
	deliveries, err := transport.Await(ctx, ch, "consume "+c.queue, func() (<-chan amqp.Delivery, error) {
		return ch.Consume(c.queue, tag, false, c.cfg.exclusive, false, false, arguments)
	})
	c.subscribePending = mayBePending(err)
	if err != nil {
		return nil, err
	}
	if c.offsets != nil {
		c.offsets.recordStart(arguments[streamOffsetKey], began)
	}
	// Do not mark the connection as healthy yet, because it could fail right after every subscription. deliver
	// marks it when a message arrives.
	ch.Conn.Touch()
	sub := &subscription{Channel: ch, tag: tag, deliveries: deliveries}
	sub.markActive()
	return sub, nil
}

// newTag returns a consumer tag that consists of the connection name, truncated if necessary, and a random
// ID.
func (c *Consumer) newTag() string {
	id := "-" + newUUID()
	name := c.cfg.name[:min(len(c.cfg.name), maxShortString-len(id))]
	return strings.ToValidUTF8(name, "") + id
}

// deliver passes deliveries to the handler pool until ctx is done or the subscription ends. A delivery that
// is still waiting for a handler at that point goes back to the queue.
func (c *Consumer) deliver(ctx context.Context, sub *subscription, pool *handlerPool) {
	if sub.probedDelivery != nil {
		sub.healthy.Store(true)
		if !c.dispatch(ctx, sub, *sub.probedDelivery, pool) {
			return
		}
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-sub.Done():
			return
		case d, ok := <-sub.deliveries:
			if !ok {
				if !sub.IsClosed() {
					sub.Fail(c.cancellationError(ctx, sub))
				}
				<-sub.Done()
				return
			}
			sub.healthy.Store(true)
			sub.Conn.MarkHealthy()
			if !c.dispatch(ctx, sub, d, pool) {
				return
			}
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
	ctx, cancel := context.WithTimeout(ctx, c.cfg.connectTimeout)
	defer cancel()
	if _, err := c.declarePassive(ctx, sub.Channel, "inspect"); err != nil {
		return ErrCancelled
	}
	return fmt.Errorf("%w: %w with %d unacknowledged deliveries",
		ErrDeliveryTimeout, ErrCancelled, unsettled)
}

// dispatch passes a delivery to the handler pool. It returns false if ctx is done or the subscription ends
// before a worker is available.
func (c *Consumer) dispatch(ctx context.Context, sub *subscription, d amqp.Delivery, pool *handlerPool) bool {
	sub.beginDelivery()
	if c.offsets != nil {
		c.offsets.begin(headerInt(d.Headers[streamOffsetKey]))
	}
	select {
	case pool.jobs <- job{sub, d}:
		return true
	case <-sub.Done():
		return false
	case <-ctx.Done():
		c.requeueUnhandled(sub, d)
		return false
	}
}

// shutDown ends a subscription without losing messages. It first stops new deliveries, then waits for the
// handlers, and finally makes sure that the acknowledgements have reached the broker.
func (c *Consumer) shutDown(sub, lastHealthy *subscription, pool *handlerPool) error {
	ctx, cancel := transport.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	cancelErr := sub.Call(ctx, "cancel the consumer", func() error { return sub.Cancel(sub.tag, false) })
	if cancelErr == nil {
		for d := range sub.deliveries {
			sub.beginDelivery()
			c.requeueUnhandled(sub, d)
		}
	}
	sub.prober.Wait()
	err := c.stopHandlers(pool, lastHealthy)

	closeCtx, cancelClose := context.WithTimeout(context.Background(), closeTimeout)
	defer cancelClose()
	// Flush through Call, so that a blocked write cannot delay the shutdown.
	_ = sub.Call(closeCtx, "requeue", func() error {
		sub.flushRetries()
		return nil
	})
	sub.closeProbeChannel(closeCtx)
	closeErr := sub.Close(closeCtx)
	if c.opener.connector.dedicated {
		closeErr = errors.Join(closeErr, c.opener.connector.disconnect(closeCtx))
	}
	if closeErr != nil {
		err = errors.Join(err, fmt.Errorf("the last acknowledgements may have been lost: %w", closeErr))
	}
	if err != nil {
		return fmt.Errorf("shut down the consumer of %s: %w", c.queue, err)
	}
	return nil
}

// stopHandlers waits for the handlers to finish. It returns an error if they time out or their messages
// cannot be acknowledged. It also returns an error if acknowledgements were lost on lastHealthy, the most
// recent healthy subscription, which may be nil. Acknowledgements that were lost on earlier subscriptions
// are ignored, because those messages have since been redelivered. For a stream, lost acknowledgements are
// never an error.
func (c *Consumer) stopHandlers(pool *handlerPool, lastHealthy *subscription) error {
	alreadyRedelivered := c.acksLost.Load()
	if lastHealthy != nil {
		alreadyRedelivered -= lastHealthy.acksLost.Load()
	}
	err := pool.stop(c.cfg.shutdownTimeout)

	acksLost := c.acksLost.Load() - alreadyRedelivered
	if acksLost > 0 && c.offsets == nil {
		err = errors.Join(err, fmt.Errorf("the connection was lost, so the queue may redeliver handled messages "+
			"(unacknowledged: %d)", acksLost))
	}
	return err
}
