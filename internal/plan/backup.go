package plan

import (
	"maps"
	"slices"
)

// BackupPlan says which nodes a backup copies. Each is stopped for that, one at a time.
type BackupPlan struct {
	// Nodes are in the order in which they are copied. The last one's metadata count.
	Nodes []NodeName
	// Homes say which of them has the replica that counts, for each durable queue that has one which runs.
	Homes map[QueueID]NodeName
	// Down are the durable queues of which no replica runs, or none with a leader.
	Down []QueueID
	// Interrupted are the durable queues that are unavailable while one of the nodes is stopped.
	Interrupted []QueueID
}

// Backup chooses few nodes that together have a replica of every durable queue.
func Backup(s State) BackupPlan {
	b := BackupPlan{Homes: map[QueueID]NodeName{}}
	sources := map[QueueID][]NodeName{}
	for _, q := range s.Queues {
		switch {
		case !q.Durable || q.Exclusive:
		case q.HasLeader():
			sources[q.QueueID] = q.nodes(func(r Replica) bool { return r.Online.Is(true) && !r.Voter.Is(false) })
		default:
			b.Down = append(b.Down, q.QueueID)
		}
	}
	for open := maps.Clone(sources); len(open) > 0 || len(b.Nodes) == 0; {
		next := s.bestSource(open)
		if next == "" || slices.Contains(b.Nodes, next) {
			break
		}
		b.Nodes = append(b.Nodes, next)
		maps.DeleteFunc(open, func(_ QueueID, on []NodeName) bool { return slices.Contains(on, next) })
	}
	for _, q := range s.Queues {
		on, runs := sources[q.QueueID]
		for _, node := range b.Nodes { // the last one, so that most queues are from the same moment
			if slices.Contains(on, node) {
				b.Homes[q.QueueID] = node
			}
		}
		switch _, covered := b.Homes[q.QueueID]; {
		case runs && !covered:
			b.Down = append(b.Down, q.QueueID)
		case covered && len(on)-1 < majority(q.online().voters):
			b.Interrupted = append(b.Interrupted, q.QueueID)
		}
	}
	return b
}

// bestSource returns the serving node to copy next, for some queues with the nodes that have them. A node
// that alone has a queue is needed in any case. Of the others, the first that has most is taken.
func (s *State) bestSource(open map[QueueID][]NodeName) (best NodeName) {
	weights := map[NodeName]int{}
	for _, on := range open {
		for _, node := range on {
			if weights[node]++; len(on) == 1 {
				weights[node] += len(open)
			}
		}
	}
	for _, n := range s.Nodes {
		if n.State == Serving && (best == "" || weights[n.Name] > weights[best]) {
			best = n.Name
		}
	}
	return best
}

// PauseNode returns the action that stops a node for a backup. It needs what a node of a roll needs.
func PauseNode(node NodeName) Action {
	a := TakeOutOfService(node)
	a.Needs = append(a.Needs, about(Serves, node), about(NotStopping, node))
	return a
}
