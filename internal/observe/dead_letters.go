package observe

import (
	"context"
	"fmt"
	"slices"

	"warren/internal/plan"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
)

// checkDeadLetters returns an error if delay queues contain messages that RabbitMQ would drop if they became
// due while the node is stopped. Other dead-lettering, as after a rejection, cannot be foreseen, and may
// never happen. It therefore only causes a warning. A drained node is checked too, because its classic queues
// keep running. A node whose Raft systems have stopped is not checked, because it needs its restart.
func (t Turn) checkDeadLetters(ctx context.Context, state plan.State) error {
	unavailable := plan.ImpactOfStop(state, t.Node).Unavailable
	node, _ := state.Node(t.Node)
	if !node.Running() || node.QueuesStopped || len(unavailable) == 0 {
		return nil
	}
	var atRisk struct{ Targets, Awaited []plan.QueueID }
	err := wait.WithTimeout(ctx, lengthCheckTimeout, func(ctx context.Context) error {
		return erlang.Node("dead_letters_at_risk", nil).Run(ctx, t.Evaluate, &atRisk)
	})
	// The node also lists queues that have a mirror, or that do not survive the restart in any case.
	isUnaffected := func(id plan.QueueID) bool { return !slices.Contains(unavailable, id) }
	targets := slices.DeleteFunc(atRisk.Targets, isUnaffected)
	awaited := slices.DeleteFunc(atRisk.Awaited, isUnaffected)
	switch {
	case err != nil && t.Desired.AcceptLoss:
		t.Warn.Printf("The dead-letter targets on %s could not be checked: %v", t.Node.Host(), err)
		return ctx.Err()
	case err != nil:
		return fmt.Errorf("cannot check whether dead-lettered messages would be dropped: %w. %s", err,
			overrideAdvice)
	case len(awaited) > 0 && !t.Desired.AcceptLoss:
		return wait.AtStage(len(awaited), DelayedMessagesError(awaited))
	case len(targets) > 0:
		t.Warn.Printf("While %s is stopped, RabbitMQ drops any messages that are dead-lettered to these classic "+
			"queues: %s.", t.Node.Host(), plan.QueueList(targets))
	}
	return nil
}

// DelayedMessagesError lists the classic queues that would miss messages from delay queues if their node
// restarted.
type DelayedMessagesError []plan.QueueID

func (e DelayedMessagesError) Error() string {
	return "RabbitMQ drops a message that is dead-lettered to a classic queue while the queue's node is " +
		"stopped. Delay queues contain messages for these queues: " + plan.QueueList(e) + ". Wait until the " +
		"delay queues are empty, or turn these queues into quorum queues with `warren move-queue`. " +
		overrideAdvice
}

func (DelayedMessagesError) isLoss() {}
