package plan_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
)

func TestAScaleInTransfersTheLeadersBeforeItDrainsTheNode(t *testing.T) {
	queue := quorum("orders", 1, 2, 3, 4)
	queue.Leader = rabbit(4)

	decision := plan.Plan(*serving(4, queue), desiredStack(plan.ScopeReconcile, 1, 2, 3))

	var verbs []plan.Verb
	for _, action := range decision.Actions {
		assert.Equal(t, rabbit(4), action.Node)
		verbs = append(verbs, action.Verb)
	}
	assert.Equal(t, []plan.Verb{plan.TransferLeadership, plan.DrainNode}, verbs)
}

func TestAScaleInTransfersNoLeaderToAnotherLeavingNode(t *testing.T) {
	queue := quorum("orders", 1, 2, 3, 4, 5)
	queue.Leader = rabbit(4)
	// Every node except rabbit5 leads a queue.
	state := serving(5, append(queuesLedBy(1, 2, 3), queue)...)

	decision := plan.Plan(*state, desiredStack(plan.ScopeReconcile, 1, 2, 3))

	require.NotEmpty(t, decision.Actions)
	assert.Equal(t, plan.TransferLeadership, decision.Actions[0].Verb)
	assert.Equal(t, rabbit(1), decision.Actions[0].Target)
}

func TestAScaleInDoesNotDrainIfAnotherNodeBeginsToStopDuringTheTransfers(t *testing.T) {
	queue := quorum("orders", 1, 2, 3, 4)
	queue.Leader = rabbit(4)
	state := serving(4, queue)
	desired := desiredStack(plan.ScopeReconcile, 1, 2, 3)
	actions := plan.Plan(*state, desired).Actions
	require.Len(t, actions, 2)
	drain := actions[1]

	state.Nodes[1].Stopping = true

	assert.Equal(t, []plan.Condition{{Predicate: plan.NotStopping, Node: rabbit(2)}},
		plan.NewEvaluator(*state, desired).Unmet(drain))
}

func TestAScaleInMovesTheOnlyReplicaOfAQueueBeforeItDrainsTheNode(t *testing.T) {
	plannedVerbs := func(replicas ...int) []plan.Verb {
		queue := quorum("single", replicas...)
		queue.RequestedReplicas = 1
		var verbs []plan.Verb
		for _, action := range plan.Plan(*serving(4, queue), desiredStack(plan.ScopeReconcile, 1, 2, 3)).Actions {
			verbs = append(verbs, action.Verb)
		}
		return verbs
	}

	assert.Equal(t, []plan.Verb{plan.AddReplica}, plannedVerbs(4))
	assert.Equal(t, []plan.Verb{plan.TransferLeadership, plan.RemoveReplica}, plannedVerbs(4, 1))
	assert.Equal(t, []plan.Verb{plan.RemoveReplica}, plannedVerbs(1, 4))
	assert.Equal(t, []plan.Verb{plan.DrainNode}, plannedVerbs(1))
}

// RabbitMQ places new leaders on the node with the fewest leaders, which is the leaving node once its leaders
// have been transferred. If each new queue postponed the drain, a busy application could do so forever.
func TestOnlyExistingQueuesPostponeTheDrainOfAScaleIn(t *testing.T) {
	existing := func() plan.Queue {
		queue := quorum("orders", 1, 2, 3, 4)
		queue.Leader = rabbit(4)
		return queue
	}
	desired := desiredStack(plan.ScopeReconcile, 1, 2, 3)
	actions := plan.Plan(*serving(4, existing()), desired).Actions
	require.Len(t, actions, 2)
	drain := actions[1]

	t.Run("a queue is declared during the transfers", func(t *testing.T) {
		assert.Empty(t, drain.Unmet(*serving(4, existing(), quorum("new", 4, 1, 2)), desired))
	})
	t.Run("a queue is deleted during the transfers", func(t *testing.T) {
		assert.Empty(t, drain.Unmet(*serving(4), desired))
	})
	t.Run("a new queue needs the node for its majority", func(t *testing.T) {
		assert.NotEmpty(t, drain.Unmet(*serving(4, existing(), quorum("new", 4, 1)), desired))
	})
	t.Run("an existing queue loses a replica", func(t *testing.T) {
		shrunk := existing()
		shrunk.Replicas = shrunk.Replicas[1:]
		assert.NotEmpty(t, drain.Unmet(*serving(4, shrunk), desired))
	})
	t.Run("the queues are unknown", func(t *testing.T) {
		state := serving(4)
		state.QueuesKnown = false
		assert.NotEmpty(t, drain.Unmet(*state, desired))
	})
}

func TestAScaleInContinuesIfAQueueWasDeclaredJustBeforeTheDrain(t *testing.T) {
	// firstAction plans for a queue whose replicas are on the given nodes and on the drained node rabbit4.
	firstAction := func(requested int, nodes ...int) plan.Action {
		queue := quorum("new", nodes...)
		queue.RequestedReplicas = requested
		stopped := voter(4)
		stopped.Online, stopped.CaughtUp = plan.Known(false), plan.Known(false)
		queue.Replicas = append(queue.Replicas, stopped)
		state := serving(4, queue)
		state.Nodes[3].State = plan.Maintenance
		decision := plan.Plan(*state, desiredStack(plan.ScopeReconcile, 1, 2, 3))
		require.Len(t, decision.Actions, 1, "waiting for %v", decision.Waiting)
		assert.Equal(t, rabbit(4), decision.Actions[0].Node)
		return decision.Actions[0]
	}

	assert.Equal(t, plan.RemoveReplica, firstAction(3, 1, 2).Verb, "two of three voters cannot add a fourth")
	assert.Equal(t, plan.ReviveNode, firstAction(2, 1).Verb, "one of two voters is not a majority")
	assert.Equal(t, plan.ReviveNode, firstAction(1, 1).Verb, "one of two voters is not a majority")
}

func TestAJoinLeavesANodeDrainedThatNoQueueNeeds(t *testing.T) {
	state := serving(4, quorum("orders", 2, 3, 1))
	state.Nodes[0].State = plan.Starting
	state.Nodes[3].State = plan.Maintenance
	desired := desiredStack(plan.ScopeJoin, 1, 2, 3)
	desired.Self = rabbit(1)

	assert.Empty(t, plan.Plan(*state, desired).Actions)
}

func TestAJoinRevivesADrainedMemberThatAQueueNeedsForItsMajority(t *testing.T) {
	// drained returns a cluster whose queue has no majority while rabbit4 is drained.
	drained := func() *plan.State {
		queue := quorum("orders", 1, 2, 3, 4)
		for i := range queue.Replicas {
			queue.Replicas[i].Online, queue.Replicas[i].CaughtUp = plan.Known(i < 2), plan.Known(false)
		}
		state := serving(4, queue)
		state.Nodes[3].State = plan.Maintenance
		return state
	}
	join := func(stack ...int) plan.Desired { return withSelf(desiredStack(plan.ScopeJoin, stack...), 1) }

	t.Run("the node is leaving", func(t *testing.T) {
		assert.Equal(t, []plan.NodeName{rabbit(4)}, revivedNodes(drained(), join(1, 2, 3)))
	})
	t.Run("the node was added back to the stack", func(t *testing.T) {
		assert.Equal(t, []plan.NodeName{rabbit(4)}, revivedNodes(drained(), join(1, 2, 3, 4)))
	})
	t.Run("the node is stopping", func(t *testing.T) {
		state := drained()
		state.Nodes[3].Stopping = true
		assert.Empty(t, revivedNodes(state, join(1, 2, 3, 4)))
	})
	t.Run("the node is drained in order to leave another cluster", func(t *testing.T) {
		state := drained()
		state.Nodes[3].ClusterID = plan.Known("another")
		assert.Empty(t, revivedNodes(state, join(1, 2, 3, 4)))
	})
}
