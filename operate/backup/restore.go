package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/mount"
	amqp "github.com/rabbitmq/amqp091-go"

	"warren/agent/plan"
	"warren/internal/engine"
	"warren/operate/cluster"
	"warren/operate/shovel"
	"warren/topology"
)

// unpack reads the volumes into sandboxes, which open makes for each node.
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

// assignment returns that of a restore on some nodes.
func (m Manifest) assignment(all sandboxes) assignment {
	a := assignment{Base: topology.NodeName(m.Base), Homes: m.Queues}
	for _, s := range all {
		if s.node != m.Base {
			a.Others = append(a.Others, topology.NodeName(s.node))
		}
	}
	return a
}

// Count is a queue of a manifest with what a restore has found of it.
type Count struct {
	Queue
	// Restored is how many messages it has.
	Restored int `json:"restored"`
	// Problem says what is wrong; empty if nothing is.
	Problem string `json:"problem,omitempty"`
}

// Report is the result of a restore or of its rehearsal.
type Report struct {
	Manifest Manifest `json:"manifest"`
	Counts   []Count  `json:"counts"`
	// Estimate is how long a whole restore takes on this engine, in seconds. Only a rehearsal has it.
	Estimate float64 `json:"estimateSeconds,omitempty"`
}

// Err returns an error if a queue is not as the manifest says.
func (r Report) Err() error {
	var wrong []plan.QueueID
	for _, c := range r.Counts {
		if c.Problem != "" {
			wrong = append(wrong, c.QueueID)
		}
	}
	if len(wrong) == 0 {
		return nil
	}
	return fmt.Errorf("the archive does not give back all that its manifest says of %s", names(wrong, shown))
}

const missingMessages = "messages are missing"

// compare counts the queues of a manifest against the replicas that sandboxes have found. Messages with a TTL
// of their own can't be told beforehand, so as many may be missing as have expired.
func compare(m Manifest, found ...survey) Report {
	held, expired := map[plan.QueueID]Queue{}, 0
	for _, s := range found {
		expired += s.Expired
		for _, r := range s.Queues {
			if r.Held {
				held[r.QueueID] = r.Queue
			}
		}
	}
	report := Report{Manifest: m}
	for _, want := range m.Queues {
		got, there := held[want.QueueID]
		c := Count{Queue: want, Restored: got.Messages}
		switch {
		case !there:
			c.Problem = "it is missing, unless it expires or was deleted during the backup"
		case got.Index < want.Index:
			c.Problem = fmt.Sprintf("its replica is behind: the log ends at %d, not at %d", got.Index, want.Index)
		case got.Messages >= want.Messages || want.Draining:
		case want.Messages-got.Messages <= expired:
			expired -= want.Messages - got.Messages
		default:
			c.Problem = missingMessages
		}
		report.Counts = append(report.Counts, c)
	}
	return report
}

// Restore fills the volumes of a cluster that is not deployed yet, so that its first deployment makes the
// archive's cluster again. newVolume creates the empty volume of a node. Nodes that get none join later.
func (a *Archive) Restore(
	ctx context.Context, c *topology.Cluster, engines engine.Group, newVolume func(topology.Node) error,
	progress io.Writer,
) (report Report, err error) {
	if err := a.checkClusterDiskSpace(ctx, c, engines); err != nil {
		return report, err
	}
	nodes := map[string]topology.Node{}
	for _, n := range c.Nodes {
		nodes[n.Name] = n
	}
	var all sandboxes
	defer all.close(&err)
	open := func(name string) (*sandbox, error) {
		node := nodes[name]
		if err := newVolume(node); err != nil {
			return nil, err
		}
		s, err := newSandbox(ctx, engines.On(node.Host), c.Image, c.MemoryLimit.Bytes(), name,
			mount.Mount{Source: c.VolumeName(node)})
		if err == nil {
			if err = s.shell(ctx, "touch "+topology.RestoringPath); err != nil {
				err = errors.Join(err, s.close())
			}
		}
		return s, err
	}
	m, err := a.unpack(ctx, &all, progress, open)
	if err != nil {
		return report, err
	}
	// Empty nodes find a cluster through its seeds, and found another one if none of these has data.
	if !slices.ContainsFunc(c.Seeds(), func(n topology.Node) bool { return slices.Contains(a.Nodes, n.Name) }) {
		seed, err := open(c.Seeds()[0].Name)
		if err != nil {
			return report, err
		}
		all = append(all, seed)
	}
	return a.bootEach(ctx, all, m, progress, func(s *sandbox, has survey) error {
		return s.seal(ctx, m.assignment(all), has.Queues)
	})
}

// bootEach boots one sandbox after the other, for the memory, and counts their queues. end has to end each.
func (a *Archive) bootEach(
	ctx context.Context, all sandboxes, m Manifest, progress io.Writer, end func(*sandbox, survey) error,
) (Report, error) {
	var found []survey
	for _, s := range all {
		fmt.Fprintf(progress, "Booting %s in isolation.\n", s.node)
		has, err := s.boot(ctx, a.files, m.assignment(all))
		if err == nil {
			err = end(s, has)
		}
		if err != nil {
			return Report{}, err
		}
		found = append(found, has)
	}
	return compare(m, found...), nil
}

// Fits returns an error unless [Archive.Restore] can restore into a cluster. It gets the cluster's image.
func (h Header) Fits(ctx context.Context, c *topology.Cluster, engines engine.Group) error {
	for _, name := range h.Nodes {
		if !slices.ContainsFunc(c.Nodes, func(n topology.Node) bool { return n.Name == name }) {
			return fmt.Errorf("the archive has the data of %s, which warren:nodes lacks: restore the nodes as they "+
				"were, and change them afterwards", name)
		}
	}
	for _, docker := range engines {
		if err := h.checkImage(ctx, docker, c.Image); err != nil {
			return fmt.Errorf("%w. Correct warren:image", err)
		}
	}
	return nil
}

// unpackBeside is unpack into sandboxes with volumes of their own. An empty image is that of the nodes.
func (a *Archive) unpackBeside(
	ctx context.Context, all *sandboxes, docker *engine.Client, image string, progress io.Writer,
) (Manifest, error) {
	image, err := a.sandboxImage(ctx, docker, image)
	if err != nil {
		return Manifest{}, err
	}
	if err := a.checkDiskSpace(ctx, docker, image, a.Nodes); err != nil {
		return Manifest{}, err
	}
	return a.unpack(ctx, all, progress, func(node string) (*sandbox, error) {
		return newSandbox(ctx, docker, image, a.Memory, node, mount.Mount{})
	})
}

// Check rehearses a restore on an engine, beside whatever runs there, and leaves nothing. An empty image is
// the one that the nodes had.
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
	report, err = a.bootEach(ctx, all, m, progress, func(s *sandbox, _ survey) error { return s.close() })
	if len(a.StackFiles()) > 0 { // else there is no whole restore
		report.Estimate = estimate(m, unpacked.Sub(began), time.Since(unpacked)).Seconds()
	}
	return report, err
}

// estimate says how long a restore takes, by how long its rehearsal has unpacked and booted. The deployment
// that follows takes some boots of one node. Then each queue gets its other replicas, which copies all data
// twice more.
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

// RestoreQueues adds the messages of some queues to those of the same names in a running cluster, which
// declare makes sure of. It needs a sandbox on one of the cluster's engines. An empty image is the one that
// the nodes had.
func (a *Archive) RestoreQueues(
	ctx context.Context, c *cluster.Cluster, ids []plan.QueueID, image string, declare func() error,
	progress io.Writer,
) (report Report, err error) {
	var all sandboxes
	defer all.close(&err)
	if report.Manifest, err = a.unpackBeside(ctx, &all, c.Docker(), image, progress); err != nil {
		return report, err
	}
	chosen := map[string][]Queue{} // by node
	for _, id := range slices.Compact(slices.SortedFunc(slices.Values(ids), compareIDs)) {
		i := slices.IndexFunc(report.Manifest.Queues, func(q Queue) bool { return q.QueueID == id })
		if i < 0 {
			return report, fmt.Errorf("the archive has no messages of %s", names([]plan.QueueID{id}, 1))
		}
		q := report.Manifest.Queues[i]
		chosen[topology.HostOfNode(q.Node)] = append(chosen[topology.HostOfNode(q.Node)], q)
	}
	if err := declare(); err != nil {
		return report, err
	}
	for _, s := range all {
		if len(chosen[s.node]) == 0 {
			continue
		}
		fmt.Fprintf(progress, "Booting %s in isolation.\n", s.node)
		found, err := s.boot(ctx, a.files, alone(s.node))
		if err != nil {
			return report, err
		}
		for _, count := range compare(Manifest{Queues: chosen[s.node]}, found).Counts {
			had := count.Restored
			fmt.Fprintf(progress, "Publishing %s to %q.\n", topology.Plural(had, "message"), count.Name)
			if count.Restored, err = s.publish(ctx, c, count, progress); err != nil {
				return report, fmt.Errorf("the queues before it are complete, and %q got %s: %w", count.Name,
					topology.Plural(count.Restored, "message"), err)
			}
			if count.Restored < had && !count.Draining && count.Type != plan.Stream {
				count.Problem = cmp.Or(count.Problem, missingMessages+", unless they have just expired")
			}
			report.Counts = append(report.Counts, count)
		}
	}
	return report, nil
}

// publish publishes the messages of a queue to a running cluster, and returns how many that has confirmed.
func (s *sandbox) publish(ctx context.Context, c *cluster.Cluster, q Count, progress io.Writer) (int, error) {
	if q.Restored == 0 {
		return 0, nil
	}
	const user = "warren-restore" // nothing else can connect to a sandbox
	_, err := asRabbitMQ(ctx, s.docker, s.id, "bash", "-c",
		`rabbitmqctl add_user "$0" "$0"; rabbitmqctl set_permissions --vhost="$1" "$0" '' '' '.*'`, user, q.VHost)
	if err != nil {
		return 0, err
	}
	source := func(ctx context.Context) (*amqp.Connection, error) {
		conn, err := s.docker.Dial(ctx, s.id, net.JoinHostPort("127.0.0.1", strconv.Itoa(topology.AMQPPort)))
		if err != nil {
			return nil, err
		}
		return amqp.Open(conn, amqp.Config{
			Vhost: q.VHost, Locale: "en_US",
			SASL: []amqp.Authentication{&amqp.PlainAuth{Username: user, Password: user}},
		})
	}
	return shovel.Copy(ctx, source, c, shovel.Source{
		VHost: q.VHost, Queue: q.Name, Stream: q.Type == plan.Stream, Messages: q.Restored,
	}, progress)
}
