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

// archiveDirectory is a directory that contains archives of a stack. Each archive is named after the stack
// and the time of its backup.
type archiveDirectory struct{ path, stack string }

const (
	archiveTimeLayout = "20060102T150405Z"
	archiveSuffix     = ".warren"
)

// isDirectory reports whether name refers to a directory. A name with a trailing slash always does, so that
// the path of a missing directory is not used as the name of an archive. The name "-" never does.
func isDirectory(name string) bool {
	info, err := os.Stat(name)
	return strings.HasSuffix(name, "/") || err == nil && info.IsDir() && name != "-"
}

// claim records that the stack's archives in this directory belong to the cluster with the given owner ID.
// The owner ID identifies the Pulumi state that manages a cluster, so it distinguishes clusters of the same
// name. claim returns an error if the archives belong to another cluster of the same name, because --keep
// would otherwise delete that cluster's archives. A restored cluster has the same owner ID as the cluster
// that was backed up.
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

// newArchivePath returns the path for the archive of a backup that starts at the given time.
func (d archiveDirectory) newArchivePath(now time.Time) string {
	return filepath.Join(d.path, d.stack+"-"+now.UTC().Format(archiveTimeLayout)+archiveSuffix)
}

// files returns the paths of the stack's archives, oldest first. If suffix is not empty, it returns the
// files that are named like an archive followed by that suffix, such as partial files.
func (d archiveDirectory) files(suffix string) ([]string, error) {
	entries, err := os.ReadDir(d.path)
	if err != nil {
		return nil, err
	}
	var files []string
	for _, entry := range entries {
		timestamp, hasPrefix := strings.CutPrefix(entry.Name(), d.stack+"-")
		timestamp, hasSuffix := strings.CutSuffix(timestamp, archiveSuffix+suffix)
		_, err := time.Parse(archiveTimeLayout, timestamp)
		if hasPrefix && hasSuffix && err == nil && entry.Type().IsRegular() {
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

// prune deletes the oldest archives until only keep archives remain. written is the path of the archive
// that was just created. That archive is always kept, even if it does not have the newest timestamp because
// the clock was set back. prune also deletes the partial files that killed backups left behind, if they are
// older than that archive.
func (d archiveDirectory) prune(written string, keep int, out io.Writer) error {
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
	// The new archive counts towards keep, so only the newest keep-1 of the others remain.
	for _, name := range slices.Concat(others[:max(0, len(others)-(keep-1))], abandoned) {
		if err := os.Remove(name); err != nil {
			return err
		}
		fmt.Fprintf(out, "Deleted %s.\n", name)
	}
	return nil
}
