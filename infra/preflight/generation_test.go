package preflight

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
	"warren/test/enginetest"
)

// A job runs again when its generation changes. The generation is a container label whose only purpose is
// to make Pulumi replace the container.
func TestAJobRunsAgainIfItHasWorkOrDidNotSucceed(t *testing.T) {
	cluster := enginetest.ThreeNodeCluster(t)
	// The empty string is the host name in a stack on a single Docker engine.
	join := ObjectKey{"", cluster.JoinJobName(cluster.Nodes[0])}
	reconcile := ObjectKey{"", cluster.ReconcileJobName()}
	healthy := func() *LiveState {
		succeededJob := Container{ID: "id", Generation: "3", Succeeded: true}
		live := &LiveState{
			Containers: map[ObjectKey]Container{join: succeededJob, reconcile: succeededJob}, Last: LastDeployment{},
			inventory: inventory{networks: map[ObjectKey]bool{{"", cluster.NetworkName()}: true}, renewalToken: "99"},
			Observed:  plan.State{ClusterID: "c", QueuesKnown: true, LostReplicasKnown: true},
		}
		yes := plan.Known(true)
		queue := plan.Queue{QueueID: plan.QueueID{VHost: "/", Name: "q"}, Type: plan.Quorum}
		for _, n := range Nodes(cluster) {
			live.Observed.Nodes = append(live.Observed.Nodes, plan.Node{
				Name: n.Name, State: plan.Serving, Member: plan.Known(true), ClusterID: plan.Known("c"),
			})
			queue.Leader = n.Name
			queue.Replicas = append(queue.Replicas,
				plan.Replica{Node: n.Name, Online: yes, Voter: yes, CaughtUp: yes})
		}
		live.Observed.Queues = []plan.Queue{queue}
		return live
	}
	for name, test := range map[string]struct {
		change func(*LiveState)
		// join and reconcile are the expected generations of the two jobs. "3" means unchanged, and "4" means
		// incremented. "99" is the fresh value that a missing container gets (renewalToken).
		join, reconcile string
	}{
		"nothing to do": {func(*LiveState) {}, "3", "3"},
		"a replica lags": {func(live *LiveState) {
			live.Observed.Queues[0].Replicas[0].CaughtUp = plan.Known(false)
		}, "3", "3"},
		"a job has failed": {func(live *LiveState) {
			live.Containers[join] = Container{ID: "id", Generation: "3"}
		}, "4", "3"},
		"a job was pruned": {func(live *LiveState) { delete(live.Containers, reconcile) }, "3", "99"},
		"the node is down": {func(live *LiveState) { live.Observed.Nodes[0].State = plan.Down }, "4", "4"},
		"the node is in a cluster of its own": {func(live *LiveState) {
			live.Observed.Nodes[0].ClusterID, live.Observed.Nodes[0].Member = plan.Known("own"), plan.Known(false)
		}, "4", "4"},
		// This happens if the queue was declared while nodes were missing, or if the cluster was recovered from a
		// single surviving node.
		"a queue is missing replicas": {func(live *LiveState) {
			live.Observed.Queues[0].Replicas = live.Observed.Queues[0].Replicas[2:]
		}, "3", "4"},
		// A scale-in was interrupted before the node's container was deleted, and the node has rejoined the
		// cluster.
		"a member is not wanted": {func(live *LiveState) {
			live.Observed.Nodes = append(live.Observed.Nodes,
				plan.Node{Name: "rabbit@rabbit4", Member: plan.Known(true)})
		}, "3", "4"},
	} {
		live := healthy()
		test.change(live)
		nodes := Nodes(cluster)
		assert.Equal(t, test.join, live.AgentJobGeneration("", join.Name,
			plan.Desired{Scope: plan.ScopeJoin, Self: nodes[0].Name, Nodes: nodes}), name)
		assert.Equal(t, test.reconcile, live.AgentJobGeneration("", reconcile.Name,
			plan.Desired{Scope: plan.ScopeReconcile, Nodes: nodes}), name)
	}
}

func TestOnlyTheSameContainerOfAJobHadSucceeded(t *testing.T) {
	live := &LiveState{Containers: map[ObjectKey]Container{
		{"h1", "join"}:      {ID: "old", Succeeded: true},
		{"h1", "reconcile"}: {ID: "failed"},
	}}
	assert.True(t, live.HadSucceeded("h1", "join", "old"))
	assert.False(t, live.HadSucceeded("h1", "join", "new"), "the deployment has replaced the job")
	assert.False(t, live.HadSucceeded("h2", "join", "old"), "the job has moved to another host")
	assert.False(t, live.HadSucceeded("h1", "reconcile", "failed"))
}
