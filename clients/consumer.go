package clients

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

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
	// subscribePending is true if the last basic.consume was lost with its connection, so the queue may still
	// apply it.
	subscribePending atomic.Bool
	// queueLatency is the latest subscription.queueLatency of any subscription, including retired ones.
	queueLatency transport.Latency
}

// consumerRun is the state that the subscriptions of one call to Consumer.Run share.
type consumerRun struct {
	ctx           context.Context // done when Run shuts down
	pool          *handlerPool
	subscriptions sync.WaitGroup // the goroutines that serve subscriptions
	unanswered    atomic.Int32   // the basic.consume calls that are waiting for a response
	probed        atomic.Int32   // how many of those calls follow a successful probe
	hasSubscribed atomic.Bool    // whether any basic.consume has succeeded

	mu       sync.Mutex
	turns    map[string]chan struct{} // a semaphore for each node; see awaitTurn
	closeErr error                    // why subscriptions could not be closed during the shutdown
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
	c.opener.handsOver = true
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

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	run := &consumerRun{
		ctx: ctx, pool: startHandlerPool(ctx, c.cfg.concurrency, c.process),
		turns: make(map[string]chan struct{}),
	}
	var last *subscription // the most recent subscription
	// lastHealthy is the most recent subscription that received a message, had a successful probe, or lasted
	// longer than redeliveryDelay.
	var lastHealthy *subscription
	for {
		var sub *subscription
		ch, err := c.opener.connect(ctx, func(attemptCtx context.Context, ch *transport.Channel) (err error) {
			sub, err = c.startSubscription(attemptCtx, run, ch)
			if sub != nil && sub.healthy.Load() { // a probe can fetch a message although the attempt fails
				lastHealthy = sub
			}
			return err
		})
		if ctx.Err() != nil {
			return c.shutDown(run, lastHealthy)
		}
		if err != nil {
			stop()
			return errors.Join(fmt.Errorf("consume %s: %w", c.queue, err), c.shutDown(run, lastHealthy))
		}
		if last != nil && last.Conn != ch.Conn {
			c.counters.reconnects.Add(1)
		}
		last = sub
		began := time.Now()
		cause := sub.awaitRetirement()
		if sub.healthy.Load() || time.Since(began) > redeliveryDelay {
			lastHealthy = sub
		}
		if ctx.Err() != nil {
			return c.shutDown(run, lastHealthy)
		}
		probePending := sub.probePending.Load()
		if probePending && isTimeout(cause) {
			c.probeTimeouts.Add(1)
		}
		c.opener.recordLoss(ch.Conn, cause, sub.healthy.Load(), probePending)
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

// shutDown waits for the handlers and for the subscriptions, which close themselves once run.ctx is done.
func (c *Consumer) shutDown(run *consumerRun, lastHealthy *subscription) error {
	err := c.stopHandlers(run.pool, lastHealthy)
	run.subscriptions.Wait()
	if c.opener.connector.dedicated {
		// Closing the channels has already shown whether the acknowledgements arrived.
		_ = c.opener.connector.disconnect(context.Background())
	}
	if run.closeErr != nil {
		err = errors.Join(err, fmt.Errorf("the last acknowledgements may have been lost: %w", run.closeErr))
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
