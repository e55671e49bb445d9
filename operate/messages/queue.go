package messages

import (
	"fmt"
	"time"

	"warren/internal/rabbitmq"
	"warren/topology"
)

// Queue is what a queue contains at one moment, and the settings that its arguments, its policy and its
// operator policy put into effect together. A setting is nil if it is not set.
type Queue struct {
	rabbitmq.QueueName
	// Type is "classic", "quorum", "stream" or, for the special queues of plugins, "other".
	Type                           string
	Durable, AutoDelete, Exclusive bool

	// Ready counts the messages that can be delivered now. For a stream, it counts the offsets.
	Ready int
	// Unacknowledged counts all other messages: those that consumers hold, those that wait for a delayed
	// retry, and those that are being dead-lettered at least once.
	Unacknowledged int
	// Bytes is the size of all messages.
	Bytes     int64
	Consumers int

	// MaxLength and MaxBytes are the length limits. For a stream, MaxBytes is the retention limit.
	MaxLength, MaxBytes *int64
	// Overflow is what the queue does when it is full: "drop-head", "reject-publish" or "reject-publish-dlx".
	Overflow string
	// DeliveryLimit is the limit of a quorum queue, including RabbitMQ's default.
	DeliveryLimit *int64
	// MessageTTL is how long messages stay in the queue, and Expires is how long the queue can be unused before
	// RabbitMQ deletes it.
	MessageTTL, Expires *time.Duration
	// DeadLetterExchange is empty for the default exchange.
	DeadLetterExchange, DeadLetterRoutingKey *string
	// DeadLettersAtLeastOnce says that a quorum queue keeps a dead-lettered message until it is confirmed.
	DeadLettersAtLeastOnce bool
	// DelayedRetry describes how a quorum queue delays returned messages. It is empty if it does not.
	DelayedRetry string
}

// queueFields is a queue as warren_transfer.erl describes it, with durations in milliseconds.
type queueFields struct {
	Queue
	MessageTTL, Expires *int64
}

func (f queueFields) toQueue(name rabbitmq.QueueName) Queue {
	q := f.Queue
	q.QueueName, q.MessageTTL, q.Expires = name, milliseconds(f.MessageTTL), milliseconds(f.Expires)
	return q
}

func milliseconds(count *int64) *time.Duration {
	if count == nil {
		return nil
	}
	return new(time.Duration(*count) * time.Millisecond)
}

// String names the queue, as in `queue "orders" in vhost /`.
func (q Queue) String() string { return describeName(q.QueueName) }

func describeName(name rabbitmq.QueueName) string {
	return fmt.Sprintf("queue %q in vhost %s", name.Name, name.VHost)
}

// Messages counts all messages in the queue.
func (q Queue) Messages() int { return q.Ready + q.Unacknowledged }

// CheckRoom returns an error if adding so many messages and bytes would exceed a length limit of the queue.
// The overflow mode does not matter: the queue would either drop its oldest messages or reject the new ones.
func (q Queue) CheckRoom(messages int, bytes int64) error {
	if messages == 0 {
		return nil
	}
	if q.MaxLength != nil && q.Type != topology.StreamQueue && int64(q.Messages()+messages) > *q.MaxLength {
		return fmt.Errorf("%s is limited to %s (max-length) and contains %d, so %d more do not fit", q,
			topology.Plural(int(*q.MaxLength), "message"), q.Messages(), messages)
	}
	if q.MaxBytes != nil && q.Bytes+bytes > *q.MaxBytes {
		return fmt.Errorf("%s is limited to %d bytes (max-length-bytes) and contains %d, so %d more do not fit",
			q, *q.MaxBytes, q.Bytes, bytes)
	}
	return nil
}

// CheckPermanent returns an error if RabbitMQ could delete the queue by itself, together with its messages.
func (q Queue) CheckPermanent() error {
	switch {
	case q.Expires != nil:
		return fmt.Errorf("RabbitMQ deletes %s, with its messages, if it has no consumer for %s (x-expires, or "+
			"expires in a policy)", q, *q.Expires)
	case q.AutoDelete || q.Exclusive:
		return fmt.Errorf("RabbitMQ deletes %s, with its messages, when its last client leaves", q)
	case !q.Durable:
		return fmt.Errorf("%s is not durable, and loses its messages when its node restarts", q)
	}
	return nil
}

// sizeOf returns how much a message counts towards the queue's limit of bytes. A classic queue counts only
// the body.
func (q Queue) sizeOf(m Message) int64 {
	if q.Type == topology.ClassicQueue {
		return int64(m.Size)
	}
	return int64(m.Size + m.metadataSize)
}

// Deadline returns the time at which a message expires in the queue, by the queue's TTL or by its own. It
// returns false if the message does not expire, or if RabbitMQ has not recorded when it arrived.
func (q Queue) Deadline(m Message) (time.Time, bool) {
	ttl := m.TTL
	if ttl == nil || q.MessageTTL != nil && *q.MessageTTL < *ttl {
		ttl = q.MessageTTL
	}
	if ttl == nil || m.Arrived.IsZero() || q.Type == topology.StreamQueue {
		return time.Time{}, false
	}
	return m.Arrived.Add(*ttl), true
}
