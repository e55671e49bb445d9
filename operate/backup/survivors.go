package backup

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"warren/internal/engine"
	"warren/internal/observe"
	"warren/internal/parallel"
	"warren/internal/plan"
	"warren/operate/backup/archive"
	"warren/operate/backup/keys"
	"warren/operate/backup/sandbox"
	"warren/operate/cluster"
	"warren/topology"
)

// Survivors describes the remaining nodes of a cluster that has lost half of its nodes or more.
type Survivors struct {
	cluster *cluster.Cluster
	// withData lists the nodes that have data, and running lists those of them that are running.
	withData, running []topology.NodeOutput
	// Lost contains the names of the nodes that have no data, or whose Docker engines do not respond.
	Lost []string
	// Reachable contains the names of all nodes whose Docker engines respond.
	Reachable []string
}

// FindSurvivors finds the nodes that have data. It fails if there are none, or if they form a majority.
func FindSurvivors(ctx context.Context, c *cluster.Cluster) (*Survivors, error) {
	if err := checkSeries(c); err != nil {
		return nil, err
	}
	r := &Survivors{cluster: c}
	for _, node := range c.Nodes() {
		state, err := c.State(ctx, node.Container)
		if err != nil {
			return nil, err
		}
		if state == cluster.StateUnreachable {
			r.Lost = append(r.Lost, node.Name)
			continue
		}
		r.Reachable = append(r.Reachable, node.Name)

		survived, err := hasData(ctx, c.DockerOn(node.Host), node, state != cluster.StateMissing)
		if err != nil {
			return nil, err
		}
		if !survived {
			r.Lost = append(r.Lost, node.Name)
			continue
		}
		r.withData = append(r.withData, node)
		if state != container.StateExited {
			r.running = append(r.running, node)
		}
	}
	switch {
	case len(r.withData) == 0:
		return nil, errors.New("no node has data: restore a backup with `warren restore`")
	case len(r.withData) > len(r.Lost):
		return nil, errors.New("a majority of the nodes has its data, and nothing was changed: `warren up` " +
			"starts them, and replaces the others")
	}
	return r, nil
}

// hasData reports whether a node's volume contains data, which is the case once the node has booted
// successfully on it.
func hasData(
	ctx context.Context, docker *engine.Client, node topology.NodeOutput, hasContainer bool,
) (bool, error) {
	if hasContainer {
		if err := checkMounted(ctx, docker, node); err != nil {
			return false, err
		}
		_, err := docker.ReadFile(ctx, node.Container, path.Join(topology.DataPath, topology.IdentityFile))
		if cerrdefs.IsNotFound(err) {
			return false, nil
		}
		return true, err
	}
	volume := node.Container + topology.VolumeSuffix
	hasVolume, err := docker.HasVolume(ctx, volume)
	if err != nil {
		return false, err
	}
	if hasVolume {
		return false, fmt.Errorf("%s has a volume but no container. Run `warren up` to create the container, or "+
			"remove the volume %s if its data is lost", node.Name, volume)
	}
	return false, nil
}

// checkMounted returns an error if a node has a data directory whose disk does not seem to be mounted. The
// data may still exist, so the node must not be considered lost.
func checkMounted(ctx context.Context, docker *engine.Client, node topology.NodeOutput) error {
	inspected, err := docker.Inspect(ctx, node.Container)
	if err != nil {
		return err
	}
	directory := inspected.Config.Labels[topology.LabelDataDirectory]
	if directory == "" {
		return nil
	}
	_, err = docker.ReadFile(ctx, node.Container, path.Join(topology.DataPath, topology.TokenFile))
	if cerrdefs.IsNotFound(err) {
		return fmt.Errorf("nothing was changed: the directory %s of %s does not contain its data. Mount its disk. "+
			"If the disk is lost, remove the container %s and its volume, and run this command again", directory,
			node.Name, node.Container)
	}
	return err
}

// Save stops the surviving nodes and writes an archive of them. The archive uses the most up-to-date
// replica of each queue, and its manifest describes what may be lost. save returns the archive's ID.
func (r *Survivors) Save(ctx context.Context, to io.Writer, name string, o *Options) (id string, err error) {
	c := r.cluster
	d, err := newDraft(ctx, c, r.withData[0], *o)
	if err != nil {
		return "", err
	}
	if err := d.testImage(ctx, c, o.Progress); err != nil {
		return "", fmt.Errorf("nothing was changed: %w", err)
	}
	// A survivor without a majority may be unable to answer, which only causes a warning.
	restart := observe.Restart{AllNodes: true, Unresponsive: true, AcceptLoss: o.AcceptLoss, Warn: o.Progress}
	err = parallel.All(r.running, func(n topology.NodeOutput) error {
		return c.RestartOf(n, restart).Check(ctx)
	})
	if err != nil {
		return "", fmt.Errorf("nothing was changed: the surviving nodes must be stopped, but %w", err)
	}
	o.Progress.Printf("Stopping the surviving nodes. Without a majority, this takes up to 3 minutes.")
	err = parallel.Each(r.running, func(n topology.NodeOutput) error {
		// Ignore cancellation, because the engine would finish stopping the container anyway.
		return c.DockerOn(n.Host).StopNode(context.WithoutCancel(ctx), n.Container, o.Progress)
	})
	if err != nil {
		return "", err
	}
	return d.ID, d.saveSurvivors(ctx, c, r.withData, to, name, o)
}

// Restart starts the nodes that save stopped, if their containers still exist.
func (r *Survivors) Restart(ctx context.Context) error {
	return parallel.Each(r.running, func(n topology.NodeOutput) error {
		if err := r.cluster.Start(context.WithoutCancel(ctx), n.Container); !cerrdefs.IsNotFound(err) {
			return err
		}
		return nil
	})
}

// saveSurvivors boots a copy of each node to find out which queues and definitions it has, and then writes
// the archive from the original, unchanged volumes.
func (d *draft) saveSurvivors(
	ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput, to io.Writer, name string, o *Options,
) (err error) {
	var volumes sandbox.Group
	defer volumes.Close(&err)
	surveys := map[string]sandbox.Survey{}
	definitions := map[string][]byte{}
	for _, node := range nodes {
		inspected, err := c.Inspect(ctx, node.Container)
		if err != nil {
			return err
		}
		volume, err := openVolume(ctx, c, node, inspected)
		if err != nil {
			return err
		}
		volumes = append(volumes, volume)
		d.Nodes = append(d.Nodes, node.Name)
		surveys[node.Name], definitions[node.Name], err = d.inspectCopy(ctx, volume, inspected.Image, *o)
		if err != nil {
			return err
		}
	}

	// The base is the node whose metadata (users, queues, bindings and policies) a restore keeps.
	var omissions []string
	d.Base, d.Queues, omissions = chooseReplicas(surveys)
	d.Omissions = append(omissions, d.Omissions...)
	d.files[archive.DefinitionsFile] = definitions[d.Base]
	d.Missing = missingQueues(surveys[d.Base], d.Queues)

	current, err := keys.Stored(definitions[d.Base])
	if err != nil {
		return err
	}
	key, err := o.Key.RecoveryKey(o.Progress, current, name)
	if err != nil {
		return err
	}
	d.Writer, err = archive.NewWriter(ctx, to, key, d.Header, d.files)
	if err != nil {
		return err
	}
	for _, volume := range volumes {
		if err := d.addVolume(ctx, volume, o.Progress, func() {}); err != nil {
			return err
		}
	}
	return d.Finish(&d.Manifest)
}

// missingQueues returns the queues in a node's metadata that are not among the saved queues.
func missingQueues(metadata sandbox.Survey, saved []archive.Queue) []plan.QueueID {
	isSaved := map[plan.QueueID]bool{}
	for _, q := range saved {
		isSaved[q.QueueID] = true
	}
	var missing []plan.QueueID
	for _, q := range metadata.Queues {
		if !isSaved[q.QueueID] {
			missing = append(missing, q.QueueID)
		}
	}
	slices.SortFunc(missing, archive.CompareIDs)
	return missing
}

// inspectCopy copies a volume into a new sandbox (a temporary node without a network), boots it, and
// returns its queues and definitions. The original volume is not changed.
func (d *draft) inspectCopy(
	ctx context.Context, volume *sandbox.Sandbox, image string, o Options,
) (result sandbox.Survey, definitions []byte, err error) {
	s, err := sandbox.New(ctx, volume.Docker, image, d.Memory, volume.Name, mount.Mount{})
	if err != nil {
		return result, nil, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	counter := o.Progress.CountBytes("Booting a copy of " + s.Name + " in isolation")
	err = s.Fill(ctx, func(to io.Writer) error {
		out := tar.NewWriter(io.MultiWriter(to, counter))
		add := func(h *tar.Header, content io.Reader) error {
			if err := out.WriteHeader(h); err != nil {
				return err
			}
			_, err := io.Copy(out, content)
			return err
		}
		if err := volume.Read(ctx, add); err != nil {
			return err
		}
		return out.Close()
	})
	if err != nil {
		return result, nil, err
	}
	result, err = s.BootAlone(ctx, d.files, sandbox.SoloAssignment(s.Name))
	if err != nil {
		return result, nil, err
	}
	exported, err := s.Docker.RunAsRabbitMQ(ctx, s.ID, "", "rabbitmqctl", "--quiet", "export_definitions", "-")
	return result, []byte(exported), err
}

// chooseReplicas picks the node with the most up-to-date metadata, which it returns as base. It also picks
// the most up-to-date replica of each queue in that metadata. As in a Raft election, the higher term wins,
// and then the higher index. omissions contains sentences that describe what may be lost.
func chooseReplicas(
	surveys map[string]sandbox.Survey,
) (base string, queues []archive.Queue, omissions []string) {
	nodes := slices.Sorted(maps.Keys(surveys))
	base = slices.MaxFunc(nodes, func(a, b string) int {
		return surveys[a].Metadata.Compare(surveys[b].Metadata)
	})
	replicas := map[plan.QueueID][]archive.Queue{}
	for _, node := range nodes {
		for _, r := range surveys[node].Queues {
			if r.Held {
				replicas[r.QueueID] = append(replicas[r.QueueID], r.Queue)
			}
		}
	}
	known := slices.SortedFunc(slices.Values(surveys[base].Queues),
		func(a, b sandbox.Replica) int { return archive.CompareIDs(a.QueueID, b.QueueID) })
	var lost, uncertain []plan.QueueID
	for _, q := range known {
		surviving := slices.DeleteFunc(replicas[q.QueueID], func(r archive.Queue) bool {
			return !slices.Contains(q.Members, r.Node)
		})
		if len(surviving) == 0 {
			lost = append(lost, q.QueueID)
			continue
		}
		queues = append(queues, slices.MaxFunc(surviving,
			func(a, b archive.Queue) int { return a.Compare(b.Position) }))
		// If the lost replicas were a majority, they may have confirmed messages that no survivor received.
		if lostReplicas := len(q.Members) - len(surviving); 2*lostReplicas > len(q.Members) {
			uncertain = append(uncertain, q.QueueID)
		}
	}
	if len(lost) > 0 {
		omissions = append(omissions,
			"All messages of queues without a surviving replica: "+archive.FormatQueues(lost, len(lost))+".")
	}
	if len(uncertain) > 0 {
		omissions = append(omissions,
			"Messages that only the lost nodes had, if any, of "+archive.FormatQueues(uncertain, len(uncertain))+".")
	}
	return base, queues,
		append(omissions, "Queues, users and policies that existed only on the lost nodes, if any.")
}
