package observe

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"warren/internal/plan"
	"warren/internal/progress"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
)

// This file asks the broker what an action would discard. Every command and agent that stops a node or
// deletes a queue gets its answer here, from warren_loss.erl.

// AcceptLossFlag is the flag with which an operator accepts a [LossError].
const AcceptLossFlag = "accept-loss"

const (
	// lossQueryTimeout limits a single question to a node.
	lossQueryTimeout = time.Minute
	// unattendedTimeout is how long a forecast watches messages that have neither a consumer nor a TTL. Their
	// consumer may be reconnecting, or may poll.
	unattendedTimeout = 10 * time.Second
	// lossReportInterval is the shortest time between two reports of the messages that a restart waits for.
	lossReportInterval = 15 * time.Second

	// OverrideAdvice ends every refusal that the operator can overrule.
	OverrideAdvice = "To accept the loss, pass --" + AcceptLossFlag + ", or set WARREN_ACCEPT_LOSS=1 for Pulumi"
)

// LossError refuses an action because it would discard messages.
type LossError plan.Losses

func (e LossError) Error() string {
	losses := plan.Losses(e)
	return fmt.Sprintf("that would discard %s. %s", losses,
		strings.Join(append(losses.Remedies(), OverrideAdvice), " "))
}

// uncheckedError refuses a restart because the node has not said what the restart would discard.
type uncheckedError struct{ cause error }

func (e uncheckedError) Error() string {
	return fmt.Sprintf("the node has not answered whether its restart would discard messages: %v. %s", e.cause,
		OverrideAdvice)
}

func (e uncheckedError) Unwrap() error { return e.cause }

// answer is the result of each function of warren_loss.erl.
type answer struct {
	Losses plan.Losses
	// DeadLetterTargets lists the classic queues that miss whatever is dead-lettered to them during a restart.
	DeadLetterTargets []plan.QueueID
}

func ask(ctx context.Context, evaluate erlang.Evaluator, function string, argument any) (answer, error) {
	var a answer
	err := wait.WithTimeout(ctx, lossQueryTimeout, func(ctx context.Context) error {
		return erlang.Loss(function, argument).Run(ctx, evaluate, &a)
	})
	return a, err
}

// LossOfDeletion returns what deleting the given queues would discard. It has an entry for each queue that
// has messages or consumers, or that cannot be counted. evaluate can use any node.
func LossOfDeletion(
	ctx context.Context, evaluate erlang.Evaluator, queues []plan.QueueID,
) (plan.Losses, error) {
	if len(queues) == 0 {
		return nil, nil
	}
	a, err := ask(ctx, evaluate, "deletion", queues)
	return a.Losses, err
}

// Restart describes a planned restart of a node. A command first calls [Restart.Forecast] for every node that
// it is going to stop, so that it refuses before it has changed anything. [Restart.Check] then decides
// immediately before each stop.
type Restart struct {
	// Node is the node that restarts, and Evaluate evaluates Erlang code on that node.
	Node     plan.NodeName
	Evaluate erlang.Evaluator
	// AllNodes is true if the other nodes stop too, so that their mirrors save nothing.
	AllNodes bool
	// Drains is true if the node is drained before it stops. The classic queues on the other nodes can then
	// postpone dead-lettering until it is back.
	Drains bool
	// AlreadyStopped is true if the restart only concerns queues that have stopped, because their virtual host
	// has stopped or their node hangs. For a node that hangs, Evaluate must use another node.
	AlreadyStopped bool
	// Unresponsive is true if the node has failed in a way that can keep it from answering any query.
	Unresponsive bool
	// AcceptLoss is true if the operator has passed [AcceptLossFlag].
	AcceptLoss bool
	// Warn receives a description of the messages that the restart is waiting for, and of any loss that does
	// not prevent it. It may be nil.
	Warn progress.Func
}

func (r Restart) ask(ctx context.Context, imminent bool) (answer, error) {
	if r.AlreadyStopped {
		return ask(ctx, r.Evaluate, "stopped", r.Node)
	}
	return ask(ctx, r.Evaluate, "restart",
		map[string]bool{"imminent": imminent, "allNodes": r.AllNodes, "drains": r.Drains})
}

// Losses returns what the restart would discard at this moment. It changes nothing.
func (r Restart) Losses(ctx context.Context) (plan.Losses, error) {
	a, err := r.ask(ctx, false)
	return a.Losses, err
}

// Forecast returns a [LossError] unless waiting is going to avoid every loss. To find that out, it watches
// the queues for as long as necessary. It changes nothing, so a preview can call it.
func (r Restart) Forecast(ctx context.Context) error {
	if r.AcceptLoss {
		return nil
	}
	pending, err := r.Losses(ctx)
	if err != nil {
		return r.unchecked(ctx, err)
	}
	if len(pending) == 0 {
		return nil
	}
	began := time.Now()
	return awaitNoLoss(ctx, r.Warn, func(ctx context.Context) error {
		current, err := r.Losses(ctx)
		if err != nil {
			return r.unchecked(ctx, err)
		}
		pending = pending.Persisting(current)
		switch {
		case len(pending) == 0:
			return nil
		case pending.Unattended() && time.Since(began) > unattendedTimeout:
			return wait.Abort(LossError(pending))
		default:
			return LossError(pending)
		}
	})
}

// Check returns an error if the restart has to wait. The error is a [LossError], unless the queues could not
// be checked. If the loss is unavoidable or has been accepted, Check describes it in a warning instead.
//
// For the next ten minutes, the node's durable classic queues store new messages as persistent. The result
// therefore still holds when the node stops, and a queue whose consumers keep up soon has nothing to lose.
func (r Restart) Check(ctx context.Context) error {
	a, err := r.ask(ctx, true)
	switch {
	case err != nil:
		return r.unchecked(ctx, err)
	case len(a.Losses) > 0 && !r.AcceptLoss && !r.AlreadyStopped:
		return LossError(a.Losses)
	case len(a.Losses) > 0:
		r.Warn.Printf("The restart of %s discards %s.", r.Node.Host(), a.Losses)
	}
	if len(a.DeadLetterTargets) > 0 {
		r.Warn.Printf("While %s is stopped, RabbitMQ drops any messages that are dead-lettered to these classic "+
			"queues: %s.", r.Node.Host(), plan.QueueList(a.DeadLetterTargets))
	}
	return nil
}

// Await repeats [Restart.Check] for as long as the loss keeps shrinking.
func (r Restart) Await(ctx context.Context) error { return awaitNoLoss(ctx, r.Warn, r.Check) }

// unchecked decides about a restart whose node has not answered. A node that has failed needs its restart.
func (r Restart) unchecked(ctx context.Context, err error) error {
	if !r.AlreadyStopped && !r.Unresponsive && !r.AcceptLoss {
		return uncheckedError{err}
	}
	r.Warn.Printf("The classic queues on %s could not be checked. They lose any transient messages, and any "+
		"messages over a length limit. The check failed with: %v", r.Node.Host(), err)
	return ctx.Err()
}

// awaitNoLoss repeats a check for as long as it makes progress. While the check returns a [LossError], only
// a new lowest number of messages counts as progress, so a queue that grows or fluctuates ends the wait.
func awaitNoLoss(ctx context.Context, report progress.Func, check func(context.Context) error) error {
	fewest, reportedAt := math.MaxInt, time.Now()
	staged := func(ctx context.Context) error {
		err := check(ctx)
		loss, isLoss := errors.AsType[LossError](err)
		if !isLoss {
			return err
		}
		if time.Since(reportedAt) > lossReportInterval {
			report.Printf("Waiting, because a restart would discard %s.", plan.Losses(loss))
			reportedAt = time.Now()
		}
		fewest = min(fewest, plan.Losses(loss).Messages())
		return wait.AtStage(fewest, err)
	}
	err := wait.WhileProgressing(ctx, turnStallTimeout, time.Second, "its turn", staged)
	if ctx.Err() != nil {
		return err
	}
	// These two errors say what to do, so the reason why the wait has ended adds nothing.
	if loss, isLoss := errors.AsType[LossError](err); isLoss {
		return loss
	}
	if unchecked, isUnchecked := errors.AsType[uncheckedError](err); isUnchecked {
		return unchecked
	}
	return err
}
