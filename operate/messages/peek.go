package messages

import (
	"context"
	"errors"
	"fmt"
	"time"

	"warren/internal/rabbitmq"
	"warren/topology"
)

// MaxPeeked is the largest number of messages that [Peek] returns. A node holds them in its memory.
const MaxPeeked = 1000

// Peek returns up to count of the ready messages at the head of a queue, with their details, and leaves them
// in the queue. Unlike [Scan], it is made for a queue that has consumers. It reads no further message, which
// RabbitMQ would then mark as redelivered, and it accepts a low delivery limit if a requeue does not count.
func Peek(ctx context.Context, b *Broker, name rabbitmq.QueueName, count int) ([]Message, error) {
	queue, err := b.Describe(ctx, name)
	if err != nil {
		return nil, err
	}
	if queue.Type == topology.StreamQueue {
		return nil, fmt.Errorf("%s is a stream, which keeps its messages anyway: read it with a consumer", queue)
	}
	peeked := []Message{}
	r := &transferRun{
		lastReport: time.Now(), maxRead: min(count, MaxPeeked), acceptsLowLimit: b.requeuesAreFree(),
		Transfer: Transfer{From: b, Queue: name, To: b, Details: true, Decide: func(m Message) Decision {
			peeked = append(peeked, m)
			return Keep("")
		}},
	}
	err = r.execute(ctx, false)
	if errors.Is(err, errDeliveryLimit) {
		return nil, fmt.Errorf("%s was not touched, because it has a delivery limit, and before RabbitMQ 4.3 "+
			"every look at a message counts as a delivery. Run `rabbitmq-queues peek` on a node instead", queue)
	}
	return peeked, err
}

// requeuesAreFree reports whether it is known that a requeue does not count towards a delivery limit.
func (b *Broker) requeuesAreFree() bool {
	if b.cluster == nil {
		return false
	}
	series, err := topology.ParseSeries(b.cluster.Outputs().RabbitMQSeries)
	return err == nil && !series.DropsReturnedMessages()
}
