package observe

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"warren/internal/plan"
	"warren/internal/progress"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
)

// turnStallTimeout is how long [Turn.Await] keeps waiting without progress. Progress means that the list of
// unmet conditions changes to one that has not been seen before.
const turnStallTimeout = 2 * time.Minute

// Turn describes a wait for a node's turn to stop, which comes when the cluster can safely do without the
// node. Rolling restarts, backups and maintenance all use it.
type Turn struct {
	// Node is the node that is about to stop, and Evaluate evaluates Erlang code on that node.
	Node     plan.NodeName
	Evaluate erlang.Evaluator
	// Policy is the command's policy, and Action is the planner's action that stops the node. Desired is the
	// desired state of the cluster, which is needed to check the action's preconditions.
	Policy  plan.StopPolicy
	Action  plan.Action
	Desired plan.Desired
	// Guard keeps other commands from stopping a node on the strength of the same observation. It may only be
	// nil for the repair of a node that is already down.
	Guard Guard
	// Observe returns the current state of the cluster. It can end the wait by returning an error wrapped with
	// [wait.Abort].
	Observe func(context.Context) (plan.State, error)
	// Ready checks additional conditions once the action's preconditions hold, and returns an error if the
	// wait must continue. It may be nil.
	Ready func(context.Context, plan.State) error
	// Warn is described in [Restart].
	Warn progress.Func
}

// Guard excludes other commands while a [Turn] is checked. disruption.Guard implements and documents it.
type Guard interface {
	Exclusively(ctx context.Context, check func(context.Context) (running bool, err error)) error
}

// NotSafeError lists the unmet conditions that prevent a node from being stopped.
type NotSafeError []plan.Condition

func (e NotSafeError) Error() string {
	texts := make([]string, len(e))
	for i, condition := range e {
		texts[i] = condition.String()
	}
	return "that is not safe until " + strings.Join(texts, " and ")
}

// policyError means that the command's policy refuses to stop the node.
type policyError struct{ error }

// Await waits until the node can be stopped, for as long as the cluster is making progress. If it gives up,
// the error explains what the operator can do. The error wraps a [NotSafeError] if the action's preconditions
// are unmet, and is a [LossError] if a restart could lose messages.
func (t Turn) Await(ctx context.Context) error {
	err := awaitNoLoss(ctx, t.Warn, t.check)
	if loss, ok := errors.AsType[LossError](err); ok && ctx.Err() == nil {
		return loss
	}
	if refused, ok := errors.AsType[policyError](err); ok {
		return refused
	}
	if err != nil {
		return fmt.Errorf("%w. Run `warren doctor` to see what is wrong", err)
	}
	return nil
}

// check returns an error if the node cannot be stopped at present.
func (t Turn) check(ctx context.Context) error {
	observeAndCheck := func(ctx context.Context) (running bool, err error) {
		state, err := t.Observe(ctx)
		if err != nil {
			return false, err
		}
		node, _ := state.Node(t.Node)
		return node.Running(), t.checkState(ctx, state)
	}
	if t.Guard == nil {
		_, err := observeAndCheck(ctx)
		return err
	}
	return t.Guard.Exclusively(ctx, observeAndCheck)
}

// checkState returns an error if the node cannot be stopped in the observed state.
func (t Turn) checkState(ctx context.Context, state plan.State) error {
	if err := t.Policy.Check(state, t.Node); err != nil {
		return wait.Abort(policyError{err})
	}
	unmet := NotSafeError(append(t.Action.Unmet(state, t.Desired), plan.PendingStops(state, t.Node)...))
	if len(unmet) > 0 {
		// The text of the unmet conditions identifies the stage of the wait, so a new text counts as progress.
		return wait.AtStage(unmet.Error(), unmet)
	}
	if plan.RestartMayDiscard(state, t.Node) {
		if err := t.restart(state).Check(ctx); err != nil {
			return err
		}
	}
	if t.Ready == nil {
		return nil
	}
	return t.Ready(ctx, state)
}

// Forecast returns an error if the turn would not come in a state that has been observed in advance, because
// the policy refuses the stop, or because it would discard messages. It changes nothing, and needs no lock.
func (t Turn) Forecast(ctx context.Context, state plan.State) error {
	if err := t.Policy.Check(state, t.Node); err != nil {
		return err
	}
	if !plan.RestartMayDiscard(state, t.Node) {
		return nil
	}
	return t.restart(state).Forecast(ctx)
}

func (t Turn) restart(state plan.State) Restart {
	node, _ := state.Node(t.Node)
	return Restart{
		Node: t.Node, Evaluate: t.Evaluate, Unresponsive: node.Unresponsive(), Drains: !node.QueuesStopped,
		AcceptLoss: t.Desired.AcceptLoss, Warn: t.Warn,
	}
}
