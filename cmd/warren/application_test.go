package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestShortestPath(t *testing.T) {
	workingDir, err := os.Getwd()
	require.NoError(t, err)
	assert.Equal(t, "files.go", shortestPath(filepath.Join(workingDir, "files.go")))
	assert.Equal(t, "files.go", shortestPath("files.go"))
}

// `warren declare --prune` removes the items that were declared earlier and are not in the given
// definitions files. It must therefore be given all of the stack's files. Their order, and whether their
// paths are relative or absolute, do not matter.
func TestPruningNeedsAllFilesOfTheStack(t *testing.T) {
	workingDir, err := os.Getwd()
	require.NoError(t, err)
	stackFiles := []string{filepath.Join(workingDir, "app.yaml"), "reports.yaml"}
	require.ErrorContains(t, checkPrune([]string{"other.yaml"}, stackFiles), "everything that app.yaml declares")
	require.ErrorContains(t, checkPrune([]string{"app.yaml"}, stackFiles),
		"everything that reports.yaml declares")
	require.NoError(t, checkPrune([]string{"./reports.yaml", "other.yaml", "app.yaml"}, stackFiles))
	require.NoError(t, checkPrune([]string{"other.yaml"}, nil), "the stack declares nothing")
}
