package fault

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/enginetest"
	"warren/topology"
)

// Once a fault has begun to change something inside a node, the change must run to completion even if the
// user interrupts the run. Otherwise the command that makes the change would keep running in the container,
// and could take effect after the fault was healed.
func TestAnInterruptDoesNotCutAnInjectionShort(t *testing.T) {
	var engine enginetest.Fake
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	ctx, interrupt := context.WithCancel(t.Context())
	do := func(ctx context.Context, _ *cluster.Cluster, _ topology.NodeOutput) error {
		interrupt()
		return ctx.Err()
	}
	_, err := nodeChange{marker: "test", description: "broke %s", do: do}.inject(ctx, c,
		nodeVictims("", c.Nodes()[0]))
	require.NoError(t, err)
}

// A marker is a file in a node that records which change a fault has made there. If `warren verify` is
// killed while it changes a node's Erlang cookie, it leaves the new cookie in the file cookie.new, next to
// the marker. That file must not be listed as a marker.
func TestAuxiliaryFilesAreNotMarkers(t *testing.T) {
	engine := enginetest.Fake{Run: func([]string) (string, int) { return "cookie\ncookie.new\n", 0 }}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	markers, err := listMarkers(t.Context(), c, c.Nodes()[0])
	require.NoError(t, err)
	assert.Equal(t, []string{cookieMarker}, markers)
}

// If `warren verify` is killed, it can leave a node running with a cookie that is no longer in any file, so
// that rabbitmqctl cannot connect to the node. restoreCookie must then restart the node.
func TestNodeWithUnknownCookieIsRestarted(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	engine := enginetest.Fake{
		Handlers: map[string]http.HandlerFunc{
			"POST /containers/{name}/start": func(http.ResponseWriter, *http.Request) { cancel() },
		},
		Run: func(command []string) (string, int) {
			if command[0] == "rabbitmqctl" {
				return "", 1
			}
			// The script that checks for the saved cookie prints "yes".
			return "yes", 0
		},
	}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	node := c.Nodes()[0]
	require.Error(t, restoreCookie(ctx, c, node), "the test cancels the wait for the node to serve clients")
	requests := strings.Join(engine.Requests(), "\n")
	_, after, killed := strings.Cut(requests, "POST /containers/"+node.Container+"/kill")
	assert.True(t, killed, requests)
	assert.Contains(t, after, "POST /containers/"+node.Container+"/start")
}
