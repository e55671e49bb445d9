package clients

import (
	"context"
	"errors"
	"maps"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// consumerConfig is what the options of a consumer set.
type consumerConfig struct {
	connectionConfig
	prefetch        int
	concurrency     int
	dedupWindow     int
	shutdownTimeout time.Duration
	requireQueue    bool
	probeIdle       time.Duration
	retry           backoff
	retryByQueue    bool
	handleHook      HandleHook // nil for none

	tag       string // empty for one of its own each time
	exclusive bool
	stream    bool // the queue is a stream: an offset was given
	arguments map[string]any
}

func newConsumerConfig(connection connectionConfig, opts []ConsumerOption) (consumerConfig, error) {
	c := consumerConfig{
		connectionConfig: connection,
		prefetch:         32,
		concurrency:      1,
		shutdownTimeout:  30 * time.Second,
		probeIdle:        time.Second,
		retry:            backoff{base: 100 * time.Millisecond, ceiling: 10 * time.Second},
		arguments:        make(map[string]any),
	}
	for _, opt := range opts {
		opt.applyConsumer(&c)
	}
	_, _, badArguments := normalizeTable(c.arguments)
	from, given := c.arguments[streamOffsetKey]
	if c.stream = given; given && badArguments == nil {
		badArguments = checkOffset(from)
	}
	return c, errors.Join(
		c.validate(),
		atLeast("prefetch", c.prefetch, 1),
		atMost("prefetch", c.prefetch, 65535),
		atLeast("concurrency", c.concurrency, 1),
		atLeast("deduplication window", c.dedupWindow, 0),
		atLeast("shutdown timeout", c.shutdownTimeout, 0),
		atLeast("probe interval", c.probeIdle, 0),
		atLeast("retry backoff", c.retry.base, 0),
		atLeast("retry backoff ceiling", c.retry.ceiling, c.retry.base),
		atMost("length of the consumer tag", len(c.tag), maxShortString),
		badArguments,
	)
}

// table is the arguments of basic.consume, from the given offset on if the queue is a stream.
func (c consumerConfig) table(offset any) amqp.Table {
	if offset == nil {
		table, _, _ := normalizeTable(c.arguments) // has been validated
		return table
	}
	arguments := maps.Clone(c.arguments)
	arguments[streamOffsetKey] = offset
	table, _, _ := normalizeTable(arguments)
	return table
}

// WithPrefetch sets how many unacknowledged messages the broker may have with this consumer. Fewer than the
// number of concurrent handlers leaves some of them idle. Default 32.
//
// If a message takes seconds or longer, set it to the number of handlers. Otherwise messages wait here while
// other consumers are idle, and the broker takes back what waits for 30 minutes (see ErrDeliveryTimeout).
func WithPrefetch(messages int) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.prefetch = messages })
}

// WithConcurrency sets how many handlers may run at once. With 1, the default, messages are handled in the
// order the broker delivers them. No more run than WithPrefetch allows.
func WithConcurrency(handlers int) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.concurrency = handlers })
}

// WithDeduplication remembers the ids of the last messages that were handled and acknowledges another
// delivery of one of them without handling it. Messages without an id are always handled. The memory is this
// consumer's own, so it catches what is redelivered or was published twice to this consumer, while it runs
// and within the window. Choose the window larger than a producer's window plus all consumers' prefetch.
// Default 0: off.
//
// If your handler publishes Delivery.Message again, for example to a queue that sends it back later, clear
// its ID. Otherwise the copy counts as handled.
func WithDeduplication(window int) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.dedupWindow = window })
}

// WithShutdownTimeout sets how long handlers may take to finish after Run's context is done; then their
// contexts are cancelled and Run returns without their acknowledgement. Default 30 s. Run may take some
// seconds longer, for what it has to tell the broker. So set this well below the time after which your
// platform kills a program.
func WithShutdownTimeout(d time.Duration) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.shutdownTimeout = d })
}

// WithRequiredQueue makes Run return ErrQueueNotFound when the queue does not exist, and ErrAccessRefused
// when the user may not read it. A queue whose node is down exists, and is waited for. By default the
// consumer always waits, and asks again over the same connection, ever less often, up to every 5 s.
func WithRequiredQueue() ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.requireQueue = true })
}

// WithProbe sets how long a consumer hears nothing, and has nothing to do, before it asks the queue for a
// sign of life; without one it moves on to the next endpoint. As long as nothing happens it asks half as
// often each time, down to a sixteenth. Each probe costs a quorum queue one entry in its log. Queues with a
// single active consumer cannot be asked. A stream is asked every 10 s whether it has grown. Default 1 s; 0
// turns both off.
//
// When a steady flow of deliveries stops, the first probe begins with a passive declaration. If the node
// can't reach the queue's leader, the consumer waits for the next leader instead of asking the old one.
//
// The consumer also probes before it subscribes to a queue that did not answer its last attempt. A message
// that a probe brings comes on top of the prefetch.
func WithProbe(idle time.Duration) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.probeIdle = idle })
}

// WithRetryBackoff sets how long a message whose handler has failed stays with the consumer before it goes
// back to the queue: a time between a half and all of a bound that starts at base and doubles with every
// failure of the message up to ceiling. Until then it takes one of the places that WithPrefetch gives. A
// quorum queue counts the failures, also those of other consumers; for other queues the consumer remembers
// some. Default 100 ms and 10 s, with which a message takes more than a minute to reach the delivery limit of
// 20 that quorum queues have by default.
func WithRetryBackoff(base, ceiling time.Duration) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.retry = backoff{base: base, ceiling: ceiling} })
}

// WithRetryByQueue leaves the wait before a message is tried again to the queue, and gives it back at once.
// It is for quorum queues with delayed retry (RabbitMQ 4.3; see Queue.DelayedRetry), which keep messages
// waiting without taking anything of the consumer's prefetch. AMQP does not tell whether a queue is one of
// them; a broker tells its version, and with one before 4.3 the wait stays with the consumer, as
// WithRetryBackoff says.
func WithRetryByQueue() ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.retryByQueue = true })
}

// WithConsumerTag sets the tag by which the broker knows the consumer. By default it is the connection's name
// with a random UUID, another one for each subscription.
func WithConsumerTag(tag string) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.tag = tag })
}

// WithExclusive asks to be the only consumer of a classic queue. While another one has it, the consumer
// stands by. Quorum queues ignore it (seen on RabbitMQ 4.3): declare them with the argument
// "x-single-active-consumer" instead, and all their consumers but one stand by.
func WithExclusive() ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.exclusive = true })
}

// WithConsumerPriority sets the consumer's priority; while consumers with a higher one have room in their
// prefetch, the others get no messages. Default 0.
func WithConsumerPriority(priority int) ConsumerOption {
	return WithConsumerArgument("x-priority", priority)
}

// WithConsumerArgument sets an argument of basic.consume. Its value may be of the types that Message.Headers
// take.
func WithConsumerArgument(name string, value any) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.arguments[name] = value })
}

// WithStreamOffset consumes a stream, from the given place on: "first", "last" or "next", an offset (any
// integer), a time.Time, or an interval such as "1h". Every consumer of a stream needs it: AMQP does not tell
// that a queue is a stream, and without it what is published while the connection is lost is passed over, and
// so is a message whose handler fails. After a lost connection the consumer goes on behind the last message
// before which all were handled. If none has come, it goes on from the time of its first subscription, and
// may get some that were published shortly before. A stream keeps its messages and takes none back, so that a
// message whose handler fails is tried again by the same handler, with the pauses of WithRetryBackoff, before
// any other is.
func WithStreamOffset(from any) ConsumerOption {
	return WithConsumerArgument(streamOffsetKey, from)
}

// HandleHook observes the messages that a consumer handles, for metrics and tracing. It is called before the
// Handler, on the same goroutine. It returns the Handler's context, and a function that is called with the
// Handler's result.
type HandleHook func(ctx context.Context, d Delivery) (handling context.Context, done func(err error))

// WithHandleHook has h called for every message that is handled, and not for those that deduplication drops.
// If it is given twice, only the last one counts.
func WithHandleHook(h HandleHook) ConsumerOption {
	return consumerOption(func(c *consumerConfig) { c.handleHook = h })
}
