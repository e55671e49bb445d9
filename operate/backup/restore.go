package backup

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
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/internal/rabbitmq/erlang"
	"warren/operate/messages"
	"warren/topology"
)

// deploymentTime is the least time that a restore allows for its cluster to become complete.
const deploymentTime = time.Hour

// untrustedMemory is the most memory that a sandbox gets for an archive that is not signed, in bytes.
const untrustedMemory = 8 << 30

// unpack reads the volumes into sandboxes, which open creates for each node.
func (a *Archive) unpack(
	ctx context.Context, all *sandboxes, progress io.Writer, open func(node string) (*sandbox, error),
) (Manifest, error) {
	for _, node := range a.Nodes {
		s, err := open(node)
		if err != nil {
			return Manifest{}, err
		}
		*all = append(*all, s)
		meter := newMeter(progress, "Unpacking "+node)
		err = s.fill(ctx, func(to io.Writer) error { return a.copyVolume(node, io.MultiWriter(to, meter)) })
		if err != nil {
			return Manifest{}, err
		}
	}
	return a.Manifest, nil
}

// assignment returns the assignment for a restore of some nodes.
func (m Manifest) assignment(all sandboxes, horizon time.Time) assignment {
	a := assignment{Base: topology.NodeName(m.Base), Homes: m.Queues, Horizon: horizon.UnixMilli()}
	for _, s := range all {
		if s.Name != m.Base {
			a.Others = append(a.Others, topology.NodeName(s.Name))
		}
	}
	return a
}

// fillVolumes creates and fills the volumes of a cluster that is not deployed yet, so that its first deployment
// recreates the archive's cluster. Nodes that get no volume here join the cluster later.
func (a *Archive) fillVolumes(
	ctx context.Context, c *topology.Cluster, engines engine.Group, target Target, progress io.Writer,
) (r *Restoration, err error) {
	if err := a.checkClusterDiskSpace(ctx, c, engines); err != nil {
		return nil, err
	}
	nodes := map[string]topology.Node{}
	for _, n := range c.Nodes {
		nodes[n.Name] = n
	}
	var all sandboxes
	defer all.close(&err)
	open := func(name string) (*sandbox, error) {
		node := nodes[name]
		if err := target.CreateVolume(ctx, node); err != nil {
			return nil, err
		}
		s, err := newSandbox(ctx, engines.On(node.Host), c.Image, c.MemoryLimit.Bytes(), name,
			dataMount(c.VolumeName(node), c.DataDirectoryOf(node)))
		if err != nil {
			return nil, err
		}
		if err := s.Shell(ctx, "touch "+topology.RestoringPath); err != nil {
			return nil, errors.Join(err, s.Close())
		}
		return s, nil
	}
	began := time.Now()
	m, err := a.unpack(ctx, &all, progress, open)
	if err != nil {
		return nil, err
	}
	// Empty nodes find a cluster through its seeds, and form a new one if none of the seeds has data.
	if !slices.ContainsFunc(c.Seeds(), func(n topology.Node) bool { return slices.Contains(a.Nodes, n.Name) }) {
		seed, err := open(c.Seeds()[0].Name)
		if err != nil {
			return nil, err
		}
		all = append(all, seed)
	}
	// The steps that follow read and copy all data several times, so large archives get more time.
	const unpackings = 20
	r = &Restoration{
		Report: Report{Manifest: m}, Horizon: time.Now().Add(deploymentTime + unpackings*time.Since(began)),
		VHost: "warren-restore-" + strings.ToLower(a.ID),
	}
	assigned := m.assignment(all, r.Horizon)
	// The nodes boot one at a time to save memory. The base is last, because only its metadata survive, and
	// they must include the holding queues of the other nodes.
	i := slices.IndexFunc(all, func(s *sandbox) bool { return s.Name == m.Base })
	var holdingQueues []string
	for _, s := range slices.Concat(all[:i], all[i+1:], all[i:i+1]) {
		fmt.Fprintf(progress, "Booting %s in isolation.\n", s.Name)
		found, err := s.boot(ctx, a.files, assigned)
		if err != nil {
			return nil, err
		}
		r.Report.addNode(s.Name, found)
		records, err := r.hold(ctx, s, found.Queues, progress)
		if err != nil {
			return nil, fmt.Errorf("set aside the expiring messages of %s: %w", s.Name, err)
		}
		left, err := s.seal(ctx, assigned, found.Queues, holdingQueues)
		if err != nil {
			return nil, fmt.Errorf("prepare %s for the cluster: %w", s.Name, err)
		}
		holdingQueues = append(holdingQueues, records...)
		r.recordSealed(found.Queues, left, s.Name == m.Base)
		if s.Name == m.Base {
			r.Report.recordDeleted(found.Queues)
		}
	}
	return r, nil
}

// hold moves the messages of the queues that need it into holding queues on the same node, and returns the
// records of these. It moves all messages of such a queue, so that they keep their order.
func (r *Restoration) hold(
	ctx context.Context, s *sandbox, queues []replica, progress io.Writer,
) ([]string, error) {
	var holds []hold
	var bytes int64
	for _, q := range queues {
		if q.needsHolding() {
			holding := rabbitmq.QueueName{VHost: r.VHost, Name: fmt.Sprint("held-", len(r.Holds)+len(holds)+1)}
			holds = append(holds, hold{QueueID: q.QueueID, Holding: holding})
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
		fmt.Fprintf(progress, "Setting aside the messages of %q until the cluster is complete.\n", h.Name)
		result, err := messages.Transfer{
			From: broker, Queue: rabbitmq.QueueName(h.QueueID), To: broker,
			Decide:   func(messages.Message) messages.Decision { return messages.MoveTo(h.Holding) },
			Progress: func(line string) { fmt.Fprintln(progress, line) },
		}.Run(ctx)
		if err != nil {
			return nil, err
		}
		if len(result.Kept) > 0 {
			return nil, fmt.Errorf("some messages of %q cannot be moved: %s", h.Name, reasons(result.Kept))
		}
		r.Report.count(h.QueueID).Waiting = result.Moved
	}
	r.Holds = append(r.Holds, holds...)
	return records, nil
}

// recordSealed records what a sandbox has left in its queues. found is what they contained when it booted.
func (r *Restoration) recordSealed(found, left []replica, isBase bool) {
	for _, q := range left {
		count := r.Report.count(q.QueueID)
		count.Restored, count.Discarded = q.Messages, q.Truncated
	}
	for _, q := range found {
		if q.Declaration != "" && (isBase || q.Held) { // The queue can have expired before the base was copied.
			r.Declarations = append(r.Declarations, q.Declaration)
		}
		if q.Expiring && !q.needsHolding() {
			r.Expiring = append(r.Expiring, q.QueueID)
		}
		if q.PendingDeadLetters > 0 {
			r.Report.count(q.QueueID).note("%d of the restored messages are dead letters, which RabbitMQ delivers "+
				"as soon as their target accepts them", q.PendingDeadLetters)
		}
	}
}

// Fits returns an error unless [Archive.Restore] can restore into a cluster. It gets the cluster's image.
func (h Header) Fits(
	ctx context.Context, c *topology.Cluster, engines engine.Group, progress io.Writer,
) error {
	for _, name := range h.Nodes {
		if !slices.ContainsFunc(c.Nodes, func(n topology.Node) bool { return n.Name == name }) {
			return fmt.Errorf("the archive has the data of %s, which warren:nodes lacks: restore the nodes as they "+
				"were, and change them afterwards", name)
		}
	}
	for _, docker := range engines {
		if err := h.checkImage(ctx, docker, c.Image, progress); err != nil {
			return fmt.Errorf("%w. Correct warren:image", err)
		}
	}
	return nil
}

// unpackBeside is unpack into sandboxes with volumes of their own. An empty image is that of the nodes.
func (a *Archive) unpackBeside(
	ctx context.Context, all *sandboxes, docker *engine.Client, image string, progress io.Writer,
) (Manifest, error) {
	image, err := a.sandboxImage(ctx, docker, image, progress)
	if err != nil {
		return Manifest{}, err
	}
	if err := a.checkDiskSpace(ctx, docker, image, "", a.Nodes); err != nil {
		return Manifest{}, err
	}
	memory := a.Memory
	if !a.Signed && (memory == 0 || memory > untrustedMemory) {
		memory = untrustedMemory
	}
	return a.unpack(ctx, all, progress, func(node string) (*sandbox, error) {
		return newSandbox(ctx, docker, image, memory, node, mount.Mount{})
	})
}

// Check rehearses a restore on an engine without affecting what runs there, and leaves nothing behind. It
// reports the saved messages, none of which expires in a rehearsal. An empty image means the one that the
// nodes had.
func (a *Archive) Check(
	ctx context.Context, docker *engine.Client, image string, progress io.Writer,
) (report Report, err error) {
	var all sandboxes
	defer all.close(&err)
	began := time.Now()
	m, err := a.unpackBeside(ctx, &all, docker, image, progress)
	if err != nil {
		return report, err
	}
	unpacked := time.Now()
	report.Manifest = m
	for _, s := range all {
		fmt.Fprintf(progress, "Booting %s in isolation.\n", s.Name)
		found, err := s.boot(ctx, a.files, m.assignment(all, time.Now()))
		if err != nil {
			return report, err
		}
		report.addNode(s.Name, found)
		for _, q := range found.Queues {
			if !q.Held {
				continue
			}
			count := report.count(q.QueueID)
			count.Restored = q.Messages
			if q.Due {
				count.note("contains expired messages, which a restore dead-letters or discards as the queue would")
			}
		}
		if err := s.Close(); err != nil {
			return report, err
		}
	}
	if len(a.StackFiles()) > 0 { // Otherwise only single queues can be restored.
		report.Estimate = estimate(m, unpacked.Sub(began), time.Since(unpacked)).Seconds()
	}
	return report, nil
}

// estimate returns how long a restore takes, given how long its rehearsal took to unpack and to boot. The
// deployment that follows takes as long as a few boots of one node. Then each queue gets its other replicas,
// which copies all data twice more.
func estimate(m Manifest, unpacking, booting time.Duration) time.Duration {
	const boots, copies, perQueue = 4, 2, 400 * time.Millisecond
	took := (1+copies)*unpacking + booting + boots*booting/time.Duration(len(m.Nodes))
	for _, q := range m.Queues {
		if q.Type != plan.Classic {
			took += perQueue
		}
	}
	return took
}
