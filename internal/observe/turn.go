package observe

import (
	"context"
	"strings"
	"time"

	"warren/internal/plan"
	"warren/internal/wait"
)

// turnStall is how long nothing may change while the cluster cannot do without a node.
const turnStall = 2 * time.Minute

// Turn is the moment at which a node may be stopped. Rolling restarts, backups and maintenance wait for it.
type Turn struct {
	// Action is the planner's action that stops the node, and Desired what it was planned for.
	Action  plan.Action
	Desired plan.Desired
	// Look observes the cluster. An error of [wait.Abort] ends the wait.
	Look func(context.Context) (plan.State, error)
	// Ready checks further conditions once those of the action hold. It may be nil.
	Ready func(context.Context, plan.State) error
}

// NotSafeError lists the conditions that do not hold, and keep a node from being stopped.
type NotSafeError []plan.Condition

func (e NotSafeError) Error() string {
	texts := make([]string, len(e))
	for i, condition := range e {
		texts[i] = condition.String()
	}
	return "that is not safe until " + strings.Join(texts, " and ")
}

// Await waits for the turn, as long as the cluster makes progress. If the conditions of the action still do
// not hold then, the error wraps a [NotSafeError].
func (t Turn) Await(ctx context.Context) error {
	return wait.Progress(ctx, turnStall, time.Second, "its turn", func(ctx context.Context) error {
		state, err := t.Look(ctx)
		if err != nil {
			return err
		}
		if unmet := NotSafeError(t.Action.Unmet(state, t.Desired)); len(unmet) > 0 {
			return wait.At(unmet.Error(), unmet)
		}
		if t.Ready == nil {
			return nil
		}
		return t.Ready(ctx, state)
	})
}
