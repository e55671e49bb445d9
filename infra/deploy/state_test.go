package deploy

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/pulumistate"
	"warren/test/fakeproject"
	"warren/topology"
)

func TestDownKeepsAStateWithoutVolumes(t *testing.T) {
	t.Setenv(topology.LostVariable, "")
	p := newProject(t, fakeproject.RefreshedState)
	s, _ := p.open("dev")
	require.ErrorContains(t, s.Down(t.Context()), "--lost", "this is the wrong engine")

	p.Write("Pulumi.dev.yaml", "config: {}")
	s, _ = p.openWith("dev", Options{Lost: true})
	require.ErrorContains(t, s.Down(t.Context()), "is protected")
	assert.NotContains(t, p.Calls(), "stack rm")
}

func TestTheVolumeOfAKilledReplacementIsAdopted(t *testing.T) {
	p := newProject(t, fakeproject.RefreshedState)
	t.Setenv("DOCKER_HOST", fakeproject.StartEngineWithVolumes(t, fakeproject.DataVolume))
	s, _ := p.open("dev")
	st := p.state(s)
	require.NoError(t, s.adoptMissing(t.Context(), st))
	st.OfType(pulumistate.VolumeType)[0]["pendingReplacement"] = true
	require.NoError(t, s.adoptMissing(t.Context(), st))
	assert.NotContains(t, st.OfType(pulumistate.VolumeType)[0], "pendingReplacement")
}

// Pending operations in the state may come from a killed deployment, but also from one that is still
// running, whose resources must not be removed. With a remote backend, the repair therefore first runs
// `pulumi refresh`, which fails if another run holds the stack's lock.
func TestOnlyAnIdleStackIsRepaired(t *testing.T) {
	const pending = `{"version": 3, "deployment": {"resources": [{"type": "pulumi:pulumi:Stack",
		"urn": "urn:stack"}], "pending_operations": [{"type": "updating", "resource": {}}]}}`
	for name, c := range map[string]struct{ script, wantErr string }{
		"another run has the lock": {`[[ $* != "refresh "* ]] || { echo "error: locked by 1 lock(s)" >&2; exit 255; }`,
			"locked by 1 lock(s)"},
		"the other run has died": {`[[ $* != "refresh "* ]] || echo '` + emptyState + `' >"$project/state.json"`, ""},
	} {
		t.Run(name, func(t *testing.T) {
			p := newProject(t, pending)
			p.FakePulumi(c.script)
			s, _ := p.open("dev")
			s.backend = "s3://states"
			before := p.state(s)
			err := s.repair(t.Context(), before)
			if c.wantErr != "" {
				require.ErrorContains(t, err, c.wantErr)
			} else {
				require.NoError(t, err)
			}
			assert.Contains(t, p.Calls(), "pulumi refresh --yes --skip-preview --skip-pending-creates "+
				"--stack dev --target urn:stack")
			assert.NotContains(t, p.Calls(), "--clear-pending-creates")
		})
	}
}

func TestLocksOfOtherProjectsAreKept(t *testing.T) {
	p := newProject(t, emptyState)
	other := ".warren/state/.pulumi/locks/organization/other/dev/1.json"
	p.Write(other, `{"pid":1073741824}`)
	s, _ := p.open("dev")
	require.NoError(t, s.RemoveStaleLocks(t.Context()))
	assert.FileExists(t, p.File(other))
}
