package plan_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
)

func TestTheImpactOfAStop(t *testing.T) {
	// The numbers after a queue's name are the nodes that host the queue. The test stops node 2 in a cluster
	// of three serving nodes.
	transient := classic("transient", 2)
	transient.Durable = false
	state := serving(3, quorum("three", 1, 2, 3), quorum("two", 1, 2), quorum("elsewhere", 1),
		classic("here", 2), classic("there", 1), transient)
	assert.Equal(t, plan.Impact{
		LoseMajority: []plan.QueueID{queueID("two")}, Unavailable: []plan.QueueID{queueID("here")},
		Deleted: []plan.QueueID{queueID("transient")},
	}, plan.ImpactOfStop(*state, rabbit(2)))

	// The impact also lists the other nodes that are already down, here node 3.
	assert.Equal(t, []plan.NodeName{rabbit(3)},
		plan.ImpactOfStop(*withNodeState(state, plan.Down, 3), rabbit(2)).Down)
}

func TestStartWaitsForReplicasToCatchUp(t *testing.T) {
	behind := quorum("behind", 1, 2, 3)
	// Replicas[2] is the replica on node 3.
	behind.Replicas[2].CaughtUp = plan.Known(false)
	state, desired := *serving(3, behind), desiredStack(plan.ScopeJoin, 1, 2, 3)
	assert.Len(t, plan.PendingCatchUp(state, desired, []plan.NodeName{rabbit(3)}), 1)
	assert.Empty(t, plan.PendingCatchUp(state, desired, []plan.NodeName{rabbit(2)}))
}
