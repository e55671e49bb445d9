package clients

import (
	"context"
	"errors"
	"time"
)

// consumerConfig contains the settings of a consumer.
type consumerConfig struct {
	connectionConfig
	prefetch        int
	concurrency     int
	dedupWindow     int // the number of handled message IDs to remember; 0 disables deduplication
	shutdownTimeout time.Duration
	requireQueue    bool          // whether Run fails if the queue is missing or forbidden
	probeIdle       time.Duration // the idle time before the node is checked; see WithProbe
	retryBackoff    backoff       // the delay before a failed message is requeued
	retryByQueue    bool          // whether the queue delays failed messages instead of the consumer
	limitByQueue    bool          // whether every failure counts against the queue's delivery limit
	handleHook      HandleHook    // may be nil

	tag             string // if empty, a tag is generated for each subscription
	exclusive       bool
	hasStreamOffset bool           // whether a stream offset was given
	arguments       map[string]any // the arguments for basic.consume
}

func newConsumerConfig(connection connectionConfig, opts []ConsumerOption) (consumerConfig, error) {
	c := consumerConfig{
		connectionConfig: connection,
		prefetch:         32,
		concurrency:      1,
		shutdownTimeout:  30 * time.Second,
		probeIdle:        time.Second,
		retryBackoff:     backoff{base: 100 * time.Millisecond, ceiling: 10 * time.Second},
		arguments:        make(map[string]any),
	}
	for _, opt := range opts {
		opt.applyConsumer(&c)
	}
	_, _, argumentsErr := normalizeTable(c.arguments)
	offset, hasOffset := c.arguments[streamOffsetKey]
	c.hasStreamOffset = hasOffset
	if hasOffset && argumentsErr == nil {
		argumentsErr = checkOffset(offset)
	}
	return c, errors.Join(
		c.validate(),
		atLeast("prefetch", c.prefetch, 1),
		atMost("prefetch", c.prefetch, 65535),
		atLeast("concurrency", c.concurrency, 1),
		atLeast("deduplication window", c.dedupWindow, 0),
		atLeast("shutdown timeout", c.shutdownTimeout, 0),
		atLeast("probe interval", c.probeIdle, 0),
		atLeast("retry backoff", c.retryBackoff.base, 0),
		atLeast("retry backoff ceiling", c.retryBackoff.ceiling, c.retryBackoff.base),
		atMost("length of the consumer tag", len(c.tag), maxShortString),
		argumentsErr,
	)
}

// WithPrefetch sets the maximum number of unacknowledged messages that the broker delivers to this
// consumer. If it is lower than the number of concurrent handlers, some handlers stay idle. The default is
// 32.
//
// If handling a message takes seconds or longer, set the prefetch to the number of handlers. Otherwise
// messages wait in this consumer while other consumers are idle, and the broker requeues any that wait for
// 30 minutes (see [ErrDeliveryTimeout]).
func WithPrefetch(messages int) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.prefetch = messages })
}

// WithConcurrency sets the maximum number of handlers that run concurrently. With the default of 1,
// messages are handled in the order in which the broker delivers them. Concurrency is also limited by
// [WithPrefetch].
func WithConcurrency(handlers int) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.concurrency = handlers })
}

// WithDeduplication makes the consumer remember the IDs of the messages that it has handled most recently.
// window is the number of IDs to remember. If one of these messages is delivered again, it is acknowledged
// without calling the handler. Messages without an ID are always handled. The default is 0, which disables
// deduplication.
//
// The IDs are kept in this consumer's memory, so only duplicates that reach the same running consumer
// within the window are detected. Choose a window that is larger than the producer's limit on unconfirmed
// messages (see [WithWindow]) plus the prefetch of all consumers.
//
// If your handler republishes Delivery.Message, for example to a retry queue, clear the message's ID.
// Otherwise the copy is treated as a duplicate.
func WithDeduplication(window int) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.dedupWindow = window })
}

// WithShutdownTimeout sets how long running handlers can take to finish after the context of [Consumer.Run]
// is done. When the timeout expires, their contexts are cancelled and Run returns without acknowledging
// their messages. The default is 30 s.
//
// The timeout also limits how long Run waits for a slow broker to take back the remaining messages. Run can
// take a few more seconds to close the connection, so set this timeout well below the grace period after
// which your platform kills the process.
func WithShutdownTimeout(d time.Duration) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.shutdownTimeout = d })
}

// WithRequiredQueue makes [Consumer.Run] return [ErrQueueNotFound] if the queue does not exist, and
// [ErrAccessRefused] if the user does not have read permission. Run still waits for a queue whose node is
// down. Without this option, the consumer always retries on the same connection, with a backoff of up to 5
// s.
func WithRequiredQueue() ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.requireQueue = true })
}

// WithProbe sets how long a consumer's connection can be idle before the consumer checks whether its node has
// been cut off from the cluster. The default is 1 s. While the connection stays idle, the interval between
// checks grows to 16 times that value. A check only reads the greeting of a new connection, and does not
// touch the queue. It requires several endpoints, and nodes that Warren has deployed.
//
// The consumer of a stream also checks every 10 s whether the stream has grown without a delivery. A value of
// 0 disables both checks.
func WithProbe(idle time.Duration) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.probeIdle = idle })
}

// WithRetryBackoff sets how long the consumer holds a failed message before it requeues the message. The
// delay is a random duration between half of a bound and the full bound. The bound starts at base and
// doubles with each failure of the message, up to ceiling. A delayed message still counts towards the
// prefetch (see [WithPrefetch]).
//
// A quorum queue counts the failures of a message across all consumers. For other queue types, the consumer
// counts the failures of a limited number of messages itself.
//
// The defaults are 100 ms and 10 s. With these values, a message takes more than a minute to reach a
// delivery limit of 20.
func WithRetryBackoff(base, ceiling time.Duration) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.retryBackoff = backoff{base: base, ceiling: ceiling} })
}

// WithRetryByQueue makes the consumer requeue failed messages immediately, and leaves the retry delay to
// the queue. Use it for quorum queues with delayed retry (see [Queue.DelayedRetry]), which delay messages
// without using up the consumer's prefetch.
//
// The consumer cannot detect through AMQP whether a queue has delayed retry enabled. It checks only the
// broker's version: if the broker is older than RabbitMQ 4.3, the consumer ignores this option and delays
// messages itself, as described for [WithRetryBackoff].
func WithRetryByQueue() ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.retryByQueue = true })
}

// WithLimitByQueue makes every failure of a handler count against the queue's delivery limit, even if the
// queue may then drop the message.
//
// You only need this option on RabbitMQ 4.0 or later that was not deployed by Warren, and only if the
// consumer cannot see that the queue has a dead-letter exchange or a delivery limit above 10. That is the
// case if they come from a policy, or if the user lacks the configure permission for the queue. Without the
// option, the consumer retries the messages of such a queue indefinitely. See [Handler].
func WithLimitByQueue() ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.limitByQueue = true })
}

// WithConsumerTag sets the consumer tag. By default, each subscription gets a new tag that consists of the
// connection name and a random UUID.
func WithConsumerTag(tag string) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.tag = tag })
}

// WithExclusive requests exclusive access to a classic queue. While another consumer is using the queue,
// this consumer waits. Quorum queues ignore the exclusive flag (observed on RabbitMQ 4.3). Declare them
// with the argument "x-single-active-consumer" instead, so that only one of their consumers is active.
func WithExclusive() ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.exclusive = true })
}

// WithConsumerPriority sets the consumer's priority. A consumer receives messages only while all consumers
// with a higher priority have reached their prefetch limit. The default is 0.
func WithConsumerPriority(priority int) ConsumerOption {
	return WithConsumerArgument("x-priority", priority)
}

// WithConsumerArgument sets an argument for basic.consume. The value can have any type that is allowed in
// [Message.Headers].
func WithConsumerArgument(name string, value any) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.arguments[name] = value })
}

// WithStreamOffset consumes a stream, starting at the given position. The position can be "first", "last",
// "next", a numeric offset of any integer type, a time.Time, or an interval such as "1h".
//
// Every consumer of a stream needs this option, because a consumer cannot detect through AMQP that a queue
// is a stream. Without it, the consumer skips messages that are published while it is disconnected, and
// messages whose handler fails.
//
// After a reconnect, the consumer resumes at the oldest message that it has not finished handling. If it
// has not received any message yet, it resumes from the time of its first subscription, and may also
// receive messages that were published shortly before then.
//
// If a node reports that the stream no longer exists, the consumer starts over, so that it misses no message
// of the next stream with that name. It returns to the time at which it began to read, or to the first
// message if the position is "first" or numeric. It cannot detect that a stream was deleted and declared
// again between two of its attempts to subscribe, and then skips the messages before its old offset.
//
// A stream cannot requeue messages. If a handler fails, the same worker retries the message, with the
// delays set by [WithRetryBackoff], before it handles any other message.
func WithStreamOffset(from any) ConsumerOption {
	return WithConsumerArgument(streamOffsetKey, from)
}

// HandleHook observes the messages that a consumer handles, for metrics and tracing. It is called before
// the [Handler], on the same goroutine. It returns the context to pass to the Handler, and a function that
// is called with the Handler's result.
type HandleHook func(ctx context.Context, d Delivery) (handlerCtx context.Context, done func(err error))

// WithHandleHook registers a hook that is called for every handled message. It is not called for messages
// that are dropped as duplicates. If the option is passed more than once, only the last hook is used.
func WithHandleHook(h HandleHook) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.handleHook = h })
}
