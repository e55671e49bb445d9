package fault

import (
	"context"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology/stackconfig"
)

// The engine does not start a container that was killed and has not ended yet: it still counts as running.
func TestInterruptedKillIsHealedOnceTheNodeHasEnded(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	var ended, started atomic.Bool
	killed := make(chan struct{})
	engine := enginetest.Fake{Answers: map[string]http.HandlerFunc{
		"POST /containers/{name}/wait": func(w http.ResponseWriter, r *http.Request) {
			_ = http.NewResponseController(w).Flush() // as the engine does, so that the client goes on
			<-killed
			interrupt()
			time.Sleep(50 * time.Millisecond)
			ended.Store(true)
			_, _ = io.WriteString(w, `{"StatusCode": 137}`)
		},
		"POST /containers/{name}/kill":  func(http.ResponseWriter, *http.Request) { close(killed) },
		"POST /containers/{name}/start": func(http.ResponseWriter, *http.Request) { started.Store(ended.Load()) },
	}}
	engine.Start(t)
	c := enginetest.Open(t, stackconfig.Config{})
	_, err := kill(ctx, c, nodeVictims("", c.Nodes()[0]))
	require.ErrorIs(t, err, context.Canceled)
	assert.True(t, started.Load())
}
