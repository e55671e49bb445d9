package fault

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/topology"
)

// openWithQueue opens a cluster with the named nodes. Their management API answers every request with
// queueJSON, which is the JSON description of a queue.
func openWithQueue(t *testing.T, queueJSON string, nodeNames ...string) *cluster.Cluster {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, queueJSON)
	}))
	t.Cleanup(server.Close)
	serverURL, err := url.Parse(server.URL)
	require.NoError(t, err)
	port, err := strconv.Atoi(serverURL.Port())
	require.NoError(t, err)
	var nodes []topology.NodeOutput
	for _, name := range nodeNames {
		nodes = append(nodes, topology.NodeOutput{Name: name, NodeName: "rabbit@" + name, ManagementPort: port})
	}
	c, err := cluster.Open(topology.Outputs{ManagementURL: server.URL, Nodes: nodes})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close()) })
	return c
}

func TestFollowerIsNotTheLeader(t *testing.T) {
	// A classic queue has no followers, so follower must select another node than the queue's own.
	const classic = `{"name": "q", "type": "classic", "node": "rabbit@a"}`
	for queue, want := range map[string]string{
		`{"name": "q", "type": "quorum", "leader": "rabbit@a", "members": ["rabbit@c", "rabbit@a"]}`: "c",
		classic: "b",
	} {
		v, err := follower(t.Context(), openWithQueue(t, queue, "a", "b", "c"), Target{VHost: "/", Queue: "q"})
		require.NoError(t, err)
		assert.Equal(t, want, v.name, queue)
	}
	_, err := follower(t.Context(), openWithQueue(t, classic, "a"), Target{VHost: "/", Queue: "q"})
	assert.EqualError(t, err, `queue "q" is on the only node`)
}

func TestVictimsAreNamedWithTheirRole(t *testing.T) {
	v := victims{name: "a", role: "which led q"}
	assert.Equal(t, "killed a, which led q", v.describe("killed %s"))
	assert.Equal(t, "stopped a, which led q, gracefully", v.describe("stopped %s gracefully"))
	assert.Equal(t, "cut a off", victims{name: "a"}.describe("cut %s off"))
}
