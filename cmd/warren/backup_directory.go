package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"warren/operate/backup"
)

// archiveDirectory is a directory with archives of a stack, which are named after the time of their backups.
type archiveDirectory struct{ path, stack string }

const (
	archiveTimeLayout = "20060102T150405Z"
	archiveSuffix     = ".warren"
)

// isDirectory reports whether a name stands for a directory. With a slash at its end it always does, so that
// a directory that is missing does not become an archive.
func isDirectory(name string) bool {
	info, err := os.Stat(name)
	return strings.HasSuffix(name, "/") || err == nil && info.IsDir() && name != "-"
}

// claim records that the archives with the stack's name belong to the cluster of an owner, and returns an
// error if they belong to another cluster. Retention would delete that cluster's archives. A restored cluster
// has the owner of its archive.
func (d archiveDirectory) claim(owner string) error {
	file := filepath.Join(d.path, "."+d.stack+".owner")
	recorded, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return backup.WriteFile(file, func(w io.Writer) error {
			_, err := io.WriteString(w, owner)
			return err
		})
	}
	if err != nil {
		return err
	}
	if string(recorded) != owner {
		return fmt.Errorf("%s contains the archives of another cluster named %s: choose another directory, or "+
			"delete %s to let this cluster's archives replace them", d.path, d.stack, file)
	}
	return nil
}

// newFile returns the path for the archive of a backup that begins at a time.
func (d archiveDirectory) newFile(now time.Time) string {
	return filepath.Join(d.path, d.stack+"-"+now.UTC().Format(archiveTimeLayout)+archiveSuffix)
}

// files returns the paths that newFile has returned, followed by a suffix, oldest first.
func (d archiveDirectory) files(suffix string) ([]string, error) {
	entries, err := os.ReadDir(d.path)
	if err != nil {
		return nil, err
	}
	var files []string
	for _, entry := range entries {
		_, err := time.Parse(archiveTimeLayout,
			strings.TrimSuffix(strings.TrimPrefix(entry.Name(), d.stack+"-"), archiveSuffix+suffix))
		isOurs := strings.HasPrefix(entry.Name(), d.stack+"-") &&
			strings.HasSuffix(entry.Name(), archiveSuffix+suffix)
		if err == nil && isOurs && entry.Type().IsRegular() {
			files = append(files, filepath.Join(d.path, entry.Name()))
		}
	}
	return files, nil
}

// newest returns the path of the latest archive.
func (d archiveDirectory) newest() (string, error) {
	files, err := d.files("")
	if err != nil {
		return "", err
	}
	if len(files) == 0 {
		return "", fmt.Errorf("%s contains no archive of stack %s", d.path, d.stack)
	}
	return files[len(files)-1], nil
}

// prune deletes the oldest archives until keep are left, and what killed backups have left before the archive
// that was just written. That archive is kept even if the clock was set back.
func (d archiveDirectory) prune(written string, keep int, progress io.Writer) error {
	archives, err := d.files("")
	if err != nil {
		return err
	}
	partial, err := d.files(backup.PartialSuffix)
	if err != nil {
		return err
	}
	others := slices.DeleteFunc(archives, func(name string) bool { return name == written })
	abandoned := slices.DeleteFunc(partial, func(name string) bool { return name > written })
	for _, name := range slices.Concat(others[:max(0, len(others)-(keep-1))], abandoned) {
		if err := os.Remove(name); err != nil {
			return err
		}
		fmt.Fprintf(progress, "Deleted %s.\n", name)
	}
	return nil
}
