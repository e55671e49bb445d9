package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"warren/topology"
)

// CheckDataLocation returns a [topology.MissingDataError] if the container does not have the data directory
// that is recorded in the node's volume. Without this check, a node whose disk is not mounted would start
// with an empty directory, and the cluster would replace it like a member that has lost its data.
//
// The container exits with that error instead of waiting, because a newly mounted disk only becomes visible
// when the engine restarts the container.
func CheckDataLocation() error { return checkDataLocation(topology.NodeVolumePath, topology.DataPath) }

// checkDataLocation implements CheckDataLocation. If the node keeps its data in a host directory, that
// directory is mounted at dataPath and the node's volume is mounted at volumePath. Otherwise the volume is
// mounted at dataPath, and volumePath does not exist.
func checkDataLocation(volumePath, dataPath string) error {
	usesHostDirectory := !isMissing(volumePath)
	if !usesHostDirectory {
		volumePath = dataPath
	}
	var location topology.DataLocation
	text, err := os.ReadFile(filepath.Join(volumePath, topology.LocationFile))
	if errors.Is(err, fs.ErrNotExist) {
		text = []byte("{}") // Without a record, the data is in the volume itself.
	} else if err != nil {
		return err
	}
	if err := json.Unmarshal(text, &location); err != nil {
		return fmt.Errorf("parsing %s: %w", topology.LocationFile, err)
	}
	// The record and the container's mounts must agree on whether the data is in a host directory.
	if usesHostDirectory != (location.Directory != "") {
		return errors.New("the node's data was moved to a location that this container does not mount: run " +
			"`warren up`")
	}
	if !usesHostDirectory {
		return nil
	}
	// The token identifies the host directory: the directory and the record in the volume contain the same
	// value.
	token, err := os.ReadFile(filepath.Join(dataPath, topology.TokenFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if string(token) != location.Token {
		return topology.MissingDataError{Directory: location.Directory}
	}
	return nil
}
