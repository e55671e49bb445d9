package observe

import (
	"context"
	"strings"
	"time"

	"warren/internal/plan"
	"warren/internal/wait"
)

// turnStallTimeout is how long [Turn.Await] keeps waiting without progress. Progress means that the list of
// unmet conditions changes to one that has not been seen before.
const turnStallTimeout = 2 * time.Minute

// Turn describes a wait for a node's turn to stop, which comes when the cluster can safely do without the
// node. Rolling restarts, backups and maintenance all use it.
type Turn struct {
	// Action is the planner's action that stops the node. Desired is the desired state of the cluster, which
	// is needed to check the action's preconditions.
	Action  plan.Action
	Desired plan.Desired
	// Observe returns the current state of the cluster. It can end the wait by returning an error wrapped with
	// [wait.Abort].
	Observe func(context.Context) (plan.State, error)
	// Ready checks additional conditions once the action's preconditions hold, and returns an error if the
	// wait must continue. It may be nil.
	Ready func(context.Context, plan.State) error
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

// Await waits until the node can be stopped, for as long as the cluster is making progress. If it gives up
// while the action's preconditions are unmet, the error wraps a [NotSafeError].
func (t Turn) Await(ctx context.Context) error {
	return wait.WhileProgressing(ctx, turnStallTimeout, time.Second, "its turn",
		func(ctx context.Context) error {
			state, err := t.Observe(ctx)
			if err != nil {
				return err
			}
			if unmet := NotSafeError(t.Action.Unmet(state, t.Desired)); len(unmet) > 0 {
				// The text of the unmet conditions identifies the stage of the wait, so a new text counts as progress.
				return wait.AtStage(unmet.Error(), unmet)
			}
			if t.Ready == nil {
				return nil
			}
			return t.Ready(ctx, state)
		})
}
