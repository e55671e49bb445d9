package plan

import (
	"fmt"
	"slices"
)

// FindDamage returns everything that keeps a cluster from being whole, with one notice for each damaged node
// or queue. It ignores the nodes in d.Unreachable, and the queues that cannot work without those nodes.
//
// A queue that is electing a leader, or is being declared or deleted, looks damaged for a moment. The caller
// must therefore observe the cluster again before it reports a queue.
func FindDamage(s State, d Desired) []Refusal {
	e := NewEvaluator(s, d)
	var damage []Refusal
	add := func(r Refusal) {
		if r.Kind != "" {
			r.Stack, r.CommandNode = d.Stack, e.ServingMember()
			damage = append(damage, r)
		}
	}
	for _, name := range e.withoutUnreachable(d.Names()) {
		n := e.Node(name)
		add(Refusal{Kind: nodeDamage(n), Nodes: []NodeName{name}, Services: n.StoppedServices,
			Cause: n.DiskError})
	}
	if !s.QueuesKnown {
		add(Refusal{Kind: QueuesUnknown})
	}
	for i := range s.Queues {
		q := &s.Queues[i]
		kind, nodes := e.queueDamage(q)
		add(Refusal{Kind: kind, Nodes: nodes, Queues: []QueueID{q.QueueID}, CatchUp: q.catchUpOn(nodes)})
	}
	return damage
}

func (e *Evaluator) withoutUnreachable(nodes []NodeName) []NodeName {
	return slices.DeleteFunc(nodes, func(n NodeName) bool { return slices.Contains(e.Desired.Unreachable, n) })
}

// nodeDamage returns what is wrong with a node, or an empty kind.
func nodeDamage(n Node) RefusalKind {
	switch {
	case n.Frozen:
		return NodeFrozen
	case n.QueuesStopped:
		return RaftSystemStopped
	case len(n.StoppedServices) > 0:
		return ServicesStopped
	case n.State != Serving || !n.Member.Is(true):
		return NodeNotServing
	default:
		return ""
	}
}

// queueDamage returns what is wrong with a queue and on which nodes, or an empty kind.
func (e *Evaluator) queueDamage(q *Queue) (RefusalKind, []NodeName) {
	reachable := e.withoutUnreachable(q.Members())
	offline := e.withoutUnreachable(q.Offline())
	isUnknown := func(node NodeName) bool {
		r, _ := q.ReplicaOn(node)
		return !r.Online.Is(false)
	}
	switch {
	case len(q.Replicas) > 0 && len(reachable) < majority(len(q.Replicas)):
		return "", nil
	case q.Down() && q.isDurable():
		return ClassicQueueDown, reachable
	case !q.Replicated():
		return "", nil
	case q.Electing || slices.ContainsFunc(offline, isUnknown):
		return QueueRecovering, nil
	case e.HalfDeleted(q):
		return HalfDeleted, nil
	case !q.HasLeader():
		return QueueLeaderless, nil
	case len(offline) > 0:
		return ReplicaOffline, offline
	case slices.ContainsFunc(q.Replicas, func(r Replica) bool { return r.ReceivingSnapshot }):
		return QueueRecovering, nil
	}
	// While a host is unreachable, the restore of a lost replica may have to be postponed.
	for _, node := range e.Desired.Names() {
		isMissing := !q.HasReplicaOn(node) && slices.Contains(e.LostReplicasOf(node), q.QueueID)
		if isMissing && !e.restoredInOtherZone(q, node) && len(e.Desired.Unreachable) == 0 {
			return ReplicaOffline, []NodeName{node}
		}
	}
	if behind := e.withoutUnreachable(q.nodes(q.isBehind)); len(behind) > 0 {
		return ReplicaBehind, behind
	}
	return "", nil
}

// isBehind reports whether a replica is not a voter, or lacks a part of the log. For a quorum queue, that
// includes uncommitted entries, because nothing is committed while most replicas are stuck.
func (q *Queue) isBehind(r Replica) bool {
	leader, _ := q.ReplicaOn(q.Leader)
	return !r.Available() || q.Type == Quorum && r.LogPosition < leader.LogPosition
}

// CatchUp describes how far some replicas of a queue are behind. The replicas of a busy queue are behind in
// every observation, but they reach the Target of an earlier observation.
type CatchUp struct {
	// Position is the log position of the slowest replica, and Target is the position that it has to reach.
	Position, Target int64
	// NonVoter is true if one of the replicas also has to be promoted.
	NonVoter bool
}

func (q *Queue) catchUpOn(nodes []NodeName) CatchUp {
	leader, _ := q.ReplicaOn(q.Leader)
	c := CatchUp{Position: leader.LogPosition, Target: leader.LogPosition + leader.Lag}
	for _, node := range nodes {
		r, _ := q.ReplicaOn(node)
		c.Position = min(c.Position, r.LogPosition)
		c.NonVoter = c.NonVoter || r.Voter.Is(false)
	}
	return c
}

// DescribeDamage returns the texts of the notices from [FindDamage]. Queues that have the same damage on the
// same nodes share a text.
func DescribeDamage(damage []Refusal) []string {
	var merged []Refusal
	for _, r := range damage {
		isSame := func(m Refusal) bool { return m.Kind == r.Kind && slices.Equal(m.Nodes, r.Nodes) }
		if i := slices.IndexFunc(merged, isSame); i >= 0 {
			merged[i].Queues = slices.Concat(merged[i].Queues, r.Queues)
		} else {
			merged = append(merged, r)
		}
	}
	texts := make([]string, len(merged))
	for i, r := range merged {
		texts[i] = r.Text()
	}
	return texts
}

// warren returns a quoted command line that runs a subcommand of warren on the stack.
func (r Refusal) warren(subcommand string) string {
	if r.Stack == "" {
		return "`warren " + subcommand + "`"
	}
	return fmt.Sprintf("`warren %s --stack %s`", subcommand, r.Stack)
}
