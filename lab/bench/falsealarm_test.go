package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"sync/atomic"
	"testing"
	"time"

	"github.com/docker/docker/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/topology"
)

// onEngine opens a cluster of one node on an engine that a handler plays.
func onEngine(t *testing.T, play http.HandlerFunc) *cluster.Cluster {
	t.Helper()
	engine := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("API-Version", "1.47")
		if path.Base(r.URL.Path) != "_ping" {
			play(w, r)
		}
	}))
	t.Cleanup(engine.Close)
	c, err := cluster.Open(topology.Outputs{
		ManagementURL: engine.URL,
		Hosts:         []topology.Host{{Name: "h1", Engine: "tcp://" + engine.Listener.Addr().String()}},
		Nodes:         []topology.NodeOutput{{Name: "rabbit1", Container: "warren-rabbit1", Host: "h1"}},
	})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close()) })
	return c
}

// A run that is killed can't stop what keeps all cores busy.
func TestCoresAreNotBusyForEver(t *testing.T) {
	var made struct {
		Cmd        []string
		HostConfig container.HostConfig
	}
	c := onEngine(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case path.Base(r.URL.Path) == "create":
			assert.NoError(t, json.NewDecoder(r.Body).Decode(&made))
			w.WriteHeader(http.StatusCreated)
			fmt.Fprint(w, `{"Id":"burn"}`)
		case r.Method == http.MethodDelete: // it has ended by itself
			w.WriteHeader(http.StatusNotFound)
		default:
			w.WriteHeader(http.StatusNoContent)
		}
	})
	stop, err := burn(t.Context(), New(c, Settings{
		AlarmTime: 10 * time.Minute, Warn: func(err error) { assert.NoError(t, err) },
	}))
	require.NoError(t, err)
	stop()
	assert.Equal(t, []string{"timeout", "660"}, made.Cmd[:2])
	assert.True(t, made.HostConfig.AutoRemove)
}

// The engine freezes a node also when nobody waits for its answer any more.
func TestInterruptedFreezeLeavesNoNodeFrozen(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	var frozen atomic.Bool
	c := onEngine(t, func(w http.ResponseWriter, r *http.Request) {
		switch path.Base(r.URL.Path) {
		case "pause":
			frozen.Store(true)
			interrupt()
			<-r.Context().Done()
		case "unpause":
			frozen.Store(false)
			w.WriteHeader(http.StatusNoContent)
		case "json":
			state := "running"
			if frozen.Load() {
				state = "paused"
			}
			fmt.Fprintf(w, `{"State":{"Status":%q}}`, state)
		}
	})
	require.NoError(t, freeze(ctx, New(c, Settings{}), []*observer{{cluster: c}}))
	assert.False(t, frozen.Load())
}
