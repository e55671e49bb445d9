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

	"warren/infra/preflight"
	"warren/infra/pulumistate"
	"warren/infra/stackfile"
	"warren/internal/atomicfile"
	"warren/internal/datadir"
	"warren/internal/engine"
	"warren/topology"
)

// directoryRecord lists the data directories of a stack that is being deleted. They can take long to
// delete, so they go last, after the state that names them. The list is kept in a file until then.
type directoryRecord struct {
	Format topology.FormatV1 `json:"format"`
	// Owner identifies the Pulumi state that the directories belong to. Only directories that are marked with
	// it are deleted.
	Owner       string          `json:"owner"`
	Directories []nodeDirectory `json:"directories"`
}

// nodeDirectory is the data directory of a node. Image is an image on the same host, from which Warren
// starts the container that deletes the directory.
type nodeDirectory struct {
	Host  topology.Host `json:"host"`
	Path  string        `json:"path"`
	Image string        `json:"image"`
}

func (s *Stack) directoryRecordFile() string { return filepath.Join(s.workDir, "directories.json") }

// recordedDirectories reads directoryRecordFile. The record is empty if there is no such file.
func (s *Stack) recordedDirectories() (record directoryRecord, err error) {
	text, err := os.ReadFile(s.directoryRecordFile())
	if err == nil {
		err = json.Unmarshal(text, &record)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return record, fmt.Errorf("reading %s: %w", s.directoryRecordFile(), err)
	}
	return record, nil
}

// recordDirectories adds the data directories that the Pulumi state st refers to to those that an
// interrupted deletion has recorded for the same owner.
func (s *Stack) recordDirectories(st pulumistate.State) error {
	record, err := s.recordedDirectories()
	if err != nil {
		return err
	}
	if owner := st.LastDeployment().Owner; owner != "" && owner != record.Owner {
		record = directoryRecord{Owner: owner}
	}
	for _, directory := range s.directoriesIn(st) {
		known := func(d nodeDirectory) bool {
			return d.Host.Name == directory.Host.Name && d.Path == directory.Path
		}
		if !slices.ContainsFunc(record.Directories, known) {
			record.Directories = append(record.Directories, directory)
		}
	}
	text, err := json.Marshal(record)
	if err != nil {
		return err
	}
	return atomicfile.Write(s.directoryRecordFile(), text, 0o644)
}

// directoriesIn returns the data directories that a Pulumi state refers to, both in the labels of its
// containers and in the stack's outputs. These two sources can differ after an interrupted deployment. The
// result may contain duplicates.
func (s *Stack) directoriesIn(st pulumistate.State) []nodeDirectory {
	var directories []nodeDirectory
	hosts := st.LastDeployment().Hosts
	add := func(hostName, directory, image string) {
		host := topology.Host{Engine: s.settings.Values[stackfile.EngineKey]}
		if i := slices.IndexFunc(hosts, func(h topology.Host) bool { return h.Name == hostName }); i >= 0 {
			host = hosts[i]
		}
		if directory != "" {
			directories = append(directories, nodeDirectory{host, directory, image})
		}
	}
	for _, container := range st.OfType(pulumistate.ContainerType) {
		inputs := container.Object("inputs")
		for _, label := range inputs.List("labels") {
			if label.Text("label") == topology.LabelDataDirectory {
				add(container.Host(), label.Text("value"), inputs.Text("image"))
			}
		}
	}
	image := s.settings.Images(st.LastDeployment().Release())[0]
	for _, outputs := range st.Outputs() {
		for _, node := range outputs.List("nodes") {
			add(node.Text("host"), node.Text("dataDirectory"), image)
		}
	}
	return directories
}

// deleteDirectories deletes the recorded data directories, including those of nodes that were removed
// earlier. It reports the directories that it cannot reach.
func (s *Stack) deleteDirectories(ctx context.Context) error {
	record, err := s.recordedDirectories()
	if err != nil {
		return err
	}
	var deleted []preflight.ObjectKey
	for _, d := range record.Directories {
		if slices.Contains(deleted, preflight.ObjectKey{Host: d.Host.Name, Name: d.Path}) {
			continue
		}
		if len(preflight.Unreachable(ctx, []topology.Host{d.Host})) > 0 {
			s.progress.Printf("The directory %s%s was not deleted, because its engine does not answer.", d.Path,
				preflight.OnHost(d.Host.Name))
			continue
		}
		paths, err := deleteOwnedDirectories(ctx, d, record.Owner)
		if err != nil {
			return fmt.Errorf("deleting %s%s: %w. Run the same command again",
				d.Path, preflight.OnHost(d.Host.Name), err)
		}
		for _, path := range paths {
			s.progress.Printf("Deleted %s%s.", path, preflight.OnHost(d.Host.Name))
			deleted = append(deleted, preflight.ObjectKey{Host: d.Host.Name, Name: path})
		}
		if !slices.Contains(paths, d.Path) {
			s.progress.Printf("Found no data in %s%s. If its disk is not mounted, delete that directory later.",
				d.Path,
				preflight.OnHost(d.Host.Name))
		}
	}
	return nil
}

// deleteOwnedDirectories deletes all of the owner's data directories that have the same parent as d, and
// returns their paths.
func deleteOwnedDirectories(ctx context.Context, d nodeDirectory, owner string) ([]string, error) {
	docker, err := engine.Connect(d.Host)
	if err != nil {
		return nil, err
	}
	defer docker.Close()
	return datadir.Host{Docker: docker, Image: d.Image, Owner: owner}.DeleteAll(ctx, path.Dir(d.Path))
}
