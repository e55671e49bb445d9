// Package storage opens and writes the files, pipes and devices that hold archives. It is safe in a directory
// that other users can write to.
package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"warren/internal/atomicfile"
)

// Stdio is the name that stands for standard input or standard output.
const Stdio = "-"

// IsDirectory reports whether name refers to a directory. A name with a trailing slash always does, so that
// the path of a missing directory is not used as the name of an archive. A symbolic link needs that slash,
// because someone else may have put the link in the place of an archive. The name "-" is never a directory.
func IsDirectory(name string) bool {
	info, err := os.Lstat(name)
	return strings.HasSuffix(name, "/") || err == nil && info.IsDir() && name != Stdio
}

// WriteFile creates or replaces a file with the output of write. The file gets its final name only after it
// has been synced to disk. WriteFile writes directly to a device or to one of the user's own pipes, and
// refuses anything else that is not a regular file.
func WriteFile(path string, write func(io.Writer) error) error {
	stream, err := openStream(path, os.O_WRONLY)
	if err != nil {
		return err
	}
	if stream != nil {
		writeErr := write(stream)
		return errors.Join(writeErr, stream.Close())
	}

	root, err := atomicfile.OpenParent(path)
	if err != nil {
		return err
	}
	defer root.Close()
	name := filepath.Base(path)
	if info, err := root.Lstat(name); err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("%s is a link or a special file: name a regular file, or end the name of a directory "+
			"with a slash", path)
	}
	file, err := NewTemporary(root, name)
	if err != nil {
		return err
	}
	defer file.Cleanup()
	if err := write(file); err != nil {
		return err
	}
	return file.Commit(name)
}

// OpenFile opens an archive for reading. It accepts what WriteFile accepts, and also a relative symbolic
// link that does not lead out of its directory.
func OpenFile(path string) (*os.File, error) {
	stream, err := openStream(path, os.O_RDONLY)
	if err != nil || stream != nil {
		return stream, err
	}
	root, err := atomicfile.OpenParent(path)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	file, err := OpenRegular(root, filepath.Base(path))
	if err == nil {
		return file, nil
	}
	if target, linkErr := os.Readlink(path); linkErr == nil {
		return nil, fmt.Errorf("%s is a link to %q, which was not followed: name the archive itself, or end "+
			"the name of a directory with a slash", path, target)
	}
	return nil, fmt.Errorf("opening %s: %w", path, err)
}

// deviceDirectories contain devices and the links to a process's open files, such as /dev/stdout. Other
// users cannot put anything there.
var deviceDirectories = []string{"/dev", "/dev/fd", "/proc/self/fd"}

// openStream opens a device, or a named pipe that belongs to the user. It returns nil for any other path.
func openStream(path string, flag int) (*os.File, error) {
	if slices.Contains(deviceDirectories, filepath.Dir(path)) {
		return os.OpenFile(path, flag, 0)
	}
	if !isOwnPipe(os.Lstat(path)) {
		return nil, nil
	}
	file, err := os.OpenFile(path, flag|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	if !isOwnPipe(file.Stat()) {
		return nil, errors.Join(fmt.Errorf("%s was replaced while it was being opened", path), file.Close())
	}
	return file, nil
}

// isOwnPipe reports whether the result of a Stat call describes a named pipe that belongs to the user.
func isOwnPipe(info fs.FileInfo, err error) bool {
	return err == nil && info.Mode().Type() == fs.ModeNamedPipe &&
		int(info.Sys().(*syscall.Stat_t).Uid) == os.Geteuid()
}

// ErrNotRegular means that a name refers to a link, a directory or a special file.
var ErrNotRegular = errors.New("it is not a regular file")

// OpenRegular opens a regular file in root for reading.
func OpenRegular(root *os.Root, name string) (*os.File, error) {
	// Without O_NONBLOCK, opening a pipe would wait for a writer.
	file, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	if !info.Mode().IsRegular() {
		return nil, errors.Join(ErrNotRegular, file.Close())
	}
	return file, nil
}

// NewTemporary creates the temporary file for an archive, and locks it to show that it is in use. It first
// deletes the temporary files with the same prefix that killed backups have left behind.
func NewTemporary(root *os.Root, prefix string) (*atomicfile.File, error) {
	entries, err := fs.ReadDir(root.FS(), ".")
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", root.Name(), err)
	}
	for _, entry := range entries {
		name := entry.Name()
		if entry.Type().IsRegular() && atomicfile.IsTemporary(name, prefix) && isUnlocked(root, name) {
			_ = root.Remove(name) // A file that cannot be deleted must not prevent a backup.
		}
	}
	file, err := atomicfile.New(root, prefix, 0o600)
	if err != nil {
		return nil, err
	}
	// This locks the open descriptor. gofrs/flock would open the file again by its path, bypassing root, and
	// so would follow a link that another user of the directory had put in its place.
	// If the file system has no locks, isUnlocked fails too, and so the file is safe without one.
	_ = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	return file, nil
}

// isUnlocked reports whether it is certain that no process has an exclusive lock on a file.
func isUnlocked(root *os.Root, name string) bool {
	file, err := OpenRegular(root, name)
	if err != nil {
		return false
	}
	defer file.Close()
	return syscall.Flock(int(file.Fd()), syscall.LOCK_SH|syscall.LOCK_NB) == nil
}

// BufferSize is the size of the copy buffers in bytes.
const BufferSize = 1 << 20

// WriterFunc adapts a function to io.Writer.
type WriterFunc func([]byte) (int, error)

func (f WriterFunc) Write(p []byte) (int, error) { return f(p) }
