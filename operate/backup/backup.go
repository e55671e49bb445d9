package backup

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sync/errgroup"

	"warren/internal/engine"
	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/release"
	"warren/internal/tempnode"
	"warren/internal/terminal"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
)

// Options say how an archive is made.
type Options struct {
	// Key returns the key to encrypt the archive to. It receives the stack's current key, which is empty before
	// the first backup.
	Key func(current Key) (Key, error)
	// Partial allows a backup that is missing durable queues.
	Partial bool
	// Stack returns the stack's files and state by relative path, and describes what they leave out.
	Stack func(context.Context) (files map[string][]byte, omissions []string, err error)
	// Confirm asks the operator a question. An error cancels the backup.
	Confirm func(question string) error
	// Progress receives a line for each step.
	Progress io.Writer
}

// draft is an archive that is being written.
type draft struct {
	Manifest
	// files are those before the volumes.
	files map[string][]byte
	// docker is the engine that has the image of the header.
	docker *engine.Client
	*writer
}

func checkSeries(c *cluster.Cluster) error {
	if series, err := topology.ParseSeries(c.Outputs().RabbitMQSeries); err != nil || !series.HasBackups() {
		return fmt.Errorf("stack %s runs RabbitMQ %s, and Warren saves messages from 4.3 on. `warren export` "+
			"saves its definitions, and `warren migrate` moves its messages to a newer stack", c.Stack(),
			c.Outputs().RabbitMQSeries)
	}
	return nil
}

// newDraft gathers what comes before the volumes, but for the definitions. It asks the container of a node,
// which need not run.
func newDraft(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, o Options) (*draft, error) {
	d := &draft{Manifest: Manifest{Header: Header{
		Format: format, ID: rand.Text(), Stack: c.Stack(), Began: time.Now().UTC(), Warren: release.Version,
	}}}
	docker := c.DockerOn(node.Host)
	d.docker = docker
	var stack map[string][]byte
	var group errgroup.Group
	group.Go(func() (err error) {
		stack, d.Lacks, err = o.Stack(ctx)
		return err
	})
	group.Go(func() error {
		found, err := docker.Inspect(ctx, node.Container)
		if err != nil {
			return err
		}
		image, err := docker.ImageInspect(ctx, found.Image)
		d.ImageID, d.Memory = found.Image, found.HostConfig.Memory
		d.Image = cmp.Or(slices.Concat(image.RepoTags, image.RepoDigests, []string{found.Image})...)
		if err == nil {
			d.files, err = bootFiles(ctx, docker, found)
		}
		return err
	})
	if err := group.Wait(); err != nil {
		return nil, err
	}
	for name, content := range stack {
		d.files[stackFolder+name] = content
	}
	return d, nil
}

// testImage records the versions in the nodes' image, and returns an error if that image could not restore
// the archive. It does not rely on the stack's outputs: they can describe an upgrade that has failed, or come
// from an older Warren.
func (d *draft) testImage(ctx context.Context, c *cluster.Cluster, progress io.Writer) error {
	series, err := topology.ParseSeries(c.Outputs().RabbitMQSeries)
	if err != nil {
		return err
	}
	result, err := tempnode.SelfTest(ctx, d.docker, d.ImageID, series, func() {
		fmt.Fprintf(progress, "Testing the image %s.\n", d.Image)
	})
	if err != nil {
		return fmt.Errorf("test the image %s: %w", d.Image, err)
	}
	d.RabbitMQ, d.OTP = result.RabbitMQ, result.OTP
	if err := result.Check(topology.FeatureBackup); err != nil {
		return fmt.Errorf("%w. Update Warren, or deploy another image than %s", err, d.Image)
	}
	return nil
}

// copyFrom adds the volume of a node on which RabbitMQ does not run. alive is called as long as that goes on.
func (d *draft) copyFrom(ctx context.Context, volume *sandbox, progress io.Writer, alive func()) error {
	m := newMeter(progress, "Copying "+volume.Name)
	return volume.read(ctx, func(h *tar.Header, content io.Reader) error {
		return d.addToVolume(volume.Name, h, io.TeeReader(content, writerFunc(func(p []byte) (int, error) {
			alive()
			return m.Write(p)
		})))
	})
}

// openVolume starts a container that reads the data of a node, wherever the node's container has them.
func openVolume(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, of container.InspectResponse,
) (*sandbox, error) {
	data := dataMount(node.Container+topology.VolumeSuffix, of.Config.Labels[topology.LabelDataDirectory])
	data.ReadOnly = true
	return newSandbox(ctx, c.DockerOn(node.Host), of.Image, 0, node.Name, data)
}

// dataMount returns the mount of a node's data directory or, if that is empty, of its volume.
func dataMount(volume, directory string) mount.Mount {
	if directory == "" {
		return mount.Mount{Type: mount.TypeVolume, Source: volume}
	}
	return mount.Mount{Type: mount.TypeBind, Source: directory}
}

// Save writes an archive of a running cluster. The archive contains every message that was confirmed before
// Save was called and was not acknowledged when it returned, except for the omissions in the manifest. Each
// node that is copied restarts, even if this process is killed. [Conclude] waits for the last one.
func Save(ctx context.Context, c *cluster.Cluster, to io.Writer, o Options) (Manifest, error) {
	if err := checkSeries(c); err != nil {
		return Manifest{}, err
	}
	var d *draft
	var seen snapshot
	var group errgroup.Group
	group.Go(func() (err error) {
		d, err = cluster.FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) (*draft, error) {
			return newDraft(ctx, c, node, o)
		})
		return err
	})
	group.Go(func() (err error) {
		seen, err = cluster.FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) (snapshot, error) {
			return takeSnapshot(ctx, c, node)
		})
		return err
	})
	if err := group.Wait(); err != nil {
		return Manifest{}, fmt.Errorf("nothing was saved: %w", err)
	}
	if err := d.testImage(ctx, c, o.Progress); err != nil {
		return Manifest{}, fmt.Errorf("nothing was saved: %w", err)
	}
	p := plan.Backup(seen.state)
	if err := d.plan(seen, p, o); err != nil {
		return Manifest{}, err
	}
	key, err := o.chooseKey(seen.rawDefinitions)
	if err != nil {
		return Manifest{}, err
	}
	d.files[definitionsFile] = seen.rawDefinitions
	d.writer, err = newWriter(ctx, to, key, d.Header, d.files)
	if err != nil {
		return Manifest{}, err
	}
	// The key is recorded before a node is copied, so that a cluster restored from this archive knows it too.
	if err := c.RabbitMQ().SetBackupKey(ctx, seen.node, key.encode()); err != nil {
		return Manifest{}, fmt.Errorf("record the backup key in the cluster: %w", err)
	}
	for i, name := range d.Nodes {
		state := seen.state
		if i > 0 || time.Since(seen.time) > 2*time.Second {
			state = plan.State{} // It is too old to decide whether a node may stop.
		}
		if err := d.saveNode(ctx, c, name, state, p, o.Progress); err != nil {
			return Manifest{}, err
		}
		if name == d.Base {
			continue
		}
		if err := awaitReturn(ctx, c, name); err != nil {
			return Manifest{}, err
		}
	}
	slices.SortFunc(d.Queues, func(a, b Queue) int { return compareIDs(a.QueueID, b.QueueID) })
	if err := d.finish(&d.Manifest); err != nil {
		return Manifest{}, err
	}
	return d.Manifest, nil
}

func compareIDs(a, b plan.QueueID) int {
	return cmp.Or(cmp.Compare(a.VHost, b.VHost), cmp.Compare(a.Name, b.Name))
}

// shown is how many queues a message names before it only counts them.
const shown = 20

func names(ids []plan.QueueID, most int) string {
	var texts []string
	for _, id := range ids[:min(most, len(ids))] {
		texts = append(texts, fmt.Sprintf("%q in %s", id.Name, terminal.Escape(id.VHost)))
	}
	if len(ids) > most {
		texts = append(texts, fmt.Sprintf("and %d more", len(ids)-most))
	}
	return strings.Join(texts, ", ")
}

// saveNode waits for the turn of a node, and copies it.
func (d *draft) saveNode(
	ctx context.Context, c *cluster.Cluster, name string, state plan.State, p plan.BackupPlan,
	progress io.Writer,
) (err error) {
	node, err := c.Node(name)
	if err != nil {
		return err
	}
	docker := c.DockerOn(node.Host)
	before, err := docker.Inspect(ctx, node.Container)
	if err != nil {
		return err
	}
	var turn errgroup.Group
	turn.Go(func() error { return d.awaitTurn(ctx, c, node, state, p) })
	volume, err := openVolume(ctx, c, node, before)
	if err == nil {
		defer func() { err = errors.Join(err, volume.Close()) }()
	}
	if err := cmp.Or(err, turn.Wait()); err != nil {
		return fmt.Errorf("%s was not stopped: %w. `warren doctor` says what is wrong", name, err)
	}
	if err := d.flush(); err != nil { // no node is stopped for a full disk or a closed pipe
		return err
	}
	isLocalClassic := func(q Queue) bool { return q.Type == plan.Classic && q.Node == node.NodeName }
	if slices.ContainsFunc(d.Queues, isLocalClassic) {
		if err := c.Call(ctx, node, erlang.Replicas("keep_replicating", nil), nil); err != nil {
			return fmt.Errorf("%s was not stopped: %w", name, err)
		}
	}
	fmt.Fprintf(progress, "Stopping %s.\n", name)
	pause, err := docker.Pipe(ctx, before.ID, topology.AgentPath, "pause")
	if err != nil {
		return err
	}
	defer pause.Close()
	defer context.AfterFunc(ctx, func() { _ = pause.Close() })()
	if _, err := bufio.NewReader(pause).ReadByte(); err != nil {
		return cmp.Or(context.Cause(ctx), fmt.Errorf("%s does not pause: another backup runs, or `warren up` "+
			"has not deployed this version yet", name))
	}
	var told time.Time
	err = d.copyFrom(ctx, volume, progress, func() {
		if time.Since(told) > time.Second {
			_, _ = pause.Write([]byte{'\n'}) // if the pause has ended, that is seen below
			told = time.Now()
		}
	})
	after, gone := docker.Inspect(ctx, before.ID)
	if err == nil && (gone != nil || !after.State.Running || after.State.StartedAt != before.State.StartedAt) {
		err = fmt.Errorf("%s did not stay stopped while it was copied: it was restarted, or nothing was read "+
			"from the archive for minutes", name)
	}
	fmt.Fprintf(progress, "Starting %s.\n", name)
	return err
}

// awaitTurn waits until the cluster can do without a node, and the node has all that the queues of which it
// is the home had confirmed. It adds these to the manifest. state may be empty.
func (d *draft) awaitTurn(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, state plan.State, p plan.BackupPlan,
) error {
	self := plan.NodeName(node.NodeName)
	look := func(ctx context.Context) (plan.State, error) {
		if recent := state; recent.QueuesKnown {
			state = plan.State{}
			return recent, nil
		}
		return c.Look(ctx, node)
	}
	hasMessages := func(ctx context.Context, state plan.State) error {
		var found survey
		if err := c.Call(ctx, node, erlang.Replicas("survey", nil), &found); err != nil {
			return err
		}
		var queues []Queue
		missing := maps.Clone(p.Homes)
		maps.DeleteFunc(missing, func(_ plan.QueueID, home plan.NodeName) bool { return home != self })
		for _, r := range found.Queues {
			if r.Node = node.NodeName; missing[r.QueueID] == self && !r.Behind {
				queues = append(queues, r.Queue)
				delete(missing, r.QueueID)
			}
		}
		var behind []plan.QueueID
		for _, q := range state.Queues { // so not those that were deleted since the plan
			if missing[q.QueueID] == self {
				behind = append(behind, q.QueueID)
			}
		}
		if len(behind) > 0 {
			return wait.At(len(behind), fmt.Errorf("it lacks messages of %s", names(behind, shown)))
		}
		d.Queues = append(d.Queues, queues...)
		return nil
	}
	turn := observe.Turn{Action: plan.PauseNode(self), Desired: c.Desired(), Look: look, Ready: hasMessages}
	return turn.Await(ctx)
}

// awaitReturn waits until a node serves again. Then it starts its join job, as a roll does, by which the node
// gets its leaders back.
func awaitReturn(ctx context.Context, c *cluster.Cluster, name string) error {
	node, err := c.Node(name)
	if err != nil {
		return err
	}
	if err := c.AwaitServing(ctx, node); err != nil {
		return err
	}
	if err := c.Start(ctx, node.JoinJob); err != nil && !cerrdefs.IsNotFound(err) { // or pruned
		return err
	}
	return nil
}

// Conclude waits until the last node of a complete backup is back, and tells the cluster of the backup, for
// its metrics. If alertAfter is not 0, an alert fires when there was no other for so long.
func Conclude(ctx context.Context, c *cluster.Cluster, m Manifest, alertAfter time.Duration) error {
	if err := awaitReturn(ctx, c, m.Base); err != nil {
		return err
	}
	return c.RecordTask(ctx, topology.TaskBackup, m.Began, alertAfter)
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// newMeter says what begins, and returns a writer that says every few seconds how much it has got.
func newMeter(progress io.Writer, what string) io.Writer {
	fmt.Fprintln(progress, what+".")
	total, told := 0, time.Now()
	return writerFunc(func(p []byte) (int, error) {
		if total += len(p); time.Since(told) > 5*time.Second {
			fmt.Fprintf(progress, "%s: %s\n", what, units.HumanSizeWithPrecision(float64(total), 3))
			told = time.Now()
		}
		return len(p), nil
	})
}
