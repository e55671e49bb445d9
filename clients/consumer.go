package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients/internal/transport"
)

// Handler processes one message. If it returns nil, the message is acknowledged. If it returns an error or
// panics, the message is retried after a delay (see [WithRetryBackoff]). Return an error that matches
// [ErrDeadLetter] to dead-letter the message immediately.
//
// A message that keeps failing is retried indefinitely, unless its quorum queue has a stated delivery limit
// or a dead-letter exchange. The message is then dead-lettered or discarded when it exceeds the limit, which
// is 20 by default since RabbitMQ 4.0. If a policy sets either of them, see [WithLimitByQueue].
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
	// streamStalls counts consecutive subscriptions to a growing stream without a delivery.
	streamStalls atomic.Int32
}

// consumerRun is the state that the subscriptions of one call to Consumer.Run share.
type consumerRun struct {
	ctx        context.Context // done when Run shuts down
	pool       *handlerPool
	watchers   sync.WaitGroup  // the goroutines that run a nodeWatch
	subscribed *transport.Conn // the connection of the latest subscription that the broker accepted
	// lastHealthy is the most recent subscription that received a message, or lasted longer than
	// redeliveryDelay.
	lastHealthy atomic.Pointer[subscription]
	// acksLost counts the handled messages that could not be acknowledged on lastHealthy or during the shutdown.
	// The messages of earlier subscriptions have already been redelivered.
	acksLost atomic.Int64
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
	if err = errors.Join(err, cfg.checkSameConnection(c.connector.cfg)); err != nil {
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

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	run := &consumerRun{ctx: ctx, pool: startHandlerPool(ctx, c.cfg.concurrency, c.process)}
	consumeErr := make(chan error, 1)
	go func() {
		defer stop()
		consumeErr <- c.consume(run)
	}()
	<-ctx.Done()
	err := run.pool.stop(c.cfg.shutdownTimeout)
	if lost := run.acksLost.Load(); lost > 0 && c.offsets == nil { // a stream redelivers nothing
		err = errors.Join(err, fmt.Errorf("the connection was lost, so the queue may redeliver handled messages "+
			"(unacknowledged: %d)", lost))
	}
	if err != nil {
		err = fmt.Errorf("shut down the consumer of %s: %w", c.queue, err)
	}
	err = errors.Join(<-consumeErr, err)
	run.watchers.Wait()
	if c.opener.connector.dedicated {
		// Closing the channel has already shown whether the acknowledgements arrived.
		_ = c.opener.connector.disconnect(context.Background())
	}
	return err
}

// consume serves one subscription after another, until Run shuts down or retrying cannot help.
func (c *Consumer) consume(run *consumerRun) error {
	var watched *transport.Conn
	for {
		ch, err := c.opener.connect(run.ctx, c.setPrefetch)
		if err != nil && run.ctx.Err() != nil {
			return nil //nolint:nilerr // The attempt ended because Run is shutting down.
		}
		if err != nil {
			return fmt.Errorf("consume %s: %w", c.queue, err)
		}
		if ch.Conn != watched {
			watched = ch.Conn
			watch := nodeWatch{connector: c.opener.connector, conn: ch.Conn, interval: c.cfg.probeIdle}
			run.watchers.Go(func() { watch.run(run.ctx) })
		}
		sub, err := c.serve(run, ch)
		if run.ctx.Err() != nil {
			if err == nil || !sub.accepted.Load() {
				return nil
			}
			return fmt.Errorf("shut down the consumer of %s: the last acknowledgements may have been lost: %w",
				c.queue, err)
		}
		err = channelError(err)
		loggedInAgain := c.opener.recordLoss(ch.Conn, err, run.lastHealthy.Load() == sub, !sub.accepted.Load())
		isUnavailable := errors.Is(err, ErrQueueNotFound) || errors.Is(err, ErrAccessRefused)
		if c.cfg.requireQueue && isUnavailable && !loggedInAgain && !sub.accepted.Load() {
			return fmt.Errorf("consume %s: %w", c.queue, err)
		}
	}
}

func (c *Consumer) setPrefetch(ctx context.Context, ch *transport.Channel) error {
	return ch.Call(ctx, "set the prefetch", func() error { return ch.Qos(c.cfg.prefetch, 0, false) })
}

// redeliveryDelay is how long a subscription must last before the consumer assumes that the queue has
// redelivered the messages from earlier subscriptions, either to this consumer or to another.
const redeliveryDelay = 5 * time.Second

// serve runs a subscription on ch, and closes ch. It returns the reason why the subscription ended, or nil
// after a shutdown in which all acknowledgements have reached the broker.
func (c *Consumer) serve(run *consumerRun, ch *transport.Channel) (*subscription, error) {
	callCtx, stopWaiting := context.WithCancel(context.Background())
	defer stopWaiting()
	sub := &subscription{
		Channel: ch, queue: c.queue, tag: cmp.Or(c.cfg.tag, c.newTag()), run: run, offsets: c.offsets,
		callCtx: callCtx, settled: make(chan struct{}, 1), drained: make(chan struct{}),
	}
	var helpers sync.WaitGroup
	defer helpers.Wait()
	helpers.Go(func() {
		sub.supervise(c.cfg.shutdownTimeout)
		if !sub.IsClosed() { // calls on a closed channel return by themselves, with the broker's exception
			stopWaiting()
		}
	})
	deliveries, err := c.subscribe(run, sub)
	if err != nil {
		sub.Fail(err)
		c.opener.connector.closeChannel(run.ctx, ch)
		return sub, err
	}
	helpers.Go(func() {
		if c.offsets != nil && c.cfg.probeIdle > 0 {
			c.watchStream(sub)
		}
		sub.cancelAtShutdown()
	})
	markHealthy := func() {
		sub.Conn.MarkHealthy()
		if run.lastHealthy.Swap(sub) != sub {
			run.acksLost.Store(0)
		}
	}
	defer time.AfterFunc(redeliveryDelay, markHealthy).Stop()
	return sub, c.closeSubscription(sub, sub.deliver(deliveries, markHealthy))
}

// requireMajorityArgument asks one of Warren's nodes to refuse basic.consume while the queue has no majority.
// RabbitMQ would store each attempt in the leader's log, and later assign messages to those dead consumers.
const requireMajorityArgument = "x-require-majority"

// subscribe starts a subscription, and waits until the broker has accepted it.
func (c *Consumer) subscribe(run *consumerRun, sub *subscription) (<-chan amqp.Delivery, error) {
	arguments := maps.Clone(c.cfg.arguments)
	if c.offsets != nil {
		arguments[streamOffsetKey] = cmp.Or(c.offsets.resumeOffset(), arguments[streamOffsetKey])
	}
	if isWarrenNode(sub.Conn) {
		arguments[requireMajorityArgument] = true
	}
	table, _, _ := normalizeTable(arguments) // validated by newConsumerConfig
	began := time.Now()
	deliveries, err := sub.consume(c.cfg.exclusive, table)
	if err != nil {
		if c.offsets != nil && errors.Is(channelError(err), ErrQueueNotFound) {
			c.offsets.startOver()
		}
		return nil, err
	}
	if c.offsets != nil {
		c.offsets.recordStart(table[streamOffsetKey], began)
	}
	if run.subscribed != nil && run.subscribed != sub.Conn {
		c.counters.reconnects.Add(1)
	}
	run.subscribed = sub.Conn
	c.opener.markConnected(sub.Conn)
	return deliveries, nil
}

// newTag returns a consumer tag that consists of the connection name, truncated if necessary, and a random
// ID.
func (c *Consumer) newTag() string {
	id := "-" + newUUID()
	name := c.cfg.name[:min(len(c.cfg.name), maxShortString-len(id))]
	return strings.ToValidUTF8(name, "") + id
}

// closeSubscription requeues the unhandled messages of a subscription that receives no more deliveries, waits
// for the others, and closes the channel. It returns an error unless the acknowledgements have reached the
// broker.
func (c *Consumer) closeSubscription(sub *subscription, unhandled []amqp.Delivery) error {
	for _, d := range unhandled {
		err := sub.Cause()
		if err == nil { // write through Call, so that a blocked write cannot delay the shutdown
			err = sub.Call(sub.callCtx, "requeue", func() error { return d.Nack(false, true) })
		}
		c.countLostAck(sub, err)
		sub.endDelivery()
	}
	sub.awaitSettled()
	if sub.IsClosed() {
		<-sub.Done() // a listener is about to record the reason
	}
	if err := sub.Cause(); err != nil {
		c.opener.connector.closeChannel(sub.run.ctx, sub.Channel)
		return err
	}
	return sub.CloseWithoutTimeout(sub.callCtx)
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
