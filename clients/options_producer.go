package clients

import (
	"context"
	"errors"
	"time"
)

// producerConfig contains the settings of a producer.
type producerConfig struct {
	connectionConfig
	window         int // the maximum number of unconfirmed messages
	confirmTimeout time.Duration
	publishTimeout time.Duration
	nackBackoff    backoff     // the delay before a nacked message is republished
	publishHook    PublishHook // may be nil

	// extendPublishTimeout is true unless the application has chosen the publish timeout.
	extendPublishTimeout bool

	locate           Locator       // may be nil
	affinityInterval time.Duration // the time between calls to locate
}

func newProducerConfig(connection connectionConfig, opts []ProducerOption) (producerConfig, error) {
	c := producerConfig{
		connectionConfig:     connection,
		window:               256,
		confirmTimeout:       defaultConfirmTimeout,
		publishTimeout:       30 * time.Second,
		extendPublishTimeout: true,
		nackBackoff:          backoff{base: 20 * time.Millisecond, ceiling: time.Second},
		affinityInterval:     30 * time.Second,
	}
	for _, opt := range opts {
		opt.applyProducer(&c)
	}
	return c, errors.Join(
		c.validate(),
		atLeast("window", c.window, 1),
		atLeast("confirm timeout", c.confirmTimeout, time.Millisecond),
		atLeast("publish timeout", c.publishTimeout, time.Millisecond),
	)
}

// maxUnconfirmed limits the number of messages in flight, which have been sent but not yet confirmed,
// regardless of the window size. The limit exists because the producer reserves buffer space for one
// basic.return per message in flight.
const maxUnconfirmed = 2048

// maxUnconfirmed returns the maximum number of messages in flight.
func (c *producerConfig) maxUnconfirmed() int { return min(c.window, maxUnconfirmed) }

// WithWindow sets the maximum number of unconfirmed messages. When the window is full, publishing blocks.
// This bounds memory use and slows callers down to the speed of the broker. Regardless of the window size,
// at most 2,048 messages are in flight on the connection. The default is 256.
func WithWindow(messages int) ProducerOption {
	return producerOption(func(c *producerConfig) { c.window = messages })
}

// WithConfirmTimeout sets how long the producer waits without receiving any confirm while confirms are
// outstanding. When the timeout expires, the producer closes the connection and tries the next endpoint.
// The default is 2.4 s.
//
// As long as other confirms arrive, an individual confirm can take up to four times the timeout. The timer
// does not run while the connection is blocked or the message is still being written.
//
// The timeout grows if consecutive connections time out. These are counted in rounds of one connection per
// endpoint, but at least three connections. The timeout is twice d after one round, and five times d after
// two rounds. It doubles with every further round, and is at least twice the recent confirm latency.
//
// After a reconnect, the first confirm has a shorter timeout of four times the usual confirm latency, but
// at least 25 ms. If it expires, the message is republished on a new channel, which finds any leader that
// has been elected in the meantime. Each further timeout is 50% longer than the previous one. As a result,
// a broker that takes 2 s to confirm after a failure receives a message at most 13 times, and a broker that
// takes 11 s receives it at most 20 times. Each further failure can add more copies.
func WithConfirmTimeout(d time.Duration) ProducerOption {
	return producerOption(func(c *producerConfig) { c.confirmTimeout = d })
}

// WithPublishTimeout sets how long the producer keeps trying to publish a message, unless the message's
// context has an earlier deadline. The timeout starts when the message is accepted into the window. The
// default is 30 s, plus 20 times the response time of a slow broker that the producer is connecting to. A
// timeout that is set with this option is never extended.
func WithPublishTimeout(d time.Duration) ProducerOption {
	return producerOption(func(c *producerConfig) {
		c.publishTimeout = d
		c.extendPublishTimeout = false
	})
}

// WithAffinity keeps the producer connected to the node that locate returns. Use it for a producer that
// publishes to a single queue, and return the node that hosts the queue's leader, so that messages avoid an
// extra network hop. The management API reports the leader of a quorum queue.
//
// The producer calls locate after the first confirm on a connection, with a delay of about two seconds if the
// connection replaced an earlier one, and then about every 30 s. If it is on a different node, it tries
// to open a second connection to the preferred node, through an endpoint that reports that node's name. If
// there is only one endpoint, such as a load balancer, it tries up to four times. The producer switches to
// the new connection once all messages in flight have been acked or nacked. Until then, or if it cannot reach
// the node, it keeps the old connection.
//
// The node must be reachable through the endpoints, so list either all nodes or a load balancer. The nodes
// must also report their names in the server property "node", as the nodes of a Warren cluster do.
func WithAffinity(locate Locator) ProducerOption {
	return producerOption(func(c *producerConfig) { c.locate = locate })
}

// PublishHook observes the messages that a producer publishes, for metrics and tracing. Publish and
// PublishAsync call it for every message, after setting the defaults and before sending the message. The
// hook can add headers, such as a trace context, but must copy the caller's Headers map before modifying
// it.
//
// If the hook returns a non-nil function, that function is called once with the outcome, as returned by
// [Confirmation.Err]. No locks are held during the call. If the producer did not accept the message, the
// call is made on the caller's goroutine. Otherwise the calls are made one at a time on one of the
// producer's goroutines. A message occupies its slot in the window until the call returns, so a slow hook
// slows down publishing. The hook must not wait for a call to Publish on the same producer.
type PublishHook func(ctx context.Context, m *Message) (done func(err error))

// WithPublishHook registers a hook that is called for every message. If the option is passed more than
// once, only the last hook is used.
func WithPublishHook(h PublishHook) ProducerOption {
	return producerOption(func(c *producerConfig) { c.publishHook = h })
}
