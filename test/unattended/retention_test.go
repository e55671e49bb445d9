//go:build cluster

package unattended

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

// TestRetentionFollowsTheCluster checks that a new cluster of the same stack keeps the archives of the lost
// cluster, and that a restored cluster continues to rotate them.
//
//cluster:long
func TestRetentionFollowsTheCluster(t *testing.T) {
	s := livestack.New(t, nil)
	c := livetest.Connect(t, s.MustUp())
	backups := t.TempDir()
	key := filepath.Join(t.TempDir(), "key")
	backUp := func() (archive string) {
		output := runWarren(t, s, "backup", backups, "--keep", "1", "--key", key, "--yes")
		match := regexp.MustCompile(`Wrote (.*\.warren)`).FindStringSubmatch(output)
		require.NotNil(t, match, output)
		return match[1]
	}
	planted := filepath.Join(backups, s.Name+"-20990101T000000Z.warren")
	require.NoError(t, os.WriteFile(planted, nil, 0o600))
	ofLostCluster := backUp()
	assert.Contains(t, runWarren(t, s, "backup", backups, "--check", "--key", key), ofLostCluster)

	for _, node := range c.Nodes() {
		s.Remove(node.Name)
		require.NoError(t, s.Docker.RemoveVolume(t.Context(), node.Container+topology.VolumeSuffix))
	}
	runWarren(t, s, "up", "--lost", "--yes")
	ofEmptyCluster := backUp()
	require.FileExists(t, ofLostCluster)

	s.Down()
	runWarren(t, s, "restore", ofLostCluster, "--key", key)
	ofRestoredCluster := backUp()
	remaining, err := filepath.Glob(filepath.Join(backups, "*"))
	require.NoError(t, err)
	assert.ElementsMatch(t, []string{planted, ofEmptyCluster, ofRestoredCluster}, remaining)
}
