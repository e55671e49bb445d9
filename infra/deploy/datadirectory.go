package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/moby/moby/client"

	"warren/infra/preflight"
	"warren/internal/datadir"
	"warren/internal/engine"
	"warren/topology"
)

// directoryNote lists the data directories of a stack that is being destroyed. Pulumi does not delete them,
// and forgets them, so a file keeps the list until they are gone.
type directoryNote struct {
	Owner       string          `json:"owner"`
	Directories []nodeDirectory `json:"directories"`
}

// nodeDirectory is the data directory of a node, with an image that its host has.
type nodeDirectory struct {
	Host  topology.Host `json:"host"`
	Path  string        `json:"path"`
	Image string        `json:"image"`
}

func (s *Stack) directoryNoteFile() string { return filepath.Join(s.copies, "directories.json") }

// noteDirectories records the data directories in a state before it is destroyed, and returns them together
// with those that an interrupted destroy has recorded.
func (s *Stack) noteDirectories(st state) (directoryNote, error) {
	var note directoryNote
	text, err := os.ReadFile(s.directoryNoteFile())
	if err == nil {
		err = json.Unmarshal(text, &note)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return note, fmt.Errorf("read %s: %w", s.directoryNoteFile(), err)
	}
	if owner := st.last().Owner; owner != "" && owner != note.Owner {
		note = directoryNote{Owner: owner}
	}
	for _, directory := range s.directoriesIn(st) {
		known := func(d nodeDirectory) bool {
			return d.Host.Name == directory.Host.Name && d.Path == directory.Path
		}
		if !slices.ContainsFunc(note.Directories, known) {
			note.Directories = append(note.Directories, directory)
		}
	}
	if len(note.Directories) == 0 {
		return note, nil
	}
	text, err = json.Marshal(note)
	if err != nil {
		return note, err
	}
	return note, writeWhole(s.directoryNoteFile(), text)
}

// directoriesIn returns the data directories of the containers and of the outputs in a state. These differ
// after a deployment that was interrupted.
func (s *Stack) directoriesIn(st state) []nodeDirectory {
	var directories []nodeDirectory
	hosts := st.last().Hosts
	add := func(hostName, directory, image string) {
		host := topology.Host{Engine: s.settings.values[engineKey]}
		if i := slices.IndexFunc(hosts, func(h topology.Host) bool { return h.Name == hostName }); i >= 0 {
			host = hosts[i]
		}
		if directory != "" {
			directories = append(directories, nodeDirectory{host, directory, image})
		}
	}
	for _, container := range st.ofType(containerType) {
		inputs := container.object("inputs")
		for _, label := range inputs.list("labels") {
			if label.text("label") == topology.LabelDataDirectory {
				add(container.host(), label.text("value"), inputs.text("image"))
			}
		}
	}
	for _, outputs := range st.outputs() {
		for _, node := range outputs.list("nodes") {
			add(node.text("host"), node.text("dataDirectory"), s.settings.images()[0])
		}
	}
	return directories
}

// deleteDirectories deletes the data directories of a stack that Pulumi has destroyed, including those of
// nodes that have left earlier. It prints those that it cannot reach.
func (s *Stack) deleteDirectories(ctx context.Context, note directoryNote) error {
	if len(note.Directories) == 0 {
		return nil
	}
	st, err := s.export(ctx)
	if err != nil {
		return err
	}
	if len(st.ofType(volumeType)) > 0 { // Flags for Pulumi have limited the destroy.
		return nil
	}
	var deleted []preflight.Place
	for _, d := range note.Directories {
		if slices.Contains(deleted, preflight.Place{Host: d.Host.Name, Name: d.Path}) {
			continue
		}
		if len(preflight.Unreachable(ctx, []topology.Host{d.Host})) > 0 {
			s.printf("The directory %s%s was not deleted, because its engine does not answer.\n", d.Path,
				preflight.OnHost(d.Host.Name))
			continue
		}
		paths, err := deleteAll(ctx, d, note.Owner)
		if err != nil {
			return fmt.Errorf("delete %s%s: %w. Run the same command again",
				d.Path, preflight.OnHost(d.Host.Name), err)
		}
		for _, path := range paths {
			s.printf("Deleted %s%s.\n", path, preflight.OnHost(d.Host.Name))
			deleted = append(deleted, preflight.Place{Host: d.Host.Name, Name: path})
		}
		if !slices.Contains(paths, d.Path) {
			s.printf("Found no data in %s%s. If its disk is not mounted, delete that directory later.\n", d.Path,
				preflight.OnHost(d.Host.Name))
		}
	}
	return nil
}

func deleteAll(ctx context.Context, d nodeDirectory, owner string) ([]string, error) {
	docker, err := engine.Connect(d.Host)
	if err != nil {
		return nil, err
	}
	defer docker.Close()
	return datadir.Host{Docker: docker, Image: d.Image, Owner: owner}.DeleteAll(ctx, path.Dir(d.Path))
}

// checkDirectories returns an error unless a restore can create the data directories of the nodes that have
// no volume. The directories of the other nodes are deleted with their volumes.
func checkDirectories(ctx context.Context, c *topology.Cluster, engines engine.Group) error {
	var problems []error
	for _, n := range c.Nodes {
		request := datadir.Request{Volume: c.VolumeName(n), Directory: c.DataDirectoryOf(n)}
		if request.Directory == "" {
			continue
		}
		hasVolume, err := engines.On(n.Host).HasVolume(ctx, request.Volume)
		if err != nil {
			return err
		}
		if hasVolume {
			continue
		}
		if _, err := (datadir.Host{Docker: engines.On(n.Host), Image: c.Image}).Plan(ctx, request); err != nil {
			problems = append(problems, fmt.Errorf("%s%s: %w", n.Name, preflight.OnHost(n.Host), err))
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("%w\nNothing was changed. If the stack's own data directories are intact, `warren up` "+
		"starts the nodes with these data, and no restore is needed", errors.Join(problems...))
}

// deleteDirectoriesOf removes the containers that use the volume of a node, and deletes the directories that
// the volume refers to.
func deleteDirectoriesOf(ctx context.Context, host datadir.Host, volume string) error {
	directories, err := host.Directories(ctx, volume)
	if err != nil || len(directories) == 0 {
		return err
	}
	users, err := host.Docker.Containers(ctx, client.Filters{}.Add("volume", volume))
	if err != nil {
		return err
	}
	for _, user := range users {
		if err := host.Docker.Remove(ctx, user.ID); err != nil {
			return err
		}
	}
	for _, directory := range directories {
		if err := host.Delete(ctx, directory); err != nil {
			return fmt.Errorf("delete %s: %w", directory, err)
		}
	}
	return nil
}
