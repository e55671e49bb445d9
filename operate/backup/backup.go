// Package backup saves a cluster and its messages in an archive.
//
// The files of a stopped node are a consistent copy of its replicas. [Save] therefore chooses the fewest
// nodes that together have a replica of every queue, stops them one at a time, and copies their volumes. If
// the cluster has lost its majority, [Survivors.Save] copies all nodes that are left.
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
	"net"
	"os"
	"slices"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sync/errgroup"

	"warren/internal/engine"
	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/progress"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/release"
	"warren/internal/tempnode"
	"warren/internal/wait"
	"warren/operate/backup/archive"
	"warren/operate/backup/keys"
	"warren/operate/backup/sandbox"
	"warren/operate/backup/storage"
	"warren/operate/cluster"
	"warren/topology"
)

// Options configures how an archive is written.
type Options struct {
	// Key selects the key to encrypt the archive to.
	Key keys.Options
	// Partial allows a backup that is missing durable queues.
	Partial bool
	// AcceptLoss accepts that stopping a node discards messages; see observe.LossError.
	AcceptLoss bool
	// Stack returns the stack's files and Pulumi state by relative path, and a description of anything that
	// they omit.
	Stack func(context.Context) (files map[string][]byte, omissions []string, err error)
	// Confirm asks the operator a question. An error cancels the backup.
	Confirm func(question string) error
	// Progress receives a line for each step.
	Progress progress.Func
}

// draft is an archive that is being written.
type draft struct {
	archive.Manifest
	// files contains the archive entries that precede the copies of the nodes' volumes, by name.
	files map[string][]byte
	// docker is a client for an engine that has the RabbitMQ image named in the manifest's header.
	docker *engine.Client
	*archive.Writer
}

// checkSeries returns an error if Warren cannot back up the RabbitMQ series that the cluster runs.
func checkSeries(c *cluster.Cluster) error {
	if series, err := topology.ParseSeries(c.Outputs().RabbitMQSeries); err != nil || !series.HasBackups() {
		return fmt.Errorf("stack %s runs RabbitMQ %s, but backups of messages need 4.3 or later. "+
			"`warren export definitions` saves its definitions, and `warren migrate` moves its messages to a "+
			"newer stack", c.Stack(),
			c.Outputs().RabbitMQSeries)
	}
	return nil
}

// newDraft starts a draft with the archive entries that precede the volumes, except for the definitions. It
// gets the stack's files from o.Stack, and reads the other entries from the container of a node, which does
// not have to be running.
func newDraft(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, o Options) (*draft, error) {
	d := &draft{Manifest: archive.Manifest{Header: archive.Header{
		Format: archive.FormatVersion, ID: rand.Text(), Stack: c.Stack(), Began: time.Now().UTC(),
		Warren: release.Version,
	}}}
	docker := c.DockerOn(node.Host)
	d.docker = docker
	var stackFiles map[string][]byte
	var group errgroup.Group
	group.Go(func() (err error) {
		stackFiles, d.Omissions, err = o.Stack(ctx)
		return err
	})
	group.Go(func() error {
		inspected, err := docker.Inspect(ctx, node.Container)
		if err != nil {
			return err
		}
		image, err := docker.ImageInspect(ctx, inspected.Image)
		if err != nil {
			return err
		}
		d.ImageID = inspected.Image
		d.Memory = inspected.HostConfig.Memory
		// Prefer a tag, then a digest, then the ID.
		d.Image = cmp.Or(slices.Concat(image.RepoTags, image.RepoDigests, []string{inspected.Image})...)
		d.files, err = sandbox.BootFiles(ctx, docker, inspected)
		return err
	})
	if err := group.Wait(); err != nil {
		return nil, err
	}
	for name, content := range stackFiles {
		d.files[archive.StackDir+name] = content
	}
	return d, nil
}

// testImage runs the self-test on the nodes' image. It records the image's RabbitMQ and OTP versions, and
// returns an error if that image could not restore the archive. It does not take these facts from the stack
// outputs, because the outputs may describe a failed upgrade or come from an older version of Warren.
func (d *draft) testImage(ctx context.Context, c *cluster.Cluster, progress progress.Func) error {
	series, err := topology.ParseSeries(c.Outputs().RabbitMQSeries)
	if err != nil {
		return err
	}
	result, err := tempnode.SelfTest(ctx, d.docker, tempnode.SelfTestOptions{
		Image: d.ImageID, Series: series, OnStart: func() { progress.Printf("Testing the image %s.", d.Image) },
	})
	if err != nil {
		return fmt.Errorf("testing the image %s: %w", d.Image, err)
	}
	d.RabbitMQ = result.RabbitMQ
	d.OTP = result.OTP
	if err := result.Check(topology.FeatureBackup); err != nil {
		return fmt.Errorf("%w. Update Warren, or deploy an image other than %s", err, d.Image)
	}
	return nil
}

// addVolume adds the volume of a node on which RabbitMQ is stopped. It calls keepAlive whenever it has
// copied some data.
func (d *draft) addVolume(
	ctx context.Context, volume *sandbox.Sandbox, progress progress.Func, keepAlive func(),
) error {
	counter := progress.CountBytes("Copying " + volume.Name)
	return volume.Read(ctx, func(h *tar.Header, content io.Reader) error {
		return d.AddToVolume(volume.Name, h, io.TeeReader(content, storage.WriterFunc(func(p []byte) (int, error) {
			keepAlive()
			return counter.Write(p)
		})))
	})
}

// openVolume starts a sandbox (a temporary node without a network) with read-only access to a node's data,
// which is either in a volume or in a data directory. It does not boot RabbitMQ.
func openVolume(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, nodeContainer container.InspectResponse,
) (*sandbox.Sandbox, error) {
	data := sandbox.DataMount(node.Container+topology.VolumeSuffix,
		nodeContainer.Config.Labels[topology.LabelDataDirectory])
	data.ReadOnly = true
	return sandbox.New(ctx, c.DockerOn(node.Host), nodeContainer.Image, 0, node.Name, data)
}

const (
	// lockActivity describes a backup to the commands that wait for it.
	lockActivity = "`warren backup`"
	// restartLockTimeout is how long a backup keeps the stack locked while a node starts again. A node that
	// takes longer may need a repair. Other commands take into account that it is missing.
	restartLockTimeout = 2 * time.Minute
	// nodeStopTimeout is how long a backup waits for RabbitMQ to stop, so that a node that hangs does not keep
	// the stack locked. It is twice the time after which the engine kills a node in an ordinary stop.
	nodeStopTimeout = 2 * topology.NodeStopTimeout
)

// writeArchiveOf writes an archive of a running cluster to a writer for the file or directory at path. It
// returns while the last node is still starting, and leaves the stack locked.
func writeArchiveOf(
	ctx context.Context, c *cluster.Cluster, to io.Writer, path string, o Options,
) (archive.Manifest, error) {
	if err := checkSeries(c); err != nil {
		return archive.Manifest{}, err
	}
	if err := c.DisruptionLock().Acquire(ctx, lockActivity, o.Progress); err != nil {
		return archive.Manifest{}, fmt.Errorf("nothing was saved: %w", err)
	}
	o.Confirm = c.DisruptionLock().Prompt(o.Confirm)

	nodes := cluster.ServingFirst(ctx, c)
	var d *draft
	var snap snapshot
	var group errgroup.Group
	group.Go(func() (err error) {
		d, err = cluster.FirstAnswer(ctx, nodes, func(node topology.NodeOutput) (*draft, error) {
			return newDraft(ctx, c, node, o)
		})
		return err
	})
	group.Go(func() (err error) {
		snap, err = cluster.FirstAnswer(ctx, nodes, func(node topology.NodeOutput) (snapshot, error) {
			return takeSnapshot(ctx, c, node)
		})
		return err
	})
	if err := group.Wait(); err != nil {
		return archive.Manifest{}, fmt.Errorf("nothing was saved: %w", err)
	}
	p, err := planBackup(ctx, c, snap.state, o)
	if err != nil {
		return archive.Manifest{}, fmt.Errorf("nothing was saved: %w", err)
	}
	if err := d.testImage(ctx, c, o.Progress); err != nil {
		return archive.Manifest{}, fmt.Errorf("nothing was saved: %w", err)
	}
	if err := d.applyPlan(snap, p, o); err != nil {
		return archive.Manifest{}, err
	}
	current, err := keys.Stored(snap.rawDefinitions)
	if err != nil {
		return archive.Manifest{}, err
	}
	key, err := o.Key.BackupKey(o.Progress, current, path)
	if err != nil {
		return archive.Manifest{}, err
	}
	d.files[archive.DefinitionsFile] = snap.rawDefinitions
	d.Writer, err = archive.NewWriter(ctx, to, key, d.Header, d.files)
	if err != nil {
		return archive.Manifest{}, err
	}
	// The key is recorded before a node is copied, so that a cluster restored from this archive has it too.
	if err := c.RabbitMQ().SetBackupKey(ctx, snap.node, key.Encode()); err != nil {
		return archive.Manifest{}, fmt.Errorf("recording the backup key in the cluster: %w", err)
	}

	for _, name := range d.Nodes {
		if err := d.saveNode(ctx, c, name, p, o); err != nil {
			return archive.Manifest{}, err
		}
		if name == d.Base {
			// The base node, whose metadata a restore keeps, is copied last. Save waits for its restart.
			continue
		}
		if err := awaitNodeRestart(ctx, c, name); err != nil {
			return archive.Manifest{}, err
		}
	}

	slices.SortFunc(d.Queues, func(a, b archive.Queue) int { return archive.CompareIDs(a.QueueID, b.QueueID) })
	if err := d.Finish(&d.Manifest); err != nil {
		return archive.Manifest{}, err
	}
	return d.Manifest, nil
}

// saveNode waits until a node can safely be stopped, stops RabbitMQ on it, and copies its volume. To stop
// RabbitMQ, it runs the agent's pause command in the node's container. The agent starts RabbitMQ again when
// that command ends, which happens when saveNode returns.
func (d *draft) saveNode(
	ctx context.Context, c *cluster.Cluster, name string, p plan.BackupPlan, o Options,
) (err error) {
	node, err := c.Node(name)
	if err != nil {
		return err
	}
	// The lock may have been released during a prompt, or during the restart of the previous node.
	if err := c.DisruptionLock().Acquire(ctx, lockActivity, o.Progress); err != nil {
		return fmt.Errorf("%s was not stopped: %w", name, err)
	}
	guard := c.Guard(node)
	defer guard.Close()
	docker := c.DockerOn(node.Host)
	inspectedBefore, err := docker.Inspect(ctx, node.Container)
	if err != nil {
		return err
	}

	// Flushing detects a full disk or a closed pipe before the node is stopped. It can block, so it must not
	// come between the node's turn and its stop.
	if err := d.Flush(); err != nil {
		return err
	}

	var turn errgroup.Group
	turn.Go(func() error { return d.awaitTurn(ctx, c, node, guard, p, o) })
	volume, openErr := openVolume(ctx, c, node, inspectedBefore)
	turnErr := turn.Wait()
	if openErr != nil {
		return fmt.Errorf("%s was not stopped: %w. Run `warren doctor` to see what is wrong", name, openErr)
	}
	defer func() { err = errors.Join(err, volume.Close()) }()
	if turnErr != nil {
		return fmt.Errorf("%s was not stopped: %w", name, turnErr)
	}

	// A drain stops the node's quorum replicas before its classic queues, so a message that a classic queue
	// dead-letters in between would be missing from the copy. The Erlang function keep_replicating, which is
	// called below, prevents that.
	isLocalClassic := func(q archive.Queue) bool { return q.Type == plan.Classic && q.Node == node.NodeName }
	if slices.ContainsFunc(d.Queues, isLocalClassic) {
		if err := c.Call(ctx, node, erlang.Replicas("keep_replicating", nil), nil); err != nil {
			return fmt.Errorf("%s was not stopped: %w", name, err)
		}
	}

	o.Progress.Printf("Stopping %s.", name)
	if err := guard.Renew(ctx); err != nil {
		return fmt.Errorf("%s was not stopped: %w. Run this command again", name, err)
	}
	requestedAt := time.Now()
	pause, err := docker.Pipe(ctx, inspectedBefore.ID, topology.AgentPath, "pause")
	if err != nil {
		return err
	}
	defer pause.Close()
	stopWatching := context.AfterFunc(ctx, func() { _ = pause.Close() })
	defer stopWatching()
	if err := awaitPause(ctx, pause, name, requestedAt); err != nil {
		return err
	}

	var lastKeepAlive time.Time
	err = d.addVolume(ctx, volume, o.Progress, func() {
		if time.Since(lastKeepAlive) > time.Second {
			_, _ = pause.Write([]byte{'\n'}) // If the pause has ended, the check below detects it.
			lastKeepAlive = time.Now()
		}
	})
	inspectedAfter, inspectErr := docker.Inspect(ctx, inspectedBefore.ID)
	stayedPaused := inspectErr == nil && inspectedAfter.State.Running &&
		inspectedAfter.State.StartedAt == inspectedBefore.State.StartedAt
	if err == nil && !stayedPaused {
		err = fmt.Errorf("%s did not stay stopped while it was copied: it was restarted, or writing the archive "+
			"stalled for minutes", name)
	}
	o.Progress.Printf("Starting %s.", name)
	return err
}

// awaitPause waits for the byte that a node's agent writes when RabbitMQ has stopped.
func awaitPause(ctx context.Context, pause net.Conn, name string, requestedAt time.Time) error {
	_ = pause.SetReadDeadline(time.Now().Add(nodeStopTimeout)) // If this fails, so does the read.
	_, err := bufio.NewReader(pause).ReadByte()
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Errorf("RabbitMQ on %s did not stop within %s. If it still hangs, run `warren stop %[1]s` and "+
			"`warren start %[1]s`", name, nodeStopTimeout)
	case time.Since(requestedAt) >= topology.NodeStopTimeout:
		// The agent kills RabbitMQ by exiting, which also ends the pause command.
		return fmt.Errorf("%s was killed, because RabbitMQ did not shut down within %s. It starts again "+
			"by itself. Run `warren logs --node %[1]s` to see why it hung, and then repeat this command",
			name, topology.NodeStopTimeout)
	}
	return fmt.Errorf("the agent of %s did not pause the node. Run `warren doctor` to see what is wrong", name)
}

// awaitTurn waits until the cluster can spare a node, and the node has every confirmed message of the
// queues that the plan copies from that node. It then adds these queues to the manifest.
func (d *draft) awaitTurn(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, guard observe.Guard, p plan.BackupPlan,
	o Options,
) error {
	self := plan.NodeName(node.NodeName)
	observeCluster := func(ctx context.Context) (plan.State, error) {
		state, err := c.ObserveFromNode(ctx, node)
		if err != nil {
			return state, err
		}
		// An agent may be rebuilding the missing replicas, so it is worth waiting for them.
		if shrunk := p.NewlyInterrupted(state, self); len(shrunk) > 0 {
			return state, wait.AtStage(len(shrunk), fmt.Errorf("stopping it would interrupt %s, because a replica "+
				"has been removed since the backup began", archive.FormatQueues(shrunk, archive.MaxListedQueues)))
		}
		return state, nil
	}
	var queues []archive.Queue
	checkHasMessages := func(ctx context.Context, state plan.State) error {
		var nodeSurvey sandbox.Survey
		if err := c.Call(ctx, node, erlang.Replicas("survey", nil), &nodeSurvey); err != nil {
			return err
		}
		queues = nil
		unsaved := maps.Clone(p.Sources)
		maps.DeleteFunc(unsaved, func(_ plan.QueueID, source plan.NodeName) bool { return source != self })
		for _, r := range nodeSurvey.Queues {
			r.Node = node.NodeName
			if unsaved[r.QueueID] == self && !r.Behind {
				queues = append(queues, r.Queue)
				delete(unsaved, r.QueueID)
			}
		}
		var behind []plan.QueueID
		// Iterating over the current state skips queues that were deleted after the backup was planned.
		for _, q := range state.Queues {
			if unsaved[q.QueueID] == self {
				behind = append(behind, q.QueueID)
			}
		}
		if len(behind) > 0 {
			return wait.AtStage(len(behind),
				fmt.Errorf("the node is missing messages of %s", archive.FormatQueues(behind, archive.MaxListedQueues)))
		}
		return nil
	}
	turn := newTurn(c, node, p, o)
	turn.Guard, turn.Observe, turn.Ready = guard, observeCluster, checkHasMessages
	if err := turn.Await(ctx); err != nil {
		return err
	}
	d.Queues = append(d.Queues, queues...)
	return nil
}

// awaitNodeRestart waits until a node serves clients again. It then starts the node's join job, as a rolling
// restart does, which transfers leadership of queues back to the node.
func awaitNodeRestart(ctx context.Context, c *cluster.Cluster, name string) error {
	node, err := c.Node(name)
	if err != nil {
		return err
	}
	err = c.DisruptionLock().ReleaseIfSlow(restartLockTimeout, func() error { return c.AwaitServing(ctx, node) })
	if err != nil {
		return err
	}
	// The join job's container may have been pruned, which is not an error.
	if err := c.Start(ctx, node.JoinJob); err != nil && !cerrdefs.IsNotFound(err) {
		return err
	}
	return nil
}
