package plan_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
)

// A node is changed while a host is unreachable only if the rest has more than a bare majority without it.
func TestChangesWhileAHostIsUnreachable(t *testing.T) {
	away := func(nodes int, changes ...plan.NodeName) plan.Desired {
		numbers := make([]int, nodes)
		for i := range numbers {
			numbers[i] = i + 1
		}
		d := wanted(plan.ScopeDeployment, numbers...)
		d.Unreachable, d.Changes = []plan.NodeName{d.Nodes[nodes-1].Name}, changes
		return d
	}
	first := wanted(plan.ScopeDeployment, 1).Nodes[0].Name
	refused := []plan.RefusalKind{plan.ChangeWhileUnreachable}
	check(t, []scenario{
		{name: "two of three are left", view: in(serving(3), plan.Down, 3), desired: away(3, first),
			refused: refused},
		{name: "four of five are left", view: in(serving(5), plan.Down, 5), desired: away(5, first),
			refused: refused},
		{name: "six of seven are left, and a queue has two of three",
			view: in(serving(7, quorum("orders", 1, 2, 7)), plan.Down, 7), desired: away(7, first), refused: refused},
		{name: "nothing changes", view: in(serving(3), plan.Down, 3), desired: away(3), actions: []string{
			"cancel-reconcile", "change 3", "change 1", "change 2", "form",
		}},
	})
	d := plan.Plan(*in(serving(7), plan.Down, 7), away(7, first))
	assert.Empty(t, d.Refusals, "six of seven are left")
	text := plan.Plan(*in(serving(3), plan.Down, 3), away(3, first)).Refusals[0].Text()
	assert.Contains(t, text, "would be restarted")
}

// A node that goes to another host leaves its data behind.
func TestANodeDoesNotMoveWithADurableClassicQueue(t *testing.T) {
	moves := wanted(plan.ScopeDeployment, 1, 2, 3)
	moves.Moves = []plan.NodeName{moves.Nodes[1].Name}
	unlisted := serving(3)
	unlisted.QueuesKnown = false
	check(t, []scenario{
		{name: "it alone has a queue", view: serving(3, classic("invoices", 2)), desired: moves,
			refused: []plan.RefusalKind{plan.DurableQueuesStay}},
		{name: "another node has it", view: serving(3, classic("invoices", 1)), desired: moves,
			actions: []string{"cancel-reconcile", "change 1", "change 2", "change 3", "form"}},
		{name: "its replicas are elsewhere, too", view: serving(3, quorum("orders", 1, 2, 3)), desired: moves,
			actions: []string{"cancel-reconcile", "change 1", "change 2", "change 3", "form"}},
	})
	assert.NotEmpty(t, plan.Plan(*unlisted, moves).Waiting)
}

// A host that was taken out of the stack may still be up, and only this machine can't reach it.
func TestANodeThatServesElsewhereIsNotCreatedAgain(t *testing.T) {
	view := serving(3)
	nodeOf(view, 3).Container = plan.Known(false)
	desired := wanted(plan.ScopeDeployment, 1, 2, 3)
	check(t, []scenario{{name: "it serves on a host that is not the stack's", view: view, desired: desired,
		refused: []plan.RefusalKind{plan.RunsElsewhere}}})
	assert.Contains(t, plan.Plan(*view, desired).Refusals[0].Text(), "Switch that host off")
	desired.Moves = []plan.NodeName{desired.Nodes[2].Name}
	assert.Empty(t, plan.Plan(*view, desired).Refusals, "its old host answers")
}

// The node of a replaced host starts again with its host. Its replicas are out of date, and the new node of
// its name votes with others.
func TestAContainerDoesNotStartBesideANodeOfItsName(t *testing.T) {
	// Nothing runs in its own container, and the others see it run.
	view := in(serving(3), plan.StateUnknown, 3)
	desired := wanted(plan.ScopeStart, 1, 2, 3)
	desired.Self = desired.Nodes[2].Name
	decision := plan.Plan(*view, desired)
	assert.Empty(t, decision.Actions)
	assert.NotEmpty(t, decision.Waiting)
	assert.NotEmpty(t, plan.Plan(*in(serving(3), plan.Down, 3), desired).Actions, "the others see it down")
}

// A node may have joined by connections of its own, and take none. A peer that restarts could not join it.
func TestARollStopsAtANodeThatCannotBeReached(t *testing.T) {
	view := serving(3, quorum("orders", 1, 2, 3))
	nodeOf(view, 2).Unreachable = true
	deployment := wanted(plan.ScopeDeployment, 1, 2, 3)
	check(t, []scenario{
		{name: "it is not back", view: view, desired: of(wanted(plan.ScopeJoin, 1, 2, 3), 2),
			waiting: []string{"other nodes can connect to the distribution port of rabbit@rabbit2"}},
		{name: "it goes first", view: view, desired: deployment,
			actions: []string{"cancel-reconcile", "change 2", "change 1", "change 3", "form"}},
	})
	actions := plan.Plan(*view, deployment).Actions
	assert.Empty(t, actions[1].Unmet(*view, deployment), "it may be replaced")
	assert.NotEmpty(t, actions[2].Unmet(*view, deployment), "no other node may")
	assert.NotEmpty(t, actions[1].Unmet(*in(view, plan.Down, 3), deployment), "it still holds up a majority")
}
