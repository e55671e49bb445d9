package backup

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
	assert.False(t, IsDirectory("link.warren"))
	assert.True(t, IsDirectory("link.warren/"))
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

func TestStandardOutputIsRecognizedByItsPaths(t *testing.T) {
	for _, name := range []string{"-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"} {
		assert.Equal(t, "-", SaveOptions{Path: name}.destination())
	}
	assert.Equal(t, "/dev/fd/63", SaveOptions{Path: "/dev/fd/63"}.destination())
}

func TestKeepAcceptsALinkToADirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.Symlink(t.TempDir(), "backups"))
	assert.True(t, IsDirectory(SaveOptions{Path: "backups", Keep: 2}.destination()))
	assert.False(t, IsDirectory(SaveOptions{Path: "backups"}.destination()))
	assert.False(t, IsDirectory(SaveOptions{Path: "prod.warren", Keep: 2}.destination()))
}

// The remaining tests pass no cluster, because each refusal must come before the cluster is used.

func TestKeepNeedsACompleteBackupToADirectory(t *testing.T) {
	for _, o := range []SaveOptions{
		{Path: "prod.warren", Keep: 2}, {Path: stdio, Keep: 2},
		{Path: t.TempDir(), Keep: 2, Options: Options{Partial: true}},
	} {
		assert.ErrorContains(t, Save(t.Context(), nil, o), "--keep needs a directory", o.Path)
	}
}

func TestQueuesOfAnUnsignedArchiveNeedTrust(t *testing.T) {
	distrust := func(string) error { return assert.AnError }
	err := (&Archive{}).RestoreQueues(t.Context(), nil,
		QueueSelection{VHost: "/", Names: []string{"orders"}}, distrust, RestoreOptions{})
	assert.ErrorIs(t, err, assert.AnError)
}

func TestAStackIsOnlyRestoredUnderItsOwnName(t *testing.T) {
	a := &Archive{Manifest: Manifest{Header: Header{Stack: "prod"}}}
	require.NoError(t, a.CheckStack("acme/rabbit/prod"))
	err := a.RestoreStack(t.Context(), nil, RestoreOptions{Stack: "dev"})
	assert.ErrorContains(t, err, "belongs to stack prod")
}

type silentPrinter struct{ Printer }

func (silentPrinter) PrintReport(Report) error { return nil }

func TestMissingMessagesFailARestoreWhateverThePrinterReturns(t *testing.T) {
	o := RestoreOptions{Printer: silentPrinter{}}
	require.NoError(t, o.conclude(Report{}))
	assert.ErrorIs(t, o.conclude(Report{Counts: []Count{{Problems: []string{"1 is missing"}}}}), ErrUnaccounted)
}
