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

// Detail says how closely [FromOutside] observes.
type Detail int

const (
	// Quick is for those who observe repeatedly. Where only a command-line tool could tell whether replicas
	// have caught up, that stays unknown.
	Quick Detail = iota
	// Full has all that the planner needs to decide about members and replicas.
	Full
)

// ErrNoNodeAnswers says that no node's management API could be used.
var ErrNoNodeAnswers = errors.New("no node answers")

// FromOutside observes a cluster once, for an operator who has probed the stack's nodes and asked them for
// their members. It changes nothing in the cluster. The error says why the state has no queues.
func FromOutside(ctx context.Context, r RabbitMQ, probes []Probe, detail Detail) (plan.State, error) {
	o := newOutside(r)
	all := make([]*probed, len(probes))
	for i, p := range probes {
		all[i] = interpret(p)
	}
	state := plan.State{ClusterID: plan.MainCluster(nodesOf(all))}

	// The answers are the same whichever node is asked, as long as the nodes see each other. Ask first one whose
	// members most others agree with, because a node that was forgotten does not know that. Of these, ask first
	// the one that sees most members running.
	sources := slices.DeleteFunc(slices.Clone(all), func(p *probed) bool {
		return !p.runs() || state.ClusterID != "" && !p.node.ClusterID.Is(state.ClusterID)
	})
	slices.SortStableFunc(sources, func(a, b *probed) int {
		return cmp.Or(agreeing(probes, b.Members)-agreeing(probes, a.Members),
			runningMembers(b.Members)-runningMembers(a.Members))
	})
	var members []rabbitmq.Node
	if len(sources) > 0 {
		members = sources[0].Members
	}
	for _, m := range members {
		p := Probe{Name: plan.NodeName(m.Name)}
		if slices.ContainsFunc(probes, func(known Probe) bool { return known.Name == p.Name }) {
			continue
		}
		if m.Running { // a member that is not the stack's can't be probed, so its peers' word counts
			p.VM, p.AMQP, p.Identity = true, true, &rabbitmq.Identity{ClusterID: state.ClusterID}
		}
		all = append(all, interpret(p))
	}
	o.classify(ctx, state.ClusterID, all, members)
	state.Nodes = nodesOf(all)

	err := ErrNoNodeAnswers
	for _, source := range sources {
		s := &scan{Observer: o, source: string(source.Name), state: &state, quick: detail == Quick}
		if state.Queues, err = s.countedQueues(ctx); err != nil {
			continue
		}
		if state.QueuesKnown = true; detail == Full {
			s.readAlarms(ctx)
			s.readLost(ctx)
		}
		break
	}
	return state, err
}

// agreeing counts the nodes that name the same members.
func agreeing(probes []Probe, members []rabbitmq.Node) int {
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

// Queues returns the queues of a cluster as [FromOutside] does when it is quick, by one node.
func Queues(ctx context.Context, r RabbitMQ, node string) ([]plan.Queue, error) {
	return quickScan(r, node).countedQueues(ctx)
}

// Queue returns one of them, without its messages and consumers.
func Queue(ctx context.Context, r RabbitMQ, node string, id plan.QueueID) (plan.Queue, error) {
	info, err := r.Queue(ctx, node, rabbitmq.QueueName(id))
	if err != nil {
		return plan.Queue{}, err
	}
	queues, err := quickScan(r, node).readReplicas(ctx, []rabbitmq.Queue{info})
	return queues[0], err
}

func newOutside(r RabbitMQ) *Observer {
	o := New(r, nil, nil)
	o.outside = true
	return o
}

func quickScan(r RabbitMQ, node string) *scan {
	return &scan{Observer: newOutside(r), source: node, state: &plan.State{}, quick: true}
}

// ManyCounted is from how many queues on their messages and replicas are asked for all at once. That takes an
// Erlang VM for a command-line tool, which costs as much as asking for so many queues one by one. Tests
// change it.
var ManyCounted = 100

// countedQueues returns all queues but exclusive ones, with their messages and consumers, sorted by virtual
// host and name. Messages are not known of queues that do not run.
func (s *scan) countedQueues(ctx context.Context) ([]plan.Queue, error) {
	var listed []rabbitmq.Queue
	var messages, consumers map[rabbitmq.QueueName]int
	var asking errgroup.Group
	asking.Go(func() (err error) {
		listed, err = s.listQueues(ctx, s.source)
		return err
	})
	asking.Go(func() error {
		count, err := s.rabbit.CountQueues(ctx, s.source)
		if count < ManyCounted && !errors.Is(err, context.DeadlineExceeded) {
			messages, err = s.rabbit.Messages(ctx, s.source)
			return err
		}
		// If this fails, they are not asked one by one instead: the usual reason is a node that is too busy to
		// answer, and thousands of requests would keep it so.
		s.groups, messages, err = s.rabbit.QuorumGroups(ctx, s.source)
		return err
	})
	asking.Go(func() error {
		consumers, _ = s.rabbit.Consumers(ctx, s.source) // else they are not known
		return nil
	})
	if err := asking.Wait(); err != nil {
		return nil, fmt.Errorf("list queues on %s: %w", plan.NodeName(s.source).Host(), err)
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
		// A new queue has not reported any messages yet.
		if n, told := messages[info.FullName()]; told || s.groups != nil && info.State.Runs() {
			queues[i].Messages = plan.Known(n)
		}
		if consumers != nil {
			queues[i].Consumers = plan.Known(consumers[info.FullName()])
		}
		if queues[i].Replicated() {
			slices.SortFunc(queues[i].Replicas, func(a, b plan.Replica) int { return cmp.Compare(a.Node, b.Node) })
		}
	}
	return queues, nil
}
