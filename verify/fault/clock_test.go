package fault

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/test/livestack"
	"warren/topology"
)

func TestClockChangeWithoutEffectIsDetected(t *testing.T) {
	// The ahead parameter of checkOffset is how far the node's clock is ahead of the machine's. clockSkew
	// requires it to be at least 59 minutes ahead, and clockDrift requires it to be at least 2 seconds behind.
	assert.Error(t, clockSkew.checkOffset(0))
	assert.Error(t, clockSkew.checkOffset(-time.Hour))
	assert.NoError(t, clockSkew.checkOffset(time.Hour))
	assert.Error(t, clockDrift.checkOffset(0))
	assert.Error(t, clockDrift.checkOffset(time.Minute))
	assert.NoError(t, clockDrift.checkOffset(-3*time.Second))
}

// A clock fault adds a line that preloads libfaketime to the node's rabbitmq-env.conf. If `warren verify`
// is killed during the fault, the line stays there. restoreClock must remove it and restart the node.
func TestNodeWithFakeClockIsRestarted(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var commands []string
	engine := enginetest.Fake{
		Handlers: map[string]http.HandlerFunc{
			// Cancel once the container is started, because the fake node will never serve clients.
			"POST /containers/{name}/start": func(http.ResponseWriter, *http.Request) { cancel() },
		},
		Run: func(command []string) (string, int) {
			commands = append(commands, strings.Join(command, " "))
			return "", 0
		},
	}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{Ports: livestack.FreePorts(t)})
	node := c.Nodes()[0]
	require.Error(t, restoreClock(ctx, c, node), "the test cancels the wait for the node to serve clients")
	require.NotEmpty(t, commands)
	// The command that removes the line is given the path of the file and the text that identifies the line.
	assert.Contains(t, commands[0], rabbitmqEnvFile+" "+clockLineMarker)
	requests := strings.Join(engine.Requests(), "\n")
	_, requestsAfterStop, stopped := strings.Cut(requests, "POST /containers/"+node.Container+"/stop")
	assert.True(t, stopped, requests)
	assert.Contains(t, requestsAfterStop, "POST /containers/"+node.Container+"/start")
}
