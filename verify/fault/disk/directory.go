//go:build linux

package disk

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// Owner is the user and group that own a new file.
type Owner struct{ UID, GID uint32 }

// Lookup returns the inode of a directory's entry.
func (d *Disk) Lookup(dir *Inode, entry string) (*Inode, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.lookup(dir, entry)
}

func (d *Disk) lookup(dir *Inode, entry string) (*Inode, error) {
	if n := dir.dir.entries[entry]; n != nil {
		return n, nil
	}
	return nil, syscall.ENOENT
}

// Entry is a directory entry, as returned by List.
type Entry struct {
	Name  string
	Inode *Inode
}

// List returns the entries of a directory, sorted by name.
func (d *Disk) List(dir *Inode) []Entry {
	d.mu.Lock()
	defer d.mu.Unlock()
	list := make([]Entry, 0, len(dir.dir.entries))
	for _, entry := range slices.Sorted(maps.Keys(dir.dir.entries)) {
		list = append(list, Entry{entry, dir.dir.entries[entry]})
	}
	return list
}

// Stat returns the status of an inode, as read from the backing directory, which is the real directory that
// stores the disk's contents. The inode number and a file's link count are replaced with those of the
// simulated disk.
func (d *Disk) Stat(n *Inode) (syscall.Stat_t, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.stat(n)
}

func (d *Disk) stat(n *Inode) (stat syscall.Stat_t, err error) {
	err = syscall.Lstat(d.path(n), &stat)
	stat.Ino = n.ID
	if n.dir == nil {
		setInt(&stat.Nlink, len(n.names))
	}
	return stat, err
}

// setInt sets a field whose integer type depends on the CPU architecture.
func setInt[T uint16 | uint32 | uint64](field *T, value int) { *field = T(value) }

// Mkdir creates a directory.
func (d *Disk) Mkdir(dir *Inode, entry string, mode uint32, owner Owner) (*Inode, error) {
	return d.create(dir, entry, syscall.S_IFDIR, owner, func(path string) error {
		return syscall.Mkdir(path, mode&0o7777)
	})
}

// Symlink creates a symbolic link.
func (d *Disk) Symlink(dir *Inode, entry, target string, owner Owner) (*Inode, error) {
	return d.create(dir, entry, syscall.S_IFLNK, owner, func(path string) error {
		return os.Symlink(target, path)
	})
}

// Mknod creates an empty regular file.
func (d *Disk) Mknod(dir *Inode, entry string, mode uint32, owner Owner) (*Inode, error) {
	return d.create(dir, entry, syscall.S_IFREG, owner, func(path string) error {
		file, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		defer file.Close()
		return syscall.Fchmod(int(file.Fd()), mode&0o7777)
	})
}

// create adds a new inode to a directory. It calls createInBackingDir to create the inode in the backing
// directory.
func (d *Disk) create(
	dir *Inode, entry string, kind uint32, owner Owner, createInBackingDir func(path string) error,
) (*Inode, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if dir.deleted || (dir != d.root && len(dir.names) == 0) {
		return nil, syscall.ENOENT
	}
	if dir.dir.entries[entry] != nil || (dir == d.root && entry == DeletedFilesDir) {
		return nil, syscall.EEXIST
	}
	if err := d.useSpace(blockSize); err != nil {
		return nil, err
	}
	path := filepath.Join(d.path(dir), entry)
	if err := createInBackingDir(path); err != nil {
		return nil, err
	}
	if os.Geteuid() == 0 {
		if err := os.Lchown(path, int(owner.UID), int(owner.GID)); err != nil {
			return nil, err
		}
	}
	n := d.newInode(kind)
	d.addEntry(dir, entry, n)
	return n, nil
}

// Link creates a hard link to a file.
func (d *Disk) Link(n, dir *Inode, entry string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if dir.dir.entries[entry] != nil {
		return syscall.EEXIST
	}
	if len(n.names) == 0 {
		return syscall.ENOENT
	}
	if err := os.Link(d.path(n), filepath.Join(d.path(dir), entry)); err != nil {
		return err
	}
	d.addEntry(dir, entry, n)
	return nil
}

// Readlink returns the target of a symbolic link.
func (d *Disk) Readlink(n *Inode) (string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return os.Readlink(d.path(n))
}

// Unlink removes a name of a file.
func (d *Disk) Unlink(dir *Inode, entry string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, err := d.lookup(dir, entry)
	if err != nil {
		return err
	}
	if n.dir != nil {
		return syscall.EISDIR
	}
	// Removing the last name of a regular file also frees the space of its contents. Only regular files have
	// an undo log.
	size := int64(0)
	if n.undo != nil && len(n.names) == 1 {
		size = d.fileSize(n)
	}
	if err := d.remove(dir, entry); err != nil {
		return err
	}
	d.releaseSpace(size + blockSize)
	return nil
}

// Rmdir removes an empty directory.
func (d *Disk) Rmdir(dir *Inode, entry string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, err := d.lookup(dir, entry)
	if err != nil {
		return err
	}
	if n.dir == nil {
		return syscall.ENOTDIR
	}
	if len(n.dir.entries) > 0 {
		return syscall.ENOTEMPTY
	}
	return d.remove(dir, entry)
}

// Rename moves a directory entry. It replaces an existing entry with the new name, unless noReplace is
// true.
func (d *Disk) Rename(dir *Inode, entry string, newDir *Inode, newEntry string, noReplace bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, err := d.lookup(dir, entry)
	if err != nil {
		return err
	}
	if newDir == d.root && newEntry == DeletedFilesDir {
		return syscall.EINVAL
	}
	target := newDir.dir.entries[newEntry]
	switch {
	case target == n:
		return nil // POSIX keeps both names if they refer to the same file.
	case target == nil:
	case noReplace:
		return syscall.EEXIST
	case target.dir == nil && n.dir != nil:
		return syscall.ENOTDIR
	case target.dir != nil && n.dir == nil:
		return syscall.EISDIR
	case target.dir != nil && len(target.dir.entries) > 0:
		return syscall.ENOTEMPTY
	}
	from, to := filepath.Join(d.path(dir), entry), filepath.Join(d.path(newDir), newEntry)
	if target != nil {
		if err := d.remove(newDir, newEntry); err != nil {
			return err
		}
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	d.dropEntry(dir, entry)
	d.addEntry(newDir, newEntry, n)
	return nil
}

// SyncDir makes the entries of a directory durable.
func (d *Disk) SyncDir(dir *Inode, cancel <-chan struct{}) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.report.DirSyncs++
	if err := d.impede(opSync, dir, cancel); err != nil {
		return err
	}
	return d.commitEntries()
}
