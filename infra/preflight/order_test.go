package preflight

import (
	"strconv"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/test/enginetest"
	"warren/topology"
	"warren/topology/stackconfig"
)

func onThreeHosts(t *testing.T) *topology.Cluster {
	t.Helper()
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Hosts: []topology.Host{
		{Name: "h1", Engine: "ssh://a", Address: "192.0.2.1"},
		{Name: "h2", Engine: "ssh://b", Address: "192.0.2.2"},
		{Name: "h3", Engine: "ssh://c", Address: "192.0.2.3"},
	}})
	require.NoError(t, err)
	return cluster
}

// What the state may know and no engine has is made again. A first deployment makes everything once.
func TestWhatIsMissingIsRenewed(t *testing.T) {
	cluster := onThreeHosts(t)
	nodes := enginetest.Nodes("healthy", "healthy", "healthy")
	group := engine.Group{
		(&enginetest.Fake{Containers: nodes[:1]}).On("h1"),
		(&enginetest.Fake{Containers: nodes[2:]}).On("h2"),
	}
	deployed := LastDeployment{Deployed: true}
	found, err := Observe(t.Context(), group, cluster, deployed, "h3")
	require.NoError(t, err)
	before := time.Now().Add(-time.Minute).Unix()
	isNew := func(renewal string) {
		t.Helper()
		number, err := strconv.ParseInt(renewal, 10, 64)
		require.NoError(t, err)
		assert.Greater(t, number, before)
	}
	isNew(found.VolumeRenewal("h1", "none"))
	isNew(found.NetworkRenewal("h1", cluster.NetworkName(), "0123"))
	isNew(found.Generation("h2", cluster.ContainerName(cluster.Nodes[1])))
	assert.Equal(t, "1", found.Generation("h1", cluster.ContainerName(cluster.Nodes[0])), "it is there")
	isNew(found.Generation("h2", cluster.ContainerName(cluster.Nodes[0])))
	assert.Empty(t, found.VolumeRenewal("h3", "none"), "nobody knows what is on a host that is unreachable")
	assert.Empty(t, found.ImageRenewal("h1", cluster.Image), "it is there")

	found, err = Observe(t.Context(), group, cluster, LastDeployment{})
	require.NoError(t, err)
	assert.Empty(t, found.VolumeRenewal("h1", "none"))
	assert.Equal(t, "1", found.Generation("h2", "none"))
}

// A deployment while a host is unreachable knows which nodes it would change, and the planner decides about
// them.
func TestWhatChangesWhileAHostIsAway(t *testing.T) {
	cluster := onThreeHosts(t)
	nodes := enginetest.Nodes("healthy", "healthy")
	look := func(onH2 []container.Summary, places map[string]string) *LiveState {
		group := engine.Group{
			(&enginetest.Fake{Containers: nodes[:1],
				Run: enginetest.Prints(serving(t, "rabbit@rabbit3"))}).On("h1"),
			(&enginetest.Fake{Containers: onH2}).On("h2"),
		}
		found, err := Observe(t.Context(), group, cluster, LastDeployment{Deployed: true,
			Nodes: []string{"rabbit1", "rabbit2", "rabbit3"}, NodeHosts: places}, "h3")
		require.NoError(t, err)
		return found
	}
	moved := map[string]string{"rabbit2": "h9"}
	assert.True(t, look(nil, moved).Moves(cluster, cluster.Nodes[1]))
	assert.False(t, look(nodes[1:], moved).Moves(cluster, cluster.Nodes[1]), "a deployment that did not end has")

	found := look(nodes[1:], nil)
	_, err := found.Order(cluster)
	require.NoError(t, err, "what replaces no node is deployed")
	assert.ErrorContains(t, found.CheckReplace(cluster, cluster.Nodes[0]), "rabbit1")
}

// A node that goes where another one is can't start there, and its data would be deleted for that.
func TestHostsKeepTheirPlaces(t *testing.T) {
	cluster := onThreeHosts(t)
	last := LastDeployment{Deployed: true,
		Nodes: []string{"rabbit1", "rabbit2", "rabbit3"}}
	for name, c := range map[string]struct {
		places map[string]string
		says   string
	}{
		"in another order": {map[string]string{"rabbit1": "h2", "rabbit2": "h1", "rabbit3": "h3"},
			"rabbit1 from host h2 to host h1, where rabbit2 is; rabbit2 from host h1 to host h2, where rabbit1 is"},
		"a new one at the end": {map[string]string{"rabbit1": "h9", "rabbit2": "h1", "rabbit3": "h2"},
			"rabbit1 from host h9 to host h1, where rabbit2 is"},
		"a new one in place of another": {map[string]string{"rabbit1": "h1", "rabbit2": "h2", "rabbit3": "h9"}, ""},
	} {
		last.NodeHosts = c.places
		found := &LiveState{Last: last}
		if c.says == "" {
			assert.NoError(t, found.checkNodeMoves(cluster), name)
			continue
		}
		problems := found.Problems(cluster, Desired(cluster, "", ""))
		require.Len(t, problems, 1, name)
		assert.Contains(t, problems[0], c.says, name)
		_, err := found.Order(cluster)
		assert.ErrorContains(t, err, c.says, name)
	}
}

// A node that the stack takes from a host which still answers serves, and has its data.
func TestANodeThatMovesHasItsData(t *testing.T) {
	cluster := onThreeHosts(t)
	docker := &enginetest.Fake{
		Containers: enginetest.Nodes("healthy", "healthy"), Run: enginetest.Prints(serving(t)),
	}
	found, err := Observe(t.Context(), docker.Group(), cluster, LastDeployment{Deployed: true,
		Nodes: []string{"rabbit1", "rabbit2", "rabbit3"}, NodeHosts: map[string]string{"rabbit3": "h9"}})
	require.NoError(t, err)
	moved := found.node(cluster.Nodes[2])
	assert.True(t, moved.Data.Is(true))
	assert.True(t, moved.ClusterID.Is("id"))
	assert.True(t, found.Moves(cluster, cluster.Nodes[2]), "it has to wait for its turn")
}
