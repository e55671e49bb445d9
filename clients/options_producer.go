package clients

import (
	"context"
	"errors"
	"time"
)

// producerConfig is what the options of a producer set.
type producerConfig struct {
	connectionConfig
	window         int
	confirmTimeout time.Duration
	publishTimeout time.Duration
	nackBackoff    backoff
	publishHook    PublishHook // nil for none

	locate           Locator       // nil for none
	affinityInterval time.Duration // how often locate is asked
}

func newProducerConfig(connection connectionConfig, opts []ProducerOption) (producerConfig, error) {
	c := producerConfig{
		connectionConfig: connection,
		window:           256,
		confirmTimeout:   defaultConfirmTimeout,
		publishTimeout:   30 * time.Second,
		nackBackoff:      backoff{base: 20 * time.Millisecond, ceiling: time.Second},
		affinityInterval: 30 * time.Second,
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

// maxUnconfirmed is how many messages are on their way at most, however large the window: for each there is
// room for a return.
const maxUnconfirmed = 2048

// maxUnconfirmed is how many messages may be on their way.
func (c *producerConfig) maxUnconfirmed() int { return min(c.window, maxUnconfirmed) }

// WithWindow sets how many messages may be unconfirmed at once. Publishing more waits; this is what keeps
// memory bounded and slows a caller down to the broker's pace. At most 2,048 of them are written and not
// answered. Default 256.
func WithWindow(messages int) ProducerOption {
	return producerOption(func(c *producerConfig) { c.window = messages })
}

// WithConfirmTimeout sets how long the broker may owe confirms without sending any. Then the producer gives
// the connection up and tries the next endpoint. While other confirms arrive, a single one may be owed four
// times as long. The time does not run while the connection is blocked, or for a message that is still being
// written. It doubles after three connections in a row without a confirm in time, or after as many as there
// are endpoints, and grows to five times the value after as many more. Default 2.4 s.
//
// After a reconnect, the first confirm gets less time: four times as long as confirms usually take, and at
// least 25 ms. Then the message is sent again over another channel, which finds a leader that was elected in
// the meantime. Each further wait is half as long again as the one before. So a broker that takes 2 s to
// confirm after a failure gets a message 13 times at most, and one that takes 11 s 20 times.
func WithConfirmTimeout(d time.Duration) ProducerOption {
	return producerOption(func(c *producerConfig) { c.confirmTimeout = d })
}

// WithPublishTimeout sets how long a message is tried when its context has no earlier deadline. The time
// begins when the message has a place in the window. Default 30 s.
func WithPublishTimeout(d time.Duration) ProducerOption {
	return producerOption(func(c *producerConfig) { c.publishTimeout = d })
}

// WithAffinity keeps the producer connected to the node that locate names. It is for a producer that
// publishes to one queue only, and that node is the one that leads the queue. Then no message takes an extra
// hop. The management API tells the leader of a quorum queue.
//
// The producer asks after the first confirm of a connection, two seconds later if that has replaced another
// one, and then every half minute. If the connection leads to another node, it looks for one to the right
// node: through the endpoint that last led there, then through each of the others once, or up to four times
// through a single load balancer. It moves there when everything published before is answered. Until then,
// and if there is no such connection, it keeps the old one.
//
// Some endpoint must lead to the node: all nodes, or a load balancer. And the nodes must tell clients their
// names. Warren's do, by the server property "node".
func WithAffinity(locate Locator) ProducerOption {
	return producerOption(func(c *producerConfig) { c.locate = locate })
}

// PublishHook observes the messages of a producer, for metrics and tracing. Publish and PublishAsync call it
// for every message before it is sent, with the defaults filled in. It may add headers, such as a trace
// context. It must copy a map that the caller gave before it changes it.
//
// The function that it returns, unless that is nil, is called once with the outcome, as Confirmation.Err has
// it. No lock is held then. The call is on the caller's goroutine if the message was not taken. Otherwise it
// is on one of the producer's goroutines, one call at a time. A message keeps its place in the window until
// then, so a slow hook slows down publishing. The hook must not wait for a Publish of the same producer.
type PublishHook func(ctx context.Context, m *Message) (done func(err error))

// WithPublishHook has h called for every message. If it is given twice, only the last one counts.
func WithPublishHook(h PublishHook) ProducerOption {
	return producerOption(func(c *producerConfig) { c.publishHook = h })
}
