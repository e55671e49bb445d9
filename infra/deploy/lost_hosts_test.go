package deploy

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/pulumistate"
	"warren/test/fakeproject"
	"warren/topology"
)

// threeHostState is the Pulumi state of a stack with one node on each of the hosts h1, h2 and h3. None of
// their Docker engines is reachable. Two resources belong to h3: its Docker provider and the node rabbit3.
// "C", "N" and "c" in the URNs are abbreviated type names.
const threeHostState = `{"version": 3, "deployment": {"manifest": {"magic": "m"}, "resources": [
	{"urn": "urn:pulumi:dev::warren::pulumi:pulumi:Stack::s", "type": "pulumi:pulumi:Stack", "outputs": {
		"hosts": [{"name": "h1", "engine": "unix:///nosuch1"}, {"name": "h2", "engine": "unix:///nosuch2"},
			{"name": "h3", "engine": "unix:///nosuch3"}],
		"nodes": [{"name": "rabbit1", "nodeName": "rabbit@rabbit1", "host": "h1"},
			{"name": "rabbit2", "nodeName": "rabbit@rabbit2", "host": "h2"},
			{"name": "rabbit3", "nodeName": "rabbit@rabbit3", "host": "h3"}]}},
	{"urn": "urn:pulumi:dev::warren::C$pulumi:providers:docker::engine-h1", "type": "pulumi:providers:docker"},
	{"urn": "urn:pulumi:dev::warren::C$pulumi:providers:docker::engine-h3", "type": "pulumi:providers:docker"},
	{"urn": "urn:pulumi:dev::warren::N$c::rabbit1", "id": "1", "number": 12345678901234567890,
		"provider": "urn:pulumi:dev::warren::C$pulumi:providers:docker::engine-h1::0a"},
	{"urn": "urn:pulumi:dev::warren::N$c::rabbit3", "id": "3",
		"provider": "urn:pulumi:dev::warren::C$pulumi:providers:docker::engine-h3::0b"},
	{"urn": "urn:pulumi:dev::warren::N$c::reconcile", "id": "f",
		"provider": "urn:pulumi:dev::warren::C$pulumi:providers:docker::engine-h1::0a",
		"dependencies": ["urn:pulumi:dev::warren::N$c::rabbit1", "urn:pulumi:dev::warren::N$c::rabbit3"],
		"propertyDependencies": {"name": ["urn:pulumi:dev::warren::N$c::rabbit3"]}}],
	"pending_operations": [
		{"type": "deleting", "resource": {"urn": "urn:pulumi:dev::warren::N$c::rabbit3"}}]}}`

func TestLostHostIsRemovedFromTheState(t *testing.T) {
	p := newProject(t, threeHostState)
	p.FakePulumi(`case "$*" in "stack import "*) cat >"$project/imported" ;; esac`)
	p.Write("Pulumi.dev.yaml", "config:\n  warren:protect: false\n  warren:hosts:\n"+
		"    - {name: h1, engine: \""+startEngine(t, http.StatusOK)+"\", address: 192.0.2.1}\n"+
		"    - {name: h2, engine: \""+startEngine(t, http.StatusOK)+"\", address: 192.0.2.2}\n"+
		"    - {name: h4, engine: \"unix:///nosuch4\", address: 192.0.2.4}\n")
	s, output := p.open("dev")
	before := p.state(s)
	err := s.forgetLostHosts(t.Context(), before)
	require.NoError(t, err)
	assert.Contains(t, output.String(),
		"Host h3 is no longer in warren:hosts and does not answer: removing its 2 resources")
	imported := p.Read("imported")
	assert.NotContains(t, imported, "h3")
	assert.NotContains(t, imported, "c::rabbit3")
	assert.NotContains(t, imported, "pending_operations")
	assert.Contains(t, imported, "12345678901234567890", "large numbers must not be rounded")
	assert.Contains(t, imported, `"magic"`)
	resources := mustParseState(t, imported).Resources()
	// The stack, the provider for h1, rabbit1 and the reconcile job remain.
	require.Len(t, resources, 4)
	assert.Equal(t, []any{"urn:pulumi:dev::warren::N$c::rabbit1"}, resources[3]["dependencies"])
}

// If the preview shows that the deployment will be refused, the lost host h3 must stay in the state,
// because it may come back with its resources.
func TestARefusedDeploymentForgetsNoHost(t *testing.T) {
	p := newProject(t, threeHostState)
	p.FakePulumi(`case "$*" in
"stack import "*) cat >"$project/state.json" ;;
"preview "*) echo '{"diagnosticEvent": {"severity": "error", "message": "the ports of h4 are closed"}}'
	exit 255 ;;
esac`)
	p.Write("Pulumi.dev.yaml", "config:\n  warren:protect: false\n  warren:hosts:\n"+
		"    - {name: h1, engine: \""+startEngine(t, http.StatusOK)+"\"}\n"+
		"    - {name: h2, engine: \""+startEngine(t, http.StatusOK)+"\"}\n")
	s, output := p.openWith("dev", Options{Config: []string{"warren:nodes=3"}})
	before := p.state(s)
	err := s.forgetLostHosts(t.Context(), before)
	require.ErrorContains(t, err, "the ports of h4 are closed")
	assert.JSONEq(t, threeHostState, p.Read("state.json"))
	assert.Empty(t, output.String())
	assert.Contains(t, p.Calls(), "--config warren:nodes=3\n", "the preview uses the deployment's settings")
}

// After an unfinished deployment, the state has the outputs of the previous deployment, but also Docker
// providers for the new hosts. Those hosts must be found through their providers.
func TestHostsOfAnUnfinishedDeploymentAreKnown(t *testing.T) {
	text := strings.ReplaceAll(threeHostState, "engine-h3\", \"type\": \"pulumi:providers:docker\"",
		"engine-h4\", \"type\": \"pulumi:providers:docker\", \"inputs\": {\"host\": \"unix:///nosuch4\"}")
	hosts := mustParseState(t, text).LastDeployment().Hosts
	require.Len(t, hosts, 4)
	assert.Equal(t, topology.Host{Name: "h4", Engine: "unix:///nosuch4"}, hosts[3])
}

func TestAStateThatHasChangedIsNotReplaced(t *testing.T) {
	p := newProject(t, threeHostState)
	s, _ := p.open("dev")
	state := p.state(s)
	p.Write("state.json", strings.ReplaceAll(threeHostState, `"magic": "m"`, `"magic": "another run's"`))
	require.ErrorContains(t, s.ImportState(t.Context(), state), "another run has changed stack dev")
	assert.NotContains(t, p.Calls(), "stack import")
}

// startEngine starts a fake Docker engine that responds to every request with status, and returns its
// address.
func startEngine(t *testing.T, status int) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "engine") // The path of a Unix socket must be short.
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	listener, err := net.Listen("unix", filepath.Join(dir, "s"))
	require.NoError(t, err)
	server := httptest.NewUnstartedServer(http.HandlerFunc(
		func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			_, _ = w.Write([]byte("{}"))
		}))
	server.Listener = listener
	server.Start()
	t.Cleanup(server.Close)
	return "unix://" + filepath.Join(dir, "s")
}

// A host that may still be up must stay in the state. Otherwise its node would keep running, and the data
// that exists only there would be forgotten.
func TestAHostThatMayBeUpStaysInTheState(t *testing.T) {
	healthy := startEngine(t, http.StatusOK)
	forbidden := startEngine(t, http.StatusForbidden)
	for name, c := range map[string]struct{ h1, h2, h3, wantErr string }{
		"the remaining hosts are unreachable too": {"unix:///nosuch1", "unix:///nosuch2", "unix:///nosuch3",
			"Check the network between this machine and the hosts"},
		"the host is up, but its engine rejects requests": {healthy, healthy, forbidden,
			"It is up, but its engine does not answer"},
	} {
		p := newProject(t, strings.ReplaceAll(threeHostState, "unix:///nosuch3", c.h3))
		p.Write("Pulumi.dev.yaml", "config:\n  warren:protect: false\n  warren:hosts:\n    - {name: h1, "+
			"engine: \""+c.h1+"\"}\n"+
			"    - {name: h2, engine: \""+c.h2+"\"}\n")
		s, _ := p.open("dev")
		before := p.state(s)
		err := s.forgetLostHosts(t.Context(), before)
		require.ErrorContains(t, err, c.wantErr, name)
		assert.NotContains(t, p.Calls(), "stack import", name)
	}
}

func TestConfiguredHostsAndALostMajorityStayInTheState(t *testing.T) {
	for name, c := range map[string]struct{ file, wantErr string }{
		"all hosts are configured but unreachable": {"config:\n  warren:protect: false\n  warren:hosts:\n" +
			"    - {name: h1, engine: \"unix:///nosuch1\"}\n    - {name: h2, engine: \"unix:///nosuch2\"}\n" +
			"    - {name: h3, engine: \"unix:///nosuch3\"}\n", ""},
		"two of three are lost": {"config:\n  warren:protect: false\n  warren:hosts:\n    - {name: h1, engine: " +
			"\"unix:///nosuch1\"}\n",
			"2 of 3 nodes were there"},
		"there are no hosts": {"config: {}\n", ""},
	} {
		p := newProject(t, threeHostState)
		p.Write("Pulumi.dev.yaml", c.file)
		s, _ := p.open("dev")
		before := p.state(s)
		err := s.forgetLostHosts(t.Context(), before)
		if c.wantErr == "" {
			require.NoError(t, err, name)
		} else {
			require.ErrorContains(t, err, c.wantErr, name)
		}
		assert.NotContains(t, p.Calls(), "stack import", name)
	}
}

// withResourcesOnH3 replaces the resource rabbit3 in threeHostState with a network, a volume and two
// containers, all on host h3.
//
//nolint:lll // test data
var withResourcesOnH3 = strings.NewReplacer(`{"urn": "urn:pulumi:dev::warren::N$c::rabbit3", "id": "3",`, `
	{"urn": "urn:pulumi:dev::warren::N$c::net", "type": "docker:index/network:Network", "outputs": {"name": "warren-dev"},
		"provider": "urn:pulumi:dev::warren::C$pulumi:providers:docker::engine-h3::0b"},
	{"urn": "urn:pulumi:dev::warren::N$c::data", "type": "docker:index/volume:Volume", "outputs": {"name": "data3"},
		"provider": "urn:pulumi:dev::warren::C$pulumi:providers:docker::engine-h3::0b"},
	{"urn": "urn:pulumi:dev::warren::N$c::join", "type": "docker:index/container:Container", "outputs": {"name": "join3"},
		"provider": "urn:pulumi:dev::warren::C$pulumi:providers:docker::engine-h3::0b"},
	{"urn": "urn:pulumi:dev::warren::N$c::rabbit3", "type": "docker:index/container:Container",
		"outputs": {"name": "container3"},`)

func TestDownLeavesResourcesOnAnUnreachableHost(t *testing.T) {
	state := withResourcesOnH3.Replace(threeHostState)
	for _, host := range []string{"unix:///nosuch1", "unix:///nosuch2"} {
		state = strings.ReplaceAll(state, host, fakeproject.StartEngineWithVolumes(t, ""))
	}
	p := newProject(t, state)
	s, output := p.open("dev")
	require.NoError(t, s.Down(t.Context()), output)
	assert.NoFileExists(t, p.File("backend/stacks/dev"))
	assert.Equal(t, `Deleting the containers, volumes and networks of stack dev.
Stack dev is deleted. Its file Pulumi.dev.yaml was kept.

Host h3 did not answer. The stack's resources on it remain, and its containers start again with the host.
To remove them, run on that host:
    docker rm -f container3 join3
    docker volume rm data3
    docker network rm warren-dev
`, output.String())
}

func TestDownNeedsAReachableHost(t *testing.T) {
	p := newProject(t, threeHostState)
	s, _ := p.open("dev")
	require.ErrorContains(t, s.Down(t.Context()),
		"no host of stack dev answers, so nothing can be removed: check the network to host h1 and host h2")
	assert.NotContains(t, p.Calls(), "stack rm")
	assert.NotContains(t, p.Calls(), "stack import")
	assert.FileExists(t, p.File("backend/stacks/dev"))
}

// When a host does not respond during a deployment, its Docker provider is given the placeholder address
// topology.UnreachableEngine. Up must put the real address back, because the host may be leaving.
func TestARepairReachesAHostThatWasUnreachableDuringTheLastDeployment(t *testing.T) {
	engine := startEngine(t, http.StatusOK)
	p := newProject(t, fmt.Sprintf(`{"deployment": {"resources": [
		{"urn": "urn:pulumi:dev::warren::pulumi:pulumi:Stack::warren-dev", "type": "pulumi:pulumi:Stack",
			"outputs": {"nodes": [], "hosts": [{"name": "h1", "engine": %q}]}},
		{"urn": "urn:pulumi:dev::warren::C$pulumi:providers:docker::engine-h1", "type": "pulumi:providers:docker",
			"inputs": {"host": %q}, "outputs": {"host": %[2]q}}]}}`, engine, topology.UnreachableEngine))
	p.FakePulumi(`[[ $* != "stack import "* ]] || cat >"$project/state.json"`)
	s, output := p.open("dev")
	require.NoError(t, s.repair(t.Context(), p.state(s)), output)
	assert.Contains(t, p.Calls(), "stack import")
	assert.NotContains(t, p.Read("state.json"), topology.UnreachableEngine)
}

// The outputs still place rabbit3 on h3, but an unfinished deployment has moved it to h4, which is now lost.
// That h3 has no volume of rabbit3 must not count as proof that the node's data is gone.
func TestANodeThatHadMovedToALostHostHasNoHost(t *testing.T) {
	p := newProject(t, `{"version": 3, "deployment": {"manifest": {}, "resources": [
		{"urn": "urn:pulumi:dev::warren::pulumi:pulumi:Stack::s", "type": "pulumi:pulumi:Stack", "outputs": {
			"nodes": [{"name": "rabbit3", "nodeName": "rabbit@rabbit3", "container": "c3", "host": "h3"}]}},
		{"urn": "urn:pulumi:dev::warren::N$v::rabbit3-data", "outputs": {"name": "c3-data"},
			"provider": "urn:pulumi:dev::warren::C$pulumi:providers:docker::engine-h4::0a"}]}}`)
	s, _ := p.open("dev")
	st := p.state(s)
	_, err := s.forgetHosts(t.Context(), st, []string{"h4"})
	require.NoError(t, err)
	assert.Empty(t, st.LastDeployment().NodeHosts)
}

func TestALostHostIsRemovedFromADamagedState(t *testing.T) {
	h1, h2 := fakeproject.StartEngineWithVolumes(t, fakeproject.DataVolume),
		fakeproject.StartEngineWithVolumes(t, "")
	p := newProject(t, strings.NewReplacer("unix:///nosuch1", h1, "unix:///nosuch2", h2).Replace(threeHostState))
	p.FakePulumi(fakeproject.KeepImports + `[[ $* != "preview "* ]] || grep -q rabbit1-data "$project/state.json" || exit 1`)
	p.Write("Pulumi.dev.yaml",
		`config: {warren:hosts: [{name: h1, engine: "`+h1+`"}, {name: h2, engine: "`+h2+`"}]}`)
	s, _ := p.open("dev")
	st := p.state(s)
	// This is the owner.
	st.Ensure(mustParseState(t, fakeproject.RefreshedState).OfType(pulumistate.StashType)[1])
	require.NoError(t, s.forgetLostHosts(t.Context(), st))
}
