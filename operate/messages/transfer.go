package messages

import (
	"context"
	"errors"
	"fmt"
	"time"

	"warren/internal/english"
	"warren/internal/progress"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/topology"
)

const (
	// A batch contains at most maxBatch messages. Its size is also limited to about maxBatchBytes, estimated
	// from the sizes of earlier messages.
	maxBatch      = 1000
	maxBatchBytes = 4 << 20
	// stallTimeout is how long a batch is retried before the transfer fails.
	stallTimeout = 3 * time.Minute
	// requeueTimeout is how long a transfer waits for its unacknowledged messages to be requeued after a node
	// has failed. By default, a quorum queue requeues them after a minute.
	requeueTimeout = 90 * time.Second
	// maxRestarts is the number of times that a transfer may restart from the head of the queue without having
	// removed a message.
	maxRestarts = 3
	// progressInterval is the minimum time between two progress reports.
	progressInterval = 3 * time.Second
)

// Transfer makes one pass over the ready messages of a queue, and handles each message as Decide specifies.
// It does not process messages that arrive in the meantime.
type Transfer struct {
	// From and Queue identify the source. To is the broker of the destination queues, and may be the same as
	// From.
	From  *Broker
	Queue rabbitmq.QueueName
	To    *Broker
	// Decide is called for each message. After a node failure, it may be called again for the same message.
	Decide func(Message) Decision

	// Details requests the properties, the body and the most recent x-death entry of each message.
	Details bool
	// Headers requests only the named headers, the message ID and the most recent x-death entry, which is much
	// cheaper than Details. It has no effect together with Details.
	Headers []string
	// Drains declares that the transfer is meant to empty the queue. It must be true only if Decide never
	// keeps a message. The transfer then stops as soon as a destination does not accept a message. It may also
	// run on a queue whose delivery limit cannot be raised (see execute).
	Drains bool
	// Scheduled makes the transfer read the messages that [Queue.Scheduled] counts, instead of the ready ones.
	Scheduled bool
	// Limit is the maximum number of messages to remove from the source. Zero means no limit.
	Limit int
	// Done, if set, is called after each batch. The transfer stops when it returns true.
	Done func() bool
	// BeforeRemove, if set, receives the messages that are about to be deleted. If it returns an error, the
	// transfer stops and these messages stay in the queue.
	BeforeRemove func([]Message) error
	// Receipt, if set, records the messages that have been handled, and lists those to skip. The source must
	// deliver the same messages in the same order on every run.
	Receipt *Receipt
	// Progress receives a report every few seconds, including the reason if the transfer has to wait.
	Progress progress.Func
}

// Result contains the message counts of a transfer.
type Result struct {
	// Moved counts the messages that were moved to their destination queue.
	Moved int `json:"moved"`
	// DeadLettered counts the expired messages that were dead-lettered. DeadLetteredTo counts them by
	// destination queue, and one message can have several destinations.
	DeadLettered   int            `json:"deadLettered,omitempty"`
	DeadLetteredTo map[string]int `json:"deadLetteredTo,omitempty"`
	// Discarded counts the expired messages that had no dead-letter destination.
	Discarded int `json:"discarded,omitempty"`
	// Removed counts the messages that were deleted on request.
	Removed int `json:"deleted,omitempty"`
	// Skipped counts the messages that an earlier run had handled. See [Receipt].
	Skipped int `json:"earlier,omitempty"`
	// Kept counts the messages that stay in the source, by reason.
	Kept map[string]int `json:"keptByReason,omitempty"`
}

// removedFromSource returns the number of messages that are no longer in the source.
func (r Result) removedFromSource() int {
	return r.Moved + r.DeadLettered + r.Discarded + r.Removed + r.Skipped
}

// Run runs the transfer. It reconnects when a node fails, and gives up after three minutes without
// progress. The result is valid even if there is an error. Messages that a destination did not accept do
// not cause an error, and are reported in [Result.Kept].
func (t Transfer) Run(ctx context.Context) (Result, error) {
	r := &transferRun{Transfer: t, lastReport: time.Now()}
	r.result = Result{DeadLetteredTo: map[string]int{}, Kept: map[string]int{}}
	err := r.execute(ctx, true)
	return r.result, err
}

// transferRun holds the state of a running transfer.
type transferRun struct {
	Transfer
	result Result
	// source describes the source queue before the first message was read.
	source Queue
	// session is the connection that holds the unacknowledged messages. It is nil before the first batch. If
	// it is set and differs from From.session, that connection has been lost.
	session *session
	// total is the number of messages in the current pass, and readCount is the number that have been read so
	// far.
	total, readCount int
	// maxRead limits total, unless it is 0.
	maxRead int
	// acceptsLowLimit lets the transfer proceed if the source's delivery limit cannot be raised. A message that
	// has reached the limit is then replaced with a copy instead of being requeued.
	acceptsLowLimit bool
	// batchSize is the size of the next batch.
	batchSize int
	// pending contains the messages that have been read but not yet processed.
	pending []Message
	// provenOrigins contains recent origins that RabbitMQ would dead-letter into the source.
	provenOrigins map[origin]bool
	// disconnectedAt is the last time that a connection was lost while it held messages.
	disconnectedAt time.Time
	// restarts counts the connections that were lost since the transfer last made progress. removedAtRestart
	// is the number of messages that had been removed from the source when restarts was last reset.
	restarts, removedAtRestart int
	// lastReport is the time of the most recent progress report.
	lastReport time.Time
	finished   bool
}

// execute runs the transfer from start to end. If retry is false, it stops at the first error.
func (r *transferRun) execute(ctx context.Context, retry bool) error {
	source, err := r.From.Describe(ctx, r.Queue)
	if err != nil {
		return err
	}
	r.source = source
	// A classic queue hands out its messages one at a time, which is several times slower from another node.
	if source.Ready > maxBatch {
		if err := r.From.switchTo(source.node); err != nil {
			return err
		}
	}

	// Reading a message and requeuing it counts towards the queue's delivery limit, so raise the limit to keep
	// the queue from dropping messages. A transfer that drains the queue does not intend to requeue any, so it
	// may proceed even if the limit cannot be raised.
	restoreLimit, err := r.From.raiseDeliveryLimit(ctx, r.source)
	if err != nil && (!r.Drains && !r.acceptsLowLimit || !errors.Is(err, errDeliveryLimit)) {
		return err
	}

	err = r.runBatches(ctx, retry)
	if r.session != nil && r.session != r.From.session {
		// The connection was lost and its messages will be requeued later, so the delivery limit must stay high.
		return err
	}
	if finishErr := r.finish(context.WithoutCancel(ctx)); finishErr != nil {
		return errors.Join(err, finishErr)
	}
	restoreErr := restoreLimit()
	return errors.Join(err, restoreErr)
}

// runBatches processes batches until the transfer is finished or fails.
func (r *transferRun) runBatches(ctx context.Context, retry bool) error {
	for !r.finished {
		var err error
		if retry {
			err = wait.Within(ctx, stallTimeout, time.Second, "the messages of "+r.source.String(), r.attempt)
		} else {
			err = r.step(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// attempt runs one step. If the step fails, attempt either reports why it will be retried, or aborts the
// retries.
func (r *transferRun) attempt(ctx context.Context) error {
	err := r.step(ctx)
	// If the connection was lost while reading a stream, a retry would read the stream from the beginning
	// again. A receipt could no longer tell the position of a message either.
	needsPosition := r.source.Type == topology.StreamQueue || r.Receipt != nil
	lostPosition := err != nil && needsPosition && r.session != r.From.session
	if lostPosition || errors.Is(err, ErrNoQueue) {
		return wait.Abort(err)
	}
	if err != nil && ctx.Err() == nil {
		r.report("Waiting: %v.", err)
	}
	return err
}

// step reads and processes one batch.
func (r *transferRun) step(ctx context.Context) error {
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if r.session == nil || r.session != r.From.session {
		if err := r.beginPass(ctx); err != nil {
			return err
		}
	}
	if len(r.pending) == 0 {
		if err := r.readBatch(ctx); err != nil {
			return err
		}
	}
	if len(r.pending) == 0 {
		r.finished = true
		return nil
	}
	if err := r.processBatch(ctx); err != nil {
		return err
	}

	reachedLimit := r.Limit > 0 && r.result.removedFromSource() >= r.Limit
	cannotDrain := r.Drains && len(r.result.Kept) > 0
	if reachedLimit || cannotDrain {
		r.finished = true
	} else if r.Done != nil {
		r.finished = r.Done()
	}
	r.report("Read %d of %s.", r.readCount, english.Plural(r.total, "message"))
	return nil
}

// beginPass starts reading at the head of the queue, either for the first time or after a reconnect.
func (r *transferRun) beginPass(ctx context.Context) error {
	if r.session != nil {
		if r.result.removedFromSource() > r.removedAtRestart {
			r.restarts = 0
			r.removedAtRestart = r.result.removedFromSource()
		}
		r.restarts++
		if r.restarts > maxRestarts {
			return wait.Abort(errors.New("the transfer keeps failing at the same point. Run `warren doctor`"))
		}
		r.session = nil
		r.pending = nil
		r.disconnectedAt = time.Now()
	}

	current, err := r.From.Describe(ctx, r.Queue)
	if err != nil {
		return err
	}
	// Wait until the messages that the lost connection held have been requeued. The wait is limited, because
	// the additional unacknowledged messages may belong to other consumers.
	if current.Unacknowledged > r.source.Unacknowledged && time.Since(r.disconnectedAt) < requeueTimeout {
		return errors.New("the messages of a lost connection have not been requeued yet")
	}

	r.session = r.From.session
	r.total = r.available(current)
	if r.maxRead > 0 {
		r.total = min(r.total, r.maxRead)
	}
	r.readCount = 0
	r.batchSize = 1
	clear(r.result.Kept)
	return nil
}

// available returns the number of messages that the transfer can read from a queue.
func (t Transfer) available(q Queue) int {
	if t.Scheduled {
		return q.Scheduled
	}
	return q.Ready
}

// readBatch reads the next batch into pending. If the pass is complete, pending stays empty.
func (r *transferRun) readBatch(ctx context.Context) error {
	count := min(r.batchSize, r.total-r.readCount)
	if count <= 0 {
		return nil
	}
	// Messages that are kept stay unacknowledged, and use memory in their queue until the transfer ends.
	if held := r.readCount - r.result.removedFromSource(); held > maxBatch {
		err := r.From.checkMemory(ctx)
		if errors.Is(err, errLowMemory) {
			return wait.Abort(r.stoppedAfter(r.readCount, err))
		}
		if err != nil {
			return err
		}
	}
	var response struct{ Messages []messageFields }
	fields := request{
		"queue": r.Queue, "count": count, "details": r.Details, "types": r.BeforeRemove != nil,
		"scheduled": r.Scheduled,
	}
	// A message stays on the node if only this connection needs it.
	fields["references"] = r.To == r.From && !r.Details && r.BeforeRemove == nil
	if !r.Details && len(r.Headers) > 0 {
		fields["details"] = r.Headers
	}
	blobs, err := r.From.call(ctx, "take", fields, nil, &response)
	if err != nil {
		return err
	}
	if len(response.Messages) == 0 {
		return r.checkExhausted(ctx)
	}
	// Each message has one blob (a binary attachment of the response). With Details, a second blob contains
	// its body.
	blobsPerMessage := 1
	if r.Details {
		blobsPerMessage = 2
	}
	if len(blobs) != blobsPerMessage*len(response.Messages) {
		closeErr := r.From.Close()
		return errors.Join(errors.New("the node sent an incomplete batch"), closeErr)
	}
	// Estimate the size of the largest message, starting from the average size in the queue.
	largest := max(1, int(r.source.Bytes)/max(1, r.source.Messages()))
	for i, fields := range response.Messages {
		m := fields.toMessage(blobs[i*blobsPerMessage])
		m.position = r.readCount + i
		if r.Details {
			m.Body = blobs[i*blobsPerMessage+1]
		}
		r.pending = append(r.pending, m)
		largest = max(largest, m.Size)
	}
	r.readCount += len(r.pending)
	// Grow the batch eightfold each time, up to the limits on its number of messages and its size.
	r.batchSize = max(1, min(8*r.batchSize, maxBatch, maxBatchBytes/largest))
	return nil
}

// stoppedAfter returns the error for a pass that has only examined count messages.
func (r *transferRun) stoppedAfter(count int, cause error) error {
	return fmt.Errorf("stopped after the first %d of the %d messages in %s, because %w",
		count, r.total, r.source, cause)
}

// checkExhausted verifies that a queue which delivered nothing has no ready messages, because an empty
// batch alone does not prove that. Streams are exempt, because a stream's count of ready messages also
// includes entries that are not messages and are never delivered.
func (r *transferRun) checkExhausted(ctx context.Context) error {
	current, err := r.From.Describe(ctx, r.Queue)
	if err != nil {
		return err
	}
	if r.available(current) > 0 && current.Type != topology.StreamQueue {
		return fmt.Errorf("%s contains messages but does not deliver them, which happens while another client "+
			"is its single active consumer", current)
	}
	return nil
}

// finish requeues the messages that were kept, and waits until the source has applied all acknowledgements.
func (r *transferRun) finish(ctx context.Context) error {
	if r.To != r.From && r.To.session != nil {
		// Tell the destination's node that the transfer is over. The error can be ignored, because a failed call
		// closes the connection, which has the same effect as "finish".
		_, _ = r.To.call(ctx, "finish", nil, nil, nil)
	}
	if r.session == nil {
		return nil
	}
	if _, err := r.From.call(ctx, "finish", nil, nil, nil); err != nil {
		return fmt.Errorf("requeuing the remaining messages in %s: %w", r.source, err)
	}
	return nil
}

// report reports progress, at most once per progressInterval.
func (r *transferRun) report(format string, args ...any) {
	if time.Since(r.lastReport) >= progressInterval {
		r.Progress.Printf(format, args...)
		r.lastReport = time.Now()
	}
}
