// Package datadir creates, moves and deletes the directories in which nodes store their data on their hosts.
//
// The file [topology.LocationFile] in a node's volume is the only record of where its data are. A move first
// records its destination as a leftover, copies the data, switches the record in one step, and then deletes
// the source. So it can be interrupted at any time, and the next call continues or undoes it.
package datadir

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"path"
	"strings"

	"warren/internal/engine"
	"warren/topology"
)

// Host is the engine of a host, which does all the work in short-lived containers.
type Host struct {
	Docker *engine.Client
	// Image is an image on the engine that contains bash.
	Image string
	// Owner identifies the stack's state: see [topology.LabelOwner]. Only its directories are deleted.
	Owner string
}

// Request says where the data of a node are to be.
type Request struct {
	// Volume is the name of the node's volume.
	Volume string
	// Directory is the node's own directory, or empty for the volume.
	Directory string
	// LastToken identifies the data that the node had in its last deployment. A node whose volume is lost takes
	// over only these data. With an older copy, it would vote with an outdated Raft log.
	LastToken string
	// HadOwnDisk reports that Directory was on another file system than Docker's volumes in the last deployment.
	HadOwnDisk bool
	// NewToken identifies the data after a move. If it is empty, a random token is used.
	NewToken string
}

// Action is what [Host.Place] does.
type Action int

// The actions.
const (
	// Keep leaves the data where they are.
	Keep Action = iota
	// Move copies the data, if there are any, and deletes the source.
	Move
	// Adopt records that the data are already in the requested directory.
	Adopt
)

// Plan is what [Host.Place] would do.
type Plan struct {
	Action Action
	// Token identifies the data afterwards. It is empty if they are in the volume.
	Token string
	// Bytes is the size of the data that a move copies.
	Bytes int64
	// Free is the free space at the requested location, in bytes.
	Free int64
	// SharesDockerDisk reports that the requested directory is on the same file system as Docker's volumes.
	SharesDockerDisk bool

	observed observation
}

// observation is what is known about a node's data before a decision.
type observation struct {
	location topology.DataLocation
	// volume is the node's volume, current the place that location names, and requested the place of the
	// request.
	volume, current, requested contents
}

// Plan decides what to do for a request, and changes nothing. The volume need not exist yet. The error says
// why the data cannot be placed there.
func (h Host) Plan(ctx context.Context, r Request) (Plan, error) {
	o, err := h.observe(ctx, r)
	if err != nil {
		return Plan{}, err
	}
	action, err := decide(o, r, h.Owner)
	if err != nil {
		return Plan{}, err
	}
	p := Plan{Action: action, Token: o.requested.token, Free: o.requested.free, observed: o}
	if action == Move && r.Directory != "" {
		p.Token = cmp.Or(r.NewToken, rand.Text())
	}
	p.SharesDockerDisk = r.Directory != "" && o.requested.device == o.volume.device
	if action == Move && !o.current.empty {
		p.Bytes, err = h.size(ctx, place{r.Volume, o.location.Directory})
	}
	return p, err
}

func (h Host) observe(ctx context.Context, r Request) (o observation, err error) {
	o.volume, err = h.inspectVolume(ctx, r.Volume)
	if err != nil {
		return o, err
	}
	o.location = o.volume.location
	inspected := map[string]contents{"": o.volume}
	for _, directory := range []string{o.location.Directory, r.Directory} {
		if _, known := inspected[directory]; known {
			continue
		}
		inspected[directory], err = h.inspect(ctx, place{directory: directory})
		if err != nil {
			return o, err
		}
	}
	o.current, o.requested = inspected[o.location.Directory], inspected[r.Directory]
	return o, nil
}

// decide chooses the action for a request, or refuses it.
func decide(o observation, r Request, owner string) (Action, error) {
	current := o.location.Directory
	if current != "" && o.current.token != o.location.Token {
		if r.Directory != "" && o.requested.token == o.location.Token {
			return Adopt, nil // The disk is now mounted at another path.
		}
		return Keep, topology.MissingDataError{Directory: current}
	}
	isLeftover := o.location.Leftover != nil && *o.location.Leftover == r.Directory
	isOwn := o.requested.owner == owner && o.requested.token != ""
	switch {
	case r.Directory == current:
		return Keep, nil
	case o.requested.noParent:
		return Keep, fmt.Errorf("the directory %s does not exist: mount its disk and create it, or correct "+
			"dataDirectory", path.Dir(r.Directory))
	case current != "" && strings.HasPrefix(r.Directory, current+"/"):
		return Keep, fmt.Errorf("the directory %s is inside the node's current data: choose another", r.Directory)
	case current == "" && r.HadOwnDisk && o.requested.empty && o.requested.device == o.volume.device:
		return Keep, fmt.Errorf("%s was on a disk of its own, and that disk is not mounted: mount it or its "+
			"replacement, or choose another dataDirectory", path.Dir(r.Directory))
	case isOwn && o.requested.token == o.location.Token:
		return Keep, fmt.Errorf("%s contains the data that the node is using, under another path or as a copy. Do "+
			"not delete them: keep the old dataDirectory, or choose an empty directory", r.Directory)
	case o.requested.empty, isLeftover && (r.Directory == "" || o.requested.owner == owner):
		return Move, nil
	case current == "" && o.volume.empty && isOwn && o.requested.token == r.LastToken:
		return Adopt, nil
	case isOwn:
		return Keep, fmt.Errorf("%s contains data that the node did not use in its last deployment, so they "+
			"may be outdated. Move that directory away to go on without them", r.Directory)
	}
	return Keep, fmt.Errorf("%s is not empty, and Warren does not overwrite it. If it contains the data of an "+
		"earlier node that nobody needs, delete it", place{r.Volume, r.Directory})
}

// Place puts the data of a node where a request says. The volume must exist, and the node must not have a
// container. progress is called with a sentence before anything that takes time or may surprise.
func (h Host) Place(ctx context.Context, r Request, progress func(text string)) error {
	p, err := h.Plan(ctx, r)
	if err != nil {
		return err
	}
	location := p.observed.location
	if p.Action == Adopt {
		progress(fmt.Sprintf("Using the data that are already in %s.", r.Directory))
		location.Directory, location.Token = r.Directory, p.Token
		if err := h.record(ctx, r.Volume, location); err != nil {
			return err
		}
	}
	location, err = h.deleteLeftover(ctx, r.Volume, location)
	if err != nil || p.Action != Move {
		return err
	}

	from, to := place{r.Volume, location.Directory}, place{r.Volume, r.Directory}
	if p.Bytes > 0 {
		progress(fmt.Sprintf("Moving %d MB from %s to %s.", p.Bytes/1e6, from, to))
	}
	location.Leftover = &to.directory
	if err := h.record(ctx, r.Volume, location); err != nil {
		return err
	}
	moved := topology.DataLocation{Directory: to.directory, Token: p.Token, Leftover: &from.directory}
	if err := h.copy(ctx, from, to, moved.Token); err != nil {
		return fmt.Errorf("the data are still in %s, because they could not be copied to %s: %w", from, to, err)
	}
	if err := h.record(ctx, r.Volume, moved); err != nil {
		return err
	}
	_, err = h.deleteLeftover(ctx, r.Volume, moved)
	return err
}

// deleteLeftover deletes what an unfinished move has left, and returns the new record.
func (h Host) deleteLeftover(
	ctx context.Context, volume string, location topology.DataLocation,
) (topology.DataLocation, error) {
	if location.Leftover == nil {
		return location, nil
	}
	var err error
	switch leftover := *location.Leftover; leftover {
	case location.Directory:
	case "":
		err = h.clearVolume(ctx, volume)
	default:
		_, err = h.delete(ctx, path.Dir(leftover), path.Base(leftover), location.Token)
	}
	if err != nil {
		return location, fmt.Errorf("delete the obsolete copy in %s: %w", place{volume, *location.Leftover}, err)
	}
	location.Leftover = nil
	return location, h.record(ctx, volume, location)
}

// HasData reports whether a directory contains the owner's complete data with a token.
func (h Host) HasData(ctx context.Context, directory, token string) (bool, error) {
	found, err := h.inspect(ctx, place{directory: directory})
	return found.owner == h.Owner && found.token == token, err
}

// Directories returns the directories that the volume of a node refers to.
func (h Host) Directories(ctx context.Context, volume string) ([]string, error) {
	found, err := h.inspectVolume(ctx, volume)
	if err != nil {
		return nil, err
	}
	var directories []string
	if found.location.Directory != "" {
		directories = append(directories, found.location.Directory)
	}
	if leftover := found.location.Leftover; leftover != nil && *leftover != "" {
		directories = append(directories, *leftover)
	}
	return directories, nil
}

// DeleteAll deletes the data of all the owner's nodes in a parent directory, and nothing else. It returns the
// directories that it has deleted.
func (h Host) DeleteAll(ctx context.Context, parent string) ([]string, error) {
	return h.delete(ctx, parent, "", "")
}

// Delete deletes the directory of one node, if it belongs to the owner.
func (h Host) Delete(ctx context.Context, directory string) error {
	_, err := h.delete(ctx, path.Dir(directory), path.Base(directory), "")
	return err
}
