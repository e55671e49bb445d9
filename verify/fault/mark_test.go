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

// A command that nobody waits for goes on in its container, and could take effect after the healing.
func TestAnInterruptDoesNotCutAnInjectionShort(t *testing.T) {
	var engine enginetest.Fake
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	ctx, interrupt := context.WithCancel(t.Context())
	do := func(ctx context.Context, _ *cluster.Cluster, _ topology.NodeOutput) error {
		interrupt()
		return ctx.Err()
	}
	_, err := nodeChange{mark: "test", what: "broke %s", do: do}.inject(ctx, c, nodeVictims("", c.Nodes()[0]))
	require.NoError(t, err)
}

// A run that was killed while it changed a cookie leaves the new one beside the mark.
func TestFilesThatBelongToAMarkAreNone(t *testing.T) {
	engine := enginetest.Fake{Run: func([]string) (string, int) { return "cookie\ncookie.new\n", 0 }}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	found, err := marks(t.Context(), c, c.Nodes()[0])
	require.NoError(t, err)
	assert.Equal(t, []string{markCookie}, found)
}

// A node may run with a cookie that is in no file any more, so that rabbitmqctl does not reach it.
func TestANodeThatNoCookieFitsIsRestarted(t *testing.T) {
	ctx, end := context.WithCancel(t.Context())
	engine := enginetest.Fake{
		Answers: map[string]http.HandlerFunc{
			"POST /containers/{name}/start": func(http.ResponseWriter, *http.Request) { end() },
		},
		Run: func(command []string) (string, int) {
			if command[0] == "rabbitmqctl" {
				return "", 1
			}
			return "yes", 0
		},
	}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	node := c.Nodes()[0]
	require.Error(t, restoreCookie(ctx, c, node), "the test does not wait for it to serve")
	requests := strings.Join(engine.Requests(), "\n")
	_, after, killed := strings.Cut(requests, "POST /containers/"+node.Container+"/kill")
	assert.True(t, killed, requests)
	assert.Contains(t, after, "POST /containers/"+node.Container+"/start")
}
