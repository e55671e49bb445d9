package plan_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
)

// unmetOf is what keeps a node from being changed.
func unmetOf(t *testing.T, state plan.State, desired plan.Desired, node plan.NodeName) []plan.Condition {
	t.Helper()
	actions := plan.Plan(state, desired).Actions
	i := slices.IndexFunc(actions, func(a plan.Action) bool { return slices.Contains(a.Nodes, node) })
	require.GreaterOrEqual(t, i, 0)
	return actions[i].Unmet(state, desired)
}

// What the planner allows while a host is unreachable must not wait for the node that is there.
func TestATurnDoesNotWaitForUnreachableHosts(t *testing.T) {
	desired := wanted(plan.ScopeDeployment, 1, 2, 3, 4, 5, 6, 7)
	first, last := desired.Nodes[0].Name, desired.Nodes[6].Name
	desired.Changes = []plan.NodeName{first}
	state := *in(serving(7), plan.Down, 7)
	assert.NotEmpty(t, unmetOf(t, state, desired, first), "it is down, and nobody knows why")
	desired.Unreachable = []plan.NodeName{last}
	assert.Empty(t, unmetOf(t, state, desired, first))
}

// A queue that has lost its majority for good holds up no roll. One whose nodes are still to come does.
func TestATurnDoesNotWaitForAQueueThatIsBroken(t *testing.T) {
	desired := wanted(plan.ScopeDeployment, 1, 2, 3)
	state := serving(3, quorum("broken", 1, 2, 3))
	broken := &state.Queues[0]
	broken.Leader = ""
	for i := range broken.Replicas[1:] {
		r := &broken.Replicas[i+1]
		r.Online, r.CaughtUp = plan.Known(false), plan.Known(false)
	}
	assert.Empty(t, unmetOf(t, *state, desired, desired.Nodes[0].Name))
	broken.Replicas[2].Online = plan.Maybe[bool]{}
	assert.NotEmpty(t, unmetOf(t, *state, desired, desired.Nodes[0].Name), "nobody knows")
	broken.Replicas[2].Online = plan.Known(false)
	assert.NotEmpty(t, unmetOf(t, *in(state, plan.Maintenance, 2), desired, desired.Nodes[0].Name))
}
