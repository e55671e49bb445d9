package observe

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
)

// turnWithClassicQueue returns the turn of a node in the given state that has a durable classic queue. The
// node gives the answer a when asked what its restart would discard, or does not respond if that is nil.
func turnWithClassicQueue(nodeState plan.NodeState, a *answer) Turn {
	const node = "rabbit@rabbit1"
	state := plan.State{
		Nodes: []plan.Node{{Name: node, State: nodeState}},
		Queues: []plan.Queue{{
			QueueID: plan.QueueID{VHost: "/", Name: "work"}, Type: plan.Classic, Durable: true,
			Group: plan.Group{Replicas: []plan.Replica{{Node: node}}},
		}},
	}
	return Turn{
		Node:     node,
		Observe:  func(context.Context) (plan.State, error) { return state, nil },
		Evaluate: answering(func() *answer { return a }),
	}
}

func TestALossDelaysATurn(t *testing.T) {
	losses := plan.Losses{{QueueID: work, Cause: plan.OverLimit, Messages: 3}}
	// A node that is serving has an unknown state if a single probe has failed.
	for _, nodeState := range []plan.NodeState{plan.Serving, plan.Maintenance, plan.StateUnknown} {
		err := turnWithClassicQueue(nodeState, &answer{Losses: losses}).check(t.Context())

		assert.Equal(t, LossError(losses), err, nodeState)
		assert.NoError(t, turnWithClassicQueue(nodeState, &answer{}).check(t.Context()))
	}
}

func TestALossThatCannotBeCheckedDelaysATurn(t *testing.T) {
	err := turnWithClassicQueue(plan.Serving, nil).check(t.Context())

	assert.ErrorContains(t, err, "the node does not respond")
}

func TestANodeThatIsDownOrFrozenCanBeRestarted(t *testing.T) {
	assert.NoError(t, turnWithClassicQueue(plan.Down, nil).check(t.Context()))

	var warning string
	frozen := turnWithClassicQueue(plan.StateUnknown, nil)
	frozen.Warn = func(line string) { warning = line }
	assert.NoError(t, frozen.check(t.Context()))
	assert.Contains(t, warning, "rabbit1 could not be checked")
}

func TestANodeThatIsStillStoppingDelaysATurn(t *testing.T) {
	state := plan.State{QueuesKnown: true, Nodes: []plan.Node{
		{Name: "rabbit@rabbit1", State: plan.Serving, Stopping: true},
		{Name: "rabbit@rabbit2", State: plan.Serving},
		{Name: "rabbit@rabbit3", State: plan.Down},
	}}
	check := func(node plan.NodeName) error { return Turn{Node: node}.checkState(t.Context(), state) }

	assert.ErrorContains(t, check("rabbit@rabbit2"), "rabbit1 is not being stopped")
	assert.NoError(t, check("rabbit@rabbit1"), "an interrupted stop can be repeated")
	assert.NoError(t, check("rabbit@rabbit3"), "a node that is down can be repaired")
}
