//go:build cluster

package unattended

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

// TestDataDirectory moves the data of a stack from Docker volumes to a disk, and then to another disk. It
// then deletes the Docker volumes of two nodes, which must lose no data. Finally, it backs up, destroys and
// restores the stack, and moves the data back to volumes.
//
//cluster:long
func TestDataDirectory(t *testing.T) {
	first := newDisk(t)
	second := newDisk(t)
	s := livestack.New(t, nil)
	c := livetest.Connect(t, s.MustUp())
	livetest.WaitHealthy(t, c)
	fillClassicQueues(t, c)
	deploy := func(directory any, flags ...string) {
		s.Configure(map[string]any{"warren:dataDirectory": directory})
		runWarren(t, s, append([]string{"up"}, flags...)...)
		livetest.WaitHealthy(t, c)
		requireClassicMessages(t, c, c.Nodes()...)
	}

	t.Log("a move that cannot work is refused before a node is touched")
	nodeIDs := s.NodeIDs()
	s.Configure(map[string]any{"warren:dataDirectory": filepath.Join(first.path, "missing")})
	requireRefused(t, s, "does not exist: mount its disk", "up")
	s.Configure(map[string]any{"warren:dataDirectory": first.path, "warren:diskFreeLimit": "9GB"})
	requireRefused(t, s, first.path+" has 8.0 GiB of free disk space", "up")
	s.Configure(map[string]any{"warren:diskFreeLimit": nil})
	assert.Equal(t, nodeIDs, s.NodeIDs())

	underTraffic(t, c, "moves", func() {
		deploy(first.path)
		assert.Len(t, first.glob(t, "*/mnesia/rabbit@rabbit?"), 3)
		deploy(second.path)
	})
	assert.Empty(t, first.glob(t, "*"), "the old copy is deleted")
	s.UpExpectingNoChanges()

	t.Log("the data survives the loss of Docker's own disk, on a majority of the nodes")
	runWarren(t, s, "stop", "--all", "--yes")
	for _, node := range c.Nodes()[1:] {
		s.Remove(node.Name)
		require.NoError(t, s.Docker.RemoveVolume(t.Context(), node.Container+topology.VolumeSuffix))
	}
	deploy(second.path)

	t.Log("a backup reads the directories, warren down deletes only the stack's directories, and a restore " +
		"creates them")
	backups := t.TempDir()
	archive := filepath.Join(backups, "test.warren")
	key := filepath.Join(backups, "key")
	runWarren(t, s, "backup", archive, "--key", key, "--yes")
	unrelated := []string{
		filepath.Join(second.path, "notes.txt"), filepath.Join(second.path, "warren-other-rabbit1"),
	}
	require.NoError(t, os.WriteFile(unrelated[0], nil, 0o600))
	require.NoError(t, os.Mkdir(unrelated[1], 0o700))
	t.Log(s.Down())
	assert.Equal(t, unrelated, second.glob(t, "*"))
	s.AssertNothingLeft()
	runWarren(t, s, "restore", archive, "--key", key)
	livetest.WaitHealthy(t, c)
	requireClassicMessages(t, c, c.Nodes()...)
	assert.Len(t, second.glob(t, "*/mnesia/rabbit@rabbit?"), 3)

	// Without a data directory, the data moves back to Docker volumes.
	deploy(nil)
	assert.Equal(t, unrelated, second.glob(t, "*"))
	s.Down()
	s.AssertNothingLeft()
}
