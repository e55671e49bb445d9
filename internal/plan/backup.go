package plan

import (
	"maps"
	"slices"
)

// BackupPlan lists the nodes that a backup copies. The nodes are stopped one at a time while they are
// copied.
type BackupPlan struct {
	// Nodes lists the nodes in the order in which they are copied. The backup uses the metadata of the last
	// node.
	Nodes []NodeName
	// Sources maps each durable queue that has a running replica to the node whose replica the backup uses.
	Sources map[QueueID]NodeName
	// Down lists the durable queues that have no running replica or no leader.
	Down []QueueID
	// Interrupted lists the durable queues that are unavailable while one of the nodes is stopped.
	Interrupted []QueueID
	// StoppedNodes lists the members that are already down.
	StoppedNodes []NodeName
}

// Backup chooses a small set of nodes that together have a replica of every durable queue. It only
// chooses a node in avoid if no other node will do.
func Backup(s State, avoid ...NodeName) BackupPlan {
	b := BackupPlan{Sources: map[QueueID]NodeName{}, StoppedNodes: s.stoppedMembers("")}
	// candidates maps each durable queue that has a leader to the nodes from which it can be copied. Their
	// replicas are online, and are not known to be non-voters.
	candidates := map[QueueID][]NodeName{}
	for _, q := range s.Queues {
		switch {
		case !q.Durable || q.Exclusive:
		case q.HasLeader():
			candidates[q.QueueID] = q.nodes(func(r Replica) bool { return r.Online.Is(true) && !r.Voter.Is(false) })
		default:
			b.Down = append(b.Down, q.QueueID)
		}
	}

	// Add nodes until every queue is covered, which means that a chosen node has a replica of it. Choose one
	// node even if there are no queues, because the backup also needs the metadata.
	for uncovered := maps.Clone(candidates); len(uncovered) > 0 || len(b.Nodes) == 0; {
		next := s.bestSource(uncovered, avoid)
		if next == "" || slices.Contains(b.Nodes, next) {
			break
		}
		b.Nodes = append(b.Nodes, next)
		maps.DeleteFunc(uncovered,
			func(_ QueueID, replicaNodes []NodeName) bool { return slices.Contains(replicaNodes, next) })
	}

	for _, q := range s.Queues {
		replicaNodes, hasLeader := candidates[q.QueueID]
		// Prefer the last node, so that most queues are copied at the same moment.
		for _, node := range b.Nodes {
			if slices.Contains(replicaNodes, node) {
				b.Sources[q.QueueID] = node
			}
		}
		_, covered := b.Sources[q.QueueID]
		switch {
		case hasLeader && !covered:
			b.Down = append(b.Down, q.QueueID)
		// Voters that are offline now make no difference, because [BackupPlan.Stop] waits for them.
		case covered && q.needsEveryVoter():
			b.Interrupted = append(b.Interrupted, q.QueueID)
		}
	}
	return b
}

// NewlyInterrupted returns the queues that would be unavailable if node stopped in the given state, although
// they could spare a node when the backup was planned. They have lost a voter since then, and the operator
// has not agreed to interrupt them.
func (b BackupPlan) NewlyInterrupted(s State, node NodeName) (queues []QueueID) {
	for _, q := range s.Queues {
		_, planned := b.Sources[q.QueueID]
		if planned && q.HasReplicaOn(node) && q.needsEveryVoter() && !slices.Contains(b.Interrupted, q.QueueID) {
			queues = append(queues, q.QueueID)
		}
	}
	return queues
}

// bestSource returns the serving node to copy next. uncovered maps each queue that is not covered yet to
// the nodes with a replica of it. A node with the only replica of a queue has to be copied in any case, so
// it is preferred. Otherwise the result is the first node that covers the most queues. A node in avoid comes
// after every other node that is of any use.
func (s *State) bestSource(uncovered map[QueueID][]NodeName, avoid []NodeName) (best NodeName) {
	covered, isNeeded := map[NodeName]int{}, map[NodeName]bool{}
	for _, replicaNodes := range uncovered {
		for _, node := range replicaNodes {
			covered[node]++
			isNeeded[node] = isNeeded[node] || len(replicaNodes) == 1
		}
	}
	weight := func(node NodeName) int {
		step := len(uncovered) + 1 // This outweighs any number of queues.
		switch {
		case isNeeded[node]:
			return 2*step + covered[node]
		case slices.Contains(avoid, node) || covered[node] == 0 && len(uncovered) > 0:
			return covered[node]
		default:
			return step + covered[node]
		}
	}
	for _, n := range s.Nodes {
		if n.State == Serving && (best == "" || weight(n.Name) > weight(best)) {
			best = n.Name
		}
	}
	return best
}

// Stop returns the action that stops one of the plan's nodes, which must be serving.
func (b BackupPlan) Stop(node NodeName) Action {
	a := BackupStop.Action(node, b.StoppedNodes...)
	a.Preconditions = append(a.Preconditions, requires(IsServing, node), requires(NotStopping, node))
	return a
}
