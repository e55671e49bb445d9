package backup

import (
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/backup/storage"
)

func TestStandardOutputIsRecognizedByItsPaths(t *testing.T) {
	for _, name := range []string{"-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"} {
		assert.Equal(t, "-", SaveOptions{Path: name}.destination())
	}
	assert.Equal(t, "/dev/fd/63", SaveOptions{Path: "/dev/fd/63"}.destination())
}

func TestKeepAcceptsALinkToADirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.Symlink(t.TempDir(), "backups"))
	assert.True(t, storage.IsDirectory(SaveOptions{Path: "backups", Keep: 2}.destination()))
	assert.False(t, storage.IsDirectory(SaveOptions{Path: "backups"}.destination()))
	assert.False(t, storage.IsDirectory(SaveOptions{Path: "prod.warren", Keep: 2}.destination()))
}

// The remaining tests pass no cluster, because each refusal must come before the cluster is used.

func TestKeepNeedsACompleteBackupToADirectory(t *testing.T) {
	for _, o := range []SaveOptions{
		{Path: "prod.warren", Keep: 2}, {Path: storage.Stdio, Keep: 2},
		{Path: t.TempDir(), Keep: 2, Options: Options{Partial: true}},
	} {
		assert.ErrorContains(t, Save(t.Context(), nil, o), "--keep needs a directory", o.Path)
	}
}
