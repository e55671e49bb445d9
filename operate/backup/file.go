package backup

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
)

// PartialSuffix is appended to the name of a file while [WriteFile] is writing it.
const PartialSuffix = ".partial"

// WriteFile creates a file with the output of write. The file gets its final name only after it has been
// synced to disk. If name is not a regular file, for example a pipe, WriteFile writes to it directly.
func WriteFile(name string, write func(io.Writer) error) error {
	if info, err := os.Stat(name); err == nil && !info.Mode().IsRegular() {
		return writeSpecialFile(name, write)
	}

	file, err := os.OpenFile(name+PartialSuffix, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	// The lock keeps two commands from writing the same file. If locking fails for any other reason, the file
	// is written without a lock.
	err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return fmt.Errorf("another command is writing %s", name)
	}

	if err := writeAndRename(file, name, write); err != nil {
		return errors.Join(err, os.Remove(file.Name()))
	}
	return nil
}

func writeSpecialFile(name string, write func(io.Writer) error) error {
	file, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	if err := write(file); err != nil {
		_ = file.Close() // The write error is the more useful one.
		return err
	}
	return file.Close()
}

// writeAndRename replaces the contents of file with the output of write, syncs the file, and renames it to
// name. The file is truncated here and not when it is opened, because another command may be writing it
// until this one has the lock.
func writeAndRename(file *os.File, name string, write func(io.Writer) error) error {
	if err := file.Truncate(0); err != nil {
		return err
	}
	if err := write(file); err != nil {
		return err
	}
	if err := file.Sync(); err != nil {
		return err
	}
	return os.Rename(file.Name(), name)
}
