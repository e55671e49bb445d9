// Package sandbox boots a copy of a node's data in a temporary node without a network, and makes it continue
// without the other nodes, as warren_replicas.erl describes. Every kind of restore begins that way.
package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"

	"warren/internal/engine"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/tempnode"
	"warren/operate/backup/archive"
	"warren/topology"
	"warren/topology/render"
)

// Survey is a node's report on its queues. It comes either from a running cluster node or from a sandbox,
// which is a temporary node that has booted the data of a cluster node.
type Survey struct {
	Queues []Replica
	// Metadata is the end of the Khepri log, and Dropped is the number of messages that a delivery limit
	// removed during the boot. Only a sandbox reports these fields.
	Metadata archive.Position
	Dropped  int
}

// Replica is the state of a queue on one node.
type Replica struct {
	archive.Queue
	// Behind reports whether this replica on a running node lacks confirmed messages. It is also true if the
	// node cannot tell.
	Behind bool

	// Only a sandbox reports the other fields.

	// Held reports whether this node has a replica of the queue and is the queue's home (see Home), so that
	// the queue's messages are restored from this replica. It does not mean that the messages are in a holding
	// queue; for that, see NeedsHolding.
	Held bool
	// Home is the node whose replica of the queue a restore keeps. The other replicas are recreated from it.
	Home string
	// Members lists the nodes that had a replica.
	Members []string
	// Bytes is the total size of the messages.
	Bytes int64
	// Due reports whether a message would expire before the horizon, the time by which the restored cluster
	// will be complete. Expiring reports whether a message would expire at any time.
	Due, Expiring bool
	// OverLimit reports whether the queue exceeds a length limit. DropsHead reports whether its overflow mode
	// is drop-head.
	OverLimit, DropsHead bool
	// Declaration is set for a classic queue that would itself expire before the horizon. It contains the data
	// that keepQueuesAlive needs to declare the queue again.
	Declaration string
	// PendingDeadLetters is the number of messages that are waiting for at-least-once dead-lettering.
	// Queue.Messages includes them.
	PendingDeadLetters int
	// CountAtShutdown is the number of messages that a classic queue recorded when it was shut down cleanly.
	CountAtShutdown *int
	// HasRetention reports whether a stream removes old messages. Truncated is the number that it removed
	// while the sandbox was being prepared for the restored cluster; see sandbox.seal.
	HasRetention bool
	Truncated    int
	// TrackingEntries is the number of offsets in a stream that are not messages. Queue.Messages includes them.
	TrackingEntries int
}

// NeedsHolding reports whether the queue would lose messages while the restored cluster starts. The
// messages of such a queue wait in a temporary holding queue, in which nothing expires; see checkpoint.
func (q Replica) NeedsHolding() bool {
	// A classic queue that starts drops the messages over its limit, whatever its overflow mode is.
	overflows := q.OverLimit && (q.DropsHead || q.Type == plan.Classic)
	return q.Held && q.Messages > 0 && (q.Due || overflows || q.Declaration != "")
}

// NonNil returns a copy of items that is encoded as a JSON array even if it is empty.
func NonNil[T any](items []T) []T { return append([]T{}, items...) }

// Sandbox is a temporary node that contains the data of one cluster node.
type Sandbox struct{ *tempnode.Node }

// New starts a temporary node on a volume. If the mount has no source, the node gets an empty volume
// of its own.
func New(
	ctx context.Context, docker *engine.Client, image string, memory int64, node string, volume mount.Mount,
) (*Sandbox, error) {
	options := tempnode.Options{Image: image, Name: node, Memory: memory, Data: volume}
	n, err := tempnode.Create(ctx, docker, options)
	if err != nil {
		return nil, err
	}
	return &Sandbox{n}, nil
}

// Group is a group of sandboxes that are closed together.
type Group []*Sandbox

// Close closes all sandboxes, and joins any errors to *err.
func (all *Group) Close(err *error) {
	for _, s := range *all {
		*err = errors.Join(*err, s.Close())
	}
}

// Read calls add for each file of the node's data, with its path in the volume.
func (s *Sandbox) Read(ctx context.Context, add archive.AddFunc) error {
	local := s.localDirectory(ctx)
	for _, name := range archive.DataPaths(s.Name) {
		var err error
		if local != "" {
			err = archive.ReadLocal(ctx, local, name, add)
		} else {
			err = s.readFromEngine(ctx, name, add)
		}
		if err != nil {
			return fmt.Errorf("copying the data of %s: %w", s.Name, err)
		}
	}
	return nil
}

// readFromEngine reads a file or directory of the volume through the Docker API, and calls add for each
// entry.
func (s *Sandbox) readFromEngine(ctx context.Context, name string, add archive.AddFunc) error {
	copied, err := s.Docker.CopyFromContainer(ctx, s.ID,
		client.CopyFromContainerOptions{SourcePath: path.Join(topology.DataPath, name)})
	if err != nil {
		return err
	}
	defer copied.Content.Close()
	return archive.CopyTar(copied.Content, path.Dir(name), add)
}

// localDirectory returns the volume's directory on this machine, or "" if this process cannot read it.
// Reading it directly takes a third less time than using the Docker API, which matters because the node is
// stopped in the meantime.
func (s *Sandbox) localDirectory(ctx context.Context) string {
	inspected, err := s.Docker.Inspect(ctx, s.ID)
	if err != nil || !s.Docker.IsLocal() || os.Geteuid() != 0 {
		return ""
	}
	// The socket may be forwarded to another machine that has the same paths. In that case, the container's
	// own files do not exist here.
	if _, err := os.Stat(inspected.HostnamePath); err != nil {
		return ""
	}
	for _, m := range inspected.Mounts {
		_, err := os.Stat(filepath.Join(m.Source, topology.IdentityFile))
		if m.Destination == topology.DataPath && err == nil {
			return m.Source
		}
	}
	return ""
}

// Fill extracts the tar file that write produces into the volume.
func (s *Sandbox) Fill(ctx context.Context, write func(io.Writer) error) error {
	reader, writer := io.Pipe()
	storeResult := make(chan error, 1)
	go func() {
		_, err := s.Docker.CopyToContainer(ctx, s.ID,
			client.CopyToContainerOptions{DestinationPath: topology.DataPath, Content: reader})
		storeResult <- errors.Join(err, reader.Close())
	}()
	writeErr := write(writer)
	_ = writer.CloseWithError(writeErr) // This never fails.
	storeErr := <-storeResult
	switch {
	case writeErr != nil && !errors.Is(writeErr, io.ErrClosedPipe):
		return writeErr
	case storeErr != nil:
		return fmt.Errorf("writing the data of %s to the engine at %s: %w", s.Name, s.Docker.DaemonHost(), storeErr)
	}
	return nil
}

var (
	// storageSetting matches the lines of rabbitmq.conf that affect how data is stored. The other settings
	// need files or servers that a sandbox does not have.
	storageSetting = regexp.MustCompile(`(?m)^(deprecated_features|raft|quorum_queue|classic_queue|` +
		`total_memory|vm_memory|max_message_size|default_queue_type).*\n`)
	// forwardingPlugin matches the plugins that move messages on their own. They are disabled in a sandbox,
	// which must keep its messages.
	forwardingPlugin = regexp.MustCompile(`shovel|federation`)
)

// BootFiles returns the configuration and plugin files that a sandbox needs to boot a node's data. It reads
// them from the node's container. The map's keys are the paths that the files have in a backup archive.
func BootFiles(
	ctx context.Context, docker *engine.Client, node container.InspectResponse,
) (map[string][]byte, error) {
	settings, err := docker.ReadFile(ctx, node.ID, topology.RabbitMQConfPath)
	if err != nil {
		return nil, fmt.Errorf("reading the settings of %s: %w", node.Config.Hostname, err)
	}
	enabled, err := docker.ReadFile(ctx, node.ID, topology.EnabledPluginsPath)
	if err != nil {
		return nil, fmt.Errorf("reading the enabled plugins of %s: %w", node.Config.Hostname, err)
	}

	plugins := strings.Split(strings.Trim(string(enabled), "[].\n"), ",")
	plugins = slices.DeleteFunc(plugins, forwardingPlugin.MatchString)
	conf := slices.Concat(storageSetting.FindAll(settings, -1)...)
	conf = append(conf, "log.console = true\nlog.console.level = error\nlog.file = false\n"...)
	prefix := strings.TrimSuffix(archive.RabbitMQDir, "/")
	files := map[string][]byte{
		prefix + topology.EnabledPluginsPath: fmt.Appendf(nil, "[%s].\n", strings.Join(plugins, ",")),
		prefix + topology.RabbitMQConfPath:   conf,
	}

	// LabelInputs has a name=digest entry for each file and option that the container was created from. Use it
	// to find the files of third-party plugins.
	for input := range strings.FieldsSeq(node.Config.Labels[topology.LabelInputs]) {
		name, _, _ := strings.Cut(input, "=")
		if !slices.Contains(topology.PluginDirs, path.Dir(name)) {
			continue
		}
		files[prefix+name], err = docker.ReadFile(ctx, node.ID, name)
		if err != nil {
			return nil, err
		}
	}
	return files, nil
}

// Assignment specifies which node keeps the metadata and which keeps each queue. Nodes are identified by
// their Erlang names.
type Assignment struct {
	// Base is the node that keeps its metadata. The nodes in Others become members of its cluster.
	Base   string   `json:"base"`
	Others []string `json:"others"`
	// Homes has one entry per queue, which names the node whose replica is kept. For a queue without an entry,
	// the base node's replica is kept.
	Homes []archive.Queue `json:"homes"`
	// Horizon is the time by which the restored cluster will be complete, in milliseconds since 1970.
	Horizon int64 `json:"horizon"`
}

// BootAlone starts RabbitMQ with the settings from an archive, and makes it work without the other nodes of
// its original cluster. No message expires in a sandbox; see warren_sandbox.erl.
func (s *Sandbox) BootAlone(
	ctx context.Context, files map[string][]byte, a Assignment,
) (result Survey, err error) {
	// Seal stores the record of the lost replicas, which can be large.
	advanced := "[{rabbit, [" + render.RuntimeParameters(nil) + "]}].\n"
	options := tempnode.BootOptions{
		Sandbox: true, Files: []engine.File{{Path: topology.AdvancedConfigPath, Content: advanced}},
	}
	for name, content := range archive.FilesUnder(archive.RabbitMQDir, files) {
		options.Files = append(options.Files, engine.File{Path: name, Content: string(content)})
	}
	a.Homes = NonNil(a.Homes)
	err = s.Boot(ctx, options, func(ctx context.Context) error {
		return s.Call(ctx, erlang.Replicas("isolate", a), &result)
	})
	if err != nil {
		return result, fmt.Errorf("the data of %s does not boot: %w", s.Name, err)
	}
	for i := range result.Queues {
		result.Queues[i].Node = topology.NodeName(s.Name)
	}
	return result, nil
}

// Seal stops RabbitMQ, and leaves a volume from which the node can start in the restored cluster. It
// returns the final state of the queues. holdingQueues contains the metadata records of the holding queues
// on the other nodes.
//
// Only the replica on a queue's home node is restored. seal records the queue's other replicas as lost, in
// global runtime parameters, so that they are later recreated on their nodes.
func (s *Sandbox) Seal(
	ctx context.Context, a Assignment, queues []Replica, holdingQueues []string,
) ([]Replica, error) {
	lost := map[string][]rabbitmq.QueueName{}
	var homeQueues, remove []plan.QueueID
	for _, q := range queues {
		if q.Held {
			homeQueues = append(homeQueues, q.QueueID)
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
	var sealed Survey
	err := s.Call(ctx, erlang.Replicas("seal", map[string]any{
		"base": a.Base, "others": NonNil(a.Others), "horizon": a.Horizon, "parameters": parameters,
		"queues": NonNil(homeQueues), "remove": NonNil(remove), "holdingQueues": NonNil(holdingQueues),
	}), &sealed)
	if err != nil {
		return nil, err
	}
	if err := s.Stop(ctx); err != nil {
		return nil, err
	}
	// Flush the data to disk, and only then remove the marker file that keeps the node from starting.
	if err := s.Shell(ctx, "sync -f "+topology.DataPath+" && rm "+topology.RestoringPath); err != nil {
		return nil, err
	}
	return sealed.Queues, nil
}

// DataMount returns a bind mount of the data directory, or a mount of the volume if directory is empty.
func DataMount(volume, directory string) mount.Mount {
	if directory == "" {
		return mount.Mount{Type: mount.TypeVolume, Source: volume}
	}
	return mount.Mount{Type: mount.TypeBind, Source: directory}
}

// SoloAssignment returns the boot parameters for a sandbox that runs on its own: the node keeps its own
// metadata and all of its queues.
func SoloAssignment(node string) Assignment {
	// Horizon is the time by which the restore is expected to be complete; see assignment.
	return Assignment{Base: topology.NodeName(node), Horizon: time.Now().Add(MinRestoreTimeout).UnixMilli()}
}

// MinRestoreTimeout is the minimum time that a restore allows for the restored cluster to become complete,
// which means that it is deployed and its queues have their replicas.
const MinRestoreTimeout = time.Hour
