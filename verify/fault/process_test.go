package fault

import (
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
)

// The engine ignores a request to start a container that was killed but has not exited yet, because the
// container still counts as running. After an interrupted kill, healing must therefore wait for the exit
// before it starts the container.
func TestInterruptedKillIsHealedOnceTheNodeHasExited(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	var exited, started atomic.Bool
	killed := make(chan struct{})
	engine := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"POST /containers/{name}/wait": func(w http.ResponseWriter, r *http.Request) {
			_ = http.NewResponseController(w).Flush() // Send the headers as the engine does, to unblock the client.
			<-killed
			interrupt()
			time.Sleep(50 * time.Millisecond)
			exited.Store(true)
			_, _ = io.WriteString(w, `{"StatusCode": 137}`)
		},
		"POST /containers/{name}/kill": func(http.ResponseWriter, *http.Request) { close(killed) },
		// Like the real engine, this handler starts the container only if it has exited.
		"POST /containers/{name}/start": func(http.ResponseWriter, *http.Request) { started.Store(exited.Load()) },
	}}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	_, err := kill(ctx, c, nodeVictims("", c.Nodes()[0]))
	require.ErrorIs(t, err, context.Canceled)
	assert.True(t, started.Load())
}

// Docker 20.10 deadlocks if it pauses a container in which `docker exec` is starting a process. Like that
// engine, the fake responds to an inspection only when the process has started.
func TestPauseWaitsForAStartingProcess(t *testing.T) {
	var processStarted atomic.Bool
	engine := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"GET /containers/{name}/json": func(w http.ResponseWriter, r *http.Request) {
			processStarted.Store(true)
			enginetest.RespondJSON(`{"State": {"Status": "running"}}`)(w, r)
		},
		"POST /containers/{name}/pause": func(http.ResponseWriter, *http.Request) {
			assert.True(t, processStarted.Load(), "the container was paused while a process was starting")
		},
	}}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	require.NoError(t, c.Pause(t.Context(), c.Nodes()[0].Container))
}

// A busy engine can take longer to respond to a pause request than the whole pause is meant to last. The
// length of the pause must therefore be counted from the engine's response, not from the request.
func TestPauseLastsAsLongAsRequested(t *testing.T) {
	const requestedLength = 100 * time.Millisecond
	var mu sync.Mutex
	state := "running"
	var pausedAt time.Time
	var actualLength time.Duration
	engine := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"POST /containers/{name}/pause": func(http.ResponseWriter, *http.Request) {
			time.Sleep(requestedLength)
			mu.Lock()
			defer mu.Unlock()
			state, pausedAt = "paused", time.Now()
		},
		"POST /containers/{name}/unpause": func(http.ResponseWriter, *http.Request) {
			mu.Lock()
			defer mu.Unlock()
			state, actualLength = "running", time.Since(pausedAt)
		},
		"GET /containers/{name}/json": func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			defer mu.Unlock()
			enginetest.RespondJSON(`{"State": {"Status": "`+state+`"}}`)(w, r)
		},
	}}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	_, err := PauseFor(requestedLength)(t.Context(), c, Target{Node: c.Nodes()[0]})
	require.NoError(t, err)
	assert.GreaterOrEqual(t, actualLength, requestedLength)
}
