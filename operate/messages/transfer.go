package messages

import (
	"context"
	"errors"
	"fmt"
	"time"

	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/topology"
)

const (
	// A batch has at most maxBatch messages, and about maxBatchBytes judging by the messages seen so far.
	maxBatch      = 1000
	maxBatchBytes = 16 << 20
	// stallTimeout is how long one batch is attempted again before a transfer gives up.
	stallTimeout = 3 * time.Minute
	// returnTimeout is how long a transfer waits for the messages that it held when its node failed. By default,
	// a quorum queue takes them back after a minute.
	returnTimeout = 90 * time.Second
	// maxRestarts is how often a transfer starts again at the head of the queue without removing a message.
	maxRestarts = 3
	// progressInterval is the time between two reports of progress.
	progressInterval = 3 * time.Second
)

// Transfer goes once through the messages that are ready in a queue, and does with each message what a
// function decides. It does not get to messages that arrive meanwhile.
type Transfer struct {
	// From and Queue are the source. To is the broker of the destinations, and can be the same as From.
	From  *Broker
	Queue rabbitmq.QueueName
	To    *Broker
	// Decide is called for each message. After a node has failed, it can be called again for the same message.
	Decide func(Message) Decision

	// Details requests the properties, the body and the last death of each message.
	Details bool
	// Drains says that Decide keeps no message. The transfer then stops as soon as a destination does not accept
	// a message, and is allowed on a queue whose delivery limit can't be raised.
	Drains bool
	// Limit is the largest number of messages that leave the source. Zero means that there is no limit.
	Limit int
	// Done, if it is set, is called after each batch, and ends the transfer by returning true.
	Done func() bool
	// BeforeRemove, if it is set, receives the messages that are about to be deleted. Its error ends the
	// transfer, and the messages stay.
	BeforeRemove func([]Message) error
	// Progress, if it is set, receives a sentence every few seconds, and when the transfer has to wait.
	Progress func(string)
}

// Result counts what a transfer has done.
type Result struct {
	Moved int `json:"moved"`
	// DeadLettered counts the messages that had expired and were dead-lettered. DeadLetteredTo counts them by
	// the queues that received them, which can be several for one message.
	DeadLettered   int            `json:"deadLettered,omitempty"`
	DeadLetteredTo map[string]int `json:"deadLetteredTo,omitempty"`
	// Discarded counts the messages that had expired and had nowhere to be dead-lettered to.
	Discarded int `json:"discarded,omitempty"`
	// Removed counts the messages that were deleted on request.
	Removed int `json:"removed,omitempty"`
	// Kept counts the messages that stay in the source, by the reason.
	Kept map[string]int `json:"kept,omitempty"`
}

// left counts the messages that have left the source.
func (r Result) left() int { return r.Moved + r.DeadLettered + r.Discarded + r.Removed }

// Run runs the transfer. It reconnects when a node fails, and gives up after three minutes without progress.
// The result is valid even if there is an error. Messages that a destination did not accept are not an error:
// the caller finds them in [Result.Kept].
func (t Transfer) Run(ctx context.Context) (Result, error) {
	r := &run{Transfer: t, reported: time.Now()}
	r.result = Result{DeadLetteredTo: map[string]int{}, Kept: map[string]int{}}
	err := r.all(ctx, true)
	return r.result, err
}

// Scan calls a function for the messages that are ready in a queue, with their details, until it returns
// false. All messages stay in the queue. Scan fails if it loses its connection, so that no message is seen
// twice.
func Scan(
	ctx context.Context, b *Broker, queue rabbitmq.QueueName, progress func(string), see func(Message) bool,
) error {
	more := true
	r := &run{reported: time.Now(), Transfer: Transfer{
		From: b, Queue: queue, To: b, Details: true, Progress: progress,
		Done: func() bool { return !more },
		Decide: func(m Message) Decision {
			more = more && see(m)
			return Keep("")
		},
	}}
	return r.all(ctx, false)
}

// run is a transfer in progress.
type run struct {
	Transfer
	result Result
	// source is the source as it was before the first message was taken.
	source Queue
	// session is the connection that holds the taken messages. It is nil before the first batch.
	session *session
	// total is the number of messages that this pass goes through, and taken is how many it has taken.
	total, taken int
	// batchSize is the size of the next batch.
	batchSize int
	// pending are messages that were taken, and for which no decision has been carried out yet.
	pending []Message
	// lost is the last time at which a connection was lost while it held messages.
	lost time.Time
	// restarts counts the lost connections since the number of messages that have left was leftAtRestart.
	restarts, leftAtRestart int
	reported                time.Time
	finished                bool
}

// all runs the transfer from the first batch to the last. If retry is false, the first error ends it.
func (r *run) all(ctx context.Context, retry bool) (err error) {
	if r.source, err = r.From.Describe(ctx, r.Queue); err != nil {
		return err
	}
	restoreLimit, err := r.From.raiseDeliveryLimit(ctx, r.source)
	if err != nil && (!r.Drains || !errors.Is(err, errDeliveryLimit)) {
		return err
	}
	for err = nil; err == nil && !r.finished; {
		if retry {
			err = wait.Within(ctx, stallTimeout, time.Second, "the messages of "+r.source.String(), r.attempt)
		} else {
			err = r.step(ctx)
		}
	}
	if r.session != nil && r.session != r.From.session {
		return err // The messages come back later, so the delivery limit has to stay high.
	}
	if finishErr := r.finish(context.WithoutCancel(ctx)); finishErr != nil {
		return errors.Join(err, finishErr)
	}
	return errors.Join(err, restoreLimit())
}

// attempt runs one step, and reports at once why it has to be repeated.
func (r *run) attempt(ctx context.Context) error {
	err := r.step(ctx)
	// A new connection would read a stream from its beginning again.
	lostPosition := err != nil && r.source.Type == topology.StreamQueue && r.session != r.From.session
	if lostPosition || errors.Is(err, ErrNoQueue) {
		return wait.Abort(err)
	}
	if err != nil && ctx.Err() == nil {
		r.report("Waiting: %v.", err)
	}
	return err
}

// step takes one batch, and carries out the decisions about its messages.
func (r *run) step(ctx context.Context) error {
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if r.session == nil || r.session != r.From.session {
		if err := r.beginPass(ctx); err != nil {
			return err
		}
	}
	if len(r.pending) == 0 {
		if err := r.take(ctx); err != nil {
			return err
		}
	}
	if len(r.pending) == 0 {
		r.finished = true
		return nil
	}
	if err := r.carryOut(ctx); err != nil {
		return err
	}
	r.finished = r.Limit > 0 && r.result.left() >= r.Limit ||
		r.Drains && len(r.result.Kept) > 0 ||
		r.Done != nil && r.Done()
	r.report("Read %d of %s.", r.taken, topology.Plural(r.total, "message"))
	return nil
}

// beginPass starts at the head of the queue: for the first time, or again on a new connection.
func (r *run) beginPass(ctx context.Context) error {
	if r.session != nil {
		if r.result.left() > r.leftAtRestart {
			r.restarts, r.leftAtRestart = 0, r.result.left()
		}
		r.restarts++
		if r.restarts > maxRestarts {
			return wait.Abort(errors.New("the transfer keeps failing at the same place. Run `warren doctor`"))
		}
		r.session, r.pending, r.lost = nil, nil, time.Now()
	}
	now, err := r.From.Describe(ctx, r.Queue)
	if err != nil {
		return err
	}
	// If the queue has other consumers, the additional unacknowledged messages can be theirs.
	if now.Unacknowledged > r.source.Unacknowledged && time.Since(r.lost) < returnTimeout {
		return errors.New("the messages of a lost connection are not back in the queue yet")
	}
	r.session, r.total, r.taken, r.batchSize = r.From.session, now.Ready, 0, 1
	clear(r.result.Kept)
	return nil
}

// take takes the next batch. It leaves no message pending if the pass is complete.
func (r *run) take(ctx context.Context) error {
	count := min(r.batchSize, r.total-r.taken)
	if count <= 0 {
		return nil
	}
	// The messages that are kept take up memory in their queue until the transfer ends.
	if held := r.taken - r.result.left(); held > maxBatch {
		if err := r.From.checkAlarms(ctx, "memory"); errors.Is(err, ErrAlarm) {
			return wait.Abort(fmt.Errorf("stopped after reading %d messages, to free their memory: %w", r.taken, err))
		} else if err != nil {
			return err
		}
	}
	var response struct{ Messages []messageFields }
	fields := request{"queue": r.Queue, "count": count, "details": r.Details}
	blobs, err := r.From.call(ctx, "take", fields, nil, &response)
	if err != nil {
		return err
	}
	if len(response.Messages) == 0 {
		return r.checkExhausted(ctx)
	}
	blobsPerMessage := 1
	if r.Details {
		blobsPerMessage = 2
	}
	if len(blobs) != blobsPerMessage*len(response.Messages) {
		return errors.Join(errors.New("the node has sent an incomplete batch"), r.From.Close())
	}
	largest := max(1, int(r.source.Bytes)/max(1, r.source.Messages()))
	for i, fields := range response.Messages {
		m := fields.toMessage(blobs[i*blobsPerMessage])
		if r.Details {
			m.Body = blobs[i*blobsPerMessage+1]
		}
		r.pending = append(r.pending, m)
		largest = max(largest, m.Size)
	}
	r.taken += len(r.pending)
	r.batchSize = max(1, min(8*r.batchSize, maxBatch, maxBatchBytes/largest))
	return nil
}

// checkExhausted asks a queue that has delivered nothing whether it has any messages left. Silence alone does
// not mean that it is empty. The remaining offsets of a stream are entries that are not messages.
func (r *run) checkExhausted(ctx context.Context) error {
	now, err := r.From.Describe(ctx, r.Queue)
	if err != nil {
		return err
	}
	if now.Ready > 0 && now.Type != topology.StreamQueue {
		return fmt.Errorf("%s has messages but delivers none, as it does while another client is its single "+
			"active consumer", now)
	}
	return nil
}

// finish returns the messages that were kept, and waits until the source has applied all acknowledgements.
func (r *run) finish(ctx context.Context) error {
	if r.To != r.From && r.To.session != nil {
		_, _ = r.To.call(ctx, "finish", nil, nil, nil) // If it fails, the connection is closed, which does as well.
	}
	if r.session == nil {
		return nil
	}
	if _, err := r.From.call(ctx, "finish", nil, nil, nil); err != nil {
		return fmt.Errorf("return the remaining messages to %s: %w", r.source, err)
	}
	return nil
}

func (r *run) report(format string, args ...any) {
	if r.Progress != nil && time.Since(r.reported) >= progressInterval {
		r.Progress(fmt.Sprintf(format, args...))
		r.reported = time.Now()
	}
}
