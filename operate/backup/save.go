package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"warren/operate/backup/archive"
	"warren/operate/backup/retention"
	"warren/operate/backup/storage"
	"warren/operate/cluster"
	"warren/topology"
)

// SaveOptions configures [Save].
type SaveOptions struct {
	Options
	// Path is a file, a directory in which the archive is named after the stack and the time, or "-".
	Path string
	// Stdout receives the archive if Path refers to standard output.
	Stdout io.Writer
	// Keep is the number of complete archives to keep in the directory, or 0 to keep all.
	Keep int
	// AlertAfter is the time after which an alert fires, unless a newer backup has succeeded. 0 disables it.
	AlertAfter time.Duration
	// PrintManifest is called as soon as the archive is stored. An error does not prevent the remaining steps.
	PrintManifest func(archive.Manifest) error
}

// destination returns the name to write the archive to.
func (o SaveOptions) destination() string {
	name := o.Path
	switch name {
	case storage.Stdio, "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1":
		return storage.Stdio // Under any other name, the summary would be printed into the archive.
	}
	// Like a trailing slash, Keep shows that the user means a directory, which may then be a symbolic link.
	if info, err := os.Stat(name); o.Keep > 0 && err == nil && info.IsDir() && !storage.IsDirectory(name) {
		return name + "/"
	}
	return name
}

// ToStdout reports whether the archive is written to standard output.
func (o SaveOptions) ToStdout() bool { return o.destination() == storage.Stdio }

// Save writes an archive of a running cluster, and deletes the older archives that exceed o.Keep. The archive
// contains every message that was confirmed before Save was called and that no consumer had acknowledged when
// Save returned, except for the omissions listed in the manifest.
//
// Save stops each node that it copies. The node starts again afterwards, even if this process is killed.
func Save(ctx context.Context, c *cluster.Cluster, o SaveOptions) error {
	name := o.destination()
	toDirectory := storage.IsDirectory(name)
	if o.Keep > 0 && (o.Partial || !toDirectory) {
		return errors.New("--keep needs a directory, and cannot be combined with --partial")
	}
	defer c.DisruptionLock().Release()

	var m archive.Manifest
	write := func(to io.Writer) (err error) {
		m, err = writeArchiveOf(ctx, c, to, name, o.Options)
		return err
	}
	var err error
	var dir *retention.Directory
	switch {
	case name == storage.Stdio:
		err = write(o.Stdout)
	case toDirectory:
		dir, err = retention.Open(ctx, c, name)
		if err != nil {
			break
		}
		defer dir.Close()
		name, err = dir.Add(func(to io.Writer) (archive.Manifest, error) {
			err := write(to)
			return m, err
		})
		if err == nil {
			o.Progress.Printf("Wrote %s.", dir.Path(name))
		}
	default:
		err = storage.WriteFile(name, write)
	}
	if err != nil {
		return fmt.Errorf("no archive was created: %w", err)
	}
	printErr := o.PrintManifest(m)

	// Delete old archives before the backup is recorded as successful, so that a failure to delete them leads
	// to an alert.
	if o.Keep > 0 {
		if err := dir.Prune(ctx, name, o.Keep, o.Progress); err != nil {
			return fmt.Errorf("the archive was written, but older ones cannot be deleted: %w", err)
		}
	}
	if err := finalize(ctx, c, m, o.AlertAfter); err != nil {
		return fmt.Errorf("the archive is complete, but a later step failed: %w", err)
	}
	return printErr
}

// finalize waits until the last node of a completed backup serves clients again, and records the backup in
// the cluster, so that the cluster's metrics report it. If alertAfter is not 0, an alert fires when no
// newer backup is recorded within that time.
func finalize(ctx context.Context, c *cluster.Cluster, m archive.Manifest, alertAfter time.Duration) error {
	if err := awaitNodeRestart(ctx, c, m.Base); err != nil {
		return err
	}
	return c.RecordTask(ctx, topology.TaskBackup, m.Began, alertAfter)
}
