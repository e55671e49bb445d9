package plan

import (
	"slices"

	"warren/topology"
)

// DefaultReplicas is how many replicas a queue or stream gets that asks for no number; it is RabbitMQ's own
// default.
const DefaultReplicas = 3

// Evaluator is a view with what is desired, as the predicates look at it.
type Evaluator struct {
	State
	Want Desired
	// Members are the nodes that are members.
	Members []*Node
	byID    map[QueueID]int
}

// NewEvaluator looks at a view with what is desired.
func NewEvaluator(v State, d Desired) *Evaluator {
	s := &Evaluator{State: v, Want: d, Members: make([]*Node, 0, len(v.Nodes))}
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.Member.Is(true) {
			s.Members = append(s.Members, n)
		}
	}
	return s
}

// Node is what is known of a node. One that is not in the view is no member, if the members are known.
func (s *Evaluator) Node(name NodeName) Node {
	n, seen := s.State.Node(name)
	if !seen && len(s.Members) > 0 {
		n.Member = Known(false)
	}
	return n
}

// Queue finds a queue.
func (s *Evaluator) Queue(id QueueID) (Queue, bool) {
	if s.byID == nil {
		s.byID = make(map[QueueID]int, len(s.Queues))
		for i := range s.Queues {
			s.byID[s.Queues[i].QueueID] = i
		}
	}
	i, found := s.byID[id]
	if !found {
		return Queue{}, false
	}
	return s.Queues[i], true
}

// Leavers are the members that are not the stack's, in the order in which they go: those first that are
// furthest on their way.
func (s *Evaluator) Leavers() []Node {
	order := []NodeState{Down, AppStopped, Maintenance}
	rank := func(n Node) int {
		if i := slices.Index(order, n.State); i >= 0 {
			return i
		}
		return len(order)
	}
	var leavers []Node
	for _, n := range s.Members {
		if !s.Want.Has(n.Name) {
			leavers = append(leavers, *n)
		}
	}
	slices.SortStableFunc(leavers, func(a, b Node) int { return rank(a) - rank(b) })
	return leavers
}

// InOtherCluster tells whether a node is in another cluster than the others, or in none.
func (s *Evaluator) InOtherCluster(n Node) bool {
	id, known := n.ClusterID.Get()
	return known && s.ClusterID != "" && id != s.ClusterID
}

// MayBeMember tells whether stopping a node may take a member away from the cluster. One that runs in another
// cluster takes no part in this one, even if this one can't say right now who its members are.
func (s *Evaluator) MayBeMember(n Node) bool {
	return !n.Member.Is(false) && (!n.Running() || !s.InOtherCluster(n))
}

// metadata is the group of the metadata store. Mnesia has none; there, the members stand for one, since a
// node pauses when it sees no majority of them.
func (s *Evaluator) metadata() Group {
	if s.Metadata.Store == Khepri && len(s.Metadata.Group.Replicas) > 0 {
		return s.Metadata.Group
	}
	var g Group
	for i := range s.Nodes {
		n := &s.Nodes[i]
		if n.Member.Is(false) {
			continue
		}
		running := Known(n.Running())
		if n.State == StateUnknown || n.State == Starting && s.Want.CameUp && n.Name == s.Want.Self {
			running = Maybe[bool]{}
		}
		g.Replicas = append(g.Replicas,
			Replica{Node: n.Name, Online: running, Voter: Known(true), CaughtUp: running})
	}
	return g
}

// Replicated tells whether a queue is a Raft group or like one.
func (q *Queue) Replicated() bool { return q.Type == Quorum || q.Type == Stream }

// Wanted is how many replicas a queue is to have among the stack's nodes.
func (s *Evaluator) Wanted(q *Queue) int {
	n := q.Wanted
	if n <= 0 {
		n = DefaultReplicas
	}
	return min(n, len(s.Want.Nodes))
}

// placed is how many replicas a queue has on the stack's nodes.
func (s *Evaluator) placed(q *Queue) int {
	n := 0
	for _, r := range q.Replicas {
		if s.Want.Has(r.Node) {
			n++
		}
	}
	return n
}

// LacksReplicas tells whether a queue or a stream is to have more replicas than it has.
func (s *Evaluator) LacksReplicas() bool {
	for i := range s.Queues {
		if q := &s.Queues[i]; q.Replicated() && s.placed(q) < s.Wanted(q) {
			return true
		}
	}
	return false
}

// ready is how many available voters a queue has on the stack's nodes, one node excepted.
func (s *Evaluator) ready(q *Queue, except NodeName) int {
	n := 0
	for _, r := range q.Replicas {
		if r.Available() && r.Node != except && s.Want.Has(r.Node) {
			n++
		}
	}
	return n
}

// HalfDeleted tells whether a queue is there by name only: all its nodes run, and no replica does. An
// interrupted deletion leaves such a queue. Its replicas can't be changed, because nobody leads it.
func (s *Evaluator) HalfDeleted(q *Queue) bool {
	if !q.Replicated() || q.Leader != "" {
		return false
	}
	for _, r := range q.Replicas {
		if !r.Online.Is(false) || !s.Node(r.Node).Running() {
			return false
		}
	}
	return true
}

// Leaderless tells whether a queue has no leader and can't elect one.
func (q *Queue) Leaderless() bool { return q.Leader == "" && !q.HasMajority() }

// leaving tells whether a node is about to stop: whoever stops one puts it into maintenance first, so that
// others see it.
func (s *Evaluator) leaving(node NodeName) bool { return s.Node(node).State == Maintenance }

// keeps tells whether a queue outlives its node and the connection that declared it. An auto-delete queue
// does, too: it goes with its last consumer, and may never have had one.
func (q *Queue) keeps() bool { return q.Durable && !q.Exclusive }

// livesOn tells whether nothing but the replica on a node has what is in a queue that is not replicated.
func (q *Queue) livesOn(node NodeName, stays func(NodeName) bool) bool {
	if q.Replicated() || !q.Has(node) {
		return false
	}
	for _, r := range q.Replicas {
		if r.Node != node && r.Available() && stays(r.Node) {
			return false
		}
	}
	return true
}

// Remembered are the queues of which the cluster remembers that a node has lost its replica.
func (s *Evaluator) Remembered(node NodeName) []QueueID {
	for _, l := range s.Lost {
		if l.Node == node {
			return l.Queues
		}
	}
	return nil
}

// ReplicasOn are the replicated queues with a replica on a node.
func (s *Evaluator) ReplicasOn(node NodeName) []QueueID {
	var ids []QueueID
	for i := range s.Queues {
		if q := &s.Queues[i]; q.Replicated() && q.Has(node) {
			ids = append(ids, q.QueueID)
		}
	}
	return ids
}

// mayFound tells whether a node may found the cluster. RAM nodes never do, because RabbitMQ makes the node
// that founds a cluster a disc node.
func (s *Evaluator) mayFound(node NodeName) bool {
	return slices.ContainsFunc(s.Want.Nodes, func(n DesiredNode) bool {
		return n.Name == node && n.Seed && n.Type != topology.RAM
	})
}

// Union is what is in a or b, in the order of a.
func Union(a, b []QueueID) []QueueID {
	has := SetOf(a)
	all := slices.Clone(a)
	for _, id := range b {
		if !has[id] {
			all = append(all, id)
		}
	}
	return all
}

// Offline are the nodes on which replicas of some queues are not online.
func (s *Evaluator) Offline(queues []QueueID) []NodeName {
	var nodes []NodeName
	for _, id := range queues {
		q, _ := s.Queue(id)
		nodes = append(nodes, q.Offline()...)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// NotRunning are the members on which RabbitMQ does not run.
func (s *Evaluator) NotRunning() []NodeName {
	var down []NodeName
	for _, n := range s.Members {
		if !n.Running() {
			down = append(down, n.Name)
		}
	}
	return down
}

// AnyData tells whether a node, of the stack or not, is known to have data.
func (s *Evaluator) AnyData() bool {
	return slices.ContainsFunc(s.Nodes, func(n Node) bool { return n.Running() || n.Data.Is(true) })
}

// Answering is a node that serves, for the commands that a refusal advises.
func (s *Evaluator) Answering() NodeName {
	for _, n := range s.Nodes {
		if n.State == Serving && n.Member.Is(true) {
			return n.Name
		}
	}
	return ""
}

// Self is the node that the scope is about.
func (s *Evaluator) Self() Node { return s.Node(s.Want.Self) }
