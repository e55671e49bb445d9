// Package retention keeps a cluster's archives in a directory. It names them, finds the newest, and deletes
// the oldest.
package retention

import (
	"context"
	"fmt"
	"time"

	"warren/internal/progress"
	"warren/internal/terminal"
)

// Prune deletes the cluster's oldest archives until keep of them remain. added is the name that
// directory.Add has just returned. Prune neither counts nor deletes a file unless it is proven to be a
// complete and intact archive of this cluster.
func (d *Directory) Prune(ctx context.Context, added string, keep int, progress progress.Func) error {
	archives, err := d.list(time.Now())
	if err != nil {
		return err
	}
	progress.Printf("Verifying the archives in %s.", d.root.Name())
	for i := range archives {
		a := &archives[i]
		if a.problem == nil {
			a.problem = d.verify(ctx, *a)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if a.problem != nil {
			progress.Printf("Neither counting nor deleting %s: %v.", terminal.Escape(d.Path(a.name)), a.problem)
		}
	}
	names, err := expired(archives, added, keep)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := d.root.Remove(name); err != nil {
			return err
		}
		progress.Printf("Deleted %s.", d.Path(name))
	}
	return nil
}

// verify returns an error unless an archive is intact.
func (d *Directory) verify(ctx context.Context, a storedArchive) error {
	file, err := d.open(ctx, a)
	if err != nil {
		return err
	}
	return file.Close()
}

// expired returns the names of the archives to delete. archives must be verified, and sorted with the
// oldest first. Counting starts at the archive named added and goes back in time, so that archive and any
// later ones always remain.
func expired(archives []storedArchive, added string, keep int) ([]string, error) {
	var older []string
	for _, a := range archives {
		if a.problem != nil {
			continue
		}
		if a.name == added {
			return older[:len(older)-min(len(older), max(0, keep-1))], nil
		}
		older = append(older, a.name)
	}
	return nil, fmt.Errorf("the new archive %s could not be verified: check the disk, the clock, and who else "+
		"writes to the directory", added)
}
