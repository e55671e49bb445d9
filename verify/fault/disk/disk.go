//go:build linux

// Package disk simulates a faulty disk on top of a directory on a real disk, called the backing directory.
//
// Every write goes to the backing directory immediately, so that directory always contains what a reader of
// the disk sees, and nothing is lost if the disk's process is killed. The disk also keeps undo information:
// the contents of each file and the entries of each directory as of their last sync. A simulated power
// failure reverts to that state.
//
// Changes become durable according to these rules:
//
//   - The contents of a file become durable with fsync or fdatasync, or with a write if the file was opened
//     with O_SYNC or O_DSYNC.
//   - Any sync makes all earlier changes to directory entries durable, as the
//     journals of ext4 and XFS do. A rename that was not followed by a sync is undone, which restores both
//     names.
//   - A rename does not make the file's contents durable. Real ext4 often does.
//   - Modes, owners and timestamps are durable immediately.
//   - Nothing becomes durable because time passes or a file is closed.
//   - A failed sync makes nothing durable, but a later successful sync does. Real Linux may lose the data.
package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

// Disk is a simulated disk into which faults can be injected. It is safe for concurrent use.
type Disk struct {
	backingDir string

	mu     sync.Mutex
	root   *Inode
	lastID uint64
	// dirtyDirs contains the directories with unsynced entries, and dirtyFiles the files with unsynced
	// contents.
	dirtyDirs, dirtyFiles map[*Inode]bool

	// impaired contains the faults that are currently in effect.
	impaired impairment
	// report contains the counters and results that Execute returns.
	report Report
	// flips contains the bits that have been flipped since the last Clear command.
	flips []*flip
}

// Inode is a file, a directory or a symbolic link. Its fields are guarded by the disk's lock.
type Inode struct {
	// ID is the inode number. It is never reused.
	ID uint64
	// Kind is the file type, such as syscall.S_IFREG.
	Kind uint32

	// names contains the directory entries that currently refer to the inode, that is, its hard links.
	names       map[dirEntry]bool
	durableRefs int // the number of durable directory entries that refer to the inode
	// handles is the number of open handles of the file.
	handles int
	// deleted is true once the inode has been removed for good, so that a power failure cannot bring it back.
	deleted bool

	// dir is set only for a directory, and undo only for a regular file.
	dir  *directory
	undo *undoLog
}

// dirEntry identifies an entry in a directory.
type dirEntry struct {
	dir  *Inode
	name string
}

type directory struct {
	// entries contains the current entries of the directory, and durable its entries as of the last sync.
	entries, durable map[string]*Inode
}

// New returns a disk that contains the files of the backing directory, all of them durable. Nothing else
// may change that directory while the disk is in use.
func New(backing string) (*Disk, error) {
	d := &Disk{
		backingDir: backing,
		dirtyDirs:  map[*Inode]bool{}, dirtyFiles: map[*Inode]bool{},
		impaired: impairment{changed: make(chan struct{}), powerOn: true},
	}
	if err := os.RemoveAll(filepath.Join(backing, DeletedFilesDir)); err != nil {
		return nil, err
	}
	if err := os.Mkdir(filepath.Join(backing, DeletedFilesDir), 0o700); err != nil {
		return nil, err
	}
	d.root = d.newInode(syscall.S_IFDIR)
	d.root.durableRefs = 1
	return d, d.scan(d.root, map[uint64]*Inode{})
}

// Close removes the disk's undo information from the backing directory.
func (d *Disk) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return os.RemoveAll(filepath.Join(d.backingDir, DeletedFilesDir))
}

// Root returns the root directory.
func (d *Disk) Root() *Inode { return d.root }

// scan recursively loads the entries of a directory from the backing directory, and marks them durable.
// links maps the real inode numbers seen so far to their simulated inodes, so that scan can recognize hard
// links.
func (d *Disk) scan(dir *Inode, links map[uint64]*Inode) error {
	list, err := os.ReadDir(d.path(dir))
	if err != nil {
		return err
	}
	for _, entry := range list {
		if dir == d.root && entry.Name() == DeletedFilesDir {
			continue
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		stat, ok := info.Sys().(*syscall.Stat_t)
		if !ok {
			return fmt.Errorf("%s: no Linux file status is available", entry.Name())
		}
		n := links[stat.Ino]
		if n == nil {
			n = d.newInode(stat.Mode & syscall.S_IFMT)
			links[stat.Ino] = n
		}
		d.addEntry(dir, entry.Name(), n)
		if n.dir != nil {
			if err := d.scan(n, links); err != nil {
				return err
			}
		}
	}
	return d.commitDir(dir)
}

func (d *Disk) newInode(kind uint32) *Inode {
	d.lastID++
	n := &Inode{ID: d.lastID, Kind: kind, names: map[dirEntry]bool{}}
	switch kind {
	case syscall.S_IFDIR:
		n.dir = &directory{entries: map[string]*Inode{}, durable: map[string]*Inode{}}
	case syscall.S_IFREG:
		n.undo = &undoLog{}
	}
	return n
}

// path returns the location of an inode in the backing directory.
func (d *Disk) path(n *Inode) string {
	if n == d.root {
		return d.backingDir
	}
	for entry := range n.names {
		return filepath.Join(d.path(entry.dir), entry.name)
	}
	return d.deletedFilePath(n)
}

// deletedFilePath returns the location in DeletedFilesDir of an inode that has no name, but may still be
// needed for an open file or to undo its deletion.
func (d *Disk) deletedFilePath(n *Inode) string {
	return filepath.Join(d.backingDir, DeletedFilesDir, strconv.FormatUint(n.ID, 10))
}

// relativePath returns the path of an inode relative to the root. It is used in reports and matched against
// Command.Files.
func (d *Disk) relativePath(n *Inode) string {
	if n == d.root {
		return "."
	}
	return strings.TrimPrefix(d.path(n), d.backingDir+"/")
}

// needed reports whether an inode must be kept even if it has no name: either it is open, or a power
// failure would restore a directory entry that refers to it.
func (n *Inode) needed() bool { return n.durableRefs > 0 || n.handles > 0 }

// addEntry records a directory entry in memory. It does not change the backing directory.
func (d *Disk) addEntry(dir *Inode, entry string, n *Inode) {
	dir.dir.entries[entry] = n
	n.names[dirEntry{dir, entry}] = true
	d.dirtyDirs[dir] = true
}

// dropEntry removes a directory entry from memory. It does not change the backing directory.
func (d *Disk) dropEntry(dir *Inode, entry string) {
	n := dir.dir.entries[entry]
	delete(dir.dir.entries, entry)
	delete(n.names, dirEntry{dir, entry})
	d.dirtyDirs[dir] = true
}

// remove removes a directory entry. If this is the last name of an inode that is still needed, the inode is
// moved to DeletedFilesDir.
func (d *Disk) remove(dir *Inode, entry string) error {
	n := dir.dir.entries[entry]
	path := filepath.Join(d.path(dir), entry)
	isLastName := len(n.names) == 1
	var err error
	if isLastName && n.needed() {
		err = os.Rename(path, d.deletedFilePath(n))
	} else {
		err = os.Remove(path)
	}
	if err != nil {
		return err
	}
	d.dropEntry(dir, entry)
	if isLastName && !n.needed() {
		return d.forget(n)
	}
	return nil
}

// reap deletes an inode from DeletedFilesDir if it is no longer needed. The children of a directory survive
// if they have other names or are still needed.
func (d *Disk) reap(n *Inode) error {
	if n.deleted || len(n.names) > 0 || n.needed() {
		return nil
	}
	n.deleted = true // Set this first, because releasing the children can lead back to n.
	err := d.removeChildren(n)
	if err == nil {
		err = os.Remove(d.deletedFilePath(n))
	}
	return errors.Join(err, d.forget(n))
}

// removeChildren removes all entries of a directory. It does nothing for other inodes.
func (d *Disk) removeChildren(n *Inode) error {
	if n.dir == nil {
		return nil
	}
	for entry := range maps.Clone(n.dir.entries) {
		if err := d.removeAll(n, entry); err != nil {
			return err
		}
	}
	return nil
}

// removeAll is like remove, but also accepts a directory that is not empty.
func (d *Disk) removeAll(dir *Inode, entry string) error {
	if n := dir.dir.entries[entry]; !n.needed() {
		if err := d.removeChildren(n); err != nil {
			return err
		}
	}
	return d.remove(dir, entry)
}

// forget discards the state of a deleted inode. For a directory, it also drops the references from its
// durable entries, which may delete the inodes that they refer to.
func (d *Disk) forget(n *Inode) error {
	n.deleted = true
	delete(d.dirtyDirs, n)
	delete(d.dirtyFiles, n)
	if n.dir == nil {
		return nil
	}
	return d.release(n.dir.durable)
}

// release drops one durable reference to each of the inodes, and deletes those that are no longer needed.
func (d *Disk) release(entries map[string]*Inode) error {
	var failures []error
	for _, n := range entries {
		n.durableRefs--
	}
	for _, n := range entries {
		failures = append(failures, d.reap(n))
	}
	return errors.Join(failures...)
}

// commitDir makes the current entries of a directory durable.
func (d *Disk) commitDir(dir *Inode) error {
	before := dir.dir.durable
	dir.dir.durable = maps.Clone(dir.dir.entries)
	for _, n := range dir.dir.durable {
		n.durableRefs++
	}
	delete(d.dirtyDirs, dir)
	return d.release(before)
}

// commitEntries makes the entries of all directories durable, as every sync does.
func (d *Disk) commitEntries() error {
	var failures []error
	for _, dir := range slices.Collect(maps.Keys(d.dirtyDirs)) {
		if !dir.deleted {
			failures = append(failures, d.commitDir(dir))
		}
	}
	return errors.Join(failures...)
}

// Errno converts an error from this package or from package os to an error number.
func Errno(err error) syscall.Errno {
	var number syscall.Errno
	switch {
	case err == nil:
		return 0
	case errors.As(err, &number):
		return number
	case errors.Is(err, fs.ErrNotExist):
		return syscall.ENOENT
	}
	return syscall.EIO
}
