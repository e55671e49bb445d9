package project_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/project"
)

func TestFind(t *testing.T) {
	dir := t.TempDir()
	subdir := filepath.Join(dir, "a", "b")
	require.NoError(t, os.MkdirAll(subdir, 0o755))
	_, err := project.Find(subdir)
	assert.ErrorContains(t, err,
		"no Pulumi.yaml in "+subdir+" or above: run this command in the project directory")

	require.NoError(t, os.WriteFile(filepath.Join(dir, "Pulumi.yaml"), nil, 0o600))
	for _, start := range []string{dir, subdir} {
		root, err := project.Find(start)
		require.NoError(t, err)
		assert.Equal(t, dir, root)
	}
}

func TestStacksAreListedFromTheirFiles(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"Pulumi.yaml", "Pulumi.dev.yaml", "Pulumi.a.b.yaml", "other.yaml"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	assert.Equal(t, []string{"a.b", "dev"}, project.Stacks(dir))
}
