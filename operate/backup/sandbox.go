package backup

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"

	"warren/internal/engine"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/tempnode"
	"warren/topology"
)

// survey is what a node reports about its queues.
type survey struct {
	Queues []replica
	// Metadata is where Khepri's log ended, and Dropped counts the messages that a delivery limit removed
	// during the boot. Only a sandbox reports these.
	Metadata Position
	Dropped  int
}

// replica is a queue as one node has it.
type replica struct {
	Queue
	// Behind reports that a running node is missing confirmed messages, or cannot tell.
	Behind bool

	// Only a sandbox reports the other fields.

	// Home is the node with the queue's only replica, and Held reports that it is this node. Members are the
	// nodes that had a replica.
	Held    bool
	Home    string
	Members []string
	// Bytes is the size of the messages.
	Bytes int64
	// Due reports that a message would expire before the horizon, and Expiring that one would at some time.
	Due, Expiring bool
	// Overflowing reports that a length limit would drop messages.
	Overflowing bool
	// Declaration is set for a classic queue that would itself expire before the horizon.
	Declaration string
	// PendingDeadLetters are the messages that wait for at-least-once dead-lettering. Messages includes them.
	PendingDeadLetters int
	// CountAtShutdown is the number of messages that a classic queue recorded when it was shut down cleanly.
	CountAtShutdown *int
	// HasRetention reports that a stream removes old messages, and Truncated how many it did when sealed.
	HasRetention bool
	Truncated    int
	// TrackingEntries are the offsets of a stream that are not messages. Messages includes them.
	TrackingEntries int
}

// needsHolding reports whether the queue would lose messages while the restored cluster starts.
func (q replica) needsHolding() bool {
	return q.Held && q.Messages > 0 && (q.Due || q.Overflowing || q.Declaration != "")
}

// list returns a slice that is written as a JSON array even if it is empty.
func list[T any](items []T) []T { return append([]T{}, items...) }

// sandbox is a temporary node that contains a node's data.
type sandbox struct{ *tempnode.Node }

// newSandbox starts a container with a node's volume or, if that has no source, with an empty one of its own.
func newSandbox(
	ctx context.Context, docker *engine.Client, image string, memory int64, node string, volume mount.Mount,
) (*sandbox, error) {
	options := tempnode.Options{Image: image, Name: node, Memory: memory, Data: volume}
	n, err := tempnode.Create(ctx, docker, options)
	if err != nil {
		return nil, err
	}
	return &sandbox{n}, nil
}

// sandboxes is a group of sandboxes that are closed together.
type sandboxes []*sandbox

func (all *sandboxes) close(err *error) {
	for _, s := range *all {
		*err = errors.Join(*err, s.Close())
	}
}

// dataOf returns the paths in a node's volume that are its data. The volume may have old ones beside them.
func dataOf(node string) []string {
	folder := "mnesia/" + topology.NodeName(node)
	return []string{topology.IdentityFile, folder + "-feature_flags", folder}
}

// addFunc takes an entry of a tar file.
type addFunc func(h *tar.Header, content io.Reader) error

// read calls add for each file of the node's data, with its path in the volume.
func (s *sandbox) read(ctx context.Context, add addFunc) error {
	local := s.localDirectory(ctx)
	for _, name := range dataOf(s.Name) {
		var err error
		if local != "" {
			err = readLocal(ctx, local, name, add)
		} else {
			err = s.readFromEngine(ctx, name, add)
		}
		if err != nil {
			return fmt.Errorf("copy the data of %s: %w", s.Name, err)
		}
	}
	return nil
}

// readFromEngine calls add for a file or directory of the volume, which it gets through the engine's API.
func (s *sandbox) readFromEngine(ctx context.Context, name string, add addFunc) error {
	copied, err := s.Docker.CopyFromContainer(ctx, s.ID,
		client.CopyFromContainerOptions{SourcePath: path.Join(topology.DataPath, name)})
	if err != nil {
		return err
	}
	defer copied.Content.Close()
	return copyTar(copied.Content, path.Dir(name), add)
}

// localDirectory returns the volume's directory if this process can read it. Reading it directly takes a
// third less time than the engine's API, which matters because the node is stopped meanwhile.
func (s *sandbox) localDirectory(ctx context.Context) string {
	found, err := s.Docker.Inspect(ctx, s.ID)
	if err != nil || !s.Docker.IsLocal() || os.Geteuid() != 0 {
		return ""
	}
	// The socket can lead to another machine that has the same paths. Then the container's files are not here.
	if _, err := os.Stat(found.HostnamePath); err != nil {
		return ""
	}
	for _, m := range found.Mounts {
		_, err := os.Stat(filepath.Join(m.Source, topology.IdentityFile))
		if m.Destination == topology.DataPath && err == nil {
			return m.Source
		}
	}
	return ""
}

// readLocal passes on a file or a folder in another folder.
func readLocal(ctx context.Context, folder, name string, add addFunc) error {
	root, err := os.OpenRoot(folder) // so that no link of the node's leads out of it
	if err != nil {
		return err
	}
	defer root.Close()
	return fs.WalkDir(root.FS(), name, func(name string, _ fs.DirEntry, err error) error {
		info, unknown := root.Lstat(name)
		if err := cmp.Or(err, unknown, context.Cause(ctx)); err != nil {
			return err
		}
		link, _ := root.Readlink(name) // empty unless it is one
		h, err := tar.FileInfoHeader(info, link)
		if err != nil {
			return err
		}
		if h.Name = name; !info.Mode().IsRegular() {
			return add(h, strings.NewReader(""))
		}
		file, err := root.Open(name)
		if err != nil {
			return err
		}
		defer file.Close()
		return add(h, file)
	})
}

// fill extracts the tar file that write produces into the volume.
func (s *sandbox) fill(ctx context.Context, write func(io.Writer) error) error {
	reader, writer := io.Pipe()
	stored := make(chan error, 1)
	go func() {
		_, err := s.Docker.CopyToContainer(ctx, s.ID,
			client.CopyToContainerOptions{DestinationPath: topology.DataPath, Content: reader})
		stored <- errors.Join(err, reader.Close())
	}()
	writeErr := write(writer)
	_ = writer.CloseWithError(writeErr) // never fails
	switch err := <-stored; {
	case writeErr != nil && !errors.Is(writeErr, io.ErrClosedPipe):
		return writeErr
	case err != nil:
		return fmt.Errorf("write the data of %s on the engine at %s: %w", s.Name, s.Docker.DaemonHost(), err)
	}
	return nil
}

var (
	// storageSetting matches the lines of rabbitmq.conf that say how data are kept. The others need files or
	// servers that a sandbox lacks.
	storageSetting = regexp.MustCompile(`(?m)^(deprecated_features|raft|quorum_queue|classic_queue|` +
		`total_memory|vm_memory|max_message_size|default_queue_type).*\n`)
	// link matches the plugins that move messages by themselves. A copy is to keep its own.
	link = regexp.MustCompile(`shovel|federation`)
)

// bootFiles returns the files of a node's container that a sandbox needs, by their paths in an archive.
func bootFiles(
	ctx context.Context, docker *engine.Client, node container.InspectResponse,
) (map[string][]byte, error) {
	settings, err := docker.ReadFile(ctx, node.ID, topology.RabbitMQConfPath)
	enabled, unread := docker.ReadFile(ctx, node.ID, topology.EnabledPluginsPath)
	if err := errors.Join(err, unread); err != nil {
		return nil, fmt.Errorf("read the settings of %s: %w", node.Config.Hostname, err)
	}
	plugins := slices.DeleteFunc(strings.Split(strings.Trim(string(enabled), "[].\n"), ","), link.MatchString)
	files, folder := map[string][]byte{}, strings.TrimSuffix(rabbitmqFolder, "/")
	files[folder+topology.EnabledPluginsPath] = fmt.Appendf(nil, "[%s].\n", strings.Join(plugins, ","))
	files[folder+topology.RabbitMQConfPath] = append(slices.Concat(storageSetting.FindAll(settings, -1)...),
		"log.console = true\nlog.console.level = error\nlog.file = false\n"...)
	for input := range strings.FieldsSeq(node.Config.Labels[topology.LabelInputs]) {
		if name, _, _ := strings.Cut(input, "="); slices.Contains(topology.PluginFolders, path.Dir(name)) {
			if files[folder+name], err = docker.ReadFile(ctx, node.ID, name); err != nil {
				return nil, err
			}
		}
	}
	return files, nil
}

// assignment says which node keeps what. Nodes have their Erlang names.
type assignment struct {
	// Base keeps its metadata, and Others become members of its cluster.
	Base   string   `json:"base"`
	Others []string `json:"others"`
	// Homes are the replicas that are kept. The base keeps the queues that are not listed.
	Homes []Queue `json:"homes"`
	// Horizon is the time by which the restored cluster will be complete, in milliseconds since 1970.
	Horizon int64 `json:"horizon"`
}

// boot starts RabbitMQ with the settings from an archive, and lets it continue without the other nodes. No
// message expires there: see warren_sandbox.erl.
func (s *sandbox) boot(ctx context.Context, files map[string][]byte, a assignment) (found survey, err error) {
	options := tempnode.BootOptions{Sandbox: true}
	for name, content := range below(rabbitmqFolder, files) {
		options.Files = append(options.Files, engine.File{Path: name, Content: string(content)})
	}
	a.Homes = list(a.Homes)
	err = s.Boot(ctx, options, func(ctx context.Context) error {
		return s.Call(ctx, erlang.Replicas("isolate", a), &found)
	})
	if err != nil {
		return found, fmt.Errorf("the data of %s do not boot: %w", s.Name, err)
	}
	for i := range found.Queues {
		found.Queues[i].Node = topology.NodeName(s.Name)
	}
	return found, nil
}

// seal stops RabbitMQ, and leaves a volume with which the node can start in the restored cluster. It returns
// what is left in the queues. holdingQueues are the records of those on the other nodes.
//
// The cluster remembers the other replicas of each queue as lost, so that their nodes get them back.
func (s *sandbox) seal(
	ctx context.Context, a assignment, found []replica, holdingQueues []string,
) ([]replica, error) {
	lost := map[string][]rabbitmq.QueueName{}
	var held, remove []plan.QueueID
	for _, q := range found {
		if q.Held {
			held = append(held, q.QueueID)
		}
		if q.Declaration != "" {
			remove = append(remove, q.QueueID)
		}
		for _, member := range q.Members {
			if member != q.Home && q.Type != plan.Classic {
				lost[member] = append(lost[member], rabbitmq.QueueName(q.QueueID))
			}
		}
	}
	parameters := map[string][][2]string{}
	for member, queues := range lost {
		maps.Copy(parameters, rabbitmq.LostParameters(member, queues))
	}
	var left survey
	err := s.Call(ctx, erlang.Replicas("seal", map[string]any{
		"base": a.Base, "others": list(a.Others), "horizon": a.Horizon, "parameters": parameters,
		"queues": list(held), "remove": list(remove), "holdingQueues": list(holdingQueues),
	}), &left)
	if err != nil {
		return nil, err
	}
	if err := s.Stop(ctx); err != nil {
		return nil, err
	}
	return left.Queues, s.Shell(ctx, "sync -f "+topology.DataPath+" && rm "+topology.RestoringPath)
}
