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

func emptyVolume(t *testing.T) data { return data{home: t.TempDir(), node: "rabbit@rabbit1"} }

func fill(t *testing.T, d data) {
	t.Helper()
	require.NoError(t, os.MkdirAll(d.folder(), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(d.folder(), "msg"), []byte("x"), 0o600))
}

func TestAnEmptyVolumeHasNoData(t *testing.T) {
	d := emptyVolume(t)
	assert.False(t, d.exist())
	require.NoError(t, os.MkdirAll(d.folder(), 0o700))
	assert.False(t, d.exist(), "an empty folder")
	fill(t, d)
	assert.True(t, d.exist())
}

func TestWhatCanNotBeReadCountsAsData(t *testing.T) {
	d := emptyVolume(t)
	require.NoError(t, os.MkdirAll(filepath.Dir(d.folder()), 0o700))
	require.NoError(t, os.WriteFile(d.folder(), nil, 0o600))
	assert.True(t, d.exist())
}

func TestTheOriginOfDataIsNoted(t *testing.T) {
	d := emptyVolume(t)
	id := rabbitmq.Identity{ClusterID: "id-1", Version: "4.3.6"}
	require.NoError(t, d.recordIdentity(id))
	assert.Empty(t, d.origin(), "without data it says nothing")
	fill(t, d)
	assert.Equal(t, origin{ClusterID: "id-1", Version: "4.3.6"}, d.origin())
	require.NoError(t, d.recordIdentity(rabbitmq.Identity{ClusterID: "id-2", Version: "4.3.6"}))
	assert.Equal(t, "id-2", d.origin().ClusterID)
	require.NoError(t, os.WriteFile(d.identityFile(), []byte("{"), 0o600))
	assert.Empty(t, d.origin(), "what can't be read is unknown")
}

func TestDataAreSetAsideWithTheirFlags(t *testing.T) {
	d := emptyVolume(t)
	fill(t, d)
	require.NoError(t, d.recordIdentity(rabbitmq.Identity{ClusterID: "id-1", Version: "4.3.6"}))
	require.NoError(t, os.WriteFile(d.folder()+"-feature_flags", nil, 0o600))
	aside, err := d.setAside(time.Unix(0, 0))
	require.NoError(t, err)
	assert.False(t, d.exist())
	assert.Empty(t, d.origin())
	assert.FileExists(t, filepath.Join(aside, "msg"))
	assert.FileExists(t, aside+"-feature_flags")
	assert.Contains(t, aside, ".removed-19700101T000000")
}

func TestAFirstBootThatFailedStartsFromNothing(t *testing.T) {
	d := emptyVolume(t)
	flags := d.folder() + flagsSuffix
	left, err := d.restartFirstBoot()
	require.NoError(t, err)
	assert.Empty(t, left, "there is nothing")

	for range 2 { // it may fail again
		fill(t, d)
		require.NoError(t, os.WriteFile(flags, nil, 0o600))
		assert.False(t, d.initialized())
		left, err = d.restartFirstBoot()
		require.NoError(t, err)
		assert.FileExists(t, filepath.Join(left, "msg"))
		assert.False(t, d.exist())
		assert.NoFileExists(t, flags)
	}
	require.NoError(t, os.WriteFile(flags, nil, 0o600))
	_, err = d.restartFirstBoot()
	require.NoError(t, err)
	assert.NoFileExists(t, flags, "3.x writes the flags before anything else")

	fill(t, d)
	require.NoError(t, os.WriteFile(filepath.Join(d.folder(), "rabbit_serial"), []byte("1.\n"), 0o600))
	assert.True(t, d.initialized())
	left, err = d.restartFirstBoot()
	require.NoError(t, err)
	assert.Empty(t, left, "a node that has come further may hold messages")
	assert.True(t, d.exist())

	// 4.0 to 4.2 delete that file when they move to Khepri.
	require.NoError(t, d.recordIdentity(rabbitmq.Identity{ClusterID: "id-1", Version: "4.2.9"}))
	require.NoError(t, os.Remove(filepath.Join(d.folder(), "rabbit_serial")))
	left, err = d.restartFirstBoot()
	require.NoError(t, err)
	assert.Empty(t, left, "a node that has been up may hold messages")
	assert.True(t, d.initialized())
}

func TestWhatAResetHasLeftIsRecognised(t *testing.T) {
	for name, test := range map[string]struct {
		version string
		files   []string
		reset   bool
	}{
		"a first boot":         {"", nil, false},
		"a member":             {"4.3.6", []string{"rabbit_serial", "msg_stores"}, false},
		"reset with Khepri":    {"4.3.6", []string{"msg_stores"}, true},
		"reset with Mnesia":    {"3.10.8", nil, true},
		"reset, and can move":  {"4.0.5", nil, true},
		"just moved to Khepri": {"4.2.9", []string{"msg_stores"}, false},
	} {
		d := emptyVolume(t)
		fill(t, d)
		for _, file := range test.files {
			require.NoError(t, os.WriteFile(filepath.Join(d.folder(), file), nil, 0o600))
		}
		require.NoError(t, d.recordIdentity(rabbitmq.Identity{Version: test.version}))
		assert.Equal(t, test.reset, d.wereReset(), name)
	}
}

func TestOnlyAnEmptyFileOfFlagsIsDropped(t *testing.T) {
	d := emptyVolume(t)
	fill(t, d)
	flags := d.folder() + flagsSuffix
	for _, content := range []string{"", "[quorum_queue].\n"} {
		require.NoError(t, os.WriteFile(flags, []byte(content), 0o600))
		dropped, err := d.dropEmptyFlags(series43)
		require.NoError(t, err)
		assert.Equal(t, content == "", dropped)
	}
	assert.FileExists(t, flags)
	require.NoError(t, os.Remove(flags))
	dropped, err := d.dropEmptyFlags(series43)
	require.NoError(t, err)
	assert.False(t, dropped)
}

// 4.0 to 4.2 have data of Mnesia's or of Khepri's, and only a flag tells of which.
func TestFlagsThatTellTheDatabaseStay(t *testing.T) {
	d := emptyVolume(t)
	drops := func(minor int) bool {
		require.NoError(t, os.WriteFile(d.folder()+flagsSuffix, nil, 0o600))
		dropped, err := d.dropEmptyFlags(topology.Series{Major: 4, Minor: minor})
		require.NoError(t, err)
		return dropped
	}
	fill(t, d)
	assert.True(t, drops(2), "a first boot has no data")
	require.NoError(t, d.recordIdentity(rabbitmq.Identity{ClusterID: "id-1", Version: "4.2.9"}))
	assert.False(t, drops(2), "they may be Khepri's")
	assert.True(t, drops(3), "they are")
}

func TestInstalledFilesAreForOneAccountOnly(t *testing.T) {
	dir := t.TempDir()
	from, to := filepath.Join(dir, "from"), filepath.Join(dir, "to")
	require.NoError(t, os.WriteFile(from, []byte("secret"), 0o400))
	for range 2 { // a container that starts again finds the file
		require.NoError(t, install(from, to, account{os.Getuid(), os.Getgid()}))
	}
	info, err := os.Stat(to)
	require.NoError(t, err)
	assert.Equal(t, os.FileMode(0o400), info.Mode().Perm())
	assert.ErrorIs(t, install(filepath.Join(dir, "none"), to, account{}), os.ErrNotExist)
}
