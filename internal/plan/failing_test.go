package plan_test

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
	"warren/test/model"
)

// In a simulated cluster, every call for one queue fails. The replicas of all other queues must still be
// restored.
func TestFailingQueueDoesNotBlockOthers(t *testing.T) {
	// The test runs each seed twice: with RemainingAfterFailure, which selects the actions that still run
	// after a failure, and, as a control, with giveUp, which wrongly drops all of them.
	giveUp := func(plan.Action, []plan.Action) []plan.Action { return nil }
	for seed := range uint64(4) {
		r := model.RunWithFailingQueue(randomChooser{rand.New(rand.NewPCG(seed, 0))}, plan.Plan,
			plan.RemainingAfterFailure)
		assert.Empty(t, r.Violation, "%s", r)
		r = model.RunWithFailingQueue(randomChooser{rand.New(rand.NewPCG(seed, 0))}, plan.Plan, giveUp)
		assert.Contains(t, r.Violation, "has 2 of 3 replicas",
			"the model must catch a loop that stops at the first failure")
	}
}

func TestPendingRemovalDoesNotBlockOtherQueuesFromGrowing(t *testing.T) {
	state := plan.State{ClusterID: "id", QueuesKnown: true, LostReplicasKnown: true}
	desired := plan.Desired{Scope: plan.ScopeReconcile}
	yes := plan.Known(true)
	var replicas []plan.Replica
	for _, name := range []plan.NodeName{"rabbit@a", "rabbit@b", "rabbit@c"} {
		state.Nodes = append(state.Nodes,
			plan.Node{Name: name, State: plan.Serving, Member: yes, ClusterID: plan.Known("id"), HasData: yes})
		desired.Nodes = append(desired.Nodes, plan.DesiredNode{Name: name})
		replicas = append(replicas, plan.Replica{Node: name, Online: yes, Voter: yes, CaughtUp: yes})
	}
	state.Nodes = append(state.Nodes,
		plan.Node{Name: "rabbit@gone", State: plan.Down, Member: plan.Known(false)})
	orphanedReplica := plan.Replica{Node: "rabbit@gone", Online: plan.Known(false), Voter: yes}
	// The first queue has an extra replica on a node that has left, and the second queue is missing a replica.
	// The queues only need distinct names: the expression ".."[i:] names the first ".." and the second ".".
	for i, queueReplicas := range [][]plan.Replica{append(replicas[:3:3], orphanedReplica), replicas[:2]} {
		state.Queues = append(state.Queues, plan.Queue{QueueID: plan.QueueID{VHost: "/", Name: ".."[i:]},
			Type: plan.Quorum, Group: plan.Group{Leader: "rabbit@a", Replicas: queueReplicas}})
	}
	var verbs []plan.Verb
	for _, action := range plan.Plan(state, desired).Actions {
		verbs = append(verbs, action.Verb)
	}
	assert.Equal(t, []plan.Verb{plan.RemoveReplica, plan.AddReplica}, verbs)
}
