package deploy

import (
	"testing"

	"github.com/stretchr/testify/require"

	"warren/test/fakeproject"
	"warren/topology"
)

func TestRestoringTheStateFailsWhileTheFilesAreOutdated(t *testing.T) {
	p := newProject(t, fakeproject.RefreshedState)
	p.FakePulumi(`case $1 in preview) cat "$project/events"; exit ;; up) exit ;; esac`)
	s, _ := p.open("dev")
	require.NoError(t, s.CopyFiles())

	p.Write("events", stepLines("rabbit4", topology.RoleNode, "delete")+summaryLine("delete"))
	require.ErrorContains(t, s.UpdateOutputs(t.Context()), "delete the container rabbit4")
	p.Write("events", stepLines("rabbit1", topology.RoleNode, "same")+summaryLine("same"))
	require.NoError(t, s.UpdateOutputs(t.Context()))
}
