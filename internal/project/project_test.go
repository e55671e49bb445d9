package project_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/project"
)

func TestProjectsFolderIsFound(t *testing.T) {
	dir := t.TempDir()
	below := filepath.Join(dir, "a", "b")
	require.NoError(t, os.MkdirAll(below, 0o755))
	_, err := project.Find(below)
	assert.ErrorContains(t, err, "no Pulumi.yaml in "+below+" or above: run this in the project's folder")

	require.NoError(t, os.WriteFile(filepath.Join(dir, "Pulumi.yaml"), nil, 0o600))
	for _, at := range []string{dir, below} {
		found, err := project.Find(at)
		require.NoError(t, err)
		assert.Equal(t, dir, found)
	}
}

func TestStacksHaveFiles(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"Pulumi.yaml", "Pulumi.dev.yaml", "Pulumi.a.b.yaml", "other.yaml"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	assert.Equal(t, []string{"a.b", "dev"}, project.Stacks(dir))
}
