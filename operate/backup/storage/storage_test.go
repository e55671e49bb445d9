package storage

import (
	"fmt"
	"io"
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/needs"
)

func TestOnlyAbandonedTemporaryFilesAreDeleted(t *testing.T) {
	root, err := os.OpenRoot(t.TempDir())
	require.NoError(t, err)
	t.Cleanup(func() { _ = root.Close() })
	create := func(prefix string) *os.File {
		file, err := NewTemporary(root, prefix)
		require.NoError(t, err)
		t.Cleanup(file.Cleanup)
		return file.File
	}
	running, killed, foreign := create("archive"), create("archive"), create("other")
	require.NoError(t, killed.Close())
	require.NoError(t, foreign.Close())
	create("archive")
	assert.FileExists(t, running.Name())
	assert.FileExists(t, foreign.Name())
	assert.NoFileExists(t, killed.Name())
}

func writeText(to io.Writer) error {
	_, err := io.WriteString(to, "archive")
	return err
}

func TestNamedArchivesDoNotFollowLinksOutOfTheirDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.Mkdir("b", 0o700))
	require.NoError(t, os.WriteFile("victim", []byte("precious"), 0o600))
	for name, target := range map[string]string{"b/file": "../victim", "b/device": os.DevNull, "b/up": ".."} {
		require.NoError(t, os.Symlink(target, name))
		require.ErrorContains(t, WriteFile(name, writeText), "is a link")
		_, err := OpenFile(name)
		require.ErrorContains(t, err, "was not followed")
	}
	require.NoError(t, os.Link("victim", "b/archive"))
	require.NoError(t, os.Symlink("../victim", "b/archive.partial"))
	require.NoError(t, WriteFile("b/archive", writeText))
	content, err := os.ReadFile("victim")
	require.NoError(t, err)
	assert.Equal(t, "precious", string(content))

	require.NoError(t, os.Symlink("archive", "b/latest"))
	file, err := OpenFile("b/latest")
	require.NoError(t, err)
	assert.NoError(t, file.Close())
}

func TestOnlyTheUsersOwnPipesAreUsed(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, syscall.Mkfifo("pipe", 0o600))
	pipe, err := os.OpenFile("pipe", os.O_RDWR, 0)
	require.NoError(t, err)
	defer pipe.Close()
	require.NoError(t, WriteFile("pipe", writeText))
	require.NoError(t, WriteFile(fmt.Sprintf("/dev/fd/%d", pipe.Fd()), writeText))

	needs.Root(t)
	require.NoError(t, os.Chown("pipe", 1, 1))
	require.ErrorContains(t, WriteFile("pipe", writeText), "special file")
	_, err = OpenFile("pipe")
	assert.ErrorIs(t, err, ErrNotRegular)
}

func TestAPathThroughALinkNamesTheSameFileAsInOtherPrograms(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.MkdirAll("disk/project", 0o700))
	require.NoError(t, os.Symlink("disk/project", "link"))
	require.NoError(t, WriteFile("link/../archive", writeText))
	assert.FileExists(t, "disk/archive")
	assert.NoFileExists(t, "archive")
	file, err := OpenFile("link/../archive")
	require.NoError(t, err)
	assert.NoError(t, file.Close())
}
