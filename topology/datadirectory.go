package topology

import (
	"cmp"
	"fmt"
	"path"
)

// A node stores its data either in its Docker volume or in a directory on its host. The volume exists in
// both cases and records where the data is. If the node finds its directory empty, that record tells it
// whether the data is missing, for example because a disk is not mounted, or whether this is its first
// start.
const (
	// NodeVolumePath is where a node's volume is mounted when a host directory is mounted at [DataPath].
	NodeVolumePath = "/var/lib/warren-volume"
	// LocationFile is the file in a node's volume that contains its [DataLocation] as JSON.
	LocationFile = "warren-location.json"
	// OwnerFile is the first file that is written to a data directory, and shows that Warren created the
	// directory. It contains the value of [LabelOwner], which identifies the stack's Pulumi state.
	OwnerFile = "warren-owner"
	// TokenFile is written to a data directory once the data is complete. It contains DataLocation.Token.
	TokenFile = "warren-token"
	// ExitDataMissing is the exit status of a node's container when the data directory does not contain the
	// node's data. The value is EX_NOINPUT from sysexits.h.
	ExitDataMissing = 66
)

// DataLocation records where a node's data is stored. The zero value means that it is in the node's volume.
type DataLocation struct {
	// Directory is the node's data directory on its host. It is empty if the data is in the volume.
	Directory string `json:"directory,omitempty"`
	// Token is a random string that identifies the data in the directory. It changes when Warren moves or
	// restores the data.
	Token string `json:"token,omitempty"`
	// Leftover is nil unless a move of the data between two locations is unfinished. It then names the
	// location that is not in use, which contains an incomplete or obsolete copy of the data. The value is a
	// directory, or an empty string for the volume.
	Leftover *string `json:"leftover,omitempty"`
}

// DataDirectoryOn returns the parent of the nodes' data directories on the given host. It returns an empty
// string if the nodes on that host store their data in volumes.
func (c *Cluster) DataDirectoryOn(host string) string {
	return cmp.Or(c.Host(host).DataDirectory, c.DataDirectory)
}

// DataDirectoryOf returns the data directory of a node on its host. It returns an empty string if the node
// stores its data in its volume.
func (c *Cluster) DataDirectoryOf(n Node) string {
	parent := c.DataDirectoryOn(n.Host)
	if parent == "" {
		return ""
	}
	return path.Join(parent, c.ContainerName(n))
}

// MissingDataError reports that a directory does not contain the data that a node has stored there.
type MissingDataError struct{ Directory string }

func (e MissingDataError) Error() string {
	return fmt.Sprintf("the directory %s does not contain the node's data, probably because its disk is not "+
		"mounted. Mount the disk, and the node will start automatically. If the disk is lost, see "+
		"docs/day-two.md#replace-a-nodes-data", e.Directory)
}
