package engine_test

import (
	"archive/tar"
	"io"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/test/enginetest"
)

func TestExec(t *testing.T) {
	// Every command in the fake container prints its own name and exits with status 3.
	fake := enginetest.Fake{Run: func(command []string) (string, int) { return command[0] + "\n", 3 }}
	result, err := fake.Client().Exec(t.Context(), "x", "false")
	require.NoError(t, err)
	assert.Equal(t, engine.Result{ExitCode: 3, Stdout: "false\n"}, result)
	assert.Equal(t, "false", result.Output())
}

func TestRunRemovesTheContainer(t *testing.T) {
	fake := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"POST /containers/{name}/wait": enginetest.RespondJSON(`{"StatusCode": 137}`),
		"GET /containers/{name}/logs": enginetest.RespondJSON(
			enginetest.Frame(stdcopy.Stdout, "out") + enginetest.Frame(stdcopy.Stderr, "err")),
	}}
	result, err := fake.Client().Run(t.Context(), &container.Config{Image: "any"}, nil)
	require.NoError(t, err)
	assert.Equal(t, engine.Result{ExitCode: 137, Stdout: "out", Stderr: "err"}, result)
	// "created" is the ID that the fake gives to every container that it creates.
	assert.Equal(t, []string{"created"}, fake.Removed)
}

func TestAContainerThatDoesNotStartIsRemoved(t *testing.T) {
	fake := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"POST /containers/{name}/start": enginetest.RespondError(http.StatusInternalServerError, "no such command"),
	}}
	_, err := fake.Client().RunDetached(t.Context(), &container.Config{Image: "any"}, nil)
	require.ErrorIs(t, err, engine.ErrStart)
	require.ErrorContains(t, err, "no such command")
	assert.Equal(t, []string{"created"}, fake.Removed)
}

func TestAContainerIsRemovedIfCopyingItsFilesFails(t *testing.T) {
	fake := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"PUT /containers/{name}/archive": func(w http.ResponseWriter, r *http.Request) {
			archive := tar.NewReader(r.Body)
			if header, err := archive.Next(); assert.NoError(t, err) {
				content, _ := io.ReadAll(archive)
				assert.Equal(t, "/etc/motd: hello", r.FormValue("path")+header.Name+": "+string(content))
			}
			enginetest.RespondError(http.StatusInternalServerError, "the disk is full")(w, r)
		},
	}}
	_, err := fake.Client().Create(t.Context(), &container.Config{Image: "any"}, nil,
		engine.File{Path: "/etc/motd", Content: "hello"})
	require.ErrorContains(t, err, "the disk is full")
	assert.Equal(t, []string{"created"}, fake.Removed)
}

func TestRemove(t *testing.T) {
	// The container "none" does not exist, "broken" cannot be removed, and "removing" is already being removed
	// and disappears after the first inspection.
	var inspections atomic.Int64
	fake := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"DELETE /containers/none":   enginetest.NotFound,
		"DELETE /containers/broken": enginetest.RespondError(http.StatusInternalServerError, "the disk is full"),
		"DELETE /containers/removing": enginetest.RespondError(http.StatusConflict,
			"removal is already in progress"),
		"GET /containers/removing/json": func(w http.ResponseWriter, r *http.Request) {
			if inspections.Add(1) == 1 {
				enginetest.RespondJSON("{}")(w, r)
				return
			}
			enginetest.NotFound(w, r)
		},
	}}
	docker := fake.Client()
	require.NoError(t, docker.Remove(t.Context(), "none"))
	require.NoError(t, docker.Remove(t.Context(), "removing"))
	assert.EqualValues(t, 2, inspections.Load(), "Remove should poll until the container is gone")
	assert.ErrorContains(t, docker.Remove(t.Context(), "broken"), "the disk is full")
}

// RemoveStack deletes the stack's containers, volumes and networks, and reports a deletion that fails.
func TestRemoveStack(t *testing.T) {
	fake := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"GET /containers/json": func(w http.ResponseWriter, r *http.Request) {
			assert.JSONEq(t, `{"label": {"warren.stack=test": true}}`, r.URL.Query().Get("filters"))
			enginetest.RespondJSON(`[{"Id": "c"}]`)(w, r)
		},
		"GET /volumes":         enginetest.RespondJSON(`{"Volumes": [{"Name": "v"}]}`),
		"GET /networks":        enginetest.RespondJSON(`[{"Id": "n"}]`),
		"DELETE /networks/{n}": enginetest.RespondError(http.StatusForbidden, "network n has active endpoints"),
	}}
	docker := fake.Client()
	assert.ErrorContains(t, docker.RemoveStack(t.Context(), "test"), "active endpoints")
	for _, request := range []string{"DELETE /containers/c", "DELETE /volumes/v", "DELETE /networks/n"} {
		assert.Contains(t, fake.Requests(), request)
	}
}
