package rollout

import (
	"encoding/json"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/preflight"
	"warren/internal/plan"
	"warren/test/enginetest"
	"warren/topology"
)

// A reconcile job that is still running from an interrupted deployment may be working towards a different
// set of nodes than this deployment, so it must be killed. Other jobs, and jobs that have exited, must be
// left alone.
func TestCancelReconcileOnlyKillsARunningReconcileJob(t *testing.T) {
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
	live, err := preflight.Observe(t.Context(), docker.Group(), enginetest.ThreeNodeCluster(t),
		preflight.LastDeployment{})
	require.NoError(t, err)
	require.NoError(t, CancelReconcile(t.Context(), live, docker.Group()))
	assert.ElementsMatch(t, []string{"reconcile-running"}, docker.Killed)
}

func TestDataIsDisposableOnlyWithFreshProof(t *testing.T) {
	var view plan.State
	require.NoError(t, json.Unmarshal([]byte(enginetest.AgentView(t, "rabbit@rabbit3")), &view))
	view.Queues = []plan.Queue{{
		QueueID: plan.QueueID{VHost: "/", Name: "invoices"}, Type: plan.Classic, Durable: true,
		Group: plan.Group{Replicas: []plan.Replica{{Node: "rabbit@rabbit3"}}},
	}}
	withNewQueue, err := json.Marshal(view)
	require.NoError(t, err)

	for name, c := range map[string]struct {
		// view is what the agents report, and leaves is true if rabbit3 is no longer in the stack.
		view    string
		leaves  bool
		wantErr string
	}{
		"the node has stopped": {view: enginetest.AgentView(t, "rabbit@rabbit3")},
		"the node is running":  {view: enginetest.AgentView(t), wantErr: "still running"},
		"the node was not removed": {view: enginetest.AgentView(t, "rabbit@rabbit3"), leaves: true,
			wantErr: "still a member"},
		"the node has a new queue": {view: string(withNewQueue), wantErr: "invoices"},
		"another node has failed": {view: enginetest.AgentView(t, "rabbit@rabbit2", "rabbit@rabbit3"),
			wantErr: "majority"},
		"no agent responds": {wantErr: "majority"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := enginetest.ThreeNodeCluster(t)
				if c.leaves {
					cluster.Nodes = cluster.Nodes[:2]
				}
				docker := &enginetest.Fake{Containers: enginetest.Nodes("healthy"), Run: enginetest.Prints(c.view)}
				err := AwaitDisposable(t.Context(), new(preflight.LiveState), docker.Group(), cluster, "rabbit3")
				if c.wantErr == "" {
					assert.NoError(t, err)
					return
				}
				assert.ErrorContains(t, err, c.wantErr)
			})
		})
	}
}

// If a node fails during a rolling restart, the next node must not be stopped as well.
func TestANodeThatIsNeededIsNotChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := enginetest.ThreeNodeCluster(t)
		docker := &enginetest.Fake{VolumeCount: 3, Containers: enginetest.HealthyNodes(),
			Run: enginetest.Prints(enginetest.AgentView(t))}
		engines := docker.Group()
		defer engines[0].Close() // Otherwise an idle connection would outlive the synctest bubble.
		live, err := preflight.Observe(t.Context(), engines, cluster, preflight.LastDeployment{})
		require.NoError(t, err)
		// order lists the groups of nodes that are restarted together. Here, each group has one node.
		order, err := live.Order(cluster)
		require.NoError(t, err)
		secondGroup := order[1]
		require.Equal(t, "rabbit2", secondGroup.Nodes[0].Name)
		assert.NoError(t,
			AwaitSafeToStop(t.Context(), live, engines, engines.On(""), cluster, secondGroup,
				secondGroup.Nodes[0], nil, nil))

		docker.Run = enginetest.Prints(enginetest.AgentView(t, "rabbit@rabbit3"))
		err = AwaitSafeToStop(t.Context(), live, engines, engines.On(""), cluster, secondGroup,
			secondGroup.Nodes[0], nil, nil)
		assert.ErrorContains(t, err,
			"rabbit2 was not restarted: that is not safe until all other members are serving")
		thirdGroup := order[2]
		live.Observed.Nodes[2].State = plan.Down
		assert.NoError(t,
			AwaitSafeToStop(t.Context(), live, engines, engines.On(""), cluster, thirdGroup,
				thirdGroup.Nodes[0], nil, nil),
			"a node that is down may be replaced to bring it back")
	})
}

// A node in maintenance mode accepts no clients, but is still a voter. While another node is down, the
// majority depends on it, so it must not be restarted.
func TestADrainedNodeThatIsNeededIsNotChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := enginetest.ThreeNodeCluster(t)
		states := map[plan.NodeName]plan.NodeState{"rabbit@rabbit1": plan.Maintenance}
		docker := &enginetest.Fake{VolumeCount: 3, Containers: enginetest.HealthyNodes(),
			Run: enginetest.Prints(enginetest.AgentViewWithStates(t, states))}
		engines := docker.Group()
		defer engines[0].Close() // Otherwise an idle connection would outlive the synctest bubble.
		live, err := preflight.Observe(t.Context(), engines, cluster, preflight.LastDeployment{})
		require.NoError(t, err)
		order, err := live.Order(cluster)
		require.NoError(t, err)
		require.Equal(t, "rabbit1", order[0].Nodes[0].Name)
		assert.NoError(t,
			AwaitSafeToStop(t.Context(), live, engines, engines.On(""), cluster, order[0], order[0].Nodes[0], nil,
				nil))
		states["rabbit@rabbit3"] = plan.Down
		docker.Run = enginetest.Prints(enginetest.AgentViewWithStates(t, states))
		assert.ErrorContains(t,
			AwaitSafeToStop(t.Context(), live, engines, engines.On(""), cluster, order[0], order[0].Nodes[0], nil,
				nil),
			"rabbit1 was not restarted")
	})
}

// Nodes that were down are replaced together. If they have come back in the meantime, the deployment must
// fail instead of stopping several serving nodes at once.
func TestNodesThatCameUpAreNotStoppedTogether(t *testing.T) {
	cluster := enginetest.ThreeNodeCluster(t)
	docker := &enginetest.Fake{VolumeCount: 3, Containers: enginetest.HealthyNodes(),
		Run: enginetest.Prints(enginetest.AgentView(t, "rabbit@rabbit1", "rabbit@rabbit2"))}
	live, err := preflight.Observe(t.Context(), docker.Group(), cluster, preflight.LastDeployment{})
	require.NoError(t, err)
	together := preflight.Group{Nodes: cluster.Nodes[:2]}
	assert.NoError(t,
		AwaitSafeToStop(t.Context(), live, docker.Group(), docker.Group().On(""), cluster, together,
			cluster.Nodes[1], nil, nil),
		"rabbit1 and rabbit2 are still down")
	docker.Run = enginetest.Prints(enginetest.AgentView(t, "rabbit@rabbit1"))
	assert.ErrorContains(t,
		AwaitSafeToStop(t.Context(), live, docker.Group(), docker.Group().On(""), cluster, together,
			cluster.Nodes[1], nil, nil),
		"rabbit2 was down when the deployment began, but is serving now. Run `pulumi up` again")
}
