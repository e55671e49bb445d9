package deadletters

import (
	"context"
	"errors"
	"regexp"

	"warren/internal/rabbitmq"
	"warren/operate/messages"
)

// kind says how a message has got into its queue. Applications also use dead-lettering to retry and to delay
// messages, so an x-death header does not prove that a message has failed for good.
type kind int

const (
	// published means that the message has never been dead-lettered.
	published kind = iota
	// retrying means that the message is back in its work queue.
	retrying
	// waiting means that the message is in a delay queue, from which it will return to its work queue.
	waiting
	// expired means that the message has expired in another queue, which may or may not be a delay queue.
	expired
	// failed means that another queue has given up on the message.
	failed
)

// These are the reasons for which a message is not a dead letter.
const (
	neverDeadLettered = "they were never dead-lettered"
	beingRetried      = "they are being retried"
	maybeDelayed      = "they expired in what may be a delay queue. If they are dead letters, select them " +
		"with --queue and --reason expired"
	republished = "a client published them, so their x-death header proves nothing"
)

// classifier tells the dead letters in one queue from its other messages.
type classifier struct {
	queue  messages.Queue
	routes routes
	// named is true if the user has named the queue.
	named bool

	// The other fields describe the messages at the head of the queue.

	// counts contains the number of messages of each kind.
	counts map[kind]int
	// hasFailures is true if RabbitMQ itself has dead-lettered one of the failed messages.
	hasFailures bool
	// isConsumed tells for each queue in which messages have expired whether it has consumers, which a delay
	// queue never has.
	isConsumed map[string]bool
}

func (c *classifier) kindOf(m messages.Message) kind {
	if m.Death == nil {
		return published
	}
	if m.Death.Queue == c.queue.Name || m.Header(firstDeathQueueHeader) == c.queue.Name {
		return retrying
	}
	// In a loop of queues with a TTL, messages go round by themselves. Without one, the loop is only a way to
	// resend dead letters by hand.
	hasExpired := m.Death.Reason == "expired"
	isInLoop := func() bool { return c.routes.leadsTo(c.queue, m.RoutingKeys, m.Death.Queue) }
	switch {
	case hasExpired && isInLoop():
		return retrying
	case hasExpired:
		return expired
	case c.queue.MessageTTL != nil && isInLoop():
		return waiting
	}
	return failed
}

// deadLetterName matches the names that say that a queue is meant for dead letters.
var deadLetterName = regexp.MustCompile(`(?i)dead.?letter|(^|[^a-z])(dl[qx]([^a-z]|$)|dead$)`)

// isDeadLetterQueueFor reports whether the messages that have expired in a source queue are dead letters. A
// work queue behind a delay queue has the same settings as a dead-letter queue behind a work queue with a
// TTL, so this needs further evidence.
func (c *classifier) isDeadLetterQueueFor(source string) bool {
	if c.isConsumed[source] {
		return true
	}
	return c.counts[published] == 0 && (c.named || c.hasFailures || deadLetterName.MatchString(c.queue.Name))
}

// objection returns the reason why a message is not a dead letter, or "" if it is one.
func (c *classifier) objection(m messages.Message, s Selection) string {
	switch c.kindOf(m) {
	case published:
		return neverDeadLettered
	case retrying, waiting:
		return beingRetried
	case expired:
		isStated := c.named && s.Reason == m.Death.Reason
		if !isStated && !c.isDeadLetterQueueFor(m.Death.Queue) {
			return maybeDelayed
		}
	case failed:
	}
	return ""
}

// hasDeadLetters reports whether there are dead letters at the head of the queue.
func (c *classifier) hasDeadLetters() bool {
	for source := range c.isConsumed {
		if c.isDeadLetterQueueFor(source) {
			return true
		}
	}
	return c.counts[failed] > 0
}

// add takes note of a message at the head of the queue.
func (c *classifier) add(m messages.Message) {
	k := c.kindOf(m)
	c.counts[k]++
	if k == failed && !m.Death.Republished {
		c.hasFailures = true
	}
	if k == expired {
		c.isConsumed[m.Death.Queue] = false // examine looks this up afterwards.
	}
}

// The head of a queue ends after this many messages, or bytes.
const (
	headMessages = 1000
	headBytes    = 16 << 20
)

// examine reads the head of the queue, and returns a classifier for its messages.
func (q Queue) examine(ctx context.Context) (*classifier, error) {
	if q.examined != nil {
		return q.examined, nil
	}
	queue, err := q.describe(ctx)
	if err != nil {
		return nil, err
	}
	c := &classifier{queue: queue, named: q.named, counts: map[kind]int{}, isConsumed: map[string]bool{}}
	if queue.DeadLetterExchange != nil {
		c.routes, err = q.readRoutes()
		if err != nil {
			return nil, err
		}
	}
	if queue.Ready == 0 {
		return c, nil
	}
	count, bytes := 0, 0
	err = messages.Scan(ctx, q.Broker, q.Name, q.Progress, func(m messages.Message) bool {
		c.add(m)
		count++
		bytes += m.Size
		return count < headMessages && bytes < headBytes
	})
	if err != nil {
		return nil, err
	}
	for name := range c.isConsumed {
		source, err := q.Broker.Describe(ctx, rabbitmq.QueueName{VHost: q.Name.VHost, Name: name})
		if err != nil && !errors.Is(err, messages.ErrNoQueue) {
			q.Progress.Printf("Could not find out whether %q is a delay queue: %v.", name, err)
		}
		c.isConsumed[name] = source.Consumers > 0
	}
	return c, context.Cause(ctx)
}
