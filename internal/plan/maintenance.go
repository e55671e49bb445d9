package plan

import "slices"

// Impact is what it would mean to stop a node and leave it stopped.
type Impact struct {
	// Down are the other members that do not run. Waiting does not change that.
	Down []NodeName
	// LoseMajority are the quorum queues and streams that have too few replicas to go on without the node.
	LoseMajority []QueueID
	// Unavailable are the durable classic queues that live on the node alone, and Deleted the other classic
	// queues there. Exclusive queues are left out, because their clients declare them again.
	Unavailable, Deleted []QueueID
}

// ImpactOfStop returns what it would mean to stop a node. The state's queues must be known.
func ImpactOfStop(s State, node NodeName) Impact {
	var impact Impact
	for _, n := range s.Nodes {
		if n.Name != node && !n.Member.Is(false) && (n.State == Down || n.State == AppStopped) {
			impact.Down = append(impact.Down, n.Name)
		}
	}
	anyNode := func(NodeName) bool { return true }
	for i := range s.Queues {
		q := &s.Queues[i]
		switch voters := q.online().voters; {
		case q.Exclusive:
		case q.Replicated():
			if r, found := q.On(node); found && !r.Voter.Is(false) && voters-1 < majority(voters) {
				impact.LoseMajority = append(impact.LoseMajority, q.QueueID)
			}
		case !q.livesOn(node, anyNode):
		case q.Durable:
			impact.Unavailable = append(impact.Unavailable, q.QueueID)
		default:
			impact.Deleted = append(impact.Deleted, q.QueueID)
		}
	}
	return impact
}

// TakeOutOfService returns the action that stops a node for maintenance. It needs what a node of a rolling
// restart needs.
func TakeOutOfService(node NodeName) Action {
	a := (&planner{rules: allRules}).changeNodes(node)
	a.Needs = slices.DeleteFunc(a.Needs, func(c Condition) bool { return c.Predicate == SeriesFits })
	return a
}

// CatchingUp returns what is missing until some nodes serve clients, and all their replicas have caught up.
func CatchingUp(s State, d Desired, nodes []NodeName) []Condition {
	e := NewEvaluator(s, d)
	var needs []Condition
	for _, node := range nodes {
		needs = append(needs, about(Serves, node))
		for _, id := range e.ReplicasOn(node) {
			if q, _ := e.Queue(id); !e.HalfDeleted(&q) {
				needs = append(needs, Condition{Predicate: ReplicaCaughtUp, Node: node, Queue: id})
			}
		}
	}
	return e.Unmet(Action{Needs: needs})
}
