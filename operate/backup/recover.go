package backup

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"filippo.io/age"
	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/internal/plan"
	"warren/operate/cluster"
	"warren/topology"
)

// KeyFile is the file with the private key that decrypts the archive of a recovery. The file may be chosen or
// created while the archive is written.
type KeyFile interface {
	// Path returns the name of the file.
	Path() string
	// Identities returns the private keys in the file.
	Identities() ([]age.Identity, error)
}

// RecoverOptions configures [Recover].
type RecoverOptions struct {
	// ArchivePath is the file in which the surviving nodes are saved.
	ArchivePath string
	// KeyFile decrypts that archive.
	KeyFile KeyFile
	// Save configures how the archive is written.
	Save Options
	// Restore configures how the archive is restored.
	Restore RestoreOptions
}

// restoreCommand returns the command line that continues an interrupted recovery.
func (o RecoverOptions) restoreCommand() string {
	return fmt.Sprintf("warren restore %s --key %s", o.ArchivePath, o.KeyFile.Path())
}

// Recover rebuilds a cluster that has permanently lost half of its nodes or more. It saves the surviving nodes in
// an archive, asks for confirmation, and restores the stack from that archive. If it fails before the restore has
// changed anything, it restarts the nodes that it stopped.
func Recover(ctx context.Context, c *cluster.Cluster, target Target, o RecoverOptions) error {
	nodes, err := FindSurvivors(ctx, c)
	if err != nil {
		return err
	}

	err = nodes.saveAndRestore(ctx, target, o)
	switch {
	case err == nil:
		return nil
	case target.InProgress():
		return fmt.Errorf("%w\nNothing more is lost. To continue, run `%s`", err, o.restoreCommand())
	case errors.Is(err, ErrUnaccounted):
		return err // The new cluster has replaced the stopped nodes.
	}
	fmt.Fprintf(o.Restore.Progress, "Starting the nodes that were stopped.\n")
	return errors.Join(err, nodes.Resume(ctx))
}

// saveAndRestore performs the steps of a recovery.
func (r *Survivors) saveAndRestore(ctx context.Context, target Target, o RecoverOptions) error {
	// Step 1: stop the surviving nodes and save them.
	err := WriteFile(o.ArchivePath, func(to io.Writer) error { return r.Save(ctx, to, o.Save) })
	if err != nil {
		return err
	}

	// Step 2: verify that the archive can be read back.
	identities, err := o.KeyFile.Identities()
	if err != nil {
		return err
	}
	file, err := os.Open(o.ArchivePath)
	if err != nil {
		return err
	}
	defer file.Close()
	fmt.Fprintf(o.Restore.Progress, "Verifying the archive.\n")
	archive, err := Open(ctx, file, identities...)
	if err != nil {
		return fmt.Errorf("%s: %w", o.ArchivePath, err)
	}
	defer archive.Close()

	// Step 3: show what may be lost, and ask for confirmation.
	fmt.Fprintf(o.Restore.Progress, "The surviving data is saved in %s.\n", o.ArchivePath)
	o.Restore.Printer.PrintManifest(archive.Manifest)
	question := fmt.Sprintf("These nodes are considered lost, and must never run again: %s.\n"+
		"Next, the stack's containers and volumes will be replaced with the contents of the archive.\n"+
		"If that is interrupted, continue with `%s`.", strings.Join(r.Lost, ", "), o.restoreCommand())
	if err := o.Save.Confirm(question); err != nil {
		return err
	}

	// Step 4: restore the stack, replacing the volumes of all reachable nodes.
	o.Restore.replace = r.Seen
	return archive.RestoreStack(ctx, target, o.Restore)
}

// Survivors are the remaining nodes of a cluster that has lost half of its nodes or more.
type Survivors struct {
	cluster *cluster.Cluster
	// left are the nodes that have data, and running are those of them that are running.
	left, running []topology.NodeOutput
	// Lost are the names of the other nodes. Seen are the names of all nodes whose engines answer.
	Lost, Seen []string
}

// FindSurvivors finds the nodes that have data. It fails if there are none, or if they are a majority.
func FindSurvivors(ctx context.Context, c *cluster.Cluster) (*Survivors, error) {
	if err := checkSeries(c); err != nil {
		return nil, err
	}
	r := &Survivors{cluster: c}
	for _, node := range c.Nodes() {
		state, err := c.State(ctx, node.Container)
		has := false
		if err == nil && state != cluster.StateUnreachable {
			r.Seen = append(r.Seen, node.Name)
			has, err = hasData(ctx, c.DockerOn(node.Host), node, state != cluster.StateMissing)
		}
		switch {
		case err != nil:
			return nil, err
		case !has:
			r.Lost = append(r.Lost, node.Name)
		case state != container.StateExited:
			r.running = append(r.running, node)
			fallthrough
		default:
			r.left = append(r.left, node)
		}
	}
	switch {
	case len(r.left) == 0:
		return nil, errors.New("no node has data: restore a backup with `warren restore`")
	case len(r.left) > len(r.Lost):
		return nil, errors.New("a majority of the nodes has its data, and nothing was changed: `warren up` " +
			"starts them, and replaces the others")
	}
	return r, nil
}

// hasData reports whether a node has ever come up with its volume.
func hasData(
	ctx context.Context, docker *engine.Client, node topology.NodeOutput, exists bool,
) (bool, error) {
	if exists {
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
	has, err := docker.HasVolume(ctx, volume)
	if has {
		err = fmt.Errorf("%s has a volume and no container. Run `warren up`, which makes one, or remove the "+
			"volume %s if its data are lost", node.Name, volume)
	}
	return false, err
}

// checkMounted returns an error if a node has a data directory whose disk does not seem to be mounted. Its
// data may well exist, so the node must not count as lost.
func checkMounted(ctx context.Context, docker *engine.Client, node topology.NodeOutput) error {
	found, err := docker.Inspect(ctx, node.Container)
	if err != nil {
		return err
	}
	directory := found.Config.Labels[topology.LabelDataDirectory]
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

// Save stops the surviving nodes, and writes an archive of them. The archive uses the most up-to-date replica
// of each queue, and its manifest says what may be lost.
func (r *Survivors) Save(ctx context.Context, to io.Writer, o Options) error {
	c := r.cluster
	d, err := newDraft(ctx, c, r.left[0], o)
	if err != nil {
		return err
	}
	if err := d.testImage(ctx, c, o.Progress); err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	fmt.Fprintln(o.Progress, "Stopping the nodes that are left. Without a majority that takes up to 3 minutes.")
	if err := parallel.Each(r.running, func(n topology.NodeOutput) error {
		return c.DockerOn(n.Host).Stop(context.WithoutCancel(ctx), n.Container) // the engine would go on
	}); err != nil {
		return err
	}
	return d.salvage(ctx, c, r.left, to, o)
}

// Resume starts the nodes that Save has stopped, if they still exist.
func (r *Survivors) Resume(ctx context.Context) error {
	return parallel.Each(r.running, func(n topology.NodeOutput) error {
		if err := r.cluster.Start(context.WithoutCancel(ctx), n.Container); !cerrdefs.IsNotFound(err) {
			return err
		}
		return nil
	})
}

// salvage examines a copy of each node, and then writes the archive from the unchanged volumes.
func (d *draft) salvage(
	ctx context.Context, c *cluster.Cluster, left []topology.NodeOutput, to io.Writer, o Options,
) (err error) {
	var volumes sandboxes
	defer volumes.close(&err)
	surveys, definitions := map[string]survey{}, map[string][]byte{}
	for _, node := range left {
		found, err := c.Inspect(ctx, node.Container)
		if err != nil {
			return err
		}
		volume, err := openVolume(ctx, c, node, found)
		if err != nil {
			return err
		}
		volumes, d.Nodes = append(volumes, volume), append(d.Nodes, node.Name)
		surveys[node.Name], definitions[node.Name], err = d.examine(ctx, volume, found.Image, o)
		if err != nil {
			return err
		}
	}
	var lacks []string
	d.Base, d.Queues, lacks = choose(surveys)
	d.Lacks, d.files[definitionsFile] = append(lacks, d.Lacks...), definitions[d.Base]
	d.Missing = missingQueues(surveys[d.Base], d.Queues)
	key, err := o.chooseKey(definitions[d.Base])
	if err != nil {
		return err
	}
	d.writer, err = newWriter(ctx, to, key, d.Header, d.files)
	if err != nil {
		return err
	}
	for _, volume := range volumes {
		if err := d.copyFrom(ctx, volume, o.Progress, func() {}); err != nil {
			return err
		}
	}
	return d.finish(&d.Manifest)
}

// missingQueues returns the queues that a node knows of and that are not among the saved ones.
func missingQueues(known survey, saved []Queue) []plan.QueueID {
	isSaved := map[plan.QueueID]bool{}
	for _, q := range saved {
		isSaved[q.QueueID] = true
	}
	var missing []plan.QueueID
	for _, q := range known.Queues {
		if !isSaved[q.QueueID] {
			missing = append(missing, q.QueueID)
		}
	}
	slices.SortFunc(missing, compareIDs)
	return missing
}

// examine boots a copy of a volume, and returns its queues and definitions.
func (d *draft) examine(
	ctx context.Context, volume *sandbox, image string, o Options,
) (found survey, definitions []byte, err error) {
	s, err := newSandbox(ctx, volume.Docker, image, d.Memory, volume.Name, mount.Mount{})
	if err != nil {
		return found, nil, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	meter := newMeter(o.Progress, "Booting a copy of "+s.Name+" in isolation")
	err = s.fill(ctx, func(to io.Writer) error {
		out := tar.NewWriter(io.MultiWriter(to, meter))
		add := func(h *tar.Header, content io.Reader) error {
			if err := out.WriteHeader(h); err != nil {
				return err
			}
			_, err := io.Copy(out, content)
			return err
		}
		if err := volume.read(ctx, add); err != nil {
			return err
		}
		return out.Close()
	})
	if err != nil {
		return found, nil, err
	}
	found, err = s.boot(ctx, d.files, alone(s.Name))
	if err != nil {
		return found, nil, err
	}
	exported, err := s.Docker.RunAsRabbitMQ(ctx, s.ID, "", "rabbitmqctl", "--quiet", "export_definitions", "-")
	return found, []byte(exported), err
}

func (p Position) compare(other Position) int {
	return cmp.Or(cmp.Compare(p.Term, other.Term), cmp.Compare(p.Index, other.Index))
}

// choose picks the most up-to-date metadata and the most up-to-date replica of each queue, by Raft's own
// rule. It also returns sentences that say what may be lost.
func choose(surveys map[string]survey) (base string, queues []Queue, lacks []string) {
	nodes := slices.Sorted(maps.Keys(surveys))
	base = slices.MaxFunc(nodes, func(a, b string) int {
		return surveys[a].Metadata.compare(surveys[b].Metadata)
	})
	replicas := map[plan.QueueID][]Queue{}
	for _, node := range nodes {
		for _, r := range surveys[node].Queues {
			if r.Held {
				replicas[r.QueueID] = append(replicas[r.QueueID], r.Queue)
			}
		}
	}
	known := slices.SortedFunc(slices.Values(surveys[base].Queues),
		func(a, b replica) int { return compareIDs(a.QueueID, b.QueueID) })
	var lost, uncertain []plan.QueueID
	for _, q := range known {
		left := slices.DeleteFunc(replicas[q.QueueID], func(r Queue) bool {
			return !slices.Contains(q.Members, r.Node)
		})
		if len(left) == 0 {
			lost = append(lost, q.QueueID)
			continue
		}
		queues = append(queues, slices.MaxFunc(left, func(a, b Queue) int { return a.compare(b.Position) }))
		if gone := len(q.Members) - len(left); 2*gone > len(q.Members) { // they could confirm by themselves
			uncertain = append(uncertain, q.QueueID)
		}
	}
	if len(lost) > 0 {
		lacks = append(lacks, "All messages of queues without a replica that is left: "+names(lost, len(lost))+".")
	}
	if len(uncertain) > 0 {
		lacks = append(lacks,
			"Messages that only the lost nodes had, if any, of "+names(uncertain, len(uncertain))+".")
	}
	return base, queues, append(lacks, "Queues, users and policies that only the lost nodes knew of, if any.")
}
