//go:build linux

package disk

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// discardUnsynced simulates the effect of a power failure by discarding all unsynced changes. It fails
// while files are open, because a process that has a file open would see the file revert, which no process
// can see in a real power failure.
func (d *Disk) discardUnsynced() (Loss, error) {
	var loss Loss
	if d.report.OpenFiles > 0 {
		return loss, fmt.Errorf("%d files are open: stop the processes that use the disk first", d.report.OpenFiles)
	}
	if err := d.revertFiles(&loss); err != nil {
		return loss, fmt.Errorf("reverting file contents: %w", err)
	}
	if err := d.revertDirs(&loss); err != nil {
		return loss, fmt.Errorf("reverting directory entries: %w", err)
	}
	slices.Sort(loss.RevertedFiles)
	slices.Sort(loss.RevertedEntries)
	return loss, nil
}

// revertFiles restores the synced contents of all files, except for a file whose last write was torn (cut
// off halfway by the power failure).
func (d *Disk) revertFiles(loss *Loss) error {
	for n := range maps.Clone(d.dirtyFiles) {
		if n.undo.torn {
			loss.Torn = d.relativePath(n)
			delete(d.dirtyFiles, n)
			*n.undo = undoLog{}
			continue
		}
		loss.RevertedFiles = append(loss.RevertedFiles, d.relativePath(n))
		loss.Bytes += n.undo.written
		if err := d.revert(n); err != nil {
			return err
		}
	}
	return nil
}

// revertDirs restores the synced entries of all directories. It first removes the entries that are not
// durable, and then recreates the durable entries that are missing.
func (d *Disk) revertDirs(loss *Loss) error {
	changed := slices.Collect(maps.Keys(d.dirtyDirs))
	for _, dir := range changed {
		if dir.deleted {
			continue
		}
		for entry, n := range maps.Clone(dir.dir.entries) {
			if dir.deleted || dir.dir.durable[entry] == n {
				continue // An earlier removal may have deleted the directory itself.
			}
			loss.RevertedEntries = append(loss.RevertedEntries, filepath.Join(d.relativePath(dir), entry))
			if err := d.removeAll(dir, entry); err != nil {
				return err
			}
		}
	}
	for _, dir := range changed {
		if dir.deleted {
			continue
		}
		for entry, n := range dir.dir.durable {
			if dir.dir.entries[entry] == n {
				continue
			}
			loss.RevertedEntries = append(loss.RevertedEntries, filepath.Join(d.relativePath(dir), entry))
			if err := d.restore(dir, entry, n); err != nil {
				return err
			}
		}
	}
	clear(d.dirtyDirs)
	return nil
}

// restore recreates a durable directory entry.
func (d *Disk) restore(dir *Inode, entry string, n *Inode) error {
	path := filepath.Join(d.path(dir), entry)
	var err error
	// If no entry refers to the inode any more, move it back from where deleted files are kept. Otherwise, add
	// a hard link to it.
	if len(n.names) == 0 {
		err = os.Rename(d.deletedFilePath(n), path)
	} else {
		err = os.Link(d.path(n), path)
	}
	if err != nil {
		return err
	}
	d.addEntry(dir, entry, n)
	return nil
}
