package deploy

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/project"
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
	st := mustParseState(t, refreshedState)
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
	_, err := mustParseState(t, refreshedState).adopt(volumes)
	require.ErrorContains(t, err, "exists on both host h1 and host h2")

	st := mustParseState(t, refreshedState)
	for _, volume := range volumes {
		_, err := st.adopt([]dockerObject{volume})
		require.NoError(t, err)
	}
	require.Len(t, st.ofType(volumeType), 1)
	assert.Equal(t, "h1", st.ofType(volumeType)[0].host())
}

func TestDownKeepsAStateWithoutVolumes(t *testing.T) {
	t.Setenv(topology.LostVariable, "")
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
	_, err := s.stateToRestoreInto(t.Context(), saved, nil, nil)
	require.ErrorContains(t, err, "belongs to another cluster")
	assert.NotContains(t, p.calls(), "stack rm")
}

func TestAnOldBackupDoesNotPinAnOldImage(t *testing.T) {
	saved := mustParseState(t, refreshedState)
	saved.ofType(stashType)[1].object("outputs")["output"] = "sha256:old"
	running := func(image string) []dockerObject {
		return []dockerObject{{properties: map[string]any{"image": image}}}
	}
	assert.Len(t, saved.storedValues(running("sha256:old")), 3)
	assert.Len(t, saved.storedValues(running("sha256:new")), 2)
}

func TestAnArchiveDoesNotChooseTheEngines(t *testing.T) {
	saved := mustParseState(t, refreshedState)
	saved.outputs()[0]["hosts"] = []topology.Host{{Name: "h1", SSHOptions: []string{"-oProxyCommand=x"}}}
	saved.relocate(nil, []dockerObject{objectOfNode(volumeType, "", "-data")})
	assert.Empty(t, saved.lastDeployment().Hosts)
}

func TestThePluginVersionMatchesTheSDK(t *testing.T) {
	text, err := os.ReadFile("../../go.mod")
	require.NoError(t, err)
	assert.Contains(t, string(text), "pulumi-docker/sdk/v4 v"+dockerPluginVersion+"\n")
}

// dataVolume is the data volume of rabbit1, as an engine lists it.
const dataVolume = `{"Name": "warren-dev-rabbit1-data", "Labels": {"` + topology.LabelRole + `": "` +
	topology.RoleNode + `", "` + topology.LabelNode + `": "rabbit1"}}`

// keepImports makes the fake pulumi store the states that it imports.
const keepImports = `[[ $* != "stack import "* ]] || cat >"$project/state.json"` + "\n"

func TestTheVolumeOfAKilledReplacementIsAdopted(t *testing.T) {
	p := newProject(t, refreshedState)
	t.Setenv("DOCKER_HOST", startEngineWithVolumes(t, dataVolume))
	s, _ := p.open("dev")
	st := p.state(s)
	require.NoError(t, s.adoptMissing(t.Context(), st))
	st.ofType(volumeType)[0]["pendingReplacement"] = true
	require.NoError(t, s.adoptMissing(t.Context(), st))
	assert.NotContains(t, st.ofType(volumeType)[0], "pendingReplacement")
}

func TestALostHostIsRemovedFromADamagedState(t *testing.T) {
	h1, h2 := startEngineWithVolumes(t, dataVolume), startEngineWithVolumes(t, "")
	p := newProject(t, strings.NewReplacer("unix:///nosuch1", h1, "unix:///nosuch2", h2).Replace(threeHostState))
	p.fakePulumi(keepImports + `[[ $* != "preview "* ]] || grep -q rabbit1-data "$project/state.json" || exit 1`)
	p.write("Pulumi.dev.yaml",
		`config: {warren:hosts: [{name: h1, engine: "`+h1+`"}, {name: h2, engine: "`+h2+`"}]}`)
	s, _ := p.open("dev")
	st := p.state(s)
	st.ensure(mustParseState(t, refreshedState).ofType(stashType)[1]) // This is the owner.
	require.NoError(t, s.forgetLostHosts(t.Context(), st))
}

func TestAStateWithAnotherNetworkIsNotReportedAsRestored(t *testing.T) {
	p := newProject(t, strings.Replace(refreshedState, `"resources": [`,
		`"resources": [{"type": "`+networkType+`", "id": "old", "inputs": {"name": "warren-dev"}},`, 1))
	s, _ := p.open("dev")
	restore := func(id string) error {
		network := dockerObject{resourceType: networkType, name: "warren-dev", id: id}
		_, err := s.stateToRestoreInto(t.Context(), p.state(s), nil, []dockerObject{network})
		return err
	}
	require.NoError(t, restore("old"))
	require.ErrorContains(t, restore("new"), "discard that state")
}

func TestARestoredStateIsProtectedIfTheSettingsSaySo(t *testing.T) {
	unprotected := strings.Replace(refreshedState, `"protect": true`, `"protect": false`, 1)
	p := newProject(t, unprotected)
	t.Setenv("DOCKER_HOST", startEngineWithVolumes(t, dataVolume))
	p.fakePulumi(keepImports)
	p.write("Pulumi.dev.yaml", "config: {}")
	s, _ := p.open("dev")
	require.NoError(t, s.copyFiles())
	target := &RestoreTarget{stack: s}
	err := target.RestoreState(t.Context(), map[string][]byte{savedStateFile: []byte(unprotected)})
	require.NoError(t, err)
	assert.Contains(t, p.read("state.json"), `"protect":true`)
}

func TestRestoringTheStateFailsWhileTheFilesAreOutdated(t *testing.T) {
	p := newProject(t, refreshedState)
	p.fakePulumi(`case $1 in preview) cat "$project/preview.json"; exit ;; up) exit ;; esac`)
	s, _ := p.open("dev")
	require.NoError(t, s.copyFiles())

	p.write("preview.json",
		`{"steps": [{"op": "delete", "urn": "urn:pulumi:dev::p::`+containerType+`::rabbit4"}]}`)
	require.ErrorContains(t, s.updateOutputs(t.Context()), "delete the container rabbit4")
	p.write("preview.json", `{"steps": []}`)
	require.NoError(t, s.updateOutputs(t.Context()))
}

func TestAMistypedPassphraseLosesNoSecrets(t *testing.T) {
	const original = "encryptionsalt: original\nconfig: {}\n"
	p := newProject(t, emptyState)
	p.write("Pulumi.dev.yaml", original)
	p.fakePulumi(`case "$*" in
"stack rm "*) exit ;;
"config --show-secrets "*) echo "error: incorrect passphrase" >&2; exit 255 ;;
esac`)
	s, _ := p.open("dev")
	files := map[string][]byte{savedSecretsFile: []byte("{}")}
	require.NoError(t, s.restoreSecretSettings(t.Context(), p.state(s), files))
	copies, err := filepath.Glob(p.file("*.bak"))
	require.NoError(t, err)
	require.Len(t, copies, 1)
	assert.Equal(t, original, p.read(filepath.Base(copies[0])))
}

func TestAStackOfAnotherProjectIsNotOpened(t *testing.T) {
	p := newProject(t, emptyState)
	for name, isOwn := range map[string]bool{
		"dev": true, "organization/warren/dev": true, "organization/other/dev": false, "acme/dev": true,
		"acme/warren/dev": true, "a/warren/b/dev": false, "acme/": false, "acme/..": false,
	} {
		t.Setenv(project.StackVariable, name)
		_, err := Open(t.Context(), p.dir, project.DefaultStack(t.Context(), p.dir), Options{})
		assert.Equal(t, isOwn, err == nil, name)
	}
	for _, flag := range []string{"-s", "-ysprod", "--stack=prod", "-C", "-C..", "--cwd", "--cwd=.."} {
		assert.Error(t, checkFlags([]string{flag}), flag)
	}
}
