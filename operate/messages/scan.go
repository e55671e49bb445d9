package messages

import (
	"context"
	"errors"
	"time"

	"warren/internal/progress"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// Scan calls visit for each ready message in a queue, including its details, until visit returns false. All
// messages stay in the queue. Scan does not reconnect after a failure, so that no message is visited twice.
func Scan(
	ctx context.Context, b *Broker, queue rabbitmq.QueueName, report progress.Func, visit func(Message) bool,
) error {
	return newScan(b, queue, report, visit).execute(ctx, false)
}

const (
	// headMemory is how much of a node's memory [ScanHead] may use, in bytes. RabbitMQ keeps every message that
	// has been read in its memory until the scan ends.
	headMemory = 32 << 20
	// heldMessageMemory is the memory that a node needs for such a message without its body, in bytes.
	heldMessageMemory = 1 << 10
	// maxHeldBody is the size of the largest body that a classic queue also keeps in memory, in bytes.
	maxHeldBody = 12 << 10
)

var errHeadMemory = errors.New("reading more would take too much of RabbitMQ's memory. To stop at the " +
	"first matches, pass --queue and --count. `warren dead-letters resend` and `delete` can reach the others")

// ScanHead is like [Scan], but fails as soon as the messages that it has read take up [headMemory].
func ScanHead(
	ctx context.Context, b *Broker, queue rabbitmq.QueueName, report progress.Func, visit func(Message) bool,
) error {
	var r *transferRun
	var stopErr error
	visited, memory := 0, 0
	r = newScan(b, queue, report, func(m Message) bool {
		memory += heldMessageMemory
		if r.source.Type == topology.ClassicQueue {
			memory += min(m.Size, maxHeldBody)
		}
		if memory > headMemory {
			stopErr = r.stoppedAfter(visited, errHeadMemory)
			return false
		}
		visited++
		return visit(m)
	})
	err := r.execute(ctx, false)
	return errors.Join(stopErr, err)
}

func newScan(
	b *Broker, queue rabbitmq.QueueName, report progress.Func, visit func(Message) bool,
) *transferRun {
	more := true
	return &transferRun{lastReport: time.Now(), Transfer: Transfer{
		From: b, Queue: queue, To: b, Details: true, Progress: report,
		Done: func() bool { return !more },
		Decide: func(m Message) Decision {
			if more {
				more = visit(m)
			}
			return Keep("")
		},
	}}
}
