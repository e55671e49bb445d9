package messages

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"warren/internal/rabbitmq"
	"warren/topology"
)

// receiptPrefix starts the names of the global parameters that contain receipts. Like the other records of
// Warren's tasks, they are not part of the definitions.
const receiptPrefix = topology.TaskParameterPrefix + "receipt."

// Receipt records which messages of an unchanging source, such as an archive, have been added to a queue. A
// transfer with a receipt skips those messages, so it can be repeated or resumed without adding them twice.
//
// The receipt is stored in the cluster. The node updates it as soon as a batch is confirmed, even if the
// command has been killed by then.
type Receipt struct {
	name   string
	record receiptRecord
}

// receiptRecord is the stored form of a receipt.
type receiptRecord struct {
	Format topology.FormatV1 `json:"format"`
	// Done contains the positions of the messages that have been added to a queue.
	Done positions `json:"done"`
	// Queues lists the queues that have received messages, by name. Besides the destination, these are the
	// dead-letter targets of the messages that had expired.
	Queues map[string]addition `json:"queues"`
	// At is the time of the last batch on the node's clock, in Unix milliseconds. The node sets it.
	At int64 `json:"at"`
}

// addition describes the messages that one queue has received.
type addition struct {
	Added int `json:"added"`
	// Incarnation is the queue's incarnation at the time. ConsumedBefore is what queueHistory.Consumed will be
	// once the messages that were ahead of them have been consumed.
	Incarnation    int64 `json:"incarnation"`
	ConsumedBefore int   `json:"consumedBefore"`
	// LongestTTL is in milliseconds. It only applies if no message is Permanent.
	LongestTTL int64 `json:"longestTTL"`
	Permanent  bool  `json:"permanent"`
}

// queueHistory is what RabbitMQ knows about the past of a queue.
type queueHistory struct {
	// Incarnation changes when the queue is deleted and declared again. It can also change when the queue
	// restarts or gets another replica.
	Incarnation int64
	// Consumed counts the messages that consumers have acknowledged since their nodes started. It is always 0
	// before RabbitMQ 4.0.
	Consumed int
	// Now is the node's time in Unix milliseconds.
	Now int64
}

// NewReceipt returns an empty receipt for adding the messages of a source to a queue. The first batch
// replaces any stored receipt. source identifies the content of the source.
func NewReceipt(source string, queue rabbitmq.QueueName) *Receipt {
	digest := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", source, queue.VHost, queue.Name))
	return &Receipt{name: fmt.Sprintf("%s%x", receiptPrefix, digest[:12])}
}

// OpenReceipt is like [NewReceipt], but continues the receipt of an earlier run, unless the messages of that
// run have been purged or deleted since.
func (b *Broker) OpenReceipt(ctx context.Context, source string, queue rabbitmq.QueueName) (*Receipt, error) {
	receipt := NewReceipt(source, queue)
	var response struct{ Record receiptRecord }
	fields := request{"name": receipt.name, "prefix": receiptPrefix}
	if _, err := b.call(ctx, "receipt", fields, nil, &response); err != nil {
		return nil, fmt.Errorf("looking for an earlier run on %s: %w", describeName(queue), err)
	}
	additions := response.Record.Queues
	// The dead-letter targets only decide if all messages went there.
	if own, found := additions[queue.Name]; found && own.Added > 0 {
		additions = map[string]addition{queue.Name: own}
	}
	for name, added := range additions {
		lost, err := b.hasLost(ctx, rabbitmq.QueueName{VHost: queue.VHost, Name: name}, added, response.Record.At)
		if err != nil {
			return nil, err
		}
		if lost {
			return receipt, nil
		}
	}
	receipt.record = response.Record
	return receipt, nil
}

// Handled returns the number of messages that have been handled so far.
func (r *Receipt) Handled() int { return r.record.Done.count() }

// Remaining returns how many of a source's messages have not been handled yet, and an estimate of their size.
func (r *Receipt) Remaining(count int, bytes int64) (int, int64) {
	remaining := max(0, count-r.Handled())
	if remaining == count {
		return count, bytes
	}
	return remaining, bytes / int64(count) * int64(remaining)
}

// hasLost reports whether a queue has lost the messages that it had received by the given time.
func (b *Broker) hasLost(
	ctx context.Context, name rabbitmq.QueueName, added addition, at int64,
) (bool, error) {
	q, err := b.Describe(ctx, name)
	if errors.Is(err, ErrNoQueue) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	head, err := b.peek(ctx, q)
	if err != nil {
		return false, err
	}
	history, err := b.history(ctx, name)
	if err != nil {
		return false, err
	}
	return added.isLost(at, q, head, history), nil
}

// isLost decides whether messages have been purged or deleted. RabbitMQ does not record a purge, so they
// count as lost if they are not in the queue any more, and have neither been consumed nor expired. head
// contains the first ready messages of q.
func (a addition) isLost(at int64, q Queue, head []Message, history queueHistory) bool {
	isSameQueue := history.Incarnation == a.Incarnation
	if q.Type == topology.StreamQueue {
		return !isSameQueue // A stream cannot be purged.
	}
	// A purge removes all ready messages, so one that is old enough proves that there was none.
	isOld := func(m Message) bool { return !m.Arrived.IsZero() && m.Arrived.UnixMilli() <= at }
	if slices.ContainsFunc(head, isOld) {
		return false
	}
	if !isSameQueue {
		return true
	}
	unaccounted := a.Added - q.Unacknowledged - max(0, history.Consumed-a.ConsumedBefore)
	// A single active consumer hides the messages, and RabbitMQ before 3.13 does not record their age.
	if len(head) == 0 || head[0].Arrived.IsZero() {
		unaccounted -= q.Ready
	}
	haveExpired := !a.Permanent && history.Now > at+a.LongestTTL
	return unaccounted > 0 && !haveExpired
}

// peek returns the first few ready messages of a queue, and leaves them there. It reads more than one,
// because newer messages can be ahead if they have a higher priority.
func (b *Broker) peek(ctx context.Context, q Queue) ([]Message, error) {
	const maxPeeked = 32
	if q.Ready == 0 || q.Type == topology.StreamQueue {
		return nil, nil
	}
	averageSize := max(1, int(q.Bytes)/q.Messages())
	count := max(1, min(q.Ready, maxPeeked, maxBatchBytes/averageSize))
	var response struct{ Messages []messageFields }
	fields := request{"queue": q.QueueName, "count": count, "details": false}
	if _, err := b.call(ctx, "take", fields, nil, &response); err != nil {
		return nil, fmt.Errorf("looking at the first messages of %s: %w", q, err)
	}
	if _, err := b.call(ctx, "finish", nil, nil, nil); err != nil {
		return nil, fmt.Errorf("requeuing the first messages of %s: %w", q, err)
	}
	var head []Message
	for _, fields := range response.Messages {
		head = append(head, fields.toMessage(nil))
	}
	return head, nil
}

func (b *Broker) history(ctx context.Context, name rabbitmq.QueueName) (history queueHistory, err error) {
	if _, err := b.call(ctx, "history", request{"queue": name}, nil, &history); err != nil {
		return history, fmt.Errorf("querying %s: %w", describeName(name), err)
	}
	return history, nil
}

// addTargets notes the state of the queues that are about to receive their first messages.
func (r *Receipt) addTargets(ctx context.Context, b *Broker, batch []*batchItem) error {
	for _, item := range batch {
		for _, name := range item.targets {
			if _, known := r.record.Queues[name.Name]; known {
				continue
			}
			history, err := b.history(ctx, name)
			if err != nil {
				return err
			}
			q, err := b.Describe(ctx, name)
			if err != nil {
				return err
			}
			if r.record.Queues == nil {
				r.record.Queues = map[string]addition{}
			}
			r.record.Queues[name.Name] = addition{
				Incarnation: history.Incarnation, ConsumedBefore: history.Consumed + q.Messages(),
			}
		}
	}
	return nil
}

// after returns the record with those messages of a batch that their targets have confirmed. A discarded
// message is not listed, because its dead-letter route may have been repaired by the next run.
func (r receiptRecord) after(batch []*batchItem, queues queueSet) receiptRecord {
	r.Done, r.Queues = slices.Clone(r.Done), maps.Clone(r.Queues)
	for _, item := range batch {
		if len(item.targets) == 0 || item.unconfirmed {
			continue
		}
		r.Done = r.Done.with(item.position)
		for _, name := range item.targets {
			a := r.Queues[name.Name]
			a.Added++
			// Any time of arrival will do, because only the distance to the deadline matters.
			arriving := Message{Arrived: time.UnixMilli(1)}
			if item.action != expire { // Dead-lettering removes the message's own TTL.
				arriving.TTL = item.TTL
			}
			if deadline, expires := queues[name].Deadline(arriving); expires {
				a.LongestTTL = max(a.LongestTTL, deadline.Sub(arriving.Arrived).Milliseconds())
			} else {
				a.Permanent = true
			}
			r.Queues[name.Name] = a
		}
	}
	return r
}

// storeRequest returns the fields that make the node store a record as the receipt.
func (r *Receipt) storeRequest(record receiptRecord) request {
	return request{"name": r.name, "record": record}
}

// positions is a set of positions, as sorted ranges that include their first element but not their second.
type positions [][2]int

// search returns the index of the first range that ends after a position.
func (p positions) search(position int) int {
	i, _ := slices.BinarySearchFunc(p, position+1, func(r [2]int, end int) int { return r[1] - end })
	return i
}

func (p positions) contains(position int) bool {
	i := p.search(position)
	return i < len(p) && p[i][0] <= position
}

// with adds a position. Like append, it may modify p.
func (p positions) with(position int) positions {
	if p.contains(position) {
		return p
	}
	i := p.search(position)
	if i > 0 && p[i-1][1] == position {
		p[i-1][1]++
		return p
	}
	return slices.Insert(p, i, [2]int{position, position + 1})
}

func (p positions) count() (n int) {
	for _, r := range p {
		n += r[1] - r[0]
	}
	return n
}
