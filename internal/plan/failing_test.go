package plan_test

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
	"warren/test/model"
)

func TestAQueueThatFailsHoldsUpNoOther(t *testing.T) {
	giveUp := func(plan.Action, []plan.Action) []plan.Action { return nil }
	for seed := range uint64(4) {
		r := model.RunWithFailingQueue(dice{rand.New(rand.NewPCG(seed, 0))}, plan.Plan, plan.AfterFailure)
		assert.Empty(t, r.Violation, "%s", r)
		r = model.RunWithFailingQueue(dice{rand.New(rand.NewPCG(seed, 0))}, plan.Plan, giveUp)
		assert.Contains(t, r.Violation, "has 2 of 3 replicas", "a loop that gives up at the first failure")
	}
}

func TestAReplicaThatCanNotBeRemovedKeepsNoOtherQueueFromGrowing(t *testing.T) {
	view := plan.State{ClusterID: "id", QueuesKnown: true, LostKnown: true}
	desired := plan.Desired{Scope: plan.ScopeReconcile}
	yes := plan.Known(true)
	var replicas []plan.Replica
	for _, name := range []plan.NodeName{"rabbit@a", "rabbit@b", "rabbit@c"} {
		view.Nodes = append(view.Nodes,
			plan.Node{Name: name, State: plan.Serving, Member: yes, ClusterID: plan.Known("id"), Data: yes})
		desired.Nodes = append(desired.Nodes, plan.DesiredNode{Name: name})
		replicas = append(replicas, plan.Replica{Node: name, Online: yes, Voter: yes, CaughtUp: yes})
	}
	view.Nodes = append(view.Nodes, plan.Node{Name: "rabbit@gone", State: plan.Down, Member: plan.Known(false)})
	gone := plan.Replica{Node: "rabbit@gone", Online: plan.Known(false), Voter: yes}
	for i, on := range [][]plan.Replica{append(replicas[:3:3], gone), replicas[:2]} {
		view.Queues = append(view.Queues, plan.Queue{QueueID: plan.QueueID{VHost: "/", Name: ".."[i:]},
			Type: plan.Quorum, Group: plan.Group{Leader: "rabbit@a", Replicas: on}})
	}
	var verbs []plan.Verb
	for _, action := range plan.Plan(view, desired).Actions {
		verbs = append(verbs, action.Verb)
	}
	assert.Equal(t, []plan.Verb{plan.RemoveReplica, plan.AddReplica}, verbs)
}
