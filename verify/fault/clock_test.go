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

func TestChangeWithoutEffectIsSeen(t *testing.T) {
	assert.Error(t, clockJump.shows(0))
	assert.Error(t, clockJump.shows(-time.Hour))
	assert.NoError(t, clockJump.shows(time.Hour))
	assert.Error(t, clockDrift.shows(0))
	assert.Error(t, clockDrift.shows(time.Minute))
	assert.NoError(t, clockDrift.shows(-3*time.Second))
}

// What a run has left that was killed is in the file that the node reads when it starts.
func TestNodeWithAnotherClockIsRestarted(t *testing.T) {
	ctx, end := context.WithCancel(t.Context())
	var commands []string
	engine := enginetest.Fake{
		Answers: map[string]http.HandlerFunc{
			"POST /containers/{name}/start": func(http.ResponseWriter, *http.Request) { end() },
		},
		Run: func(command []string) (string, int) {
			commands = append(commands, strings.Join(command, " "))
			return "", 0
		},
	}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{Ports: livestack.FreePorts(t)})
	node := c.Nodes()[0]
	require.Error(t, restoreClock(ctx, c, node), "the test does not wait for it to serve")
	require.NotEmpty(t, commands)
	assert.Contains(t, commands[0], rabbitmqEnv+" "+clockLineMark)
	requests := strings.Join(engine.Requests(), "\n")
	_, after, stopped := strings.Cut(requests, "POST /containers/"+node.Container+"/stop")
	assert.True(t, stopped, requests)
	assert.Contains(t, after, "POST /containers/"+node.Container+"/start")
}
