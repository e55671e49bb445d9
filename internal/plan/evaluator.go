package plan

import (
	"cmp"
	"slices"

	"warren/topology"
)

// DefaultReplicas is how many replicas a queue or stream gets that asks for no number; it is RabbitMQ's own
// default.
const DefaultReplicas = 3

// Evaluator evaluates predicates over an observed state and what is desired.
type Evaluator struct {
	State
	Want Desired
	// Members are the nodes that are members.
	Members []*Node
	byID    map[QueueID]int
}

// NewEvaluator returns an evaluator for a state and what is desired.
func NewEvaluator(s State, d Desired) *Evaluator {
	e := &Evaluator{State: s, Want: d, Members: make([]*Node, 0, len(s.Nodes))}
	for i := range s.Nodes {
		if n := &s.Nodes[i]; n.Member.Is(true) {
			e.Members = append(e.Members, n)
		}
	}
	return e
}

// Node is what is known of a node. One that is not in the state is no member, if the members are known.
func (e *Evaluator) Node(name NodeName) Node {
	n, found := e.State.Node(name)
	if !found && len(e.Members) > 0 {
		n.Member = Known(false)
	}
	return n
}

// Queue finds a queue.
func (e *Evaluator) Queue(id QueueID) (Queue, bool) {
	if e.byID == nil {
		e.byID = make(map[QueueID]int, len(e.Queues))
		for i := range e.Queues {
			e.byID[e.Queues[i].QueueID] = i
		}
	}
	i, found := e.byID[id]
	if !found {
		return Queue{}, false
	}
	return e.Queues[i], true
}

// Leavers are the members that are not the stack's, in the order in which they go: those first that are
// furthest on their way.
func (e *Evaluator) Leavers() []Node {
	order := []NodeState{Down, AppStopped, Maintenance}
	rank := func(n Node) int {
		if i := slices.Index(order, n.State); i >= 0 {
			return i
		}
		return len(order)
	}
	var leavers []Node
	for _, n := range e.Members {
		if !e.Want.Has(n.Name) {
			leavers = append(leavers, *n)
		}
	}
	slices.SortStableFunc(leavers, func(a, b Node) int { return rank(a) - rank(b) })
	return leavers
}

// InOtherCluster reports whether a node is in another cluster than the others, or in none.
func (e *Evaluator) InOtherCluster(n Node) bool {
	id, known := n.ClusterID.Get()
	return known && e.ClusterID != "" && id != e.ClusterID
}

// MayBeMember reports whether stopping a node may take a member away from the cluster. One that runs in
// another cluster takes no part in this one, even if this one can't say right now who its members are.
func (e *Evaluator) MayBeMember(n Node) bool {
	return !n.Member.Is(false) && (!n.Running() || !e.InOtherCluster(n))
}

// metadata is the group of the metadata store. Mnesia has none; there, the members stand for one, since a
// node pauses when it sees no majority of them.
func (e *Evaluator) metadata() Group {
	if e.Metadata.Store == Khepri && len(e.Metadata.Group.Replicas) > 0 {
		return e.Metadata.Group
	}
	var g Group
	for i := range e.Nodes {
		n := &e.Nodes[i]
		if n.Member.Is(false) {
			continue
		}
		running := Known(n.Running())
		if n.State == StateUnknown || n.State == Starting && e.Want.CameUp && n.Name == e.Want.Self {
			running = Maybe[bool]{}
		}
		g.Replicas = append(g.Replicas,
			Replica{Node: n.Name, Online: running, Voter: Known(true), CaughtUp: running})
	}
	return g
}

// Replicated reports whether a queue is a Raft group or like one.
func (q *Queue) Replicated() bool { return q.Type == Quorum || q.Type == Stream }

// Down reports whether a queue is a classic one that does not run.
func (q *Queue) Down() bool { return q.Type == Classic && q.Leader == "" }

// GroupSize returns how many replicas a replicated queue asks for.
func (q *Queue) GroupSize() int {
	if q.Wanted <= 0 {
		return DefaultReplicas
	}
	return q.Wanted
}

// MissingReplicas returns how many replicas a queue lacks of those that it asks for, as far as a cluster of
// so many nodes can hold them.
func (q *Queue) MissingReplicas(nodes int) int {
	if !q.Replicated() {
		return 0
	}
	return max(0, min(q.GroupSize(), nodes)-len(q.Replicas))
}

// Wanted returns how many replicas a queue is to have among the stack's nodes.
func (e *Evaluator) Wanted(q *Queue) int { return min(q.GroupSize(), len(e.Want.Nodes)) }

// placed is how many replicas a queue has on the stack's nodes.
func (e *Evaluator) placed(q *Queue) int {
	n := 0
	for _, r := range q.Replicas {
		if e.Want.Has(r.Node) {
			n++
		}
	}
	return n
}

// ready is how many available voters a queue has on the stack's nodes, one node excepted.
func (e *Evaluator) ready(q *Queue, except NodeName) int {
	n := 0
	for _, r := range q.Replicas {
		if r.Available() && r.Node != except && e.Want.Has(r.Node) {
			n++
		}
	}
	return n
}

// HalfDeleted reports whether a queue is there by name only: all its nodes run, and no replica does. An
// interrupted deletion leaves such a queue. Its replicas can't be changed, because nobody leads it.
func (s *State) HalfDeleted(q *Queue) bool {
	if !q.Replicated() || q.Leader != "" {
		return false
	}
	for _, r := range q.Replicas {
		if node, _ := s.Node(r.Node); !r.Online.Is(false) || !node.Running() {
			return false
		}
	}
	return true
}

// Leaderless reports whether a queue has no leader and can't elect one.
func (q *Queue) Leaderless() bool { return q.Leader == "" && !q.HasMajority() }

// leaving reports whether a node is about to stop: whoever stops one puts it into maintenance first, so that
// others see it.
func (e *Evaluator) leaving(node NodeName) bool { return e.Node(node).State == Maintenance }

// isDurable reports whether a queue outlives its node and the connection that declared it. An auto-delete
// queue does, too: it goes with its last consumer, and may never have had one.
func (q *Queue) isDurable() bool { return q.Durable && !q.Exclusive }

// livesOn reports whether nothing but the replica on a node has what is in a queue that is not replicated.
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
func (e *Evaluator) Remembered(node NodeName) []QueueID {
	for _, l := range e.Lost {
		if l.Node == node {
			return l.Queues
		}
	}
	return nil
}

// ReplicasOn are the replicated queues with a replica on a node.
func (e *Evaluator) ReplicasOn(node NodeName) []QueueID {
	var ids []QueueID
	for i := range e.Queues {
		if q := &e.Queues[i]; q.Replicated() && q.Has(node) {
			ids = append(ids, q.QueueID)
		}
	}
	return ids
}

// mayFound reports whether a node may found the cluster. RAM nodes never do, because RabbitMQ makes the node
// that founds a cluster a disc node.
func (e *Evaluator) mayFound(node NodeName) bool {
	return slices.ContainsFunc(e.Want.Nodes, func(n DesiredNode) bool {
		return n.Name == node && n.Seed && n.Type != topology.RAM
	})
}

// union is what is in a or b, in the order of a.
func union(a, b []QueueID) []QueueID {
	has := setOf(a)
	all := slices.Clone(a)
	for _, id := range b {
		if !has[id] {
			all = append(all, id)
		}
	}
	return all
}

// Offline are the nodes on which replicas of some queues are not online.
func (e *Evaluator) Offline(queues []QueueID) []NodeName {
	var nodes []NodeName
	for _, id := range queues {
		q, _ := e.Queue(id)
		nodes = append(nodes, q.Offline()...)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// NotRunning are the members on which RabbitMQ does not run.
func (e *Evaluator) NotRunning() []NodeName {
	var down []NodeName
	for _, n := range e.Members {
		if !n.Running() {
			down = append(down, n.Name)
		}
	}
	return down
}

// AnyData reports whether a node, of the stack or not, is known to have data.
func (e *Evaluator) AnyData() bool {
	return slices.ContainsFunc(e.Nodes, func(n Node) bool { return n.Running() || n.Data.Is(true) })
}

// Answering is a node that serves, for the commands that a refusal advises.
func (e *Evaluator) Answering() NodeName {
	for _, n := range e.Nodes {
		if n.State == Serving && n.Member.Is(true) {
			return n.Name
		}
	}
	return ""
}

// Self is the node that the scope is about.
func (e *Evaluator) Self() Node { return e.Node(e.Want.Self) }

// MainCluster is the ID of the cluster that the stack's nodes belong in, if they are in more than one: rather
// one with other members than that of a node which is alone; then the one that most running nodes are in;
// then one with queues; among equals, the one with the first node. It is empty if no node runs as a member of
// a known cluster.
func MainCluster(nodes []Node) string {
	type clusterRank struct{ hasPeers, size, queues int }
	clusters := map[string]clusterRank{}
	id := func(n Node) string {
		if !n.Running() {
			return ""
		}
		return n.ClusterID.Or("")
	}
	for _, n := range nodes {
		s := clusters[id(n)]
		s.size++
		if n.Alone.Is(false) {
			s.hasPeers = 1
		}
		if n.OwnQueues.Or(0) > 0 {
			s.queues = 1
		}
		clusters[id(n)] = s
	}
	home := ""
	for _, n := range nodes {
		a, b := clusters[id(n)], clusters[home]
		better := cmp.Or(cmp.Compare(a.hasPeers, b.hasPeers), cmp.Compare(a.size, b.size),
			cmp.Compare(a.queues, b.queues)) > 0
		if id(n) != "" && (home == "" || better) {
			home = id(n)
		}
	}
	return home
}
