package plan

import (
	"slices"

	"warren/topology"
)

// refuseUnsafeDepartures refuses to remove the leaving nodes (members that are no longer part of the stack)
// if that would be unsafe even after every node that can recover has recovered. It reports whether it added
// a refusal.
func (p *planner) refuseUnsafeDepartures() bool {
	before := len(p.Refusals)
	leaving := p.LeavingNodes()
	if len(leaving) == 0 {
		return false
	}
	p.refuseMinority(leaving)
	recoveredPlanner := &planner{Evaluator: NewEvaluator(p.afterRecovery(true), p.Desired), rules: p.rules}
	recoveredPlanner.refuseUnsafeRemovals(recoveredPlanner.LeavingNodes())
	p.Refusals = append(p.Refusals, recoveredPlanner.Refusals...)
	return len(p.Refusals) > before
}

// refuseMinority refuses to remove nodes from a cluster that has no majority, because its membership cannot
// be changed. A deployment starts a stopped leaving node only after the nodes that stay are up, so such a
// node cannot help to restore the majority.
func (p *planner) refuseMinority(leaving []Node) {
	// In a cluster of two, the reconcile job may itself have stopped the leaving node in order to remove it.
	// The remaining node can then complete the removal alone. This exception cannot apply at the start of a
	// deployment.
	peerCanRemove := p.Desired.Scope == ScopeReconcile && slices.ContainsFunc(leaving, func(n Node) bool {
		return p.ClusterHasMajority(n.Name)
	})
	if e := NewEvaluator(p.afterRecovery(false), p.Desired); !peerCanRemove && !e.ClusterHasMajority("") {
		p.refuse(Refusal{Kind: ClusterMinority, Rule: RuleMajority, Nodes: e.MembersNotRunning()})
	}
}

// afterRecovery returns the state that is expected once all recoverable nodes are serving again. A node
// that may have data is recoverable in two cases: if it is part of the stack, because the deployment will
// start it, and if it is booting, because it may only be waiting for other nodes. If includeLeaving is
// true, leaving nodes whose Erlang VM is running without RabbitMQ are recoverable too.
func (p *planner) afterRecovery(includeLeaving bool) State {
	s := p.State
	recovered := map[NodeName]bool{}
	s.Nodes = slices.Clone(s.Nodes)
	for i := range s.Nodes {
		n := &s.Nodes[i]
		mayHaveData := !n.HasData.Is(false)
		willBeStarted := p.Desired.Contains(n.Name) && n.State != Serving && mayHaveData
		isBooting := n.State == Starting && mayHaveData
		if willBeStarted || isBooting || includeLeaving && n.State == AppStopped {
			n.State = Serving
			recovered[n.Name] = true
		}
	}
	s.Metadata.Group = s.Metadata.Group.withRecovered(recovered)
	s.Queues = slices.Clone(s.Queues)
	for i := range s.Queues {
		q := &s.Queues[i]
		q.Group = q.withRecovered(recovered)
	}
	return s
}

// refuseBlockedRejoins refuses the deployment if a node that has lost its data cannot rejoin, because it is
// still a voter in a queue without a majority. This happens if the nodes that could restore that majority
// are not part of the stack, so the deployment would not start them first.
func (p *planner) refuseBlockedRejoins() {
	e := NewEvaluator(p.afterRecovery(false), p.Desired)
	for _, want := range p.Desired.Nodes {
		n := p.Node(want.Name)
		if n.Running() || !n.HasData.Is(false) {
			continue
		}
		refusal := Refusal{Kind: QueueMinorityOnRejoin, Rule: RuleMajority}
		var missing []NodeName
		for i := range e.Queues {
			q := &e.Queues[i]
			if !q.Replicated() || !q.HasReplicaOn(n.Name) || !e.isLeaderless(q) || p.HalfDeleted(q) {
				continue
			}
			refusal.Queues = append(refusal.Queues, q.QueueID)
			refusal.Survivors = append(refusal.Survivors, Survivor{Node: e.survivor(q), Type: q.Type})
			for _, other := range q.Offline() {
				// A stream without a leader stops its remaining replicas, although their nodes are running.
				waitsForLeader := q.Type == Stream && e.Node(other).Running()
				if other != n.Name && !waitsForLeader {
					missing = append(missing, other)
				}
			}
		}
		if len(refusal.Queues) > 0 {
			slices.Sort(missing)
			refusal.Nodes = append([]NodeName{n.Name}, slices.Compact(missing)...)
			p.refuse(refusal)
		}
	}
}

// survivor returns a node whose replica can keep the messages of a queue that has lost its majority, or an
// empty name if there is no such node.
//
// For a stream, that is any running node with a replica, because RabbitMQ selects the most up-to-date
// replica itself. For a quorum queue, it is the node of the leader, or else of the online replica with the
// longest log. RabbitMQ can shrink a quorum queue to a single member since 3.12 (rabbitmq-server, pull
// request 8322).
func (e *Evaluator) survivor(q *Queue) NodeName {
	var best Replica
	for _, r := range q.Replicas {
		node := e.Node(r.Node)
		if q.Type == Stream && node.Running() {
			return r.Node
		}
		series, known := e.SeriesOf(node)
		if !r.Online.Is(true) || known && series.Compare(topology.Series{Major: 3, Minor: 12}) < 0 {
			continue
		}
		if r.Node == q.Leader {
			return r.Node
		}
		if best.Node == "" || r.LogPosition > best.LogPosition {
			best = r
		}
	}
	return best.Node
}

// refuseUnsafeRemovals refuses to remove nodes if that would lose data or could not be completed. This
// check runs before anything is changed, and again after every observation until the nodes have been
// removed from the cluster.
func (p *planner) refuseUnsafeRemovals(leaving []Node) {
	// With Mnesia, the last node would pause when its only peer stops, and could then not remove that peer.
	if p.Metadata.Store == Mnesia && len(p.Desired.Nodes) == 1 {
		p.refuse(Refusal{Kind: LastMnesiaNode, Rule: RuleMajority, Nodes: []NodeName{p.Desired.Nodes[0].Name}})
	}
	for _, node := range leaving {
		var leaderlessQueues, halfDeleted []QueueID
		for i := range p.Queues {
			q := &p.Queues[i]
			switch {
			case !q.Replicated() || !q.HasReplicaOn(node.Name):
			case p.HalfDeleted(q):
				halfDeleted = append(halfDeleted, q.QueueID)
			case p.isLeaderless(q):
				leaderlessQueues = append(leaderlessQueues, q.QueueID)
			}
		}
		p.refuseQueues(HalfDeletedOnRemoval, RuleReplicas, node.Name, halfDeleted)
		p.refuseQueues(QueueMinorityOnRemoval, RuleMajority, node.Name, leaderlessQueues,
			p.OfflineNodes(leaderlessQueues)...)
		kind := DurableQueuesOnRemoval
		if node.State == Down {
			kind = DurableQueuesOnDownNode
		}
		p.refuseQueues(kind, RuleDurableQueues, node.Name, p.DurableQueuesOnlyOn(node.Name))
	}
}

// refuseQueues adds a refusal to remove node because of the given queues. It does nothing if queues is
// empty. others lists the nodes that would have to be started to resolve the refusal.
func (p *planner) refuseQueues(
	kind RefusalKind, rule Rule, node NodeName, queues []QueueID, others ...NodeName,
) {
	if len(queues) > 0 {
		p.refuse(Refusal{Kind: kind, Rule: rule, Nodes: append([]NodeName{node}, others...), Queues: queues})
	}
}
