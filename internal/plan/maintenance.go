package plan

// Impact describes the consequences of stopping a node and leaving it stopped.
type Impact struct {
	// Down lists the other members that are stopped, as opposed to starting, so that waiting will not bring
	// them back.
	Down []NodeName
	// LoseMajority lists the quorum queues and streams that have too few replicas to keep a majority without
	// the node.
	LoseMajority []QueueID
	// Unavailable lists the durable classic queues that exist only on the node, and Deleted lists the
	// transient ones. Temporary queues are omitted, because their clients declare them again.
	Unavailable, Deleted []QueueID
}

// ImpactOfStop returns the consequences of stopping a node. The queues in the state must be known.
// Stopping a node on which RabbitMQ is not running has none.
func ImpactOfStop(s State, node NodeName) Impact {
	if n, _ := s.Node(node); !n.Running() && n.State != StateUnknown {
		return Impact{}
	}
	impact := Impact{Down: s.stoppedMembers(node)}
	// No node leaves the cluster, so a mirror on any other node counts as another copy.
	everyNodeRemains := func(NodeName) bool { return true }
	for i := range s.Queues {
		q := &s.Queues[i]
		switch {
		case q.temporary():
		case q.Replicated():
			if r, found := q.ReplicaOn(node); found && !r.Voter.Is(false) && q.needsEveryVoter() {
				impact.LoseMajority = append(impact.LoseMajority, q.QueueID)
			}
		case !q.existsOnlyOn(node, everyNodeRemains):
		case q.Durable:
			impact.Unavailable = append(impact.Unavailable, q.QueueID)
		default:
			impact.Deleted = append(impact.Deleted, q.QueueID)
		}
	}
	return impact
}

// stoppedMembers returns the members on which RabbitMQ is neither running nor booting, except for one node.
func (s *State) stoppedMembers(except NodeName) []NodeName {
	var stopped []NodeName
	for _, n := range s.Nodes {
		if n.Name != except && !n.Member.Is(false) && n.stopped() {
			stopped = append(stopped, n.Name)
		}
	}
	return stopped
}

// PendingStops returns a condition for each other node whose stop must end before the given node may stop. A
// node that has been asked to stop keeps serving for a while, and stops even if the command that asked for it
// has been killed. A node that is known not to be running does not have to wait.
func PendingStops(s State, node NodeName) []Condition {
	if self, _ := s.Node(node); !self.Running() && self.State != StateUnknown {
		return nil
	}
	var pending []Condition
	for _, n := range s.Nodes {
		if n.Name != node && n.Stopping && !n.Member.Is(false) {
			pending = append(pending, requires(NotStopping, n.Name))
		}
	}
	return pending
}

// PendingCatchUp returns the conditions that must still be met before the given nodes are serving clients
// and all their replicas have caught up.
func PendingCatchUp(s State, d Desired, nodes []NodeName) []Condition {
	e := NewEvaluator(s, d)
	var needs []Condition
	for _, node := range nodes {
		needs = append(needs, requires(IsServing, node))
		for _, id := range e.ReplicasOn(node) {
			if q, _ := e.Queue(id); !e.HalfDeleted(&q) {
				needs = append(needs, Condition{Predicate: ReplicaCaughtUp, Node: node, Queue: id})
			}
		}
	}
	return e.Unmet(Action{Preconditions: needs})
}
