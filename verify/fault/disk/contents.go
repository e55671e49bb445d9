//go:build linux

package disk

import (
	"errors"
	"io"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// blockSize is the unit, in bytes, in which a file's previous contents are saved and disk space is counted.
const blockSize = 4096

// undoLog contains the information needed to revert a file to its synced contents. It is empty while the
// file has no unsynced changes.
type undoLog struct {
	// size is the size of the file when it was last synced.
	size int64
	// blocks contains the synced contents of each changed block, by block number. Data beyond the synced size
	// is not saved, because a revert truncates the file.
	blocks map[int64][]byte
	// written is the number of bytes written since the last sync.
	written int64
	// torn is true if the power was cut halfway through a write to the file. A power failure does not revert
	// such a file.
	torn bool
}

// Handle is an open file.
type Handle struct {
	disk  *Disk
	inode *Inode
	file  *os.File
	// syncsWrites is true if every write is synced, because the file was opened with O_SYNC or O_DSYNC.
	syncsWrites bool
}

// Open opens a file with the flags of open(2).
func (d *Disk) Open(n *Inode, flags int) (*Handle, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.open(n, flags)
}

func (d *Disk) open(n *Inode, flags int) (*Handle, error) {
	mode := os.O_RDONLY
	if flags&syscall.O_ACCMODE != syscall.O_RDONLY {
		mode = os.O_RDWR // Blocks are read and saved before they are overwritten.
	}
	file, err := os.OpenFile(d.path(n), mode, 0)
	if err != nil {
		return nil, err
	}
	h := &Handle{d, n, file, flags&(syscall.O_SYNC|syscall.O_DSYNC) != 0}
	if flags&syscall.O_TRUNC != 0 && mode == os.O_RDWR {
		if err := h.truncate(0); err != nil {
			return nil, errors.Join(err, file.Close())
		}
	}
	n.handles++
	d.report.OpenFiles++
	return h, nil
}

// Close closes the file. It never blocks, even while the power is cut.
func (h *Handle) Close() error {
	h.disk.mu.Lock()
	defer h.disk.mu.Unlock()
	h.inode.handles--
	h.disk.report.OpenFiles--
	return errors.Join(h.file.Close(), h.disk.reap(h.inode))
}

// ReadAt reads from the file at an offset. Unlike io.ReaderAt, it does not return an error for a short read
// at the end of the file.
func (h *Handle) ReadAt(p []byte, offset int64, cancel <-chan struct{}) (int, error) {
	d := h.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	d.report.Reads++
	if err := d.impede(opRead, h.inode, cancel); err != nil {
		return 0, err
	}
	count, err := h.file.ReadAt(p, offset)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	// Count the read for each deliberately flipped bit that it has returned.
	for _, f := range d.flips {
		if f.within(h.inode, offset, count) {
			f.ReadCount++
		}
	}
	return count, err
}

// WriteAt writes to the file at an offset.
func (h *Handle) WriteAt(p []byte, offset int64, cancel <-chan struct{}) (int, error) {
	d := h.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	d.report.Writes++
	if err := d.impede(opWrite, h.inode, cancel); err != nil {
		return 0, err
	}
	if d.shouldTear(h.inode) {
		return 0, h.tear(p, offset, cancel)
	}
	if err := h.write(p, offset); err != nil {
		return 0, err
	}
	if h.syncsWrites {
		if err := d.commitFile(h.inode); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

func (h *Handle) write(p []byte, offset int64) error {
	d := h.disk
	if err := d.useSpace(offset + int64(len(p)) - d.fileSize(h.inode)); err != nil {
		return err
	}
	if err := h.saveBlocks(offset, offset+int64(len(p))); err != nil {
		return err
	}
	// Record which of the deliberately flipped bits this write overwrites.
	for _, f := range d.flips {
		if f.within(h.inode, offset, len(p)) {
			f.Overwritten = true
		}
	}
	h.inode.undo.written += int64(len(p))
	_, err := h.file.WriteAt(p, offset)
	return err
}

// tear writes the first half of p, cuts the power, and blocks until the power is restored or the call is
// canceled.
func (h *Handle) tear(p []byte, offset int64, cancel <-chan struct{}) error {
	d := h.disk
	if err := h.write(p[:(len(p)+1)/2], offset); err != nil {
		return err
	}
	h.inode.undo.torn = true
	d.report.Torn = d.relativePath(h.inode)
	d.impaired.tear = nil
	d.impaired.powerOn = false
	if err := d.impede(opWrite, h.inode, cancel); err != nil {
		return err
	}
	// A Clear command has restored the power, but the write is still incomplete.
	return syscall.EIO
}

// saveBlocks saves the synced contents of a byte range before the range is changed.
func (h *Handle) saveBlocks(from, to int64) error {
	d := h.disk
	undo := h.inode.undo
	if !d.dirtyFiles[h.inode] {
		*undo = undoLog{size: d.fileSize(h.inode), blocks: map[int64][]byte{}}
		d.dirtyFiles[h.inode] = true
	}
	for block := from / blockSize; block*blockSize < min(to, undo.size); block++ {
		if undo.blocks[block] != nil {
			continue
		}
		previous := make([]byte, min(blockSize, undo.size-block*blockSize))
		if _, err := h.file.ReadAt(previous, block*blockSize); err != nil {
			return err
		}
		undo.blocks[block] = previous
	}
	return nil
}

// fileSize returns a file's current size, or 0 if the size cannot be read.
func (d *Disk) fileSize(n *Inode) int64 {
	info, err := os.Lstat(d.path(n))
	if err != nil {
		return 0
	}
	return info.Size()
}

// Truncate sets a file's size.
func (d *Disk) Truncate(n *Inode, size int64) error {
	h, err := d.Open(n, syscall.O_RDWR)
	if err != nil {
		return err
	}
	d.mu.Lock()
	err = h.truncate(size)
	d.mu.Unlock()
	return errors.Join(err, h.Close())
}

func (h *Handle) truncate(size int64) error {
	d := h.disk
	current := d.fileSize(h.inode)
	if err := d.useSpace(size - current); err != nil {
		return err
	}
	if err := h.saveBlocks(min(size, current), current); err != nil {
		return err
	}
	d.releaseSpace(current - size)
	h.inode.undo.written += max(current-size, size-current)
	return h.file.Truncate(size)
}

// Allocate reserves space like fallocate(2). It extends the file unless mode is FALLOC_FL_KEEP_SIZE.
func (h *Handle) Allocate(mode uint32, offset, length int64) error {
	d := h.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if mode != 0 && mode != unix.FALLOC_FL_KEEP_SIZE {
		return syscall.EOPNOTSUPP
	}
	if err := d.useSpace(offset + length - d.fileSize(h.inode)); err != nil {
		return err
	}
	if mode == unix.FALLOC_FL_KEEP_SIZE {
		return nil
	}
	// The range is empty, so no block is overwritten. The call starts the undo log, which records the synced
	// size before the file grows.
	if err := h.saveBlocks(offset, offset); err != nil {
		return err
	}
	return unix.Fallocate(int(h.file.Fd()), mode, offset, length)
}

// Sync makes a file's contents durable.
func (h *Handle) Sync(cancel <-chan struct{}) error {
	d := h.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	d.report.Syncs++
	if err := d.impede(opSync, h.inode, cancel); err != nil {
		return err
	}
	return d.commitFile(h.inode)
}

// commitFile makes the contents of a file durable by discarding its undo log.
func (d *Disk) commitFile(n *Inode) error {
	delete(d.dirtyFiles, n)
	*n.undo = undoLog{}
	return d.commitEntries()
}

// revert restores the contents that a file had when it was last synced.
func (d *Disk) revert(n *Inode) error {
	file, err := os.OpenFile(d.path(n), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	for block, previous := range n.undo.blocks {
		if _, err := file.WriteAt(previous, block*blockSize); err != nil {
			return errors.Join(err, file.Close())
		}
	}
	err = file.Truncate(n.undo.size)
	delete(d.dirtyFiles, n)
	*n.undo = undoLog{}
	return errors.Join(err, file.Close())
}
