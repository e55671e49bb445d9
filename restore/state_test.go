package restore

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/deploy"
	"warren/infra/pulumistate"
	"warren/infra/savedstack"
	"warren/test/fakeproject"
)

func TestTheStateOfAnotherClusterIsNotOverwritten(t *testing.T) {
	p := fakeproject.New(t, fakeproject.RefreshedState)
	s := openDev(t, p)
	saved := stateOf(t, s)
	saved.OfType(pulumistate.StashType)[1].Object("outputs")["output"] = "4567"
	_, err := stateToRestoreInto(t.Context(), s, saved, nil, nil)
	require.ErrorContains(t, err, "belongs to another cluster")
	assert.NotContains(t, p.Calls(), "stack rm")
}

func TestAStateWithAnotherNetworkIsNotReportedAsRestored(t *testing.T) {
	p := fakeproject.New(t, strings.Replace(fakeproject.RefreshedState, `"resources": [`,
		`"resources": [{"type": "`+pulumistate.NetworkType+`", "id": "old", "inputs": {"name": "warren-dev"}},`, 1))
	s := openDev(t, p)
	restore := func(id string) error {
		network := pulumistate.DockerObject{ResourceType: pulumistate.NetworkType, Name: "warren-dev", ID: id}
		_, err := stateToRestoreInto(t.Context(), s, stateOf(t, s), nil, []pulumistate.DockerObject{network})
		return err
	}
	require.NoError(t, restore("old"))
	require.ErrorContains(t, restore("new"), "discard that state")
}

func TestARestoredStateIsProtectedIfTheSettingsSaySo(t *testing.T) {
	unprotected := strings.Replace(fakeproject.RefreshedState, `"protect": true`, `"protect": false`, 1)
	p := fakeproject.New(t, unprotected)
	t.Setenv("DOCKER_HOST", fakeproject.StartEngineWithVolumes(t, fakeproject.DataVolume))
	p.FakePulumi(fakeproject.KeepImports)
	p.Write("Pulumi.dev.yaml", "config: {}")
	s := openDev(t, p)
	target := &Target{stack: s}
	err := target.RestoreState(t.Context(), map[string][]byte{savedstack.StateFile: []byte(unprotected)})
	require.NoError(t, err)
	assert.Contains(t, p.Read("state.json"), `"protect":true`)
}

func TestAMistypedPassphraseLosesNoSecrets(t *testing.T) {
	const original = "encryptionsalt: original\nconfig: {}\n"
	p := fakeproject.New(t, `{"version": 3, "deployment": {"resources": []}}`)
	p.Write("Pulumi.dev.yaml", original)
	p.FakePulumi(`case "$*" in
"stack rm "*) exit ;;
"config --show-secrets "*) echo "error: incorrect passphrase" >&2; exit 255 ;;
esac`)
	s := openDev(t, p)
	files := map[string][]byte{savedstack.SecretsFile: []byte("{}")}
	require.NoError(t, restoreSecretSettings(t.Context(), s, stateOf(t, s), files))
	copies, err := filepath.Glob(p.File("*.bak"))
	require.NoError(t, err)
	require.Len(t, copies, 1)
	assert.Equal(t, original, p.Read(filepath.Base(copies[0])))
}

// openDev opens the stack dev of a project, and prepares its files.
func openDev(t *testing.T, p *fakeproject.Project) *deploy.Stack {
	t.Helper()
	s, err := deploy.Open(t.Context(), p.Dir, "dev", deploy.Options{Stdout: t.Output(), Stderr: t.Output()})
	require.NoError(t, err)
	require.NoError(t, s.CopyFiles())
	return s
}

func stateOf(t *testing.T, s *deploy.Stack) pulumistate.State {
	t.Helper()
	st, err := s.ExportState(t.Context())
	require.NoError(t, err)
	return st
}
