package deploy

import (
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

// refreshedState is what a refresh against the wrong engine leaves of a protected stack.
const refreshedState = `{"version": 3, "deployment": {"resources": [
	{"urn": "urn:pulumi:dev::warren::pulumi:pulumi:Stack::warren-dev", "type": "pulumi:pulumi:Stack",
		"outputs": {"nodes": [{"name": "rabbit1", "nodeName": "rabbit@rabbit1"}]}},
	{"urn": "urn:pulumi:dev::warren::pulumi:index:Stash::warren:protect", "type": "pulumi:index:Stash",
		"protect": true},
	{"urn": "urn:pulumi:dev::warren::pulumi:index:Stash::owner", "type": "pulumi:index:Stash",
		"outputs": {"output": "0123"}}]}}`

func mustParse(t *testing.T, text string) state {
	t.Helper()
	st, err := parseState([]byte(text))
	require.NoError(t, err)
	return st
}

// objectOfNode returns an object of the node rabbit1. Its ID is the same as its name.
func objectOfNode(resourceType, host, suffix string) dockerObject {
	name := "warren-dev-rabbit1" + suffix
	return dockerObject{
		host: topology.Host{Name: host}, resourceType: resourceType, id: name, name: name,
		labels:     map[string]string{topology.LabelRole: topology.RoleNode, topology.LabelNode: "rabbit1"},
		properties: map[string]any{"volumes": []any{map[string]any{"volumeName": name + "-data"}}},
	}
}

func TestAdoptedObjectsAreDeletedAfterTheProtection(t *testing.T) {
	st := mustParse(t, refreshedState)
	adopted, err := st.adopt([]dockerObject{
		objectOfNode(containerType, "", ""), objectOfNode(volumeType, "", "-data"),
		objectOfNode(volumeType, "", "-data-copy"),
	})
	require.NoError(t, err)
	assert.Equal(t, 2, adopted, "a copy of a volume is not part of the stack")

	stashes := st.ofType(stashType)
	chain := []object{stashes[0], st.ofType(volumeType)[0], st.ofType(containerType)[0], stashes[1]}
	position := func(r object) int {
		return slices.IndexFunc(st.resources(), func(other object) bool { return other.urn() == r.urn() })
	}
	for i, r := range chain[1:] {
		assert.Contains(t, r["dependencies"], chain[i]["urn"])
		assert.Less(t, position(chain[i]), position(r))
	}
}

func TestAVolumeOnASecondHostIsNotAdopted(t *testing.T) {
	volumes := []dockerObject{objectOfNode(volumeType, "h1", "-data"), objectOfNode(volumeType, "h2", "-data")}
	_, err := mustParse(t, refreshedState).adopt(volumes)
	require.ErrorContains(t, err, "exists on both host h1 and host h2")

	st := mustParse(t, refreshedState)
	for _, volume := range volumes {
		_, err := st.adopt([]dockerObject{volume})
		require.NoError(t, err)
	}
	require.Len(t, st.ofType(volumeType), 1)
	assert.Equal(t, "h1", st.ofType(volumeType)[0].host())
}

func TestDownKeepsAStateWithoutVolumes(t *testing.T) {
	t.Setenv(topology.LostVariable, "")
	t.Setenv("DOCKER_HOST", startEngineWithVolumes(t, ""))
	p := newProject(t, refreshedState)
	s, _ := p.open("dev")
	require.ErrorContains(t, s.Down(t.Context()), "--lost", "this is the wrong engine")

	p.write("Pulumi.dev.yaml", "config: {}")
	s, _ = p.openWith("dev", Options{Lost: true})
	require.ErrorContains(t, s.Down(t.Context()), "is protected")
	assert.NotRegexp(t, "unprotect|destroy|stack rm", p.calls())
}

func TestTheStateOfAnotherClusterIsNotOverwritten(t *testing.T) {
	p := newProject(t, refreshedState)
	s, _ := p.open("dev")
	saved := p.state(s)
	saved.ofType(stashType)[1].object("outputs")["output"] = "4567"
	_, err := s.stateToRestoreInto(t.Context(), saved, nil)
	require.ErrorContains(t, err, "belongs to another cluster")
	assert.NotContains(t, p.calls(), "stack rm")
}

func TestAnOldBackupDoesNotPinAnOldImage(t *testing.T) {
	saved := mustParse(t, refreshedState)
	saved.ofType(stashType)[1].object("outputs")["output"] = "sha256:old"
	running := func(image string) []dockerObject {
		return []dockerObject{{properties: map[string]any{"image": image}}}
	}
	assert.Len(t, saved.storedValues(running("sha256:old")), 3)
	assert.Len(t, saved.storedValues(running("sha256:new")), 2)
}

func TestAnArchiveDoesNotChooseTheEngines(t *testing.T) {
	saved := mustParse(t, refreshedState)
	saved.outputs()[0]["hosts"] = []topology.Host{{Name: "h1", SSHOptions: []string{"-oProxyCommand=x"}}}
	saved.relocate(nil, []dockerObject{objectOfNode(volumeType, "", "-data")})
	assert.Empty(t, saved.lastDeployment().Hosts)
}

func TestThePluginVersionMatchesTheSDK(t *testing.T) {
	text, err := os.ReadFile("../../go.mod")
	require.NoError(t, err)
	assert.Contains(t, string(text), "pulumi-docker/sdk/v4 v"+dockerPluginVersion+"\n")
}
