// Package datadir creates, moves and deletes the directories in which nodes store their data on their
// hosts.
//
// The file [topology.LocationFile] in a node's volume is the only record of where the node's data is. The
// record contains a random token, which is also stored next to the data and distinguishes it from older
// copies. The record can also name a leftover, which is a location whose contents are to be deleted.
//
// A move first records its destination as the leftover, and copies the data. It then atomically switches
// the record, which makes the source the leftover, and finally deletes the source. A move can therefore be
// interrupted at any time, and the next call completes or undoes it.
package datadir

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"path"
	"strings"

	"warren/internal/engine"
	"warren/internal/progress"
	"warren/topology"
)

// Host manages the data directories of one host. All file operations run in short-lived containers on the
// host's Docker engine.
type Host struct {
	Docker *engine.Client
	// Image is an image on the engine that contains bash.
	Image string
	// Owner identifies the stack's Pulumi state; see [topology.LabelOwner]. Only directories with this owner
	// are deleted.
	Owner string
}

// Request specifies where the data of a node should be.
type Request struct {
	// Volume is the name of the node's volume.
	Volume string
	// Directory is the node's own directory. If it is empty, the data is stored in the volume.
	Directory string
	// LastToken identifies the data that the node had in its last deployment. If the node's volume is lost, a
	// directory is only adopted if it has this token. Any other token may mark an older copy, with which the
	// node would vote using an outdated Raft log.
	LastToken string
	// HadOwnDisk reports whether Directory was on a different file system from Docker's volumes in the last
	// deployment.
	HadOwnDisk bool
	// NewToken identifies the data after a move. If it is empty, a random token is used.
	NewToken string
}

// Action is the operation that [Host.Place] performs.
type Action int

// These are the possible actions.
const (
	// Keep leaves the data where it is.
	Keep Action = iota
	// Move copies the data, if there is any, and deletes the source.
	Move
	// Adopt records that the data is already in the requested directory.
	Adopt
)

// Plan describes what [Host.Place] would do.
type Plan struct {
	// Action is the operation that puts the data in the requested location.
	Action Action
	// Token identifies the data after the action. It is empty if the data is in the volume.
	Token string
	// Bytes is the size of the data that a move copies.
	Bytes int64
	// Free is the free space at the requested location, in bytes.
	Free int64
	// SharesDockerDisk reports whether the requested directory is on the same file system as Docker's volumes.
	SharesDockerDisk bool

	// observed contains the facts on which the plan is based.
	observed observation
}

// observation contains the facts about a node's data on which a decision is based.
type observation struct {
	// location is the record in the node's volume that says where the data is.
	location topology.DataLocation
	// volume, current and requested describe the contents of three places: the node's volume, the place that
	// the location field points to, and the place that the request asks for.
	volume, current, requested contents
}

// Plan decides what to do for a request, and changes nothing. The volume does not have to exist yet. An
// error explains why the data cannot be placed as requested.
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
	// inspected is keyed by directory. The empty directory name stands for the volume.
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
	o.current = inspected[o.location.Directory]
	o.requested = inspected[r.Directory]
	return o, nil
}

// decide chooses the action for a request, or refuses it with an error, in which case the action has no
// meaning. Throughout, an empty directory name stands for the node's volume.
func decide(o observation, r Request, owner string) (Action, error) {
	currentDirectory := o.location.Directory
	if currentDirectory != "" && o.current.token != o.location.Token {
		if r.Directory != "" && o.requested.token == o.location.Token {
			return Adopt, nil // The disk is now mounted at another path.
		}
		return Keep, topology.MissingDataError{Directory: currentDirectory}
	}
	isLeftover := o.location.Leftover != nil && *o.location.Leftover == r.Directory
	isOwn := o.requested.owner == owner && o.requested.token != ""
	switch {
	case r.Directory == currentDirectory:
		return Keep, nil
	case o.requested.noParent:
		return Keep, fmt.Errorf("the directory %s does not exist: mount its disk and create it, or correct "+
			"dataDirectory", path.Dir(r.Directory))
	case currentDirectory != "" && strings.HasPrefix(r.Directory, currentDirectory+"/"):
		return Keep, fmt.Errorf("the directory %s is inside the node's current data: choose another", r.Directory)
	case currentDirectory == "" && r.HadOwnDisk && o.requested.empty && o.requested.device == o.volume.device:
		return Keep, fmt.Errorf("%s was on a disk of its own, and that disk is not mounted: mount it or its "+
			"replacement, or choose another dataDirectory", path.Dir(r.Directory))
	case isOwn && o.requested.token == o.location.Token:
		return Keep, fmt.Errorf("%s contains the data that the node is using, under another path or as a copy. Do "+
			"not delete it: keep the old dataDirectory, or choose an empty directory", r.Directory)
	case o.requested.empty, isLeftover && (r.Directory == "" || o.requested.owner == owner):
		return Move, nil
	case currentDirectory == "" && o.volume.empty && isOwn && o.requested.token == r.LastToken:
		return Adopt, nil
	case isOwn:
		return Keep, fmt.Errorf("%s contains data that the node did not use in its last deployment, so it "+
			"may be outdated. Move that directory away to continue without that data", r.Directory)
	}
	return Keep, fmt.Errorf("%s is not empty, and Warren does not overwrite it. If it contains the data of an "+
		"earlier node that is no longer needed, delete it", place{r.Volume, r.Directory})
}

// Place puts the data of a node where the request specifies. The volume must exist, and the node must not
// have a container. Place reports to progress before it adopts or copies data.
func (h Host) Place(ctx context.Context, r Request, progress progress.Func) error {
	p, err := h.Plan(ctx, r)
	if err != nil {
		return err
	}
	location := p.observed.location
	if p.Action == Adopt {
		progress.Printf("Using the data that is already in %s.", r.Directory)
		location.Directory = r.Directory
		location.Token = p.Token
		if err := h.writeLocation(ctx, r.Volume, location); err != nil {
			return err
		}
	}
	location, err = h.deleteLeftover(ctx, r.Volume, location)
	if err != nil || p.Action != Move {
		return err
	}

	from := place{r.Volume, location.Directory}
	to := place{r.Volume, r.Directory}
	if p.Bytes > 0 {
		progress.Printf("Moving %d MB from %s to %s.", p.Bytes/1e6, from, to)
	}
	location.Leftover = &to.directory
	if err := h.writeLocation(ctx, r.Volume, location); err != nil {
		return err
	}
	moved := topology.DataLocation{Directory: to.directory, Token: p.Token, Leftover: &from.directory}
	if err := h.copy(ctx, from, to, moved.Token); err != nil {
		return fmt.Errorf("the data is still in %s, because it could not be copied to %s: %w", from, to, err)
	}
	if err := h.writeLocation(ctx, r.Volume, moved); err != nil {
		return err
	}
	_, err = h.deleteLeftover(ctx, r.Volume, moved)
	return err
}

// deleteLeftover deletes the copy that an unfinished move left behind, and returns the updated record.
func (h Host) deleteLeftover(
	ctx context.Context, volume string, location topology.DataLocation,
) (topology.DataLocation, error) {
	if location.Leftover == nil {
		return location, nil
	}
	var err error
	switch leftover := *location.Leftover; leftover {
	case location.Directory:
		// The leftover has since been adopted as the current location, so it must be kept.
	case "":
		err = h.clearVolume(ctx, volume)
	default:
		_, err = h.delete(ctx, path.Dir(leftover), path.Base(leftover), location.Token)
	}
	if err != nil {
		return location, fmt.Errorf("deleting the obsolete copy in %s: %w", place{volume, *location.Leftover}, err)
	}
	location.Leftover = nil
	return location, h.writeLocation(ctx, volume, location)
}

// HasData reports whether a directory contains a complete copy of the owner's data with the given token.
func (h Host) HasData(ctx context.Context, directory, token string) (bool, error) {
	inspected, err := h.inspect(ctx, place{directory: directory})
	return inspected.owner == h.Owner && inspected.token == token, err
}

// Directories returns the directories that the record in a node's volume refers to: the one with the data,
// and any leftover.
func (h Host) Directories(ctx context.Context, volume string) ([]string, error) {
	inspected, err := h.inspectVolume(ctx, volume)
	if err != nil {
		return nil, err
	}
	var directories []string
	if inspected.location.Directory != "" {
		directories = append(directories, inspected.location.Directory)
	}
	if leftover := inspected.location.Leftover; leftover != nil && *leftover != "" {
		directories = append(directories, *leftover)
	}
	return directories, nil
}

// DeleteAll deletes the data directories of all of the owner's nodes in a parent directory, and nothing
// else. It returns the paths that it deleted.
func (h Host) DeleteAll(ctx context.Context, parent string) ([]string, error) {
	return h.delete(ctx, parent, "", "")
}

// Delete deletes the directory of one node, if it belongs to the owner.
func (h Host) Delete(ctx context.Context, directory string) error {
	_, err := h.delete(ctx, path.Dir(directory), path.Base(directory), "")
	return err
}
