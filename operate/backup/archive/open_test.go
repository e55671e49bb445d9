package archive

import (
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/backup/storage"
)

func TestAReplacedArchiveDoesNotChangeWhatACommandDoes(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("text.warren", []byte("users: [{name: intruder}]\n"), 0o600))
	assert.True(t, isArchive("text.warren"), "it must not be declared as definitions")

	require.NoError(t, os.Symlink(t.TempDir(), "link.warren"))
	assert.False(t, storage.IsDirectory("link.warren"))
	assert.True(t, storage.IsDirectory("link.warren/"))
}

func TestSeveralArchivesAreNotReadAsDefinitions(t *testing.T) {
	t.Chdir(t.TempDir())
	_, err := AreDefinitions([]string{"a.warren", "b.warren"})
	require.ErrorContains(t, err, "name one archive")
	for want, files := range map[bool][]string{false: {"a.warren"}, true: {"a.yaml", "b.yaml"}} {
		got, err := AreDefinitions(files)
		require.NoError(t, err)
		assert.Equal(t, want, got, files)
	}
}
