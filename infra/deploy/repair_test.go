package deploy

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/preflight"
	"warren/infra/pulumistate"
	"warren/internal/engine"
	"warren/test/enginetest"
	"warren/topology"
)

// interruptedState is the state after a killed run. It records the owner ID "0123", and one network with
// the ID "known". The creation of a container, a network and a volume is pending, and so is the deletion of
// another container, whose ID is "old".
const interruptedState = `{"version": 3, "deployment": {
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

func mustParseState(t *testing.T, text string) pulumistate.State {
	t.Helper()
	st, err := pulumistate.Parse([]byte(text))
	require.NoError(t, err)
	return st
}

func TestPendingOperationsOfAKilledRun(t *testing.T) {
	st := mustParseState(t, interruptedState)
	assert.Equal(t, []string{"warren-dev-rabbit1"}, st.PendingCreates(pulumistate.ContainerType))
	assert.Equal(t, []string{"warren-dev"}, st.PendingCreates(pulumistate.NetworkType))
	assert.Equal(t, "0123", st.LastDeployment().Owner)
	assert.Empty(t, mustParseState(t, emptyState).Pending())
}

// fakeEngine is a Docker engine that records what is stopped and removed.
type fakeEngine struct {
	// containers and networks map the name filter of a list request, which is a regular expression, to the ID
	// of the object that it finds.
	containers, networks map[string]string
	// owner is the owner label of all objects.
	owner string
	// state and status are those of all containers.
	state  container.ContainerState
	status string
	// events records the requests to stop or remove an object. "stopped c" means that container c was stopped.
	// "container c" and "network n" mean that these objects were removed.
	events []string
}

func (e *fakeEngine) client(t *testing.T) *engine.Client {
	list := func(ids map[string]string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			var filters client.Filters
			assert.NoError(t, json.Unmarshal([]byte(r.FormValue("filters")), &filters))
			assert.Contains(t, filters["label"], "warren.stack=dev")
			var matches []map[string]any
			for name, id := range ids {
				if filters["name"][name] {
					matches = append(matches, map[string]any{"ID": id, "State": e.state, "Status": e.status,
						"Labels": map[string]string{"warren.owner": e.owner, "warren.role": "node"}})
				}
			}
			assert.NoError(t, json.NewEncoder(w).Encode(matches))
		}
	}
	record := func(prefix string) http.HandlerFunc {
		return func(_ http.ResponseWriter, r *http.Request) {
			e.events = append(e.events, prefix+r.PathValue("name"))
		}
	}
	fake := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"GET /containers/json":         list(e.containers),
		"GET /networks":                list(e.networks),
		"POST /containers/{name}/stop": record("stopped "),
		"DELETE /containers/{name}":    record("container "),
		"DELETE /networks/{name}":      record("network "),
	}}
	return fake.Client()
}

func TestOnlyResourcesMissingFromTheStateAreRemoved(t *testing.T) {
	s, output := newProject(t, emptyState).open("dev")
	docker := &fakeEngine{
		containers: map[string]string{"^/?warren-dev-rabbit1$": "orphan", "^/?warren-dev-rabbit2$": "old"},
		networks:   map[string]string{"^/?warren-dev$": "known"},
	}
	require.NoError(t, s.removeOrphansFrom(t.Context(), docker.client(t), mustParseState(t, interruptedState)))
	assert.Equal(t, []string{"container orphan"}, docker.events)
	assert.Equal(t,
		"The last run on stack dev did not finish creating container warren-dev-rabbit1: removing it.\n",
		output.String())
}

// The node that a killed run created may have joined the cluster and be serving clients by the time Pulumi
// runs again. This node cannot be adopted, because the state has no outputs.
func TestARunningNodeIsNotRemovedAsAnOrphan(t *testing.T) {
	s, _ := newProject(t, emptyState).open("dev")
	docker := &fakeEngine{
		containers: map[string]string{"^/?warren-dev-rabbit1$": "c"},
		state:      container.StateRunning, status: "Up 2 minutes (healthy)",
	}
	st := mustParseState(t, interruptedState)

	require.ErrorContains(t, s.removeOrphansFrom(t.Context(), docker.client(t), st),
		"docker stop warren-dev-rabbit1")
	assert.Empty(t, docker.events)
}

// The containers of another clone have the same names as this stack's, and differ only in their owner
// label.
func TestResourcesOfAnotherStateAreNotRemoved(t *testing.T) {
	// Each key is the owner label of the objects on the engine: that of this state, that of another state, or
	// none.
	for owner, wantEvents := range map[string][]string{"0123": {"container c", "network n"}, "4567": nil,
		"": {"container c", "network n"}} {
		s, _ := newProject(t, emptyState).open("dev")
		docker := &fakeEngine{
			containers: map[string]string{"^/?warren-dev-rabbit1$": "c"},
			networks:   map[string]string{"^/?warren-dev$": "n"}, owner: owner,
		}
		require.NoError(t, s.removeOrphansFrom(t.Context(), docker.client(t), mustParseState(t, interruptedState)))
		assert.Equal(t, wantEvents, docker.events, owner)
	}
}

func TestAPartlyCreatedNetworkIsRemoved(t *testing.T) {
	s, _ := newProject(t, emptyState).open("dev")
	docker := &fakeEngine{networks: map[string]string{"^/?warren-dev$": "orphan"}}
	require.NoError(t, s.removeOrphansFrom(t.Context(), docker.client(t), mustParseState(t, interruptedState)))
	assert.Equal(t, []string{"network orphan"}, docker.events)
}

func TestNothingIsRemovedIfNothingWasCreated(t *testing.T) {
	s, _ := newProject(t, emptyState).open("dev")
	docker := &fakeEngine{}
	require.NoError(t, s.removeOrphansFrom(t.Context(), docker.client(t), mustParseState(t, interruptedState)))
	assert.Empty(t, docker.events)
}

func TestARunningNodeOfADeployedClusterIsKeptForAdoption(t *testing.T) {
	node := container.Summary{
		State:  container.StateRunning,
		Labels: map[string]string{topology.LabelRole: topology.RoleNode, topology.LabelInputs: "digests"},
	}
	deployed := preflight.LastDeployment{Deployed: true}
	assert.True(t, isAdoptableNode(deployed, node))
	assert.False(t, isAdoptableNode(preflight.LastDeployment{}, node))

	node.State = container.StateCreated
	assert.False(t, isAdoptableNode(deployed, node), "its files may not have been uploaded")
}
