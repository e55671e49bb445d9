package deploy

import (
	"testing"

	"github.com/stretchr/testify/require"

	"warren/infra/pulumistate"
	"warren/test/fakeproject"
)

func TestRestoringTheStateFailsWhileTheFilesAreOutdated(t *testing.T) {
	p := newProject(t, fakeproject.RefreshedState)
	p.FakePulumi(`case $1 in preview) cat "$project/preview.json"; exit ;; up) exit ;; esac`)
	s, _ := p.open("dev")
	require.NoError(t, s.CopyFiles())

	p.Write("preview.json",
		`{"steps": [{"op": "delete", "urn": "urn:pulumi:dev::p::`+pulumistate.ContainerType+`::rabbit4"}]}`)
	require.ErrorContains(t, s.UpdateOutputs(t.Context()), "delete the container rabbit4")
	p.Write("preview.json", `{"steps": []}`)
	require.NoError(t, s.UpdateOutputs(t.Context()))
}
