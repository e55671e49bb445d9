package dockerhost_test

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/docker/docker/api/types/container"
	"github.com/docker/docker/client"
	"github.com/docker/docker/pkg/stdcopy"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/dockerhost"
	"warren/test/fakeengine"
	"warren/topology"
)

func connect(t *testing.T, engine *fakeengine.Engine) *client.Client {
	t.Helper()
	engine.Start(t)
	docker, err := dockerhost.Connect(topology.Host{})
	require.NoError(t, err)
	t.Cleanup(func() { _ = docker.Close() })
	return docker
}

// fails answers with a status that says what is wrong.
func fails(status int, message string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"message": %q}`, message)
	}
}

func TestExec(t *testing.T) {
	docker := connect(t, &fakeengine.Engine{Run: func(command []string) (string, int) {
		return command[0] + "\n", 3
	}})
	result, err := dockerhost.Exec(t.Context(), docker, "x", container.ExecOptions{Cmd: []string{"false"}})
	require.NoError(t, err)
	assert.Equal(t, dockerhost.Result{ExitCode: 3, Stdout: "false\n"}, result)
	assert.Equal(t, "false", result.Output())
}

func TestAContainerThatHasRunIsRemoved(t *testing.T) {
	engine := fakeengine.Engine{Answers: map[string]http.HandlerFunc{
		"POST /containers/create":       fakeengine.Says(`{"Id": "x"}`),
		"POST /containers/{name}/start": fakeengine.Says(""),
		"GET /containers/{name}/logs": func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(stdcopy.NewStdWriter(w, stdcopy.Stdout), "out")
			fmt.Fprint(stdcopy.NewStdWriter(w, stdcopy.Stderr), "err")
		},
	}}
	docker := connect(t, &engine)
	result, err := dockerhost.Run(t.Context(), docker, &container.Config{}, &container.HostConfig{})
	require.NoError(t, err)
	assert.Equal(t, dockerhost.Result{ExitCode: 137, Stdout: "out", Stderr: "err"}, result)
	assert.Contains(t, engine.Requests(), "DELETE /containers/x")
}

func TestAContainerThatDoesNotStartIsRemoved(t *testing.T) {
	engine := fakeengine.Engine{Answers: map[string]http.HandlerFunc{
		"POST /containers/create":       fakeengine.Says(`{"Id": "x"}`),
		"POST /containers/{name}/start": fails(http.StatusInternalServerError, "no such command"),
	}}
	docker := connect(t, &engine)
	_, err := dockerhost.Start(t.Context(), docker, &container.Config{}, &container.HostConfig{})
	require.ErrorContains(t, err, "no such command")
	assert.Contains(t, engine.Requests(), "DELETE /containers/x")
}

func TestRemove(t *testing.T) {
	var looks atomic.Int64
	engine := fakeengine.Engine{Answers: map[string]http.HandlerFunc{
		"DELETE /containers/none":   fakeengine.Missing,
		"DELETE /containers/broken": fails(http.StatusInternalServerError, "the disk is full"),
		"DELETE /containers/going":  fails(http.StatusConflict, "removal is already in progress"),
		"GET /containers/going/json": func(w http.ResponseWriter, r *http.Request) {
			if looks.Add(1) == 1 {
				fakeengine.Says("{}")(w, r)
				return
			}
			fakeengine.Missing(w, r)
		},
	}}
	docker := connect(t, &engine)
	require.NoError(t, dockerhost.Remove(t.Context(), docker, "none"))
	require.NoError(t, dockerhost.Remove(t.Context(), docker, "going"))
	assert.EqualValues(t, 2, looks.Load(), "it was there, and then gone")
	assert.ErrorContains(t, dockerhost.Remove(t.Context(), docker, "broken"), "the disk is full")
}

func TestRemoveStack(t *testing.T) {
	engine := fakeengine.Engine{Answers: map[string]http.HandlerFunc{
		"GET /containers/json": func(w http.ResponseWriter, r *http.Request) {
			assert.JSONEq(t, `{"label": {"warren.stack=test": true}}`, r.URL.Query().Get("filters"))
			fakeengine.Says(`[{"Id": "c"}]`)(w, r)
		},
		"GET /volumes":         fakeengine.Says(`{"Volumes": [{"Name": "v"}]}`),
		"GET /networks":        fakeengine.Says(`[{"Id": "n"}]`),
		"DELETE /networks/{n}": fails(http.StatusForbidden, "network n has active endpoints"),
	}}
	docker := connect(t, &engine)
	assert.ErrorContains(t, dockerhost.RemoveStack(t.Context(), docker, "test"), "active endpoints")
	for _, request := range []string{"DELETE /containers/c", "DELETE /volumes/v", "DELETE /networks/n"} {
		assert.Contains(t, engine.Requests(), request)
	}
}
