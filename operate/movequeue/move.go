// Package movequeue moves the messages and bindings of a queue to another queue in the same cluster, while
// applications keep publishing. This is how to change the type or the arguments of a queue, which RabbitMQ
// cannot change in place.
package movequeue

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"warren/definitions"
	"warren/definitions/live"
	"warren/internal/english"
	"warren/internal/progress"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/messages"
)

const (
	// quietPeriod is how long no message may arrive in the old queue before a move ends.
	quietPeriod = 5 * time.Second
	// pollInterval is the time between two looks at the old queue while it has nothing to move.
	pollInterval = 250 * time.Millisecond
	// stallTimeout limits two things: how long a move waits for messages that other consumers hold, and how
	// long it keeps moving newly arriving messages once it has moved the backlog.
	stallTimeout = 5 * time.Minute
)

// Move describes the move of a queue.
type Move struct {
	// From and To are the names of the old and the new queue, which are both in VHost.
	VHost, From, To string
	// Type and Arguments, if either is set, make the new queue a copy of the old queue with these changes; see
	// [Successor]. The queues may differ in these arguments without AcceptChanges.
	Type      string
	Arguments map[string]string
	// ReadFiles returns the stack's definitions files. It is called only if the new queue is missing, and
	// neither Type nor Arguments is set.
	ReadFiles func() (*definitions.Application, error)
	// AcceptChanges allows a move after which messages are treated differently than before.
	AcceptChanges bool
	// Progress receives reports of what the move is doing or waiting for.
	Progress progress.Func

	// newQueue is the definition of the new queue. If it is nil, that queue must already exist.
	newQueue *definitions.Item
}

// Result describes the outcome of a move.
type Result struct {
	// Changes lists the definitions that were created and removed, in chronological order.
	Changes []live.Result `json:"changes"`
	// Messages counts the messages that were moved.
	Messages int `json:"moved"`
	// NextSteps lists what the operator must do after a successful move.
	NextSteps []string `json:"nextSteps,omitempty"`
}

// Run declares the new queue if it is missing, copies the old queue's bindings to it, removes the old
// queue's bindings, and then moves messages until the old queue stays empty. It does not delete the old
// queue.
//
// Every step is derived from the state of the cluster, so a move can be interrupted at any time without
// losing a message, and the next run continues it. The result is valid even if there is an error.
func (m Move) Run(ctx context.Context, c *cluster.Cluster, state *live.State) (Result, error) {
	r := &moveRun{Move: m, state: state, broker: messages.OnCluster(c), result: Result{Changes: []live.Result{}}}
	defer r.broker.Close()
	if err := r.defineNewQueue(); err != nil {
		return r.result, err
	}
	if err := r.prepare(ctx); err != nil {
		return r.result, fmt.Errorf("%s was not moved:\n%w", m.ID(m.From), err)
	}
	if err := r.moveBindings(ctx); err != nil {
		return r.result, withResumeHint(err)
	}
	if err := r.moveMessages(ctx); err != nil {
		return r.result, withResumeHint(err)
	}
	_, inFiles := state.Owned[m.ID(m.From)]
	r.result.NextSteps = m.nextSteps(inFiles)
	return r.result, nil
}

func withResumeHint(err error) error {
	return fmt.Errorf("%w\nThe remaining messages are still in the old queue. Run the same command again to "+
		"finish the move", err)
}

// ID returns the ID of a queue in the virtual host of the move.
func (m Move) ID(queue string) definitions.ID {
	return definitions.ID{Kind: definitions.Queue, VHost: m.VHost, Name: queue}
}

func (m Move) queueName(queue string) rabbitmq.QueueName {
	return rabbitmq.QueueName{VHost: m.VHost, Name: queue}
}

// moveRun holds the state of a running move.
type moveRun struct {
	Move
	// state contains the cluster's definitions, and broker moves the messages.
	state  *live.State
	broker *messages.Broker
	result Result
}

// defineNewQueue derives the new queue from the old queue, or looks it up in the definitions files.
func (r *moveRun) defineNewQueue() error {
	if r.Type != "" || len(r.Arguments) > 0 {
		target, err := r.state.Target()
		if err != nil {
			return err
		}
		old, _ := r.state.Actual.Find(r.ID(r.From)) // If the queue is missing, prepare reports that.
		queue, dropped := Successor(old, r.To, r.Type, r.Arguments, target.Series)
		if len(dropped) > 0 {
			r.Progress.Printf("%s will not inherit these arguments from %s: %s", r.To, r.From,
				strings.Join(dropped, ", "))
		}
		r.newQueue = &queue
		return nil
	}
	if _, exists := r.state.Actual.Find(r.ID(r.To)); exists {
		return nil
	}
	app, err := r.ReadFiles()
	if err != nil {
		return fmt.Errorf("looking up the definition of %s: %w", r.ID(r.To), err)
	}
	if queue, defined := app.Find(r.ID(r.To)); defined {
		r.newQueue = &queue
	}
	return nil
}

// prepare runs all checks before any binding or message is touched. The policies that apply to the new
// queue can only be determined once it exists, so the queue is declared for the check, and is deleted again
// if the move is refused.
func (r *moveRun) prepare(ctx context.Context) error {
	if r.From == r.To {
		return errors.New("the new queue needs a different name")
	}
	from, err := r.broker.Describe(ctx, r.queueName(r.From))
	if err != nil {
		return err
	}
	sourceErr := checkSource(from)
	resourcesErr := r.broker.CheckResources(ctx, from.Bytes)
	if err := errors.Join(sourceErr, resourcesErr); err != nil {
		return err
	}
	declared, err := r.declare(ctx)
	if err != nil {
		return err
	}
	to, err := r.broker.Describe(ctx, r.queueName(r.To))
	if err != nil {
		return err
	}
	if err := r.check(from, to, r.state.Actual); err != nil {
		if !declared {
			return err
		}
		// The new queue is deleted again, so do not report it as created.
		r.result.Changes = r.result.Changes[:0]
		removeErr := r.removeNewQueue(ctx)
		return errors.Join(err, removeErr)
	}

	// Wait even if the queue already existed, because an interrupted run may have declared it a moment ago.
	return r.broker.AwaitNewQueue(ctx, to)
}

// declare declares the new queue if it does not exist, and reports whether it did so.
func (r *moveRun) declare(ctx context.Context) (bool, error) {
	if err := r.state.GrantAdministrator(ctx); err != nil {
		return false, err
	}
	if _, exists := r.state.Actual.Find(r.ID(r.To)); exists {
		return false, nil
	}
	if r.newQueue == nil {
		return false, fmt.Errorf("%s does not exist. Either add it to the definitions files, or specify its type "+
			"with --type", r.ID(r.To))
	}
	if err := r.state.Declare(ctx, []definitions.Item{*r.newQueue}); err != nil {
		return false, err
	}
	r.result.Changes = append(r.result.Changes, live.Result{ID: r.newQueue.ID, Outcome: live.Created})
	return true, nil
}

// removeNewQueue deletes the queue that this run declared, unless it has messages or consumers by now.
func (r *moveRun) removeNewQueue(ctx context.Context) error {
	to, err := r.broker.Describe(ctx, r.queueName(r.To))
	if err != nil {
		return err
	}
	if to.Messages()+to.Consumers > 0 {
		return nil
	}
	return r.state.Delete(ctx, live.Path("queues", r.VHost, r.To))
}

// moveBindings adds all bindings to the new queue before it removes any from the old queue. Every message
// therefore reaches at least one of the queues, and messages that are published in between reach both.
func (r *moveRun) moveBindings(ctx context.Context) error {
	if err := r.state.Refresh(ctx); err != nil {
		return err
	}
	var missing []definitions.Item
	var oldBindings []definitions.ID
	for _, binding := range bindingsOf(r.state.Actual, r.ID(r.From)) {
		oldBindings = append(oldBindings, binding.ID)
		moved := binding.WithDestination(r.To)
		if _, exists := r.state.Actual.Find(moved.ID); !exists {
			missing = append(missing, moved)
		}
	}
	if err := r.state.Declare(ctx, missing); err != nil {
		return err
	}
	for _, binding := range missing {
		r.result.Changes = append(r.result.Changes, live.Result{ID: binding.ID, Outcome: live.Created})
	}
	if err := r.state.Remove(ctx, oldBindings); err != nil {
		return err
	}
	for _, id := range oldBindings {
		r.result.Changes = append(r.result.Changes, live.Result{ID: id, Outcome: live.Removed})
	}
	return nil
}

func bindingsOf(actual *definitions.Application, queue definitions.ID) []definitions.Item {
	var bindings []definitions.Item
	for _, b := range actual.OfKind(definitions.Binding) {
		if b.VHost == queue.VHost && b.Text("destination_type") == "queue" && b.Text("destination") == queue.Name {
			bindings = append(bindings, b)
		}
	}
	return bindings
}

// moveMessages moves messages until the old queue is empty, and none has arrived for the quiet period.
func (r *moveRun) moveMessages(ctx context.Context) error {
	var deadline time.Time
	quietSince := time.Now()
	for {
		from, done, err := r.awaitMessages(ctx, quietSince)
		if err != nil || done {
			return err
		}
		if !deadline.IsZero() && time.Now().After(deadline) {
			return fmt.Errorf("messages keep arriving in %s. Change the publishers and the dead-letter routing keys "+
				"that use its name to %s", r.From, r.To)
		}
		began, movedBefore := time.Now(), r.result.Messages
		if err := r.transfer(ctx, from); err != nil {
			return err
		}
		quietSince = time.Now()
		if keepsArrivals(from, r.result.Messages-movedBefore) {
			quietSince = began
		}
		// The deadline starts only after the backlog has been moved, however long that takes.
		if deadline.IsZero() {
			deadline = time.Now().Add(stallTimeout)
		}
	}
}

// keepsArrivals reports whether a message that has arrived during a transfer must still be in the old queue.
// The time of the transfer then counts towards the quiet period. from is the queue before the transfer.
func keepsArrivals(from messages.Queue, moved int) bool {
	return moved == from.Ready && from.Consumers == 0 && from.Unacknowledged == 0 && from.MessageTTL == nil
}

// awaitMessages waits until the old queue has messages that can be moved, or until it is empty and none has
// arrived for the quiet period, which has begun at quietSince. done is true in the second case.
func (r *moveRun) awaitMessages(
	ctx context.Context, quietSince time.Time,
) (from messages.Queue, done bool, err error) {
	lastReport := ""
	check := func(ctx context.Context) (err error) {
		from, err = r.broker.Describe(ctx, r.queueName(r.From))
		switch {
		case errors.Is(err, messages.ErrNoQueue):
			return wait.Abort(err)
		case err != nil:
			quietSince = time.Now()
			return err
		case from.Ready > 0 || from.Scheduled > 0:
			return nil
		case from.Unacknowledged > 0:
			quietSince = time.Now()
			return wait.AtStage(from.Unacknowledged,
				fmt.Errorf("it has %s that consumers have not acknowledged, or that "+
					"wait for a delayed retry", english.Plural(from.Unacknowledged, "message")))
		case time.Since(quietSince) < quietPeriod:
			return errors.New("it is empty, but more messages could arrive")
		}
		done = true
		return nil
	}
	goal := r.From + " to stay empty"
	err = wait.WhileProgressing(ctx, stallTimeout, pollInterval, goal, func(ctx context.Context) error {
		err := check(ctx)
		if err != nil && err.Error() != lastReport {
			lastReport = err.Error()
			r.Progress.Printf("Waiting for %s: %v.", r.From, err)
		}
		return err
	})
	return from, done, err
}

// transfer moves the ready messages of the old queue, or else its scheduled messages. It starts only if all
// of them fit, because requeuing messages in a quorum queue can count against their delivery limit.
func (r *moveRun) transfer(ctx context.Context, from messages.Queue) error {
	to, err := r.broker.Describe(ctx, r.queueName(r.To))
	if errors.Is(err, messages.ErrNoQueue) {
		return fmt.Errorf("%s was deleted together with its bindings, so new messages are not routed to any "+
			"queue. Declare and bind it again immediately. `warren up` does this if the queue is in the "+
			"definitions files", r.ID(r.To))
	}
	if err != nil {
		return err
	}
	if err := checkCapacity(from, to); err != nil {
		return err
	}
	result, err := messages.Transfer{
		From: r.broker, Queue: from.QueueName, To: r.broker, Drains: true, Scheduled: from.Ready == 0,
		Progress: r.Progress,
		Decide:   func(messages.Message) messages.Decision { return messages.Enqueue(to.QueueName) },
	}.Run(ctx)
	r.result.Messages += result.Moved
	if err != nil {
		return err
	}
	// result.Kept counts the messages that stayed in the old queue, by reason. Any such message fails the
	// move, and one of the reasons is enough for the error.
	for reason := range result.Kept {
		return fmt.Errorf("not all messages could be moved: %s", reason)
	}
	return nil
}

// nextSteps returns the instructions for the operator once the old queue stays empty. inFiles is true if
// the old queue is in the definitions files.
func (m Move) nextSteps(inFiles bool) []string {
	var steps []string
	if inFiles {
		steps = append(steps, fmt.Sprintf("If you have not done so yet, replace %s with %s in the definitions "+
			"files, including the bindings. "+
			"Otherwise `warren up` binds the old queue again.", m.From, m.To))
	}
	steps = append(steps,
		fmt.Sprintf("Change the publishers and the dead-letter routing keys that use the name %s to %s.", m.From,
			m.To),
		fmt.Sprintf("Point the consumers of %s at %s.", m.From, m.To),
		fmt.Sprintf("If %s has received messages by then, run the same command again.", m.From))
	if inFiles {
		return append(steps, fmt.Sprintf("Run `warren up --prune`, which deletes %s.", m.From))
	}
	return append(steps, fmt.Sprintf("Delete %s in the management UI.", m.From))
}
