// Package atomicfile writes files that appear under their names only when they are complete and on disk.
//
// It is safe in a directory that other users can write to. The content goes into a new file with a random
// name, which is then renamed. An existing file is never opened, so a symbolic link, a hard link or a pipe
// cannot redirect the content.
package atomicfile

import (
	"cmp"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
)

// File is a temporary file that has yet to get its final name.
type File struct {
	*os.File
	root *os.Root
	// temporary is the path of the file, relative to root.
	temporary string
}

// temporaryPattern matches the names that [New] chooses, and captures the prefix.
var temporaryPattern = regexp.MustCompile(`^(.+)\.[A-Z2-7]{26,}\.partial$`)

// New creates a temporary file in root whose path begins with prefix. The caller must call [File.Cleanup].
func New(root *os.Root, prefix string, perm fs.FileMode) (*File, error) {
	temporary := prefix + "." + rand.Text() + ".partial"
	file, err := root.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, perm)
	if err != nil {
		return nil, &fs.PathError{Op: "create", Path: filepath.Join(root.Name(), prefix), Err: cause(err)}
	}
	return &File{File: file, root: root, temporary: temporary}, nil
}

// cause returns an error without the path in it, which means nothing to the user for a temporary file.
func cause(err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return pathErr.Err
	}
	return err
}

// IsTemporary reports whether name is a name that [New] chooses for the prefix.
func IsTemporary(name, prefix string) bool {
	match := temporaryPattern.FindStringSubmatch(name)
	return match != nil && match[1] == prefix
}

// Commit gives the file its final name, which is relative to the root. It replaces any file or link of that
// name.
func (f *File) Commit(name string) error {
	return f.commit(name, f.root.Rename)
}

// commitNew is like Commit, but returns [fs.ErrExist] instead of replacing anything.
func (f *File) commitNew(name string) error {
	return f.commit(name, func(from, to string) error {
		if err := f.root.Link(from, to); err == nil || errors.Is(err, fs.ErrExist) {
			return err
		}
		// The file system has no hard links, so reserve the name with an empty file.
		reserved, err := f.root.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return err
		}
		if err := reserved.Close(); err != nil {
			return err
		}
		return f.root.Rename(from, to)
	})
}

func (f *File) commit(name string, move func(from, to string) error) error {
	if err := f.Sync(); err != nil {
		return err
	}
	if err := f.Close(); err != nil {
		return err
	}
	if err := move(f.temporary, name); err != nil {
		return err
	}
	directory, err := f.root.Open(filepath.Dir(name))
	if err != nil {
		return err
	}
	defer directory.Close()
	err = directory.Sync()
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		return nil // Some network file systems cannot sync a directory.
	}
	return err
}

// Cleanup closes the file, and deletes it unless it has been committed.
func (f *File) Cleanup() {
	// Both calls can fail after a commit. Otherwise, the caller has a more useful error to report.
	_ = f.Close()
	_ = f.root.Remove(f.temporary)
}

// Write creates or replaces the file at path. If path is a link, it replaces the link and not its target.
func Write(path string, content []byte, perm fs.FileMode) error {
	return writePath(path, content, perm, (*File).Commit)
}

// WriteNew is like [Write], but returns [fs.ErrExist] if anything exists at path, even a dangling link.
func WriteNew(path string, content []byte, perm fs.FileMode) error {
	return writePath(path, content, perm, (*File).commitNew)
}

// WriteOwned is like [Write], but sets the owner and the group of the file before it appears at path.
func WriteOwned(path string, content []byte, perm fs.FileMode, uid, gid int) error {
	return writePath(path, content, perm, func(file *File, name string) error {
		if err := file.Chown(uid, gid); err != nil {
			return err
		}
		return file.Commit(name)
	})
}

// WriteIn is like [Write], for a name that is relative to root.
func WriteIn(root *os.Root, name string, content []byte, perm fs.FileMode) error {
	return write(root, name, content, perm, (*File).Commit)
}

// Rewrite replaces the content of an existing file, without making its permissions any wider. Unlike [Write],
// it follows symbolic links, so path must be in a trusted directory.
func Rewrite(path string, content []byte) error {
	target, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	info, err := os.Stat(target)
	if err != nil {
		return err
	}
	return Write(target, content, info.Mode().Perm())
}

// OpenParent opens the directory that contains path. It avoids [filepath.Dir], which shortens "link/.." to a
// different directory from the one that the operating system finds.
func OpenParent(path string) (*os.Root, error) {
	directory, _ := filepath.Split(path)
	return os.OpenRoot(cmp.Or(directory, "."))
}

// commitFunc gives a temporary file its final name.
type commitFunc func(file *File, name string) error

func writePath(path string, content []byte, perm fs.FileMode, commit commitFunc) error {
	root, err := OpenParent(path)
	if err != nil {
		return err
	}
	defer root.Close()
	return write(root, filepath.Base(path), content, perm, commit)
}

func write(root *os.Root, name string, content []byte, perm fs.FileMode, commit commitFunc) error {
	file, err := New(root, name, perm)
	if err != nil {
		return err
	}
	defer file.Cleanup()
	if _, err := file.Write(content); err != nil {
		return err
	}
	return commit(file, name)
}
