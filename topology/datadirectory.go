package topology

import (
	"cmp"
	"fmt"
	"path"
)

// A node stores its data in its volume, or in a directory of its host. It has a volume in both cases, which
// records where the data are. So a node can tell a disk that is not mounted from data that it never had.
const (
	// NodeVolumePath is where a node's volume is mounted if a directory of the host is mounted at [DataPath].
	NodeVolumePath = "/var/lib/warren-volume"
	// LocationFile is the file in a node's volume that contains its [DataLocation] as JSON.
	LocationFile = "warren-location.json"
	// OwnerFile is the first file that is written into a data directory. It contains the stack's [LabelOwner],
	// and shows that Warren has created the directory.
	OwnerFile = "warren-owner"
	// TokenFile is written into a data directory when the data are complete. It contains DataLocation.Token.
	TokenFile = "warren-token"
	// ExitDataMissing is the exit status of a node's container if its data directory does not contain its data.
	// The number is EX_NOINPUT of sysexits.h.
	ExitDataMissing = 66
)

// DataLocation says where the data of a node are. The zero value means that they are in its volume.
type DataLocation struct {
	// Directory is the node's own directory on its host, or empty for the volume.
	Directory string `json:"directory,omitempty"`
	// Token is a random text that identifies the data in the directory. It changes when Warren moves or restores
	// them.
	Token string `json:"token,omitempty"`
	// Leftover is the other directory of a move that has not finished, or an empty text for the volume. It
	// contains an incomplete or obsolete copy.
	Leftover *string `json:"leftover,omitempty"`
}

// DataDirectoryOn returns the directory in which the nodes of a host have their own directories. It is empty
// if they store their data in volumes.
func (c *Cluster) DataDirectoryOn(host string) string {
	return cmp.Or(c.Host(host).DataDirectory, c.DataDirectory)
}

// DataDirectoryOf returns the directory on a node's host that contains the data of that node only. It is
// empty if the node stores its data in its volume.
func (c *Cluster) DataDirectoryOf(n Node) string {
	parent := c.DataDirectoryOn(n.Host)
	if parent == "" {
		return ""
	}
	return path.Join(parent, c.ContainerName(n))
}

// MissingDataError says that a directory does not contain the data that a node has stored there.
type MissingDataError struct{ Directory string }

func (e MissingDataError) Error() string {
	return fmt.Sprintf("the directory %s does not contain the node's data, probably because its disk is not "+
		"mounted. Mount the disk, and the node starts by itself. If the disk is lost, see \"The data are lost or "+
		"damaged\" in docs/day-two.md", e.Directory)
}
