package preflight

import (
	"encoding/json"
	"path"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/test/enginetest"
	"warren/topology"
	"warren/topology/stackconfig"
)

// orderOf returns the groups of nodes that a deployment would start or restart together, in order, as lists
// of node names.
func orderOf(t *testing.T, docker *enginetest.Fake, cluster *topology.Cluster) [][]string {
	t.Helper()
	live, err := Observe(t.Context(), docker.Group(), cluster, LastDeployment{})
	require.NoError(t, err)
	order, err := live.Order(cluster)
	require.NoError(t, err)
	var names [][]string
	for _, group := range order {
		var groupNames []string
		for _, n := range group.Nodes {
			groupNames = append(groupNames, n.Name)
		}
		names = append(names, groupNames)
	}
	return names
}

func TestNodesOfANewClusterStartTogether(t *testing.T) {
	assert.Equal(t, [][]string{{"rabbit1", "rabbit2", "rabbit3"}},
		orderOf(t, &enginetest.Fake{}, enginetest.ThreeNodeCluster(t)))
}

func TestServingNodesAreRestartedOneAtATime(t *testing.T) {
	docker := &enginetest.Fake{VolumeCount: 3, Containers: enginetest.Nodes("healthy", "healthy", "healthy")}
	assert.Equal(t, [][]string{{"rabbit1"}, {"rabbit2"}, {"rabbit3"}},
		orderOf(t, docker, enginetest.ThreeNodeCluster(t)))
}

func TestANodeThatIsDownComesFirst(t *testing.T) {
	nodes := enginetest.Nodes("healthy", "healthy", "healthy")
	nodes[1].State, nodes[1].Status = container.StateExited, "Exited (0) 1 minute ago"
	docker := &enginetest.Fake{VolumeCount: 3, Containers: nodes}
	assert.Equal(t, [][]string{{"rabbit2"}, {"rabbit1"}, {"rabbit3"}},
		orderOf(t, docker, enginetest.ThreeNodeCluster(t)))
}

func TestNodesThatAreAllStoppedStartTogether(t *testing.T) {
	nodes := enginetest.Nodes("", "", "")
	for i := range nodes {
		nodes[i].State, nodes[i].Status = container.StateExited, "Exited (0) 1 minute ago"
	}
	docker := &enginetest.Fake{VolumeCount: 3, Containers: nodes}
	assert.Equal(t, [][]string{{"rabbit1", "rabbit2", "rabbit3"}},
		orderOf(t, docker, enginetest.ThreeNodeCluster(t)))
}

// A container's series label names the RabbitMQ release series of its image. If RabbitMQ has never run in
// the container, the label says nothing about which series wrote the node's data. The node may be refusing
// to start on that data, and going back to the image that wrote the data must then be allowed.
func TestTheSeriesLabelOnlyCountsIfRabbitMQHasRun(t *testing.T) {
	for status, wantKnown := range map[string]bool{
		"Up 5 minutes (healthy)":                   true,
		"Exited (0) 1 minute ago":                  true,
		"Restarting (1) 2 seconds ago":             false,
		"Up Less than a second (health: starting)": false,
		"Exited (1) 1 minute ago":                  false,
	} {
		nodes := enginetest.Nodes("healthy", "healthy", "healthy")
		for i := range nodes {
			state, _, _ := strings.Cut(strings.ToLower(status), " ")
			nodes[i].State = container.ContainerState(state)
			if nodes[i].State == "up" {
				nodes[i].State = container.StateRunning
			}
			nodes[i].Status = status
			nodes[i].Labels[topology.LabelSeries] = "4.0"
		}
		docker := &enginetest.Fake{VolumeCount: 3, Containers: nodes}
		live, err := Observe(t.Context(), docker.Group(), enginetest.ThreeNodeCluster(t), LastDeployment{})
		require.NoError(t, err)
		_, known := live.Observed.Nodes[0].Version.Get()
		assert.Equal(t, wantKnown, known, status)
	}
}

// The containers and volumes of two nodes were removed, and the third node is stopped. The deployment is
// refused, because the two recreated nodes would be a majority without any data.
func TestEmptyNodesCannotOutvoteTheOnlyNodeWithData(t *testing.T) {
	nodes := enginetest.Nodes("", "", "")[:1]
	nodes[0].State, nodes[0].Status = container.StateExited, "Exited (0) 1 minute ago"
	docker := &enginetest.Fake{VolumeCount: 1, Containers: nodes}
	last := LastDeployment{Deployed: true, Nodes: []string{"rabbit1", "rabbit2", "rabbit3"}}
	live, err := Observe(t.Context(), docker.Group(), enginetest.ThreeNodeCluster(t), last)
	require.NoError(t, err)
	_, err = live.Order(enginetest.ThreeNodeCluster(t))
	assert.ErrorContains(t, err, "rabbit1")
}

func TestTheAgentsViewOverridesTheHealthCheck(t *testing.T) {
	view := plan.State{ClusterID: "id", QueuesKnown: true, LostReplicasKnown: true}
	for _, name := range []plan.NodeName{"rabbit@rabbit1", "rabbit@rabbit2", "rabbit@rabbit3"} {
		view.Nodes = append(view.Nodes, plan.Node{
			Name: name, State: plan.Serving, Member: plan.Known(true), ClusterID: plan.Known("id"),
			HasData: plan.Known(true),
		})
	}
	view.Nodes[2].State = plan.AppStopped
	text, err := json.Marshal(view)
	require.NoError(t, err)
	docker := &enginetest.Fake{
		VolumeCount: 3, Containers: enginetest.Nodes("healthy", "healthy", "healthy"),
		Run: enginetest.Prints(string(text)),
	}
	assert.Equal(t, [][]string{{"rabbit3"}, {"rabbit1"}, {"rabbit2"}},
		orderOf(t, docker, enginetest.ThreeNodeCluster(t)),
		"rabbit3 has a healthy container, but RabbitMQ is stopped in it")
	require.NotEmpty(t, docker.Execs)
	assert.Equal(t, "rabbitmq", docker.Execs[0].User)
}

// The agent of a stopped node cannot report which cluster its data belongs to. That data may be the only copy
// of another cluster's messages.
func TestAStoppedNodeIsNotRemovedWithTheDataOfAnotherCluster(t *testing.T) {
	var view plan.State
	require.NoError(t, json.Unmarshal([]byte(enginetest.AgentView(t)), &view))
	stopped := plan.Node{Name: "rabbit@rabbit4", State: plan.Down, Member: plan.Known(false)}
	view.Nodes = append(view.Nodes, stopped)
	text, err := json.Marshal(view)
	require.NoError(t, err)
	cluster := enginetest.ThreeNodeCluster(t)
	removeNode := func(clusterID string) error {
		docker := &enginetest.Fake{
			VolumeCount: 4, Containers: enginetest.Nodes("healthy", "healthy", "healthy", "exited"),
			Run: enginetest.Prints(string(text)),
			Files: map[string]string{
				path.Join(topology.DataPath, topology.IdentityFile): `{"clusterId":"` + clusterID + `"}`,
			},
		}
		live, err := Observe(t.Context(), docker.Group(), cluster, LastDeployment{})
		require.NoError(t, err)
		_, err = live.Order(cluster)
		return err
	}
	assert.NoError(t, removeNode(view.ClusterID))
	assert.ErrorContains(t, removeNode("another"), "rabbit@rabbit4 has data from a different cluster")
}

// A node that has not been created yet is not running in any agent's view, so querying more agents would
// not help. Unnecessary queries are expensive, because each starts a process that contacts all nodes.
func TestNewNodesCauseNoExtraQueries(t *testing.T) {
	fiveNodeCluster, err :=
		stackconfig.New(enginetest.Stack, topology.Config{Nodes: topology.NodesConfig{Count: 5}})
	require.NoError(t, err)
	view := plan.State{Nodes: []plan.Node{
		{Name: "rabbit@rabbit1", State: plan.Serving}, {Name: "rabbit@rabbit2", State: plan.Serving},
		{Name: "rabbit@rabbit3", State: plan.Serving}, {Name: "rabbit@rabbit4", State: plan.Down},
	}}
	countQueries := func() int {
		text, err := json.Marshal(view)
		require.NoError(t, err)
		docker := &enginetest.Fake{
			VolumeCount: 3, Containers: enginetest.Nodes("healthy", "healthy", "healthy"),
			Run: enginetest.Prints(string(text)),
		}
		_, err = Observe(t.Context(), docker.Group(), fiveNodeCluster, LastDeployment{})
		require.NoError(t, err)
		return len(docker.Execs)
	}
	assert.Equal(t, 1, countQueries())
	view.Nodes[1].State = plan.StateUnknown
	assert.Greater(t, countQueries(), 1, "another agent may reach rabbit2, whose container is running")
}

// A container's generation is a label that Warren increments in order to make Pulumi replace the container.
func TestContainersGetAnotherGenerationWhenTheyAreStopped(t *testing.T) {
	cluster := enginetest.ThreeNodeCluster(t)
	// Each key is the container's state followed by its status. Each value is the expected generation.
	for status, want := range map[string]string{
		"running Up 5 minutes (healthy)":          "7",
		"running Up 5 minutes (unhealthy)":        "7", // The node is merely busy.
		"restarting Restarting (1) 5 seconds ago": "7",
		"exited Exited (0) 1 minute ago":          "8",
		"created Created":                         "8",
	} {
		nodes := enginetest.Nodes("healthy")
		state, description, _ := strings.Cut(status, " ")
		nodes[0].State, nodes[0].Status = container.ContainerState(state), description
		nodes[0].Labels[topology.LabelGeneration] = "7"
		docker := &enginetest.Fake{VolumeCount: 1, Containers: nodes}
		live, err := Observe(t.Context(), docker.Group(), cluster, LastDeployment{})
		require.NoError(t, err)
		assert.Equal(t, want, live.Generation("", "warren-test-rabbit1"), status)
	}
}

// A container counts as lost if it no longer works and will not recover by itself.
func TestAContainerWithoutANetworkIsLost(t *testing.T) {
	c := container.Summary{State: container.StateRunning, NetworkSettings: &container.NetworkSettingsSummary{}}
	assert.True(t, parseContainer(c).Lost)
	c.NetworkSettings.Networks = map[string]*network.EndpointSettings{"warren-dev": {}}
	assert.False(t, parseContainer(c).Lost)
}
