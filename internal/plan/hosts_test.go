package plan_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
)

// While a host is unreachable, a node's container is only replaced if the reachable nodes have more than a
// bare majority. In the expected actions, "change 3" stands for the container of node 3, and "form" for the
// reconcile job; see actionSummaries. The numbers passed to quorum, classic and withNodeState are node
// numbers, whereas serving takes the size of the cluster.
func TestChangesWhileAHostIsUnreachable(t *testing.T) {
	// lastUnreachable returns a desired deployment of the given number of nodes, in which the host of the last
	// node is unreachable. changes lists the nodes whose containers would be replaced.
	lastUnreachable := func(nodes int, changes ...plan.NodeName) plan.Desired {
		numbers := make([]int, nodes)
		for i := range numbers {
			numbers[i] = i + 1
		}
		d := desiredStack(plan.ScopeDeployment, numbers...)
		d.Unreachable = []plan.NodeName{d.Nodes[nodes-1].Name}
		d.ChangedNodes = changes
		return d
	}
	firstNode := desiredStack(plan.ScopeDeployment, 1).Nodes[0].Name
	refused := []plan.RefusalKind{plan.ChangeWhileUnreachable}
	checkScenarios(t, []scenario{
		{name: "two of three are left", state: withNodeState(serving(3), plan.Down, 3),
			desired:  lastUnreachable(3, firstNode),
			refusals: refused},
		{name: "four of five are left", state: withNodeState(serving(5), plan.Down, 5),
			desired:  lastUnreachable(5, firstNode),
			refusals: refused},
		{name: "six of seven are left, and a queue has two of three",
			state:   withNodeState(serving(7, quorum("orders", 1, 2, 7)), plan.Down, 7),
			desired: lastUnreachable(7, firstNode), refusals: refused},
		{name: "nothing changes", state: withNodeState(serving(3), plan.Down, 3), desired: lastUnreachable(3),
			actions: []string{
				"cancel-reconcile", "change 3", "change 1", "change 2", "form",
			}},
	})
	d := plan.Plan(*withNodeState(serving(7), plan.Down, 7), lastUnreachable(7, firstNode))
	assert.Empty(t, d.Refusals, "six of seven are left")
	text := plan.Plan(*withNodeState(serving(3), plan.Down, 3), lastUnreachable(3, firstNode)).Refusals[0].Text()
	assert.Contains(t, text, "would be restarted")
}

// A node that restarted earlier could not connect to the moving node, and its boot could hang.
func TestAMovingNodeIsChangedFirst(t *testing.T) {
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	desired.MovedNodes = []plan.NodeName{desired.Nodes[2].Name}
	checkScenarios(t, []scenario{{name: "the last node moves", state: serving(3), desired: desired,
		actions: []string{"cancel-reconcile", "change 3", "change 1", "change 2", "form"}}})
}

func TestQueuesDependingOnNodes(t *testing.T) {
	state := serving(3, classic("here", 2), classic("elsewhere", 1), quorum("three", 1, 2, 3),
		quorum("two", 1, 2), quorum("one", 2), quorum("other", 1))
	second := []plan.NodeName{nodeOf(state, 2).Name}
	queues, known := state.QueuesDependingOn(second)
	assert.True(t, known)
	var names []string
	for _, q := range queues {
		names = append(names, q.Name)
	}
	assert.Equal(t, []string{"here", "two", "one"}, names)

	_, known = state.QueuesDependingOn(append(second, nodeOf(state, 3).Name))
	assert.False(t, known, "one node of three is no majority")
	_, known = plan.State{}.QueuesDependingOn(second)
	assert.False(t, known, "nothing was observed")
	state.QueuesKnown = false
	_, known = state.QueuesDependingOn(second)
	assert.False(t, known, "the queues could not be listed")
}

// A host that was removed from the stack may still be up, and only unreachable from this machine. If its
// node is still serving, a second node with the same name must not be created.
func TestANodeThatServesElsewhereIsNotCreatedAgain(t *testing.T) {
	state := serving(3)
	nodeOf(state, 3).HasContainer = plan.Known(false)
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	checkScenarios(t,
		[]scenario{{name: "the node is serving on a host outside the stack", state: state, desired: desired,
			refusals: []plan.RefusalKind{plan.RunsElsewhere}}})
	assert.Contains(t, plan.Plan(*state, desired).Refusals[0].Text(), "Switch that host off")
	desired.MovedNodes = []plan.NodeName{desired.Nodes[2].Name}
	assert.Empty(t, plan.Plan(*state, desired).Refusals, "a move from a reachable host is allowed")
}

// When a replaced host comes back, its old node starts again. That node's replicas are out of date, and a
// new node with the same name is already voting.
func TestNodeDoesNotStartWhileItsNameIsInUse(t *testing.T) {
	// RabbitMQ is not running in this container, but the other members report the node as running.
	state := withNodeState(serving(3), plan.StateUnknown, 3)
	desired := desiredStack(plan.ScopeStart, 1, 2, 3)
	desired.Self = desired.Nodes[2].Name
	decision := plan.Plan(*state, desired)
	assert.Empty(t, decision.Actions)
	assert.NotEmpty(t, decision.Waiting)
	assert.NotEmpty(t, plan.Plan(*withNodeState(serving(3), plan.Down, 3), desired).Actions,
		"the node starts once the others report it as down")
}

// A node may have joined the cluster through outgoing connections even though it accepts no incoming ones.
// A restarting peer could not connect to such a node, so its container must be replaced before any other
// node restarts.
func TestRollingRestartStopsAtUnreachableNode(t *testing.T) {
	state := serving(3, quorum("orders", 1, 2, 3))
	nodeOf(state, 2).Unreachable = true
	deployment := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	checkScenarios(t, []scenario{
		{name: "its join job waits", state: state, desired: withSelf(desiredStack(plan.ScopeJoin, 1, 2, 3), 2),
			waiting: []string{"other nodes can connect to the distribution port of rabbit@rabbit2"}},
		{name: "it is changed first", state: state, desired: deployment,
			actions: []string{"cancel-reconcile", "change 2", "change 1", "change 3", "form"}},
	})
	// As in the second scenario, actions[1] is "change 2" and actions[2] is "change 1". Unmet returns the
	// preconditions of an action that do not hold.
	actions := plan.Plan(*state, deployment).Actions
	assert.Empty(t, actions[1].Unmet(*state, deployment), "the unreachable node may be replaced")
	assert.NotEmpty(t, actions[2].Unmet(*state, deployment), "no other node may be replaced")
	assert.NotEmpty(t, actions[1].Unmet(*withNodeState(state, plan.Down, 3), deployment),
		"with node 3 down, the unreachable node is needed for a majority, so it must not be replaced")
}
