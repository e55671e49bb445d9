// Package recovery rebuilds a cluster that has lost its majority, by backing up the surviving nodes and
// restoring the stack from that archive.
package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"warren/operate/backup"
	"warren/operate/backup/archive"
	"warren/operate/backup/storage"
	"warren/operate/cluster"
	"warren/restore"
)

// Options configures [Recover].
type Options struct {
	// ArchivePath is the file in which the surviving nodes are saved. It must not exist yet. By default, it is
	// named after the stack and the time.
	ArchivePath string
	// Save configures how the archive is written.
	Save backup.Options
	// Restore configures how the archive is restored.
	Restore restore.Options
}

// restoreCommand returns the command line that continues an interrupted recovery.
func (o Options) restoreCommand() string {
	return fmt.Sprintf("warren restore %s --key %s", o.ArchivePath, o.Save.Key.Path())
}

// Recover rebuilds a cluster that has permanently lost half of its nodes or more. It saves the surviving
// nodes in an archive, asks for confirmation, and restores the stack from that archive. If it fails before
// the restore has changed anything, it restarts the nodes that it stopped.
func Recover(ctx context.Context, c *cluster.Cluster, target *restore.Target, o Options) error {
	if err := target.CheckRestored(); err != nil {
		return err
	}
	o.ArchivePath = cmp.Or(o.ArchivePath,
		c.Stack()+time.Now().UTC().Format("-20060102T150405")+archive.Extension)
	if _, err := os.Stat(o.ArchivePath); err == nil || o.ArchivePath == storage.Stdio {
		return fmt.Errorf("cannot save the archive as %s: specify a file that does not exist yet", o.ArchivePath)
	}
	nodes, err := backup.FindSurvivors(ctx, c)
	if err != nil {
		return err
	}

	err = saveAndRestore(ctx, nodes, target, &o)
	switch {
	case err == nil:
		return nil
	case target.CheckRestored() != nil:
		return fmt.Errorf("%w\nNothing more is lost. To continue, run `%s`", err, o.restoreCommand())
	case errors.Is(err, restore.ErrUnaccounted):
		// The restore ran to its end, although not every message is accounted for. The new cluster has replaced
		// the stopped nodes, so there is nothing to restart.
		return err
	}
	o.Restore.Progress.Printf("Starting the nodes that were stopped.")
	return errors.Join(err, nodes.Restart(ctx))
}

// saveAndRestore performs the steps of a recovery. If it has to create a key, it records the file in o.
func saveAndRestore(ctx context.Context, r *backup.Survivors, target *restore.Target, o *Options) error {
	// Step 1: stop the surviving nodes and save them.
	var id string
	err := storage.WriteFile(o.ArchivePath, func(to io.Writer) (err error) {
		id, err = r.Save(ctx, to, o.ArchivePath, &o.Save)
		return err
	})
	if err != nil {
		return err
	}

	// Step 2: verify that the archive can be read back.
	saved, err := archive.Open(ctx, o.ArchivePath,
		archive.OpenOptions{Key: o.Save.Key, Progress: o.Restore.Progress})
	if err != nil {
		return err
	}
	defer saved.Close()
	if saved.ID != id {
		return fmt.Errorf("%s was replaced with another archive: use a directory that only you can write to",
			o.ArchivePath)
	}

	// Step 3: show what may be lost, and ask for confirmation.
	o.Restore.Progress.Printf("The surviving data is saved in %s.", o.ArchivePath)
	o.Restore.Printer.PrintManifest(saved.Manifest)
	question := fmt.Sprintf("These nodes are considered lost, and their old containers must never run again: "+
		"%s.\n"+
		"Next, the stack's containers and volumes will be replaced with the contents of the archive.\n"+
		"If that is interrupted, continue with `%s`.", strings.Join(r.Lost, ", "), o.restoreCommand())
	if err := o.Save.Confirm(question); err != nil {
		return err
	}

	// Step 4: restore the stack, replacing the volumes of all reachable nodes.
	o.Restore.Replace = r.Reachable
	return restore.Stack(ctx, saved, target, o.Restore)
}
