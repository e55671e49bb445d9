package node

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
	"warren/topology"
)

var series43 = topology.Series{Major: 4, Minor: 3}

// emptyVolume returns a nodeData whose volume is an empty temporary directory.
func emptyVolume(t *testing.T) nodeData {
	return nodeData{volumePath: t.TempDir(), node: "rabbit@rabbit1"}
}

// writeData creates the node's data directory with one file in it, named "msg".
func writeData(t *testing.T, d nodeData) {
	t.Helper()
	require.NoError(t, os.MkdirAll(d.directory(), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(d.directory(), "msg"), []byte("x"), 0o600))
}

func TestAnEmptyVolumeHasNoData(t *testing.T) {
	d := emptyVolume(t)
	assert.False(t, d.exists())
	require.NoError(t, os.MkdirAll(d.directory(), 0o700))
	assert.False(t, d.exists(), "an empty directory is not data")
	writeData(t, d)
	assert.True(t, d.exists())
}

func TestUnreadableDirectoryCountsAsData(t *testing.T) {
	d := emptyVolume(t)
	require.NoError(t, os.MkdirAll(filepath.Dir(d.directory()), 0o700))
	// Put a regular file where the directory should be, so that reading the directory fails.
	require.NoError(t, os.WriteFile(d.directory(), nil, 0o600))
	assert.True(t, d.exists())
}

// The agent records the origin of a node's data, which is the cluster ID and the RabbitMQ version, in an
// identity file on the volume.
func TestOriginIsRecorded(t *testing.T) {
	d := emptyVolume(t)
	id := rabbitmq.Identity{ClusterID: "id-1", Version: "4.3.6"}
	require.NoError(t, d.recordIdentity(id))
	assert.Empty(t, d.origin(), "the record must be ignored without data")
	writeData(t, d)
	assert.Equal(t, topology.Origin{ClusterID: "id-1", Version: "4.3.6"}, d.origin())
	require.NoError(t, d.recordIdentity(rabbitmq.Identity{ClusterID: "id-2", Version: "4.3.6"}))
	assert.Equal(t, "id-2", d.origin().ClusterID)
	require.NoError(t, os.WriteFile(d.identityFile(), []byte("{"), 0o600))
	require.NoError(t, d.recordIdentity(id))
	assert.Equal(t, "id-1", d.origin().ClusterID, "a running node must replace a damaged record")
}

func TestDataIsSetAsideWithItsFeatureFlags(t *testing.T) {
	d := emptyVolume(t)
	writeData(t, d)
	require.NoError(t, d.recordIdentity(rabbitmq.Identity{ClusterID: "id-1", Version: "4.3.6"}))
	require.NoError(t, os.WriteFile(d.directory()+"-feature_flags", nil, 0o600))
	destination, err := d.setAside(time.Unix(0, 0))
	require.NoError(t, err)
	assert.False(t, d.exists())
	assert.Empty(t, d.origin())
	assert.FileExists(t, filepath.Join(destination, "msg"))
	assert.FileExists(t, destination+"-feature_flags")
	assert.Contains(t, destination, ".removed-19700101T000000")
}

func TestFailedFirstBootIsDiscarded(t *testing.T) {
	d := emptyVolume(t)
	flags := d.directory() + featureFlagsFileSuffix
	destination, err := d.discardFirstBoot()
	require.NoError(t, err)
	assert.Empty(t, destination, "there is nothing to move")

	// A node can fail its first boot repeatedly, so discarding must also work a second time.
	for range 2 {
		writeData(t, d)
		require.NoError(t, os.WriteFile(flags, nil, 0o600))
		assert.False(t, d.initialized())
		destination, err = d.discardFirstBoot()
		require.NoError(t, err)
		assert.FileExists(t, filepath.Join(destination, "msg"))
		assert.False(t, d.exists())
		assert.NoFileExists(t, flags)
	}
	require.NoError(t, os.WriteFile(flags, nil, 0o600))
	_, err = d.discardFirstBoot()
	require.NoError(t, err)
	assert.NoFileExists(t, flags, "a lone flags file, which 3.x writes first, must be moved too")

	// RabbitMQ writes its serial file, rabbit_serial, after it has joined or formed a cluster. From then on,
	// the data must be kept.
	writeData(t, d)
	require.NoError(t, os.WriteFile(filepath.Join(d.directory(), "rabbit_serial"), []byte("1.\n"), 0o600))
	assert.True(t, d.initialized())
	destination, err = d.discardFirstBoot()
	require.NoError(t, err)
	assert.Empty(t, destination, "a node with a serial file may have messages")
	assert.True(t, d.exists())

	// RabbitMQ 4.0 to 4.2 delete the serial file when they migrate to Khepri. The agent's identity file still
	// shows that the node has been up, so the data must be kept.
	require.NoError(t, d.recordIdentity(rabbitmq.Identity{ClusterID: "id-1", Version: "4.2.9"}))
	require.NoError(t, os.Remove(filepath.Join(d.directory(), "rabbit_serial")))
	destination, err = d.discardFirstBoot()
	require.NoError(t, err)
	assert.Empty(t, destination, "a node that has been up may have messages")
	assert.True(t, d.initialized())
}

// Each case describes the files of a node. wasReset must return true only for the files that `rabbitmqctl
// reset` leaves behind. A reset deletes the serial file, rabbit_serial. With Mnesia, it also deletes the
// message stores, msg_stores.
func TestResetIsDetected(t *testing.T) {
	for name, test := range map[string]struct {
		// version is the RabbitMQ version that the agent has recorded, or empty if the node was never up.
		version string
		// files lists additional entries to create in the data directory.
		files []string
		reset bool
	}{
		"a first boot":                       {"", nil, false},
		"a member":                           {"4.3.6", []string{"rabbit_serial", "msg_stores"}, false},
		"reset with Khepri":                  {"4.3.6", []string{"msg_stores"}, true},
		"reset with Mnesia":                  {"3.10.8", nil, true},
		"reset in a series that can migrate": {"4.0.5", nil, true},
		"just migrated to Khepri":            {"4.2.9", []string{"msg_stores"}, false},
	} {
		d := emptyVolume(t)
		writeData(t, d)
		for _, file := range test.files {
			require.NoError(t, os.WriteFile(filepath.Join(d.directory(), file), nil, 0o600))
		}
		require.NoError(t, d.recordIdentity(rabbitmq.Identity{Version: test.version}))
		assert.Equal(t, test.reset, d.wasReset(), name)
	}
}

func TestOnlyAnEmptyFileOfFlagsIsDropped(t *testing.T) {
	d := emptyVolume(t)
	writeData(t, d)
	flags := d.directory() + featureFlagsFileSuffix
	for _, content := range []string{"", "[quorum_queue].\n"} {
		require.NoError(t, os.WriteFile(flags, []byte(content), 0o600))
		removed, err := d.removeEmptyFlagsFile(series43)
		require.NoError(t, err)
		assert.Equal(t, content == "", removed)
	}
	assert.FileExists(t, flags)
	require.NoError(t, os.Remove(flags))
	removed, err := d.removeEmptyFlagsFile(series43)
	require.NoError(t, err)
	assert.False(t, removed)
}

// RabbitMQ 4.0 to 4.2 can use either Mnesia or Khepri, and only a feature flag records which.
func TestFlagsFileIsKeptIfItSelectsTheMetadataStore(t *testing.T) {
	d := emptyVolume(t)
	// removesEmptyFile creates an empty feature flags file, and reports whether it is removed on RabbitMQ
	// 4.minor.
	removesEmptyFile := func(minor int) bool {
		require.NoError(t, os.WriteFile(d.directory()+featureFlagsFileSuffix, nil, 0o600))
		removed, err := d.removeEmptyFlagsFile(topology.Series{Major: 4, Minor: minor})
		require.NoError(t, err)
		return removed
	}
	writeData(t, d)
	assert.True(t, removesEmptyFile(2), "during a first boot, there is no data to protect")
	require.NoError(t, d.recordIdentity(rabbitmq.Identity{ClusterID: "id-1", Version: "4.2.9"}))
	assert.False(t, removesEmptyFile(2), "in 4.2, the flag selects the metadata store")
	assert.True(t, removesEmptyFile(3), "4.3 always uses Khepri")
}

func TestInstalledFilesAreForOneAccountOnly(t *testing.T) {
	dir := t.TempDir()
	from, to := filepath.Join(dir, "from"), filepath.Join(dir, "to")
	require.NoError(t, os.WriteFile(from, []byte("secret"), 0o400))
	// Install twice, because the destination already exists when a container restarts.
	for range 2 {
		require.NoError(t, install(from, to, account{os.Getuid(), os.Getgid()}))
	}
	info, err := os.Stat(to)
	require.NoError(t, err)
	assert.Equal(t, os.FileMode(0o400), info.Mode().Perm())
	assert.ErrorIs(t, install(filepath.Join(dir, "none"), to, account{}), os.ErrNotExist)
}

func TestOnlyAnOutdatedFileIsInstalledAgain(t *testing.T) {
	dir := t.TempDir()
	from, to := filepath.Join(dir, "from"), filepath.Join(dir, "to")
	installText := func(text string) os.FileInfo {
		require.NoError(t, os.WriteFile(from, []byte(text), 0o600))
		require.NoError(t, install(from, to, account{os.Getuid(), os.Getgid()}))
		info, err := os.Stat(to)
		require.NoError(t, err)
		return info
	}

	first := installText("old")
	assert.True(t, os.SameFile(first, installText("old")), "a restart must not need free disk space")
	assert.False(t, os.SameFile(first, installText("new")))
	require.NoError(t, os.Chmod(to, 0o644))
	assert.Equal(t, os.FileMode(0o400), installText("new").Mode())
}
