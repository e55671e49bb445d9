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

// Handler handles one message. When it returns nil the message is acknowledged. When it returns an error, or
// panics, the message goes back to the queue after a pause, see WithRetryBackoff, and the queue counts the
// failure. A quorum queue has a delivery limit, 20 by default since RabbitMQ 4.0. A message that exceeds it
// goes to the queue's dead-letter exchange, or is discarded if there is none. An error that matches
// ErrDeadLetter has the queue do so at once.
//
// A handler must not call runtime.Goexit, as FailNow of package testing does: its message stays
// unacknowledged, and the consumer has one handler less.
//
// The context is not done when Run's is, so that a handler can finish its work; it ends when the time for
// that is over. If the connection is lost in the meantime, the acknowledgement is lost with it, and the
// message will be delivered again: handlers must tolerate that, or let WithDeduplication take care of it.
type Handler func(ctx context.Context, d Delivery) error

// ErrDeadLetter says, when a Handler returns or wraps it, that the message will never succeed. It is
// dead-lettered, or discarded by a queue that has no dead-letter exchange.
var ErrDeadLetter = errors.New("dead-letter the message")

// Consumer consumes a queue. Nothing is acknowledged before its handler has succeeded.
type Consumer struct {
	cfg    consumerConfig
	queue  string
	handle Handler

	opener   *channelOpener
	dedup    *dedup // nil for none
	failures *failureCounts
	offsets  *streamOffsets // nil unless the queue is a stream
	counters consumerCounters
	running  atomic.Bool
	acksLost atomic.Int64 // of messages that were done

	probeRefused   atomic.Bool  // by the broker: not this kind of queue
	passiveRefused atomic.Bool  // by the broker: this user may not declare the queue, even passively
	stalls         atomic.Int32 // subscriptions in a row to a stream that grew and brought nothing
	probeTimeouts  atomic.Int32 // probes in a row that were not answered
	abandoned      bool         // the queue may still carry out the last attempt to subscribe; only Run uses it
}

// NewConsumer makes a consumer of a queue, with a connection of its own to a cluster that is reached at any
// of the endpoints, as NewProducer does. Its errors are mistakes in its arguments.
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

// NewConsumer makes a consumer of a queue that consumes over the client's connection, on a channel of its
// own. Options of the connection are errors, but for WithLogger and WithStateChange.
func (c *Client) NewConsumer(queue string, h Handler, opts ...ConsumerOption) (*Consumer, error) {
	cfg, err := newConsumerConfig(c.connector.cfg, opts)
	if err == nil {
		err = cfg.sameConnection(c.connector.cfg)
	}
	if err != nil {
		return nil, fmt.Errorf("new consumer: %w", err)
	}
	return newConsumer(c.connector, cfg, queue, h)
}

func newConsumer(connector *connector, cfg consumerConfig, queue string, h Handler) (*Consumer, error) {
	if queue == "" || h == nil {
		return nil, errors.New("new consumer: a queue and a handler are needed")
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
	if cfg.stream {
		c.offsets = newStreamOffsets()
	}
	return c, nil
}

// Run consumes until ctx is done, through any number of lost connections, and then shuts down: it takes no
// more messages, lets the handlers finish and acknowledges their messages, gives back those not begun, and
// closes the connection, or its channel on a shared one. It returns nil when all of that was done. Otherwise
// it returns an error: some messages that were handled will be delivered again. The error matches
// context.DeadlineExceeded if handlers did not finish in time.
//
// Run gives up early only where waiting cannot help: with ErrAuthentication or ErrVhost when the endpoints
// refuse the user from the start, with ErrQueueNotFound and ErrAccessRefused if WithRequiredQueue was given,
// and with ErrClosed when the Client was closed. It can be called again afterwards, but not twice at once.
func (c *Consumer) Run(ctx context.Context) error {
	if !c.running.CompareAndSwap(false, true) {
		return errors.New("run consumer: it is running already")
	}
	defer c.running.Store(false)
	defer c.opener.state.set(Closed, "", nil)

	pool := startHandlerPool(ctx, c.cfg.concurrency, c.process)
	var last, served *subscription // served is the last one that has brought something
	for {
		var sub *subscription
		ch, err := c.opener.connect(ctx, func(attempt context.Context, ch *transport.Channel) (err error) {
			if c.abandoned && c.mayProbe() {
				sub, err = c.probeAndSubscribe(ctx, ch)
			} else {
				sub, err = c.subscribe(attempt, ch)
			}
			return err
		})
		if err != nil {
			return c.endWithout(ctx, err, pool, served)
		}
		if last != nil && last.Conn != ch.Conn {
			c.counters.reconnects.Add(1)
		}
		last = sub
		sub.run = ctx
		sub.prober.Go(func() { c.probe(ctx, sub, pool) })
		began := time.Now()
		c.deliver(ctx, sub, pool)
		if sub.served.Load() || time.Since(began) > redeliveryDelay {
			served = sub
		}
		if ctx.Err() != nil {
			return c.shutDown(sub, served, pool)
		}
		sub.flushRetries() // what waits for its turn cannot be given back any more
		c.opener.connector.closeChannel(ctx, ch)
		sub.prober.Wait()
		c.abandonProbe(ctx, sub)
		c.opener.lost(ch, sub.served.Load(), sub.asking)
	}
}

// Stats returns the counts so far.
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

// redeliveryDelay is how long a subscription lasts until the queue has delivered what was lost before, here
// or to another consumer.
const redeliveryDelay = 5 * time.Second

// endWithout ends Run while there is no subscription: because the application wants it, which is no error, or
// because of err.
func (c *Consumer) endWithout(ctx context.Context, err error, pool *handlerPool, served *subscription) error {
	stopErr := c.stop(pool, served)
	if ctx.Err() == nil {
		stopErr = errors.Join(err, stopErr)
	}
	if c.opener.connector.private {
		_ = c.opener.connector.disconnect(ctx)
	}
	if stopErr != nil {
		return fmt.Errorf("consume %s: %w", c.queue, stopErr)
	}
	return nil
}

// subscribe starts to consume over a new channel.
func (c *Consumer) subscribe(ctx context.Context, ch *transport.Channel) (*subscription, error) {
	tag := c.cfg.tag
	if tag == "" {
		tag = c.newTag()
	}
	err := ch.Call(ctx, "set the prefetch", func() error { return ch.Qos(c.cfg.prefetch, 0, false) })
	if err != nil {
		return nil, err
	}
	var from any
	if c.offsets != nil {
		from = c.offsets.next()
	}
	arguments, began := c.cfg.table(from), time.Now()
	deliveries, err := transport.Await(ctx, ch, "consume "+c.queue, func() (<-chan amqp.Delivery, error) {
		return ch.Consume(c.queue, tag, false, c.cfg.exclusive, false, false, arguments)
	})
	c.abandoned = mayBePending(err)
	if err != nil {
		return nil, err
	}
	if c.offsets != nil {
		c.offsets.subscribed(arguments[streamOffsetKey], began)
	}
	ch.Conn.Touch() // which proves nothing: a connection may end right after every subscription
	sub := &subscription{Channel: ch, tag: tag, deliveries: deliveries}
	sub.touch()
	return sub, nil
}

// newTag makes a tag of the consumer's name, as much of it as fits, and a random id.
func (c *Consumer) newTag() string {
	id := "-" + newUUID()
	name := c.cfg.name[:min(len(c.cfg.name), maxShortString-len(id))]
	return strings.ToValidUTF8(name, "") + id
}

// deliver hands messages to the pool until ctx is done or the subscription is over. What it was about to hand
// over then is given back.
func (c *Consumer) deliver(ctx context.Context, sub *subscription, pool *handlerPool) {
	if sub.first != nil {
		sub.served.Store(true)
		if !c.pass(ctx, sub, *sub.first, pool) {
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
					sub.Fail(c.whyCancelled(ctx, sub))
				}
				<-sub.Done()
				return
			}
			sub.served.Store(true)
			sub.Conn.MarkHealthy()
			if !c.pass(ctx, sub, d, pool) {
				return
			}
		}
	}
}

// whyCancelled is why the broker has cancelled the consumer: since RabbitMQ 4.3 that is what a quorum queue
// does when a delivery was not acknowledged in time, and then the queue is still there.
func (c *Consumer) whyCancelled(ctx context.Context, sub *subscription) error {
	unsettled := sub.unsettled.Load()
	if unsettled == 0 {
		return ErrCancelled
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.connectTimeout)
	defer cancel()
	if _, err := c.declarePassive(ctx, sub.Channel, "look at"); err != nil {
		return ErrCancelled
	}
	return fmt.Errorf("%w: %w while %d deliveries were not acknowledged",
		ErrDeliveryTimeout, ErrCancelled, unsettled)
}

// pass hands a message to the pool. It returns false if ctx is done or the subscription over before the pool
// takes it.
func (c *Consumer) pass(ctx context.Context, sub *subscription, d amqp.Delivery, pool *handlerPool) bool {
	sub.take()
	if c.offsets != nil {
		c.offsets.begin(headerInt(d.Headers[streamOffsetKey]))
	}
	select {
	case pool.jobs <- job{sub, d}:
		return true
	case <-sub.Done():
		return false
	case <-ctx.Done():
		c.giveBack(sub, d)
		return false
	}
}

// shutDown ends a subscription in the order that loses nothing: no more deliveries, handlers to their end,
// the acknowledgements all the way to the broker.
func (c *Consumer) shutDown(sub, served *subscription, pool *handlerPool) error {
	ctx, cancel := transport.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	if sub.Call(ctx, "cancel", func() error { return sub.Cancel(sub.tag, false) }) == nil {
		for d := range sub.deliveries {
			sub.take()
			c.giveBack(sub, d)
		}
	}
	sub.prober.Wait()
	err := c.stop(pool, served)
	closing, cancelClosing := context.WithTimeout(context.Background(), closeTimeout)
	defer cancelClosing()
	_ = sub.Call(closing, "give back", func() error { sub.flushRetries(); return nil }) // a write may be stuck
	sub.closeProbe(closing)
	closeErr := sub.Close(closing)
	if c.opener.connector.private {
		closeErr = errors.Join(closeErr, c.opener.connector.disconnect(closing))
	}
	if closeErr != nil {
		err = errors.Join(err, fmt.Errorf("the last acknowledgements may be lost: %w", closeErr))
	}
	if err != nil {
		return fmt.Errorf("shut down the consumer of %s: %w", c.queue, err)
	}
	return nil
}

// stop lets the handlers finish. It is an error if the broker cannot be told that their messages are done, or
// could not over served, the last subscription that has brought something; nil if none has. What earlier ones
// lost has been delivered again since.
func (c *Consumer) stop(pool *handlerPool, served *subscription) error {
	acksLost := c.acksLost.Load()
	if served != nil {
		acksLost -= served.acksLost.Load()
	}
	err := pool.stop(c.cfg.shutdownTimeout)
	if acksLost = c.acksLost.Load() - acksLost; acksLost > 0 && c.offsets == nil {
		err = errors.Join(err, fmt.Errorf("the connection was lost, and the queue may deliver again what was not "+
			"acknowledged (messages: %d)", acksLost))
	}
	return err
}
