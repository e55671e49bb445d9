package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestFilesAreNamedAsOnTheCommandLine(t *testing.T) {
	here, err := os.Getwd()
	require.NoError(t, err)
	assert.Equal(t, "files.go", shortestPath(filepath.Join(here, "files.go")))
	assert.Equal(t, "files.go", shortestPath("files.go"))
}

func TestPruningNeedsAllFilesOfTheStack(t *testing.T) {
	here, err := os.Getwd()
	require.NoError(t, err)
	ofStack := []string{filepath.Join(here, "app.yaml"), "reports.yaml"}
	require.ErrorContains(t, checkPrune([]string{"other.yaml"}, ofStack), "what app.yaml declares")
	require.ErrorContains(t, checkPrune([]string{"app.yaml"}, ofStack), "what reports.yaml declares")
	require.NoError(t, checkPrune([]string{"./reports.yaml", "other.yaml", "app.yaml"}, ofStack))
	require.NoError(t, checkPrune([]string{"other.yaml"}, nil), "the stack declares nothing")
}
