//go:build linux

package disk

import (
	"os"
	"syscall"
	"time"
)

// Attributes contains the inode attributes to change. A nil field is left unchanged.
type Attributes struct {
	Mode, UID, GID     *uint32
	Accessed, Modified *time.Time
}

// Set changes an inode's attributes. The change is durable immediately, so a simulated power failure does
// not undo it. For a symbolic link, only the owner and group are changed.
func (d *Disk) Set(n *Inode, change Attributes) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	path := d.path(n)
	if change.Mode != nil && n.Kind != syscall.S_IFLNK {
		if err := syscall.Chmod(path, *change.Mode&0o7777); err != nil {
			return err
		}
	}
	if change.UID != nil || change.GID != nil {
		if err := os.Lchown(path, chownID(change.UID), chownID(change.GID)); err != nil {
			return err
		}
	}
	if n.Kind != syscall.S_IFLNK && (change.Accessed != nil || change.Modified != nil) {
		return os.Chtimes(path, timeOrZero(change.Accessed), timeOrZero(change.Modified))
	}
	return nil
}

// chownID converts an optional ID to an argument of chown, for which -1 means no change.
func chownID(id *uint32) int {
	if id == nil {
		return -1
	}
	return int(*id)
}

// timeOrZero converts an optional time to an argument of os.Chtimes, for which the zero time means no
// change.
func timeOrZero(t *time.Time) time.Time {
	if t == nil {
		return time.Time{}
	}
	return *t
}

// Backing returns the path of the directory that stores the disk's contents.
func (d *Disk) Backing() string { return d.backingDir }
