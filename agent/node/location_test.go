package node

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

// checkDataLocation takes two paths. If a node keeps its data in a host directory, the first is the mount
// point of the node's Docker volume, and the second is the mount point of that directory. Otherwise the
// first path does not exist, and the volume is mounted at the second.
func TestCheckDataLocation(t *testing.T) {
	volume, data := t.TempDir(), t.TempDir()
	noVolume := filepath.Join(volume, "absent")
	write := func(directory, name, text string) {
		require.NoError(t, os.WriteFile(filepath.Join(directory, name), []byte(text), 0o600))
	}
	require.NoError(t, checkDataLocation(noVolume, data), "the node keeps its data on its volume")
	// A host directory is mounted, but the volume has no record of it.
	require.ErrorContains(t, checkDataLocation(volume, data), "was moved")

	// From here on, the volume records a host directory, and the token that this directory must contain.
	location, err := json.Marshal(topology.DataLocation{Directory: "/mnt/rabbit1", Token: "current"})
	require.NoError(t, err)
	write(volume, topology.LocationFile, string(location))
	missing := topology.MissingDataError{Directory: "/mnt/rabbit1"}
	assert.Equal(t, missing, checkDataLocation(volume, data), "the disk is not mounted")
	write(data, topology.TokenFile, "older")
	assert.Equal(t, missing, checkDataLocation(volume, data), "another disk is mounted")
	write(data, topology.TokenFile, "current")
	require.NoError(t, checkDataLocation(volume, data))
	require.ErrorContains(t, checkDataLocation(noVolume, volume), "was moved",
		"the volume records a host directory, but only the volume is mounted")
}
