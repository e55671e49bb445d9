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

// serving is what an agent says of three nodes, of which some do not run.
func serving(t *testing.T, down ...plan.NodeName) string {
	t.Helper()
	states := map[plan.NodeName]plan.NodeState{}
	for _, name := range down {
		states[name] = plan.Down
	}
	return seen(t, states)
}

func healthyNodes() []container.Summary { return enginetest.Nodes("healthy", "healthy", "healthy") }

// seen is what an agent says of three nodes, of which some do not serve.
func seen(t *testing.T, states map[plan.NodeName]plan.NodeState) string {
	t.Helper()
	view := plan.State{ClusterID: "id", QueuesKnown: true, LostKnown: true}
	view.Metadata.Store = plan.Khepri
	for _, name := range []plan.NodeName{"rabbit@rabbit1", "rabbit@rabbit2", "rabbit@rabbit3"} {
		n := plan.Node{Name: name, State: plan.Serving, Member: plan.Known(true), ClusterID: plan.Known("id"),
			Data: plan.Known(true), Version: plan.Known("4.3.6")}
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

// After a host was replaced, the older agents still know the address of the lost one. Only the new node's own
// agent sees that it serves.
func TestAllAgentsAreAskedUntilOneSeesEveryNode(t *testing.T) {
	old, fresh := serving(t, "rabbit@rabbit3"), serving(t)
	docker := &enginetest.Fake{
		Containers: enginetest.Nodes("healthy", "healthy", "healthy"),
		Run:        enginetest.Prints(old, old, fresh),
	}
	cluster := three(t)
	found, err := Observe(t.Context(), docker.Group(), cluster, LastDeployment{})
	require.NoError(t, err)
	assert.Equal(t, plan.Serving, found.node(cluster.Nodes[2]).State)
	assert.Len(t, docker.Execs, 3)
}

// A node fails while another one rolls. The next one is not taken down as well.
func TestANodeThatIsNeededIsNotChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := three(t)
		docker := &enginetest.Fake{Volumes: 3, Containers: healthyNodes(), Run: enginetest.Prints(serving(t))}
		engines := docker.Group()
		defer engines[0].Close() // a connection for a request that was given up would outlive the bubble
		found, err := Observe(t.Context(), engines, cluster, LastDeployment{})
		require.NoError(t, err)
		order, err := found.Order(cluster)
		require.NoError(t, err)
		second := order[1]
		require.Equal(t, "rabbit2", second.Nodes[0].Name)
		assert.NoError(t, found.AwaitTurn(t.Context(), engines, cluster, second, second.Nodes[0]))

		docker.Run = enginetest.Prints(serving(t, "rabbit@rabbit3"))
		err = found.AwaitTurn(t.Context(), engines, cluster, second, second.Nodes[0])
		assert.ErrorContains(t, err, "rabbit2 was not restarted: that is not safe until all other members serve")
		third := order[2]
		found.Observed.Nodes[2].State = plan.Down
		assert.NoError(t, found.AwaitTurn(t.Context(), engines, cluster, third, third.Nodes[0]),
			"it is changed to bring it back")
	})
}

// A node in maintenance takes no clients, but it votes. While another one is down, it is needed.
func TestADrainedNodeThatIsNeededIsNotChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := three(t)
		states := map[plan.NodeName]plan.NodeState{"rabbit@rabbit1": plan.Maintenance}
		docker := &enginetest.Fake{Volumes: 3, Containers: healthyNodes(), Run: enginetest.Prints(seen(t, states))}
		engines := docker.Group()
		defer engines[0].Close() // a connection for a request that was given up would outlive the bubble
		found, err := Observe(t.Context(), engines, cluster, LastDeployment{})
		require.NoError(t, err)
		order, err := found.Order(cluster)
		require.NoError(t, err)
		require.Equal(t, "rabbit1", order[0].Nodes[0].Name)
		assert.NoError(t, found.AwaitTurn(t.Context(), engines, cluster, order[0], order[0].Nodes[0]))
		states["rabbit@rabbit3"] = plan.Down
		docker.Run = enginetest.Prints(seen(t, states))
		assert.ErrorContains(t, found.AwaitTurn(t.Context(), engines, cluster, order[0], order[0].Nodes[0]),
			"rabbit1 was not restarted")
	})
}

// Nodes that were down are changed together. If they serve by then, that would stop them together.
func TestNodesThatCameUpAreNotStoppedTogether(t *testing.T) {
	cluster := three(t)
	docker := &enginetest.Fake{Volumes: 3, Containers: healthyNodes(),
		Run: enginetest.Prints(serving(t, "rabbit@rabbit1", "rabbit@rabbit2"))}
	found, err := Observe(t.Context(), docker.Group(), cluster, LastDeployment{})
	require.NoError(t, err)
	together := Group{Nodes: cluster.Nodes[:2]}
	assert.NoError(t, found.AwaitTurn(t.Context(), docker.Group(), cluster, together, cluster.Nodes[1]),
		"they are still down")
	docker.Run = enginetest.Prints(serving(t, "rabbit@rabbit1"))
	assert.ErrorContains(t, found.AwaitTurn(t.Context(), docker.Group(), cluster, together, cluster.Nodes[1]),
		"rabbit2 was down when the deployment began, and serves now. Run `pulumi up` again")
}

// The first agent is cut off from the others. What the majority sees counts.
func TestTheMajorityIsAsked(t *testing.T) {
	nodes := enginetest.Nodes("healthy", "healthy", "healthy")
	docker := &enginetest.Fake{
		Volumes: 3, Containers: nodes,
		Run: enginetest.Prints(serving(t, "rabbit@rabbit2", "rabbit@rabbit3"), serving(t, "rabbit@rabbit1")),
	}
	assert.Equal(t, [][]string{{"rabbit1"}, {"rabbit2"}, {"rabbit3"}}, orderOf(t, docker, three(t)))
}

// A firewall on a host does not show from that host, so the agents of the node that is next are asked.
func TestTheAgentsOfTheNextNodeAreAskedFirst(t *testing.T) {
	assert.Equal(t, "rabbit2-id", withAgent(healthyNodes(), "rabbit2")[0].ID)
}
