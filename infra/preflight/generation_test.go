package preflight

import (
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/test/enginetest"
	"warren/topology"
)

// A reconcile job that an interrupted deployment left at work may want other nodes than this one.
func TestJobsAtWorkThatMayDoHarmAreKilled(t *testing.T) {
	docker := &enginetest.Fake{}
	for _, c := range []struct {
		role  string
		state container.ContainerState
	}{
		{topology.RoleReconcileJob, container.StateRunning}, {topology.RoleReconcileJob, container.StateExited},
		{topology.RoleJoinJob, container.StateRunning},
	} {
		docker.Containers = append(docker.Containers, container.Summary{
			ID: c.role + "-" + string(c.state), State: c.state,
			Labels: map[string]string{topology.LabelStack: enginetest.Stack, topology.LabelRole: c.role},
		})
	}
	found, err := Observe(t.Context(), docker.Group(), three(t), LastDeployment{})
	require.NoError(t, err)
	require.NoError(t, found.CancelReconcile(t.Context(), docker.Group()))
	assert.ElementsMatch(t, []string{"reconcile-running"}, docker.Killed)
}

func TestAJobRunsAgainIfItHasWorkOrDidNotSucceed(t *testing.T) {
	cluster := three(t)
	join, reconcile := Place{"", cluster.JoinJobName(cluster.Nodes[0])},
		Place{"", cluster.ReconcileJobName()}
	healthy := func() *LiveState {
		done := Container{ID: "id", Generation: "3", Succeeded: true}
		f := &LiveState{
			Containers: map[Place]Container{join: done, reconcile: done}, Last: LastDeployment{},
			inventory: inventory{networks: map[Place]bool{{"", cluster.NetworkName()}: true}, fresh: "99"},
			Observed:  plan.State{ClusterID: "c", QueuesKnown: true, LostKnown: true},
		}
		yes := plan.Known(true)
		queue := plan.Queue{QueueID: plan.QueueID{VHost: "/", Name: "q"}, Type: plan.Quorum}
		for _, n := range Nodes(cluster.Nodes) {
			f.Observed.Nodes = append(f.Observed.Nodes, plan.Node{
				Name: n.Name, State: plan.Serving, Member: plan.Known(true), ClusterID: plan.Known("c"),
			})
			queue.Leader = n.Name
			queue.Replicas = append(queue.Replicas,
				plan.Replica{Node: n.Name, Online: yes, Voter: yes, CaughtUp: yes})
		}
		f.Observed.Queues = []plan.Queue{queue}
		return f
	}
	for name, test := range map[string]struct {
		change          func(*LiveState)
		join, reconcile string
	}{
		"nothing to do": {func(*LiveState) {}, "3", "3"},
		"a replica lags": {func(f *LiveState) {
			f.Observed.Queues[0].Replicas[0].CaughtUp = plan.Known(false)
		}, "3", "3"},
		"a job has failed": {func(f *LiveState) {
			f.Containers[join] = Container{ID: "id", Generation: "3"}
		}, "4", "3"},
		"a job was pruned": {func(f *LiveState) { delete(f.Containers, reconcile) }, "3", "99"},
		"the node is down": {func(f *LiveState) { f.Observed.Nodes[0].State = plan.Down }, "4", "4"},
		"the node is in a cluster of its own": {func(f *LiveState) {
			f.Observed.Nodes[0].ClusterID, f.Observed.Nodes[0].Member = plan.Known("own"), plan.Known(false)
		}, "4", "4"},
		// It was declared while nodes were missing, or one node was left and went on alone.
		"a queue lacks replicas": {func(f *LiveState) {
			f.Observed.Queues[0].Replicas = f.Observed.Queues[0].Replicas[2:]
		}, "3", "4"},
		// A scale-in was interrupted before the node's container was deleted, and it has joined once more.
		"a member is not wanted": {func(f *LiveState) {
			f.Observed.Nodes = append(f.Observed.Nodes, plan.Node{Name: "rabbit@rabbit4", Member: plan.Known(true)})
		}, "3", "4"},
	} {
		f := healthy()
		test.change(f)
		nodes := Nodes(cluster.Nodes)
		assert.Equal(t, test.join, f.AgentJobGeneration("", join.Name,
			plan.Desired{Scope: plan.ScopeJoin, Self: nodes[0].Name, Nodes: nodes}), name)
		assert.Equal(t, test.reconcile, f.AgentJobGeneration("", reconcile.Name,
			plan.Desired{Scope: plan.ScopeReconcile, Nodes: nodes}), name)
	}
}
