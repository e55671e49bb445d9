package preflight

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/test/enginetest"
	"warren/topology"
	"warren/topology/stackconfig"
)

func threeHostCluster(t *testing.T) *topology.Cluster {
	t.Helper()
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Hosts: []topology.Host{
		{Name: "h1", Engine: "ssh://a", Address: "192.0.2.1"},
		{Name: "h2", Engine: "ssh://b", Address: "192.0.2.2"},
		{Name: "h3", Engine: "ssh://c", Address: "192.0.2.3"},
	}})
	require.NoError(t, err)
	return cluster
}

// A Docker object that may be in Pulumi's state but does not exist on its engine must be "renewed": it gets
// a label value that Pulumi has never seen, the current Unix time, so that Pulumi creates it again. For a
// container, this value is called its generation, and starts at "1". For other objects, it is called a
// renewal token, and is empty unless the object is renewed. A first deployment renews nothing.
func TestMissingObjectsAreRenewed(t *testing.T) {
	cluster := threeHostCluster(t)
	nodes := enginetest.Nodes("healthy", "healthy", "healthy")
	// h1 has the container of rabbit1, h2 only has the container of rabbit3, and h3 is unreachable.
	group := engine.Group{
		(&enginetest.Fake{Containers: nodes[:1]}).ClientFor("h1"),
		(&enginetest.Fake{Containers: nodes[2:]}).ClientFor("h2"),
	}
	deployed := LastDeployment{Deployed: true}
	live, err := Observe(t.Context(), group, cluster, deployed, "h3")
	require.NoError(t, err)
	aMinuteAgo := time.Now().Add(-time.Minute).Unix()
	assertRenewed := func(renewal string) {
		t.Helper()
		number, err := strconv.ParseInt(renewal, 10, 64)
		require.NoError(t, err)
		assert.Greater(t, number, aMinuteAgo)
	}
	// No object is named "none".
	assertRenewed(live.VolumeRenewal("h1", "none"))
	assertRenewed(live.NetworkRenewal("h1", cluster.NetworkName()))
	assertRenewed(live.Generation("h2", cluster.ContainerName(cluster.Nodes[1])))
	assert.Equal(t, "1", live.Generation("h1", cluster.ContainerName(cluster.Nodes[0])), "the container exists")
	assertRenewed(live.Generation("h2", cluster.ContainerName(cluster.Nodes[0])))
	assert.Empty(t, live.VolumeRenewal("h3", "none"), "nothing is renewed on an unreachable host")
	assert.Empty(t, live.ImageRenewal("h1", cluster.Image), "the image exists")

	// An empty LastDeployment means that this is the first deployment.
	live, err = Observe(t.Context(), group, cluster, LastDeployment{})
	require.NoError(t, err)
	assert.Empty(t, live.VolumeRenewal("h1", "none"))
	assert.Equal(t, "1", live.Generation("h2", "none"))
}

// While a host is unreachable, the planner only refuses a deployment that would replace a node.
func TestChangesWhileAHostIsUnreachable(t *testing.T) {
	cluster := threeHostCluster(t)
	nodes := enginetest.Nodes("healthy", "healthy")
	// h3 is unreachable, and rabbit1's agent reports that rabbit3 is down.
	h1 := &enginetest.Fake{Containers: nodes[:1],
		Run: enginetest.Prints(enginetest.AgentView(t, "rabbit@rabbit3"))}
	h2 := &enginetest.Fake{Containers: nodes[1:]}
	live, err := Observe(t.Context(), engine.Group{h1.ClientFor("h1"), h2.ClientFor("h2")}, cluster,
		LastDeployment{Deployed: true, Nodes: []string{"rabbit1", "rabbit2", "rabbit3"}}, "h3")
	require.NoError(t, err)
	_, err = live.Order(cluster)
	require.NoError(t, err, "a deployment that replaces no node is allowed")
	assert.ErrorContains(t, live.CheckReplace(cluster, cluster.Nodes[0]), "rabbit1")
}

// rabbit3 moves away from host h9, which is no longer in the stack but is still running. None of the
// stack's engines has rabbit3's container or volume, but the agents see rabbit3 serving, so it must count
// as having its data.
func TestANodeThatMovesHasItsData(t *testing.T) {
	cluster := threeHostCluster(t)
	docker := &enginetest.Fake{
		Containers: enginetest.Nodes("healthy", "healthy"), Run: enginetest.Prints(enginetest.AgentView(t)),
	}
	live, err := Observe(t.Context(), docker.Group(), cluster, LastDeployment{Deployed: true,
		Nodes: []string{"rabbit1", "rabbit2", "rabbit3"}, NodeHosts: map[string]string{"rabbit3": "h9"}})
	require.NoError(t, err)
	moved := live.Node(cluster.Nodes[2])
	assert.True(t, moved.HasData.Is(true))
	// "id" is the cluster ID in the report that agentView returns.
	assert.True(t, moved.ClusterID.Is("id"))
}
