package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"

	"warren/internal/engine"
	"warren/internal/progress"
	"warren/internal/rabbitmq"
	"warren/internal/rabbitmq/erlang"
	"warren/operate/backup/archive"
	"warren/operate/backup/sandbox"
	"warren/operate/messages"
	"warren/topology"
)

// maxUntrustedMemory is the highest memory limit, in bytes, of a sandbox for an unsigned archive. A sandbox
// is a temporary node without a network that boots the archive's data.
const maxUntrustedMemory = 8 << 30

// unpack copies each volume of the archive into a sandbox that it creates by calling open. It appends the
// sandboxes to all, so that the caller can close them even after an error.
func unpack(
	ctx context.Context, a *archive.Archive, all *sandbox.Group, progress progress.Func,
	open func(node string) (*sandbox.Sandbox, error),
) error {
	for _, node := range a.Nodes {
		s, err := open(node)
		if err != nil {
			return err
		}
		*all = append(*all, s)
		counter := progress.CountBytes("Unpacking " + node)
		err = s.Fill(ctx, func(to io.Writer) error { return a.CopyVolume(node, io.MultiWriter(to, counter)) })
		if err != nil {
			return err
		}
	}
	return nil
}

// assign specifies, for a restore of the given sandboxes, which node keeps the metadata (the base node)
// and which node keeps each queue. horizon is the time by which the restored cluster must be complete.
func assign(m archive.Manifest, all sandbox.Group, horizon time.Time) sandbox.Assignment {
	a := sandbox.Assignment{Base: topology.NodeName(m.Base), Homes: m.Queues, Horizon: horizon.UnixMilli()}
	for _, s := range all {
		if s.Name != m.Base {
			a.Others = append(a.Others, topology.NodeName(s.Name))
		}
	}
	return a
}

// fillVolumes creates and fills the volumes of a cluster that is not deployed yet, so that its first
// deployment recreates the archive's cluster. Nodes that get no volume here join the cluster later.
func fillVolumes(
	ctx context.Context, a *archive.Archive, c *topology.Cluster, engines engine.Group, target *Target,
	progress progress.Func,
) (state *checkpoint, err error) {
	if err := checkClusterDiskSpace(ctx, a, c, engines); err != nil {
		return nil, err
	}
	nodes := map[string]topology.Node{}
	for _, n := range c.Nodes {
		nodes[n.Name] = n
	}

	var all sandbox.Group
	defer all.Close(&err)
	createSandbox := func(name string) (*sandbox.Sandbox, error) {
		node := nodes[name]
		if err := target.createVolume(ctx, node); err != nil {
			return nil, err
		}
		s, err := sandbox.New(ctx, engines.On(node.Host), c.Image, c.MemoryLimit.Bytes(), name,
			sandbox.DataMount(c.VolumeName(node), c.DataDirectoryOf(node)))
		if err != nil {
			return nil, err
		}
		// This file keeps the node from starting while the restore is writing to the volume.
		if err := s.Shell(ctx, "touch "+topology.RestoringPath); err != nil {
			return nil, errors.Join(err, s.Close())
		}
		return s, nil
	}
	start := time.Now()
	if err := unpack(ctx, a, &all, progress, createSandbox); err != nil {
		return nil, err
	}
	// Empty nodes discover the cluster through its seed nodes, and form a new cluster if no seed has data. If
	// the archive contains no seed, the first seed is therefore made a member of the restored cluster too.
	if !slices.ContainsFunc(c.Seeds(), func(n topology.Node) bool { return slices.Contains(a.Nodes, n.Name) }) {
		seed, err := createSandbox(c.Seeds()[0].Name)
		if err != nil {
			return nil, err
		}
		all = append(all, seed)
	}

	// The horizon is the time by which the restored cluster must be complete. The remaining steps read and
	// copy all data several times, so the horizon is extended by a multiple of the time that unpacking took.
	const unpackTimeFactor = 20
	state = &checkpoint{
		Report:  Report{Manifest: a.Manifest},
		Horizon: time.Now().Add(sandbox.MinRestoreTimeout + unpackTimeFactor*time.Since(start)),
		VHost:   "warren-restore-" + strings.ToLower(a.ID),
	}
	assigned := assign(a.Manifest, all, state.Horizon)

	// The nodes boot one at a time to save memory. The base node is last, because only its metadata survives,
	// and that metadata must include the holding queues of the other nodes. A holding queue is a temporary
	// queue that protects messages from expiring until the cluster is complete.
	baseIndex := slices.IndexFunc(all, func(s *sandbox.Sandbox) bool { return s.Name == a.Base })
	bootOrder := slices.Concat(all[:baseIndex], all[baseIndex+1:], all[baseIndex:baseIndex+1])
	var holdingQueues []string
	for _, s := range bootOrder {
		progress.Printf("Booting %s in isolation.", s.Name)
		nodeSurvey, err := s.BootAlone(ctx, a.Files, assigned)
		if err != nil {
			return nil, err
		}
		state.Report.addNode(s.Name, nodeSurvey)
		records, err := state.holdMessages(ctx, s, nodeSurvey.Queues, progress)
		if err != nil {
			return nil, fmt.Errorf("setting aside the expiring messages of %s: %w", s.Name, err)
		}
		sealed, err := s.Seal(ctx, assigned, nodeSurvey.Queues, holdingQueues)
		if err != nil {
			return nil, fmt.Errorf("preparing %s for the cluster: %w", s.Name, err)
		}
		holdingQueues = append(holdingQueues, records...)
		state.recordSealed(nodeSurvey.Queues, sealed, s.Name == a.Base)
		if s.Name == a.Base {
			state.Report.recordDeleted(nodeSurvey.Queues)
		}
	}
	return state, nil
}

// holdMessages protects the messages of each queue that would lose some while the restored cluster starts.
// It moves them to a holding queue on the same node, and returns the metadata records of the holding
// queues. It moves all messages of such a queue, so that they keep their order.
func (r *checkpoint) holdMessages(
	ctx context.Context, s *sandbox.Sandbox, queues []sandbox.Replica, progress progress.Func,
) ([]string, error) {
	var holds []heldQueue
	var bytes int64
	for _, q := range queues {
		if q.NeedsHolding() {
			holding := rabbitmq.QueueName{VHost: r.VHost, Name: fmt.Sprint("held-", len(r.HeldQueues)+len(holds)+1)}
			holds = append(holds, heldQueue{QueueID: q.QueueID, Holding: holding})
			bytes += q.Bytes
		}
	}
	if len(holds) == 0 {
		return nil, nil
	}
	broker := messages.InContainer(s.Docker, s.ID)
	defer broker.Close()
	if err := broker.CheckResources(ctx, bytes); err != nil {
		return nil, err
	}
	var records []string
	if err := s.Call(ctx, erlang.Replicas("prepare_transfers", holds), &records); err != nil {
		return nil, err
	}
	for _, h := range holds {
		progress.Printf("Setting aside the messages of %q until the cluster is complete.", h.Name)
		result, err := messages.Transfer{
			From: broker, Queue: rabbitmq.QueueName(h.QueueID), To: broker,
			Decide:   func(messages.Message) messages.Decision { return messages.MoveTo(h.Holding) },
			Progress: progress,
		}.Run(ctx)
		if err != nil {
			return nil, err
		}
		if len(result.Kept) > 0 {
			return nil, fmt.Errorf("some messages of %q cannot be moved: %s", h.Name, joinReasons(result.Kept))
		}
		r.Report.count(h.QueueID).Waiting = result.Moved
	}
	r.HeldQueues = append(r.HeldQueues, holds...)
	return records, nil
}

// recordSealed records the contents of a sandbox's queues. atBoot describes the queues when the sandbox
// booted, and sealed describes them after sandbox.seal had prepared the volume for the restored cluster.
func (r *checkpoint) recordSealed(atBoot, sealed []sandbox.Replica, isBase bool) {
	for _, q := range sealed {
		count := r.Report.count(q.QueueID)
		count.Restored = q.Messages
		count.Discarded = q.Truncated
	}
	for _, q := range atBoot {
		// Record the declaration of each queue that would expire before the restore is complete. Take the
		// declarations from the base node, and also from each queue's source node, because the queue may have
		// expired before the base node was copied.
		if q.Declaration != "" && (isBase || q.Held) {
			r.Declarations = append(r.Declarations, q.Declaration)
		}
		if q.Expiring && !q.NeedsHolding() {
			r.Expiring = append(r.Expiring, q.QueueID)
		}
		if q.PendingDeadLetters > 0 {
			r.Report.count(q.QueueID).addNote("%d of the restored messages are dead-lettered messages, which "+
				"RabbitMQ delivers as soon as their target accepts them", q.PendingDeadLetters)
		}
	}
}

// checkCompatible returns an error unless the archive can be restored into the cluster. It pulls the
// cluster's image if necessary.
func checkCompatible(
	ctx context.Context, h archive.Header, c *topology.Cluster, engines engine.Group, progress progress.Func,
) error {
	for _, name := range h.Nodes {
		if !slices.ContainsFunc(c.Nodes, func(n topology.Node) bool { return n.Name == name }) {
			return fmt.Errorf("the archive contains the data of %s, which is missing from warren:nodes: restore "+
				"the stack with its original nodes, and change them afterwards", name)
		}
	}
	for _, docker := range engines {
		if err := checkImage(ctx, h, docker, c.Image, progress); err != nil {
			return fmt.Errorf("%w. Correct warren:image", err)
		}
	}
	return nil
}

// unpackTemporary unpacks the archive into sandboxes with temporary volumes. If image is empty, the image
// that the nodes ran is used.
func unpackTemporary(
	ctx context.Context, a *archive.Archive, all *sandbox.Group, docker *engine.Client, image string,
	progress progress.Func,
) error {
	image, err := sandboxImage(ctx, a.Header, docker, image, progress)
	if err != nil {
		return err
	}
	if err := checkDiskSpace(ctx, a, docker, image, "", a.Nodes); err != nil {
		return err
	}
	memory := a.Memory
	if !a.Signed && (memory == 0 || memory > maxUntrustedMemory) {
		memory = maxUntrustedMemory
	}
	return unpack(ctx, a, all, progress, func(node string) (*sandbox.Sandbox, error) {
		return sandbox.New(ctx, docker, image, memory, node, mount.Mount{})
	})
}
