package deploy

import (
	"context"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/fakeproject"
)

// deployedState has one object of each kind.
const deployedState = `{"version": 3, "deployment": {"manifest": {}, "resources": [
	{"urn": "urn:pulumi:dev::warren::pulumi:index:Stash::owner", "type": "pulumi:index:Stash",
		"outputs": {"output": "0123"}},
	{"urn": "urn:pulumi:dev::warren::N$n::net", "type": "docker:index/network:Network", "id": "net"},
	{"urn": "urn:pulumi:dev::warren::N$v::data", "type": "docker:index/volume:Volume", "id": "data"},
	{"urn": "urn:pulumi:dev::warren::N$c::node", "type": "docker:index/container:Container", "id": "node"}]}}`

// useRecordingEngine selects an engine with the given volumes, which answers every removal with status. The
// function that it returns lists the removals so far.
func useRecordingEngine(t *testing.T, volumes string, status int) func() []string {
	t.Helper()
	var mutex sync.Mutex
	var removed []string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch name := path.Base(r.URL.Path); {
		case r.Method == http.MethodDelete:
			mutex.Lock()
			defer mutex.Unlock()
			removed = append(removed, name)
			w.WriteHeader(status)
		case name == "volumes":
			_, _ = w.Write([]byte(`{"Volumes": [` + volumes + `]}`))
		case name == "json" || name == "networks":
			_, _ = w.Write([]byte(`[]`))
		}
	}))
	t.Cleanup(server.Close)
	t.Setenv("DOCKER_HOST", strings.Replace(server.URL, "http://", "tcp://", 1))
	return func() []string {
		mutex.Lock()
		defer mutex.Unlock()
		return slices.Clone(removed)
	}
}

func TestDownRemovesTheStackAndKeepsItsFile(t *testing.T) {
	p := newProject(t, deployedState)
	removed := useRecordingEngine(t, `{"Name": "data"}`, http.StatusNoContent)
	s, output := p.open("dev")
	require.NoError(t, s.Down(t.Context()), output)
	assert.Equal(t, []string{"node", "data", "net"}, removed())
	assert.NoFileExists(t, p.File("backend/stacks/dev"))
	assert.Equal(t, "config: {warren:protect: false}\n", p.Read("Pulumi.dev.yaml"))
	assert.NoDirExists(t, p.File(".warren/stacks/dev"))
}

func TestDownRemovesWhatTheStateHasLostButNotAnOperatorsCopy(t *testing.T) {
	p := newProject(t, deployedState)
	operatorsCopy := strings.Replace(fakeproject.DataVolume, "rabbit1-data", "rabbit1-copy", 1)
	removed := useRecordingEngine(t, fakeproject.DataVolume+","+operatorsCopy, http.StatusNoContent)
	s, output := p.open("dev")
	require.NoError(t, s.Down(t.Context()), output)
	assert.ElementsMatch(t, []string{"node", "data", "warren-dev-rabbit1-data", "net"}, removed())
}

func TestDownKeepsTheStateIfAnObjectRemains(t *testing.T) {
	p := newProject(t, deployedState)
	useRecordingEngine(t, `{"Name": "data"}`, http.StatusInternalServerError)
	s, _ := p.open("dev")
	require.ErrorContains(t, s.Down(t.Context()), "to finish, run `warren down --stack dev --lost`")
	assert.FileExists(t, p.File("backend/stacks/dev"))
}

func TestDownRemovesNothingDuringAnotherRun(t *testing.T) {
	p := newProject(t, deployedState)
	removed := useRecordingEngine(t, `{"Name": "data"}`, http.StatusNoContent)
	p.Write(fakeproject.DevLockFile, `{"pid": 1, "hostname": "elsewhere"}`)
	s, _ := p.open("dev")
	require.ErrorContains(t, s.Down(t.Context()), "stack dev is locked")

	t.Setenv("PULUMI_BACKEND_URL", "s3://bucket")
	p.FakePulumi(`[[ $* != "stack import "* ]] || { echo "error: the stack is currently locked" >&2; exit 1; }`)
	s, _ = p.open("dev")
	require.ErrorContains(t, s.Down(t.Context()), "currently locked")
	assert.Empty(t, removed())
}

func TestAnInterruptedDownRemovesNothing(t *testing.T) {
	p := newProject(t, deployedState)
	removed := useRecordingEngine(t, `{"Name": "data"}`, http.StatusNoContent)
	s, _ := p.open("dev")
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	require.ErrorIs(t, s.Down(ctx), context.Canceled)
	assert.Empty(t, removed())
	assert.FileExists(t, p.File("backend/stacks/dev"))
}

func TestDownOfAMissingStackSucceeds(t *testing.T) {
	p := newProject(t, emptyState)
	s, output := p.open("gone")
	require.NoError(t, s.Down(t.Context()))
	assert.Equal(t, "There is no stack gone in file://"+p.File(".warren/state")+".\n", output.String())
	assert.NoDirExists(t, p.File(".warren/stacks/gone"))
}

func TestDownResumesWithTheDataDirectories(t *testing.T) {
	p := newProject(t, emptyState)
	p.Write(".warren/stacks/gone/directories.json", `{"owner": "0123", "directories": [
		{"host": {"name": "h1", "engine": "unix:///nosuch"}, "path": "/data/warren-gone-rabbit1"}]}`)
	s, output := p.open("gone")
	require.NoError(t, s.Down(t.Context()))
	assert.Contains(t, output.String(), "/data/warren-gone-rabbit1 on host h1 was not deleted")
}
