package main

import (
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestAReplacedArchiveDoesNotChangeWhatACommandDoes(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("text.warren", []byte("users: [{name: intruder}]\n"), 0o600))
	assert.True(t, isArchive("text.warren"), "it must not be declared as definitions")

	require.NoError(t, os.Symlink(t.TempDir(), "link.warren"))
	assert.False(t, isDirectory("link.warren"))
	assert.True(t, isDirectory("link.warren/"))
}

func TestSeveralArchivesAreNotReadAsDefinitions(t *testing.T) {
	t.Chdir(t.TempDir())
	_, err := execute(t, "restore", "a.warren", "b.warren")
	require.ErrorContains(t, err, "name one archive")
	assert.NoError(t, checkArchiveIsAlone(nil, []string{"a.warren"}))
	assert.NoError(t, checkArchiveIsAlone(nil, []string{"a.yaml", "b.yaml"}))
}

func TestStandardOutputIsRecognizedByItsPaths(t *testing.T) {
	for _, name := range []string{"-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"} {
		assert.Equal(t, "-", backupFlags{}.destination(name))
	}
	assert.Equal(t, "/dev/fd/63", backupFlags{}.destination("/dev/fd/63"))
}

func TestKeepAcceptsALinkToADirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.Symlink(t.TempDir(), "backups"))
	assert.True(t, isDirectory(backupFlags{keep: 2}.destination("backups")))
	assert.False(t, isDirectory(backupFlags{}.destination("backups")))
	assert.False(t, isDirectory(backupFlags{keep: 2}.destination("prod.warren")))
}
