package fault

import (
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology/stackconfig"
)

// A busy engine needs longer to freeze a node than the node is to be frozen.
func TestPauseLastsAsLongAsItSays(t *testing.T) {
	const length = 100 * time.Millisecond
	var mu sync.Mutex
	state := "running"
	var frozen time.Time
	var lasted time.Duration
	engine := enginetest.Fake{Answers: map[string]http.HandlerFunc{
		"POST /containers/{name}/pause": func(http.ResponseWriter, *http.Request) {
			time.Sleep(length)
			mu.Lock()
			defer mu.Unlock()
			state, frozen = "paused", time.Now()
		},
		"POST /containers/{name}/unpause": func(http.ResponseWriter, *http.Request) {
			mu.Lock()
			defer mu.Unlock()
			state, lasted = "running", time.Since(frozen)
		},
		"GET /containers/{name}/json": func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			defer mu.Unlock()
			enginetest.Says(`{"State": {"Status": "`+state+`"}}`)(w, r)
		},
	}}
	engine.Start(t)
	c := enginetest.Open(t, stackconfig.Config{})
	_, err := PauseFor(length)(t.Context(), c, Target{Node: c.Nodes()[0]})
	require.NoError(t, err)
	assert.GreaterOrEqual(t, lasted, length)
}
