package plan

import (
	"cmp"
	"slices"

	"warren/topology"
)

// DefaultReplicas is the number of replicas of a queue or stream that does not request a specific number.
// It matches RabbitMQ's default.
const DefaultReplicas = 3

// Evaluator evaluates predicates against an observed state and a desired state.
type Evaluator struct {
	State
	Desired Desired
	// Members lists the nodes that are known to be members of the cluster.
	Members []*Node
	// byID maps each queue's ID to its index in Queues. It is built on first use.
	byID map[QueueID]int
}

// NewEvaluator returns an evaluator for an observed state and a desired state.
func NewEvaluator(s State, d Desired) *Evaluator {
	e := &Evaluator{State: s, Desired: d, Members: make([]*Node, 0, len(s.Nodes))}
	for i := range s.Nodes {
		if n := &s.Nodes[i]; n.Member.Is(true) {
			e.Members = append(e.Members, n)
		}
	}
	return e
}

// Node returns the observed state of a node. If the cluster's members are known, a node that is missing
// from the state is returned with Member set to false.
func (e *Evaluator) Node(name NodeName) Node {
	n, found := e.State.Node(name)
	if !found && len(e.Members) > 0 {
		n.Member = Known(false)
	}
	return n
}

// Queue returns the queue with the given ID, and whether it exists.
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

// LeavingNodes returns the members that are no longer part of the stack, in the order in which they are
// removed. Nodes whose removal is furthest along come first: those that are down, then those on which
// RabbitMQ is stopped, then those in maintenance mode.
func (e *Evaluator) LeavingNodes() []Node {
	order := []NodeState{Down, AppStopped, Maintenance}
	rank := func(n Node) int {
		if i := slices.Index(order, n.State); i >= 0 {
			return i
		}
		return len(order)
	}
	var leaving []Node
	for _, n := range e.Members {
		if !e.Desired.Contains(n.Name) {
			leaving = append(leaving, *n)
		}
	}
	slices.SortStableFunc(leaving, func(a, b Node) int { return rank(a) - rank(b) })
	return leaving
}

// InOtherCluster reports whether a node is known to be outside the observed cluster, either in another
// cluster or in none.
func (e *Evaluator) InOtherCluster(n Node) bool {
	id, known := n.ClusterID.Get()
	return known && e.ClusterID != "" && id != e.ClusterID
}

// MayBeMember reports whether stopping a node could take a member away from the cluster. A node that is
// running in another cluster is not a member, even if the list of members is currently unknown.
func (e *Evaluator) MayBeMember(n Node) bool {
	return !n.Member.Is(false) && (!n.Running() || !e.InOtherCluster(n))
}

// metadata returns the Raft group of the metadata store. Mnesia does not use Raft, but a node pauses when
// it cannot see a majority of the members, so the members are treated as a group.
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
		if n.State == StateUnknown || n.State == Starting && e.Desired.HasBooted && n.Name == e.Desired.Self {
			running = Maybe[bool]{}
		}
		g.Replicas = append(g.Replicas,
			Replica{Node: n.Name, Online: running, Voter: Known(true), CaughtUp: running})
	}
	return g
}

// Replicated reports whether the queue is a quorum queue or a stream.
func (q *Queue) Replicated() bool { return q.Type == Quorum || q.Type == Stream }

// Down reports whether the queue is a classic queue that is not running.
func (q *Queue) Down() bool { return q.Type == Classic && q.Leader == "" }

// GroupSize returns the number of replicas that a replicated queue requests.
func (q *Queue) GroupSize() int {
	if q.RequestedReplicas <= 0 {
		return DefaultReplicas
	}
	return q.RequestedReplicas
}

// MissingReplicas returns how many of its requested replicas the queue is missing. The request is capped at
// the given number of nodes, because a node has at most one replica of a queue.
func (q *Queue) MissingReplicas(nodeCount int) int {
	if !q.Replicated() {
		return 0
	}
	return max(0, min(q.GroupSize(), nodeCount)-len(q.Replicas))
}

// DesiredReplicas returns the number of replicas that a queue should have on the stack's nodes.
func (e *Evaluator) DesiredReplicas(q *Queue) int { return min(q.GroupSize(), len(e.Desired.Nodes)) }

// countReplicasOnStack returns the number of a queue's replicas that are on the stack's nodes.
func (e *Evaluator) countReplicasOnStack(q *Queue) int {
	n := 0
	for _, r := range q.Replicas {
		if e.Desired.Contains(r.Node) {
			n++
		}
	}
	return n
}

// countAvailable returns the number of a queue's available voters on the stack's nodes, excluding one node.
func (e *Evaluator) countAvailable(q *Queue, except NodeName) int {
	n := 0
	for _, r := range q.Replicas {
		if r.Available() && r.Node != except && e.Desired.Contains(r.Node) {
			n++
		}
	}
	return n
}

// HalfDeleted reports whether a queue exists only in the metadata: all of its nodes are running, but none
// of its replicas is. An interrupted deletion leaves a queue in this state. Its replicas cannot be changed,
// because it has no leader.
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

// isLeaderless reports whether a queue has no working leader and cannot elect one.
//
// A Raft leader keeps its role when it loses its followers, although it can no longer commit anything. It
// counts as working unless too many voters are lost, or are on nodes that are stopped or have left the
// cluster. Any other offline replica is not counted against it, because that replica may be starting.
func (e *Evaluator) isLeaderless(q *Queue) bool {
	if q.Leader == "" {
		return !q.HasMajority()
	}
	count := q.countVotersFunc(func(r Replica) bool {
		node := e.Node(r.Node)
		isGone := r.Lost || node.stopped() || node.Member.Is(false)
		return r.Online.Is(true) || !isGone
	})
	return !count.hasMajority()
}

// isAboutToStop reports whether a node is in maintenance mode. A node always enters that mode before it
// stops, so that the other nodes can see that it is about to stop.
func (e *Evaluator) isAboutToStop(node NodeName) bool { return e.Node(node).State == Maintenance }

// isDurable reports whether the queue outlives both a restart of its node and the connection that declared
// it. A durable auto-delete queue counts too, because it is only deleted when its last consumer leaves, and
// it may never have had a consumer.
func (q *Queue) isDurable() bool { return q.Durable && !q.Exclusive }

// existsOnlyOn reports whether the queue is a classic queue whose only copy is on node. remains reports
// whether a node stays in the cluster. A synchronised mirror counts as another copy only if its node stays.
func (q *Queue) existsOnlyOn(node NodeName, remains func(NodeName) bool) bool {
	if q.Replicated() || !q.HasReplicaOn(node) {
		return false
	}
	for _, r := range q.Replicas {
		if r.Node != node && r.Available() && remains(r.Node) {
			return false
		}
	}
	return true
}

// LostReplicasOf returns the queues for which the cluster has recorded that a node has lost its replica.
func (e *Evaluator) LostReplicasOf(node NodeName) []QueueID {
	for _, l := range e.LostReplicas {
		if l.Node == node {
			return l.Queues
		}
	}
	return nil
}

// ReplicasOn returns the replicated queues that have a replica on a node.
func (e *Evaluator) ReplicasOn(node NodeName) []QueueID {
	var ids []QueueID
	for i := range e.Queues {
		if q := &e.Queues[i]; q.Replicated() && q.HasReplicaOn(node) {
			ids = append(ids, q.QueueID)
		}
	}
	return ids
}

// mayBootstrap reports whether a node may form a new cluster. RAM nodes never do, because RabbitMQ turns
// the first node of a cluster into a disc node.
func (e *Evaluator) mayBootstrap(node NodeName) bool {
	return slices.ContainsFunc(e.Desired.Nodes, func(n DesiredNode) bool {
		return n.Name == node && n.Seed && n.Type != topology.RAM
	})
}

// union returns the queues in a, followed by the queues that are only in b.
func union(a, b []QueueID) []QueueID {
	inA := setOf(a)
	all := slices.Clone(a)
	for _, id := range b {
		if !inA[id] {
			all = append(all, id)
		}
	}
	return all
}

// OfflineNodes returns the nodes on which a replica of one of the given queues is not known to be online.
func (e *Evaluator) OfflineNodes(queues []QueueID) []NodeName {
	var nodes []NodeName
	for _, id := range queues {
		q, _ := e.Queue(id)
		nodes = append(nodes, q.Offline()...)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// MembersNotRunning returns the members on which RabbitMQ is not running.
func (e *Evaluator) MembersNotRunning() []NodeName {
	var down []NodeName
	for _, n := range e.Members {
		if !n.Running() {
			down = append(down, n.Name)
		}
	}
	return down
}

// AnyNodeHasData reports whether any node is known to have data, including nodes that are not part of the
// stack.
func (e *Evaluator) AnyNodeHasData() bool {
	return slices.ContainsFunc(e.Nodes, func(n Node) bool { return n.Running() || n.HasData.Is(true) })
}

// ServingMember returns a member that is serving, or an empty name if there is none. Refusals use it in the
// commands that they suggest.
func (e *Evaluator) ServingMember() NodeName {
	for _, n := range e.Nodes {
		if n.State == Serving && n.Member.Is(true) {
			return n.Name
		}
	}
	return ""
}

// Self returns the node being started, stopped or joined.
func (e *Evaluator) Self() Node { return e.Node(e.Desired.Self) }

// MainCluster returns the ID of the cluster that the stack's nodes should belong to. If the nodes are split
// across several clusters, it prefers, in this order, a cluster with more than one member, the cluster with
// the most running nodes, a cluster with queues, and the cluster of the first node. It returns an empty
// string if no node is running as a member of a known cluster.
func MainCluster(nodes []Node) string {
	// hasPeers and queues are 0 or 1, so that they can be compared like size.
	type clusterRank struct{ hasPeers, size, queues int }
	clusters := map[string]clusterRank{}
	clusterOf := func(n Node) string {
		if !n.Running() {
			return ""
		}
		return n.ClusterID.Or("")
	}
	for _, n := range nodes {
		rank := clusters[clusterOf(n)]
		rank.size++
		if n.Alone.Is(false) {
			rank.hasPeers = 1
		}
		if n.QueueCount.Or(0) > 0 {
			rank.queues = 1
		}
		clusters[clusterOf(n)] = rank
	}

	bestID := ""
	for _, n := range nodes {
		rankOfNode := clusters[clusterOf(n)]
		bestRank := clusters[bestID]
		better := cmp.Or(cmp.Compare(rankOfNode.hasPeers, bestRank.hasPeers),
			cmp.Compare(rankOfNode.size, bestRank.size),
			cmp.Compare(rankOfNode.queues, bestRank.queues)) > 0
		if clusterOf(n) != "" && (bestID == "" || better) {
			bestID = clusterOf(n)
		}
	}
	return bestID
}
