package deploy

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/moby/moby/client"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/test/enginetest"
)

// interrupted is a state in which a network is known, the creation of two containers and a volume was
// begun, and so was the replacement of a third container.
const interrupted = `{"version": 3, "deployment": {
	"resources": [
		{"type": "pulumi:index:Stash", "id": "stash", "urn": "urn:pulumi:dev::warren::pulumi:index:Stash::owner",
			"outputs": {"output": "0123"}},
		{"type": "docker:index/network:Network", "id": "known", "inputs": {"name": "warren-dev"}}
	],
	"pending_operations": [
		{"type": "creating", "resource": {"type": "docker:index/container:Container", "inputs": {
			"name": "warren-dev-rabbit1", "networksAdvanced": [{"name": "warren-dev"}]}}},
		{"type": "creating", "resource": {"type": "docker:index/network:Network", "inputs": {
			"name": "warren-dev"}}},
		{"type": "creating", "resource": {"type": "docker:index/volume:Volume", "inputs": {
			"name": "warren-dev-rabbit1-data"}}},
		{"type": "deleting", "resource": {"type": "docker:index/container:Container", "id": "old", "inputs": {
			"name": "warren-dev-rabbit2"}}}
	]}}`

func parse(t *testing.T, text string) state {
	t.Helper()
	st, err := parseState([]byte(text))
	require.NoError(t, err)
	return st
}

func TestWhatAKilledRunHasLeft(t *testing.T) {
	st := parse(t, interrupted)
	assert.Equal(t, []string{"warren-dev-rabbit1"}, st.creating(containerType))
	assert.Equal(t, []string{"warren-dev"}, st.creating(networkType))
	assert.Equal(t, "0123", st.last().Owner)
	assert.Empty(t, parse(t, empty).pending())
}

// fakeEngine has a container and a network of each name that is asked for, by ids.
type fakeEngine struct {
	containers, networks map[string]string
	owner                string // in the labels of all
	status               string // of all containers
	removed              []string
}

func (e *fakeEngine) client(t *testing.T) *engine.Client {
	list := func(ids map[string]string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			var filters client.Filters
			assert.NoError(t, json.Unmarshal([]byte(r.FormValue("filters")), &filters))
			assert.Contains(t, filters["label"], "warren.stack=dev")
			var found []map[string]any
			for name, id := range ids {
				if filters["name"][name] {
					found = append(found, map[string]any{"Id": id, "Status": e.status,
						"Labels": map[string]string{"warren.owner": e.owner, "warren.role": "node"}})
				}
			}
			assert.NoError(t, json.NewEncoder(w).Encode(found))
		}
	}
	note := func(what string) http.HandlerFunc {
		return func(_ http.ResponseWriter, r *http.Request) {
			e.removed = append(e.removed, what+r.PathValue("name"))
		}
	}
	fake := enginetest.Fake{Answers: map[string]http.HandlerFunc{
		"GET /containers/json":         list(e.containers),
		"GET /networks":                list(e.networks),
		"POST /containers/{name}/stop": note("stopped "),
		"DELETE /containers/{name}":    note("container "),
		"DELETE /networks/{name}":      note("network "),
	}}
	return fake.Client()
}

func TestOnlyWhatTheStateDoesNotKnowIsRemoved(t *testing.T) {
	s, printed := newProject(t, empty).open("dev")
	docker := &fakeEngine{
		containers: map[string]string{"^/?warren-dev-rabbit1$": "orphan", "^/?warren-dev-rabbit2$": "old"},
		networks:   map[string]string{"^/?warren-dev$": "known"},
	}
	require.NoError(t, s.removeFrom(t.Context(), docker.client(t), parse(t, interrupted)))
	assert.Equal(t, []string{"container orphan"}, docker.removed)
	assert.Equal(t,
		"The last run on stack dev did not finish creating container warren-dev-rabbit1: removing it.\n",
		printed.String())
}

// A node may have joined and serve by the time somebody runs Pulumi again.
func TestANodeThatServesIsStoppedBeforeItIsRemoved(t *testing.T) {
	s, _ := newProject(t, empty).open("dev")
	docker := &fakeEngine{
		containers: map[string]string{"^/?warren-dev-rabbit1$": "c"}, status: "Up 2 minutes (healthy)",
	}
	require.NoError(t, s.removeFrom(t.Context(), docker.client(t), parse(t, interrupted)))
	assert.Equal(t, []string{"stopped c", "container c"}, docker.removed)
}

// D16: another clone's containers have the same names.
func TestWhatAnotherStateMadeIsNotRemoved(t *testing.T) {
	for owner, removed := range map[string][]string{"0123": {"container c", "network n"}, "4567": nil,
		"": {"container c", "network n"}} {
		s, _ := newProject(t, empty).open("dev")
		docker := &fakeEngine{
			containers: map[string]string{"^/?warren-dev-rabbit1$": "c"},
			networks:   map[string]string{"^/?warren-dev$": "n"}, owner: owner,
		}
		require.NoError(t, s.removeFrom(t.Context(), docker.client(t), parse(t, interrupted)))
		assert.Equal(t, removed, docker.removed, owner)
	}
}

func TestAHalfMadeNetworkIsRemoved(t *testing.T) {
	s, _ := newProject(t, empty).open("dev")
	docker := &fakeEngine{networks: map[string]string{"^/?warren-dev$": "orphan"}}
	require.NoError(t, s.removeFrom(t.Context(), docker.client(t), parse(t, interrupted)))
	assert.Equal(t, []string{"network orphan"}, docker.removed)
}

func TestNothingIsThereThatWasNotCreatedYet(t *testing.T) {
	s, _ := newProject(t, empty).open("dev")
	docker := &fakeEngine{}
	require.NoError(t, s.removeFrom(t.Context(), docker.client(t), parse(t, interrupted)))
	assert.Empty(t, docker.removed)
}
