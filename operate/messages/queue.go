package messages

import (
	"fmt"
	"time"

	"warren/internal/english"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// Queue is a snapshot of a queue's message counts and effective settings. The settings combine the queue's
// arguments, its policy and its operator policy. A setting is nil if it is not set.
type Queue struct {
	rabbitmq.QueueName
	// Type is "classic", "quorum", "stream" or, for the special queues of plugins, "other".
	Type                           string
	Durable, AutoDelete, Exclusive bool

	// Ready counts the messages that can be delivered now. For a stream, it counts the offsets, that is, the
	// positions in the stream's log.
	Ready int
	// Unacknowledged counts all other messages, which are held by consumers, waiting for a delayed retry or for
	// their delivery time, or being dead-lettered with the at-least-once strategy.
	Unacknowledged int
	// Scheduled counts those of them that wait for their delivery time, unless they could be mistaken for
	// retries. Schedules is true if the queue holds such messages back, as quorum queues do since RabbitMQ 4.4.
	Scheduled int
	Schedules bool
	// Bytes is the size of all messages.
	Bytes     int64
	Consumers int

	// MaxLength and MaxBytes are the length limits. For a stream, MaxBytes is the retention limit.
	MaxLength, MaxBytes *int64
	// Overflow is the behavior of a full queue: "drop-head", "reject-publish" or "reject-publish-dlx".
	Overflow string
	// DeliveryLimit is the delivery limit of a quorum queue, which may be RabbitMQ's default.
	DeliveryLimit *int64
	// MessageTTL is how long messages stay in the queue, and Expires is how long the queue can be unused before
	// RabbitMQ deletes it.
	MessageTTL, Expires *time.Duration
	// DeadLetterExchange is nil if the queue has no dead-letter exchange. It points to an empty string if the
	// queue dead-letters to the default exchange.
	DeadLetterExchange, DeadLetterRoutingKey *string
	// DeadLettersAtLeastOnce is true if a quorum queue keeps each dead-lettered message until its destination
	// confirms it.
	DeadLettersAtLeastOnce bool
	// DelayedRetry describes how a quorum queue delays requeued messages. It is empty if there is no delay.
	DelayedRetry string

	// node is the node of a classic queue.
	node string
}

// queueFields is the JSON description of a queue that warren_transfer.erl sends. Its durations are in
// milliseconds, so it shadows the two time.Duration fields of the embedded Queue.
type queueFields struct {
	Queue
	MessageTTL, Expires *int64
	Node                string
}

func (f queueFields) toQueue(name rabbitmq.QueueName) Queue {
	q := f.Queue
	q.QueueName = name
	q.node = f.Node
	q.MessageTTL = durationFromMilliseconds(f.MessageTTL)
	q.Expires = durationFromMilliseconds(f.Expires)
	return q
}

// durationFromMilliseconds converts a number of milliseconds to a duration. It returns nil if count is nil.
func durationFromMilliseconds(count *int64) *time.Duration {
	if count == nil {
		return nil
	}
	return new(time.Duration(*count) * time.Millisecond)
}

// String returns a description such as `queue "orders" in vhost /`.
func (q Queue) String() string { return describeName(q.QueueName) }

func describeName(name rabbitmq.QueueName) string {
	return fmt.Sprintf("queue %q in vhost %s", name.Name, name.VHost)
}

// Messages returns the total number of messages in the queue.
func (q Queue) Messages() int { return q.Ready + q.Unacknowledged }

// CheckCapacity returns an error if adding the given number of messages and bytes would exceed a length
// limit of the queue. The overflow mode does not matter, because the queue would either drop its oldest
// messages or reject the new ones.
func (q Queue) CheckCapacity(messages int, bytes int64) error {
	if messages == 0 {
		return nil
	}
	if q.MaxLength != nil && q.Type != topology.StreamQueue && int64(q.Messages()+messages) > *q.MaxLength {
		return fmt.Errorf("%s is limited to %s (max-length) and contains %d, so %d more do not fit", q,
			english.Plural(int(*q.MaxLength), "message"), q.Messages(), messages)
	}
	if q.MaxBytes != nil && q.Bytes+bytes > *q.MaxBytes {
		return fmt.Errorf("%s is limited to %d bytes (max-length-bytes) and contains %d, so %d more do not fit",
			q, *q.MaxBytes, q.Bytes, bytes)
	}
	return nil
}

// CheckPermanent returns an error if RabbitMQ could delete the queue automatically, together with its
// messages.
func (q Queue) CheckPermanent() error {
	switch {
	case q.Expires != nil:
		return fmt.Errorf("RabbitMQ deletes %s, with its messages, if it has no consumer for %s (x-expires, or "+
			"expires in a policy)", q, *q.Expires)
	case q.AutoDelete || q.Exclusive:
		return fmt.Errorf("RabbitMQ deletes %s, with its messages, when its last client disconnects", q)
	case !q.Durable:
		return fmt.Errorf("%s is not durable, and loses its messages when its node restarts", q)
	}
	return nil
}

// sizeOf returns the number of bytes that a message counts towards max-length-bytes. A classic queue counts
// only the body.
func (q Queue) sizeOf(m Message) int64 {
	if q.Type == topology.ClassicQueue {
		return int64(m.Size)
	}
	return int64(m.Size + m.metadataSize)
}

// Deadline returns the time at which a message expires in the queue, using the shorter of the queue's TTL
// and the message's TTL. A scheduled message does not expire before it is due. Deadline returns false if the
// message does not expire, or if its arrival time is unknown.
func (q Queue) Deadline(m Message) (time.Time, bool) {
	ttl := m.TTL
	if ttl == nil || q.MessageTTL != nil && *q.MessageTTL < *ttl {
		ttl = q.MessageTTL
	}
	if ttl == nil || m.Arrived.IsZero() || q.Type == topology.StreamQueue {
		return time.Time{}, false
	}
	deadline := m.Arrived.Add(*ttl)
	if q.Schedules && m.deliveryTime.After(deadline) {
		return m.deliveryTime, true
	}
	return deadline, true
}
