package observe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"warren/internal/plan"
	"warren/internal/rabbitmq"
)

// Detail selects how thoroughly [FromOutside] observes a cluster.
type Detail int

const (
	// Full includes everything that the planner needs to make decisions about members and replicas. It is the
	// zero value, so that a caller has to ask for less.
	Full Detail = iota
	// Quick is for callers that observe repeatedly. It leaves unknown whether replicas have caught up, if
	// finding out would require a command-line tool.
	Quick
	// Listed is the cheapest observation, which only uses the management API while the nodes respond. It does
	// not count messages. With many queues, it takes the state of their replicas from the list of queues, where
	// a replica counts as online if its node is running.
	Listed
)

// ErrNoNodeAnswers is returned if the management API could not be used on any node.
var ErrNoNodeAnswers = errors.New("no node answers")

// FromOutside observes a cluster once, from outside the stack's network. The caller must already have
// probed the stack's nodes, and filled in Probe.Members with the cluster members that each node lists.
// FromOutside changes nothing in the cluster. If it returns an error, the state is still valid but contains
// no queues.
func FromOutside(ctx context.Context, r RabbitMQ, probes []Probe, detail Detail) (plan.State, error) {
	o := newOutside(r)
	state, sources := o.nodesFromProbes(ctx, probes)
	err := ErrNoNodeAnswers
	for _, source := range sources {
		s := &scan{Observer: o, source: string(source.Name), state: &state, detail: detail}
		state.Queues, err = s.queuesWithCounts(ctx)
		if err != nil {
			continue
		}
		state.QueuesKnown = true
		if detail == Full {
			s.readAlarms(ctx)
			s.readLostReplicas(ctx)
		}
		break
	}
	return state, err
}

// NodesFromOutside is like [FromOutside], but returns only the nodes.
func NodesFromOutside(ctx context.Context, r RabbitMQ, probes []Probe) []plan.Node {
	state, _ := newOutside(r).nodesFromProbes(ctx, probes)
	return state.Nodes
}

// nodesFromProbes returns a state that contains only the nodes and the ID of their cluster. It also returns
// the nodes that can be queried about that cluster, with the best source first.
func (o *Observer) nodesFromProbes(ctx context.Context, probes []Probe) (plan.State, []*probedNode) {
	all := make([]*probedNode, len(probes))
	for i, p := range probes {
		all[i] = interpret(p)
	}
	state := plan.State{ClusterID: plan.MainCluster(nodesOf(all))}

	// Collect the running nodes of the main cluster, in the order in which to query them. All nodes give the
	// same results as long as they are connected to each other. Prefer a node whose list of members matches
	// the lists of most other nodes, because a node that was removed from the cluster still lists itself as a
	// member. Among those nodes, prefer the one that reports the most running members.
	sources := slices.DeleteFunc(slices.Clone(all), func(p *probedNode) bool {
		return !p.isRunning() || state.ClusterID != "" && !p.node.ClusterID.Is(state.ClusterID)
	})
	slices.SortStableFunc(sources, func(a, b *probedNode) int {
		return cmp.Or(countAgreeing(probes, b.Members)-countAgreeing(probes, a.Members),
			countRunningMembers(b.Members)-countRunningMembers(a.Members))
	})
	var members []rabbitmq.Node
	if len(sources) > 0 {
		members = sources[0].Members
	}

	// Add the cluster members that have no probe.
	for _, m := range members {
		p := Probe{Name: plan.NodeName(m.Name)}
		if slices.ContainsFunc(probes, func(known Probe) bool { return known.Name == p.Name }) {
			continue
		}
		if m.Running { // A member outside the stack cannot be probed, so rely on what its peers report.
			p.VM, p.AMQP = true, true
			p.Identity = &rabbitmq.Identity{ClusterID: state.ClusterID}
		}
		all = append(all, interpret(p))
	}
	o.classify(ctx, state.ClusterID, all, members)
	state.Nodes = nodesOf(all)
	return state, sources
}

// countAgreeing returns the number of nodes that report the given set of members.
func countAgreeing(probes []Probe, members []rabbitmq.Node) int {
	names := func(nodes []rabbitmq.Node) map[string]bool {
		set := map[string]bool{}
		for _, n := range nodes {
			set[n.Name] = true
		}
		return set
	}
	n := 0
	for _, p := range probes {
		if maps.Equal(names(p.Members), names(members)) {
			n++
		}
	}
	return n
}

// Queues returns the queues of a cluster as seen by one node, with the same detail as [FromOutside] with
// [Quick].
func Queues(ctx context.Context, r RabbitMQ, node string) ([]plan.Queue, error) {
	return quickScan(r, node).queuesWithCounts(ctx)
}

// Queue is like [Queues] for a single queue, but does not count its messages.
func Queue(ctx context.Context, r RabbitMQ, node string, id plan.QueueID) (plan.Queue, error) {
	info, err := r.Queue(ctx, node, rabbitmq.QueueName(id))
	if err != nil {
		return plan.Queue{}, err
	}
	queues, err := quickScan(r, node).readReplicas(ctx, []rabbitmq.Queue{info})
	return queues[0], err
}

// newOutside returns an Observer for use from outside the stack's network.
func newOutside(r RabbitMQ) *Observer {
	o := New(withToolTimeout{r}, nil, nil)
	o.outside = true
	return o
}

func quickScan(r RabbitMQ, node string) *scan {
	return &scan{Observer: newOutside(r), source: node, state: &plan.State{}, detail: Quick}
}

// BulkQueryThreshold is the number of queues at or above which all message counts and replicas are queried
// in a single call. That call may have to start an Erlang VM, which costs about as much as querying this many
// queues individually. It is a variable so that tests can change it.
var BulkQueryThreshold = 100

// queuesWithCounts returns all non-exclusive queues with their message counts, sorted by virtual host and
// name. The message count of a queue that is not running is unknown.
func (s *scan) queuesWithCounts(ctx context.Context) ([]plan.Queue, error) {
	var listed []rabbitmq.Queue
	var messages map[rabbitmq.QueueName]int
	var requests errgroup.Group
	requests.Go(func() (err error) {
		listed, err = s.listQueues(ctx, s.source)
		return err
	})
	requests.Go(func() error {
		if s.detail == Listed {
			return nil
		}
		count, err := s.rabbit.CountQueues(ctx, s.source)
		if count < BulkQueryThreshold && !errors.Is(err, context.DeadlineExceeded) {
			messages, err = s.rabbit.Messages(ctx, s.source)
			return err
		}
		// This is the bulk query (see BulkQueryThreshold). If it fails, do not fall back to individual requests.
		// The usual cause is a node that is too busy to respond, and thousands of requests would keep it busy.
		s.groups, messages, err = s.rabbit.QuorumGroups(ctx, s.source)
		return err
	})
	if err := requests.Wait(); err != nil {
		return nil, fmt.Errorf("listing the queues on %s: %w", plan.NodeName(s.source).Host(), err)
	}

	listed = slices.DeleteFunc(listed, func(q rabbitmq.Queue) bool { return q.Exclusive })
	slices.SortFunc(listed, func(a, b rabbitmq.Queue) int {
		return cmp.Or(cmp.Compare(a.VHost, b.VHost), cmp.Compare(a.Name, b.Name))
	})
	queues, err := s.readReplicas(ctx, listed)
	if err != nil {
		return nil, err
	}

	for i, info := range listed {
		// s.groups is not nil if the bulk query was used. A running queue that is missing from its result is new,
		// and has not reported a count yet. Such a queue counts as empty.
		if n, reported := messages[info.FullName()]; reported || s.groups != nil && info.State.IsRunning() {
			queues[i].Messages = plan.Known(n)
		}
		if queues[i].Replicated() {
			slices.SortFunc(queues[i].Replicas, func(a, b plan.Replica) int { return cmp.Compare(a.Node, b.Node) })
		}
	}
	return queues, nil
}
