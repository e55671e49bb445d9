package plan_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
)

// unmetPreconditions returns the unmet preconditions that prevent a node from being changed.
func unmetPreconditions(
	t *testing.T, state plan.State, desired plan.Desired, node plan.NodeName,
) []plan.Condition {
	t.Helper()
	actions := plan.Plan(state, desired).Actions
	i := slices.IndexFunc(actions, func(a plan.Action) bool { return slices.Contains(a.Nodes, node) })
	require.GreaterOrEqual(t, i, 0)
	return actions[i].Unmet(state, desired)
}

// If the planner allows a change while a host is unreachable, that change must not wait for the node on
// that host.
func TestChangeDoesNotWaitForUnreachableHosts(t *testing.T) {
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3, 4, 5, 6, 7)
	first, last := desired.Nodes[0].Name, desired.Nodes[6].Name
	desired.ChangedNodes = []plan.NodeName{first}
	// Of the seven nodes, all are serving except node 7.
	state := *withNodeState(serving(7), plan.Down, 7)
	assert.NotEmpty(t, unmetPreconditions(t, state, desired, first),
		"a node that is down for an unknown reason blocks the change")
	desired.Unreachable = []plan.NodeName{last}
	assert.Empty(t, unmetPreconditions(t, state, desired, first))
}

// A queue that has no majority even though all its nodes are serving does not block a rolling restart,
// because waiting would not help. The queue does block the restart if its offline replicas may still come
// back.
func TestChangeDoesNotWaitForBrokenQueue(t *testing.T) {
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	// The queue has replicas on nodes 1, 2 and 3. The last two are taken offline below.
	state := serving(3, quorum("broken", 1, 2, 3))
	broken := &state.Queues[0]
	broken.Leader = ""
	for i := range broken.Replicas[1:] {
		r := &broken.Replicas[i+1]
		r.Online, r.CaughtUp = plan.Known(false), plan.Known(false)
	}
	assert.Empty(t, unmetPreconditions(t, *state, desired, desired.Nodes[0].Name))
	broken.Replicas[2].Online = plan.Maybe[bool]{}
	assert.NotEmpty(t, unmetPreconditions(t, *state, desired, desired.Nodes[0].Name),
		"the state of a replica is unknown")
	broken.Replicas[2].Online = plan.Known(false)
	// Node 2 is in maintenance mode, so its replica may still come back, and the queue blocks the restart.
	assert.NotEmpty(t,
		unmetPreconditions(t, *withNodeState(state, plan.Maintenance, 2), desired, desired.Nodes[0].Name))
}
