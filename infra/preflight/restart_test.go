package preflight

import (
	"encoding/json"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/test/enginetest"
)

// agentView returns an agent's report, as JSON, of a three-node cluster in which the given nodes are down.
func agentView(t *testing.T, down ...plan.NodeName) string {
	t.Helper()
	states := map[plan.NodeName]plan.NodeState{}
	for _, name := range down {
		states[name] = plan.Down
	}
	return agentViewWithStates(t, states)
}

func healthyNodes() []container.Summary { return enginetest.Nodes("healthy", "healthy", "healthy") }

// agentViewWithStates returns an agent's report of a three-node cluster. Nodes that are not in states are
// serving.
func agentViewWithStates(t *testing.T, states map[plan.NodeName]plan.NodeState) string {
	t.Helper()
	view := plan.State{ClusterID: "id", QueuesKnown: true, LostReplicasKnown: true}
	view.Metadata.Store = plan.Khepri
	for _, name := range []plan.NodeName{"rabbit@rabbit1", "rabbit@rabbit2", "rabbit@rabbit3"} {
		n := plan.Node{Name: name, State: plan.Serving, Member: plan.Known(true), ClusterID: plan.Known("id"),
			HasData: plan.Known(true), Version: plan.Known("4.3.6")}
		if state, differs := states[name]; differs {
			n.State = state
		}
		view.Nodes = append(view.Nodes, n)
		up := plan.Known(n.Running())
		view.Metadata.Group.Replicas = append(view.Metadata.Group.Replicas,
			plan.Replica{Node: name, Online: up, Voter: plan.Known(true), CaughtUp: up})
	}
	view.Metadata.Group.Leader = "rabbit@rabbit1"
	text, err := json.Marshal(view)
	require.NoError(t, err)
	return string(text)
}

// After a host has been replaced, the agents on the other hosts still use the address of the lost host.
// Only the agent of the new node, rabbit3, sees that this node is serving.
func TestAgentsAreQueriedUntilOneSeesEveryNode(t *testing.T) {
	stale := agentView(t, "rabbit@rabbit3")
	current := agentView(t)
	docker := &enginetest.Fake{
		Containers: enginetest.Nodes("healthy", "healthy", "healthy"),
		Run:        enginetest.Prints(stale, stale, current),
	}
	cluster := threeNodeCluster(t)
	live, err := Observe(t.Context(), docker.Group(), cluster, LastDeployment{})
	require.NoError(t, err)
	assert.Equal(t, plan.Serving, live.node(cluster.Nodes[2]).State)
	assert.Len(t, docker.Execs, 3)
}

// If a node fails during a rolling restart, the next node must not be stopped as well.
func TestANodeThatIsNeededIsNotChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := threeNodeCluster(t)
		docker := &enginetest.Fake{VolumeCount: 3, Containers: healthyNodes(), Run: enginetest.Prints(agentView(t))}
		engines := docker.Group()
		defer engines[0].Close() // Otherwise an idle connection would outlive the synctest bubble.
		live, err := Observe(t.Context(), engines, cluster, LastDeployment{})
		require.NoError(t, err)
		// order lists the groups of nodes that are restarted together. Here, each group has one node.
		order, err := live.Order(cluster)
		require.NoError(t, err)
		secondGroup := order[1]
		require.Equal(t, "rabbit2", secondGroup.Nodes[0].Name)
		assert.NoError(t,
			live.AwaitSafeToStop(t.Context(), engines, engines.On(""), cluster, secondGroup,
				secondGroup.Nodes[0], nil, nil))

		docker.Run = enginetest.Prints(agentView(t, "rabbit@rabbit3"))
		err = live.AwaitSafeToStop(t.Context(), engines, engines.On(""), cluster, secondGroup,
			secondGroup.Nodes[0], nil, nil)
		assert.ErrorContains(t, err,
			"rabbit2 was not restarted: that is not safe until all other members are serving")
		thirdGroup := order[2]
		live.Observed.Nodes[2].State = plan.Down
		assert.NoError(t,
			live.AwaitSafeToStop(t.Context(), engines, engines.On(""), cluster, thirdGroup,
				thirdGroup.Nodes[0], nil, nil),
			"a node that is down may be replaced to bring it back")
	})
}

// A node in maintenance mode accepts no clients, but is still a voter. While another node is down, the
// majority depends on it, so it must not be restarted.
func TestADrainedNodeThatIsNeededIsNotChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := threeNodeCluster(t)
		states := map[plan.NodeName]plan.NodeState{"rabbit@rabbit1": plan.Maintenance}
		docker := &enginetest.Fake{VolumeCount: 3, Containers: healthyNodes(),
			Run: enginetest.Prints(agentViewWithStates(t, states))}
		engines := docker.Group()
		defer engines[0].Close() // Otherwise an idle connection would outlive the synctest bubble.
		live, err := Observe(t.Context(), engines, cluster, LastDeployment{})
		require.NoError(t, err)
		order, err := live.Order(cluster)
		require.NoError(t, err)
		require.Equal(t, "rabbit1", order[0].Nodes[0].Name)
		assert.NoError(t,
			live.AwaitSafeToStop(t.Context(), engines, engines.On(""), cluster, order[0], order[0].Nodes[0], nil, nil))
		states["rabbit@rabbit3"] = plan.Down
		docker.Run = enginetest.Prints(agentViewWithStates(t, states))
		assert.ErrorContains(t,
			live.AwaitSafeToStop(t.Context(), engines, engines.On(""), cluster, order[0], order[0].Nodes[0], nil, nil),
			"rabbit1 was not restarted")
	})
}

// Nodes that were down are replaced together. If they have come back in the meantime, the deployment must
// fail instead of stopping several serving nodes at once.
func TestNodesThatCameUpAreNotStoppedTogether(t *testing.T) {
	cluster := threeNodeCluster(t)
	docker := &enginetest.Fake{VolumeCount: 3, Containers: healthyNodes(),
		Run: enginetest.Prints(agentView(t, "rabbit@rabbit1", "rabbit@rabbit2"))}
	live, err := Observe(t.Context(), docker.Group(), cluster, LastDeployment{})
	require.NoError(t, err)
	together := Group{Nodes: cluster.Nodes[:2]}
	assert.NoError(t,
		live.AwaitSafeToStop(t.Context(), docker.Group(), docker.Group().On(""), cluster, together,
			cluster.Nodes[1], nil, nil),
		"rabbit1 and rabbit2 are still down")
	docker.Run = enginetest.Prints(agentView(t, "rabbit@rabbit1"))
	assert.ErrorContains(t,
		live.AwaitSafeToStop(t.Context(), docker.Group(), docker.Group().On(""), cluster, together,
			cluster.Nodes[1], nil, nil),
		"rabbit2 was down when the deployment began, but is serving now. Run `pulumi up` again")
}

// The agent of rabbit1 is queried first. It is cut off from the other nodes, and reports both as down. The
// second agent only reports rabbit1 as down. The second view must be used, because it has more running
// nodes.
func TestTheViewOfTheMajorityIsUsed(t *testing.T) {
	nodes := enginetest.Nodes("healthy", "healthy", "healthy")
	docker := &enginetest.Fake{
		VolumeCount: 3, Containers: nodes,
		Run: enginetest.Prints(agentView(t, "rabbit@rabbit2", "rabbit@rabbit3"), agentView(t, "rabbit@rabbit1")),
	}
	assert.Equal(t, [][]string{{"rabbit1"}, {"rabbit2"}, {"rabbit3"}}, orderOf(t, docker, threeNodeCluster(t)))
}

// Only a node's own agent shows which peers its host can reach, for example through a firewall. The agent
// of the node that is restarted next is therefore queried first.
func TestTheAgentOfTheNextNodeIsQueriedFirst(t *testing.T) {
	assert.Equal(t, "rabbit2-id", runningNodeContainers(healthyNodes(), "rabbit2")[0].ID)
}
