package main

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestRetentionDeletesOnlyTheOldestArchivesOfTheStack(t *testing.T) {
	d := archiveDirectory{t.TempDir(), "prod"}
	// written is the archive that the current backup has just created.
	const written = "prod-20260103T030000Z.warren"
	kept := []string{
		written,
		// This archive is dated in the future, because the clock was wrong when it was written.
		"prod-20270101T030000Z.warren",
		"prod-20260104T030000Z.warren.partial", // This newer file belongs to a backup that is still running.
		// These names are not those of timestamped archives of the stack prod, so the files must be ignored.
		"prod-eu-20250101T030000Z.warren", "prod-before-upgrade.warren", "prod.warren", "notes.txt",
	}
	deleted := []string{
		"prod-20260101T030000Z.warren", "prod-20260102T030000Z.warren", "prod-20260102T040000Z.warren.partial",
	}
	for _, name := range slices.Concat(kept, deleted) {
		require.NoError(t, os.WriteFile(filepath.Join(d.path, name), nil, 0o600))
	}
	// Keep two archives: the one that was just written, and the newest of the others.
	require.NoError(t, d.prune(filepath.Join(d.path, written), 2, io.Discard))
	remaining, err := fs.Glob(os.DirFS(d.path), "*")
	require.NoError(t, err)
	assert.ElementsMatch(t, kept, remaining)
}

func TestADirectoryWithoutArchivesHasNothingToCheck(t *testing.T) {
	_, err := archiveDirectory{t.TempDir(), "prod"}.newest()
	assert.ErrorContains(t, err, "contains no archive of stack prod")
}

func TestClustersWithTheSameNameCannotShareADirectory(t *testing.T) {
	d := archiveDirectory{t.TempDir(), "prod"}
	// The first cluster to back up to a directory claims the directory for its stack name, by recording its
	// owner there. The owner is an ID that is unique to a cluster's Pulumi state. "first" and "second" are the
	// owners of two different clusters.
	require.NoError(t, d.claim("first"))
	require.NoError(t, d.claim("first"))
	require.ErrorContains(t, d.claim("second"), "another cluster named prod")
	require.NoError(t, archiveDirectory{d.path, "staging"}.claim("second"))
}
