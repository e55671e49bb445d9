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
