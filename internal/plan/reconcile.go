package plan

import (
	"cmp"
	"slices"

	"warren/topology"
)

// reconcile makes the cluster's members match the stack's nodes, gives queues their desired replicas, and
// enables the feature flags added by an upgrade. Each step is only planned once the previous steps have
// been observed to be complete.
func (p *planner) reconcile() {
	allServing := p.awaitMembers()
	if len(p.Refusals) > 0 && !p.hasPendingWork() {
		return
	}
	if allServing {
		for _, n := range p.Members {
			p.restartProcessesOn(*n)
		}
		if p.hasPendingWork() {
			return
		}
	}
	leaving := p.LeavingNodes()
	if allServing && len(leaving) > 0 {
		electing := p.awaitElections()
		if electing {
			return
		}
	}
	if allServing {
		refused := p.refuseUnsafeDepartures()
		if refused {
			p.reviveLeavingNodes(leaving)
			return
		}
	}

	if !p.hasPendingWork() {
		// The remaining steps need the list of queues, so wait if it could not be read.
		p.waitIfQueuesUnknown()
	}
	if !p.hasPendingWork() {
		p.startLeavingNodes(leaving)
		p.reviveForMajority()
	}
	if !p.hasPendingWork() {
		p.removeStoppedReplicas()
	}
	if !p.hasPendingWork() {
		// Leaving nodes that are down are removed right away. Those that are up are removed in the next step,
		// after the queues have received their new replicas.
		p.removeFirstLeavingNode(leaving, func(n Node) bool { return n.State == Down })
		p.removeOrphanedReplicas()
		p.removeUnrestartable()
		p.growQueues()
	}
	if !p.hasPendingWork() {
		p.removeFirstLeavingNode(leaving, func(n Node) bool { return n.State != Down })
	}
	if !p.hasPendingWork() {
		p.settleLostReplicas()
	}
	if !p.hasPendingWork() {
		p.enableStableFlags()
	}
	if !p.hasPendingWork() {
		p.deleteStaleUsers()
	}
}

// awaitMembers reports whether all the stack's nodes are serving as members of one cluster, and otherwise
// adds the actions and waits that get them there.
//
// It revives a node that was drained for removal and has been added back to the stack. It also handles a
// seed (a node that may form a new cluster) that did not reach the other seeds in time, and so formed its
// own cluster. That seed's join job may have finished before the main cluster existed, so the seed is moved
// to the main cluster here.
func (p *planner) awaitMembers() bool {
	for _, n := range p.Desired.Nodes {
		node := p.Node(n.Name)
		switch {
		case node.Frozen:
			p.refuse(Refusal{Kind: NodeFrozen, Nodes: []NodeName{n.Name}})
		case node.QueuesStopped:
			p.recoverRaftSystem(node)
		case node.Running() && p.InOtherCluster(node) && !node.Stopping:
			p.rejoinMainCluster(node)
		case node.State == AppStopped && node.Member.Is(false) && p.ClusterID != "" && !node.Stopping:
			// A reset of this node was interrupted after RabbitMQ had stopped.
			p.try(p.restartStopped(n.Name))
		case node.State == Maintenance && node.Member.Is(true) && !node.Stopping:
			p.try(p.revive(n.Name))
		case node.State != Serving:
			p.wait(requires(IsServing, n.Name))
		case !node.Member.Is(true):
			p.wait(requires(IsMember, n.Name))
		}
	}
	return !p.hasPendingWork()
}

// awaitElections waits for the queues that are electing a leader, and reports whether there are any. The
// state of their replicas is temporary, so it must not cause a refusal.
func (p *planner) awaitElections() bool {
	for i := range p.Queues {
		if q := &p.Queues[i]; q.Electing {
			p.wait(Condition{Predicate: QueueNotElecting, Queue: q.QueueID})
		}
	}
	return p.Electing()
}

// reviveLeavingNodes puts nodes that were about to be removed back into service.
func (p *planner) reviveLeavingNodes(leaving []Node) {
	for _, n := range leaving {
		switch n.State {
		case Maintenance:
			p.try(p.revive(n.Name))
		case AppStopped:
			p.try(p.startApp(n.Name))
		}
	}
}

// startLeavingNodes starts RabbitMQ on leaving nodes on which it was stopped. Their replicas are needed
// until they have been replaced.
func (p *planner) startLeavingNodes(leaving []Node) {
	for _, n := range leaving {
		if n.State == AppStopped && len(p.ReplicasOn(n.Name)) > 0 {
			p.try(p.startApp(n.Name))
		}
	}
}

// removeStoppedReplicas removes the replicas that a drain has stopped from the queues that still have to
// grow, such as a queue that was declared just before the drain. Two of three voters cannot add a fourth.
// All nodes of the stack must be serving, so that any drained member is leaving.
func (p *planner) removeStoppedReplicas() {
	for i := range p.Queues {
		q := &p.Queues[i]
		drained := p.drainedMembers(q)
		if len(drained) > 0 && p.countReplicasOnStack(q) < p.DesiredReplicas(q) {
			p.try(p.removeReplica(q, drained[0]))
		}
	}
}

// reviveForMajority revives a node if a queue has no majority without the replica that the node's drain has
// stopped. Such a queue cannot remove the replica. A leaving node is drained again later.
func (p *planner) reviveForMajority() {
	mayBeOnline := func(r Replica) bool { return !r.Online.Is(false) }
	for i := range p.Queues {
		q := &p.Queues[i]
		if q.countVotersFunc(mayBeOnline).hasMajority() {
			continue
		}
		for _, node := range p.drainedMembers(q) {
			revived := p.try(p.revive(node))
			if revived {
				return
			}
		}
	}
}

// drainedMembers returns the drained members on which the replica of a quorum queue is stopped. A node that
// is drained in order to leave another cluster does not count, because its replica is lost.
func (p *planner) drainedMembers(q *Queue) []NodeName {
	if q.Type != Quorum {
		return nil
	}
	return q.nodes(func(r Replica) bool {
		n := p.Node(r.Node)
		return r.Online.Is(false) && n.State == Maintenance && p.MayBeMember(n)
	})
}

// growQueues adds the missing replicas of queues and streams on the stack's nodes. It adds one replica per
// queue at a time, and waits until that replica is a voter. New replicas go to the zone with the fewest
// replicas of the queue, and there to the node with the fewest replicas. A queue with pending work is
// skipped, and does not block the other queues.
func (p *planner) growQueues() {
	busy := map[QueueID]bool{}
	for _, a := range p.Actions {
		busy[a.Queue] = true
	}
	for _, c := range p.Waiting {
		busy[c.Queue] = true
	}
	// An action or a wait without a queue concerns a node or the whole cluster, and must finish first.
	if busy[QueueID{}] {
		return
	}
	replicaCounts := map[NodeName]int{}
	for i := range p.Queues {
		for _, r := range p.Queues[i].Replicas {
			replicaCounts[r.Node]++
		}
	}
	for i := range p.Queues {
		q := &p.Queues[i]
		if !q.Replicated() || busy[q.QueueID] || p.skipIfUnhealthy(q) {
			continue
		}
		for _, r := range q.Replicas {
			if p.Desired.Contains(r.Node) && !r.Available() && !p.isAbandoned(q, r.Node) {
				p.wait(p.enforced(RuleReplicas.forQueue(ReplicaCaughtUp, r.Node, q.QueueID))...)
			}
		}
		if p.countReplicasOnStack(q) < p.DesiredReplicas(q) {
			p.growQueue(q, replicaCounts)
		}
	}
}

// growQueue adds one replica to a queue. The map counts the replicas on each node, and is updated.
func (p *planner) growQueue(q *Queue, replicaCounts map[NodeName]int) {
	var candidates []NodeName
	for _, n := range p.Desired.Nodes {
		if !q.HasReplicaOn(n.Name) && len(p.Node(n.Name).Alarms) == 0 {
			candidates = append(candidates, n.Name)
		}
	}
	if len(candidates) == 0 {
		p.wait(Condition{Predicate: NoAlarm, Queue: q.QueueID})
		return
	}
	// Prefer a node that has lost a replica of this queue, because that replica would be restored on it in any
	// case, unless it would crowd the node's zone. A lower priority value wins.
	priority := func(n NodeName) int {
		if slices.Contains(p.LostReplicasOf(n), q.QueueID) && p.restoreTarget(q, n) == n {
			return 0
		}
		return 1
	}
	inZone := p.Desired.countByZone(q.Members())
	target := slices.MinFunc(candidates, func(a, b NodeName) int {
		return cmp.Or(
			cmp.Compare(priority(a), priority(b)),
			cmp.Compare(inZone[p.Desired.Zone(a)], inZone[p.Desired.Zone(b)]),
			cmp.Compare(replicaCounts[a], replicaCounts[b]),
		)
	})
	added := p.try(p.addReplica(q, target))
	if added {
		replicaCounts[target]++
	}
}

// removeFirstLeavingNode plans the next step in removing the first leaving node that matches. The node is
// drained, its replicas are removed, and RabbitMQ is stopped on it. After a final check of the remaining
// queues, the node is removed from the cluster.
func (p *planner) removeFirstLeavingNode(leaving []Node, matches func(Node) bool) {
	i := slices.IndexFunc(leaving, matches)
	if i < 0 {
		return
	}
	node := leaving[i]
	switch {
	case node.Stopping && node.Running():
		p.wait(requires(Stopped, node.Name))
	case node.State == Serving:
		hasIndispensable := p.removeIndispensableReplicas(node.Name)
		if hasIndispensable {
			return
		}
		drain := p.drainLeaving(node.Name)
		if len(p.Unmet(drain)) == 0 {
			// A drain only stops the leaders, and the election that follows can take seconds.
			p.transferLeadersFrom(node.Name)
		}
		p.try(drain)
	case node.State == Maintenance:
		hasReplicas := p.removeReplicas(node.Name)
		if hasReplicas {
			return
		}
		canStop := p.try(p.stopLeaving(node.Name))
		if canStop {
			return
		}
		// Another drained node counts as being about to stop, so the two nodes would wait for each other.
		p.reviveLeavingNodes(leaving[i+1:])
		if p.Metadata.Group.Leader == node.Name {
			// Revive the node so that it is drained again, which transfers the leadership of the metadata store.
			p.try(p.revive(node.Name))
		}
	case node.State == AppStopped || node.State == Down:
		hasReplicas := p.removeReplicas(node.Name)
		if !hasReplicas {
			p.try(p.forgetLeaving(node.Name))
		}
	default:
		p.wait(requires(IsServing, node.Name))
	}
}

// removeIndispensableReplicas plans the removal of the replicas that a drain must not stop, and reports
// whether the node has any. A queue that is moving its only replica has two voters. If the drain stopped one
// of them, the queue would have no majority, and could not remove that voter either.
func (p *planner) removeIndispensableReplicas(node NodeName) (found bool) {
	var queues []*Queue
	for i := range p.Queues {
		if q := &p.Queues[i]; !queueSurvivesDrain(p.Evaluator, q, node) {
			queues = append(queues, q)
		}
	}
	// Consecutive transfers are carried out in one call.
	leaderCounts := p.Leaders()
	for _, q := range queues {
		if to := p.leadershipTarget(q, leaderCounts); q.Leader == node && to != "" {
			p.add(p.transfer(q, node, to))
		}
	}
	for _, q := range queues {
		p.try(p.removeReplica(q, node))
	}
	return len(queues) > 0
}

// removeReplicas plans the removal of the replicas on a node, and reports whether the node still has any.
func (p *planner) removeReplicas(node NodeName) (found bool) {
	for i := range p.Queues {
		if q := &p.Queues[i]; q.Replicated() && q.HasReplicaOn(node) {
			found = true
			p.try(p.removeReplica(q, node))
		}
	}
	return found
}

// removeOrphanedReplicas removes replicas on nodes that are no longer members, because they only weaken
// their queues. If the node is still part of the stack, its replicas are restored when it rejoins.
func (p *planner) removeOrphanedReplicas() {
	if p.hasPendingWork() {
		return
	}
	queuesByNode := map[NodeName][]*Queue{}
	var order []NodeName
	for i := range p.Queues {
		q := &p.Queues[i]
		if !q.Replicated() || p.HalfDeleted(q) || p.isLeaderless(q) {
			continue
		}
		for _, r := range q.Replicas {
			if !p.Node(r.Node).Member.Is(false) {
				continue
			}
			if queuesByNode[r.Node] == nil {
				order = append(order, r.Node)
			}
			queuesByNode[r.Node] = append(queuesByNode[r.Node], q)
		}
	}
	for _, node := range order {
		if p.Desired.Contains(node) {
			p.replaceLost(node, queuesByNode[node])
			continue
		}
		for _, q := range queuesByNode[node] {
			p.try(p.removeReplica(q, node))
		}
	}
}

// settleLostReplicas restores the lost replicas that the join jobs had to postpone. For nodes that have
// left, it deletes the record of lost replicas instead, because the queues in that record have replicas on
// other nodes by now.
func (p *planner) settleLostReplicas() {
	for _, l := range p.LostReplicas {
		switch {
		case p.Desired.Contains(l.Node):
			p.restoreReplicas(l.Node)
		case !p.Node(l.Node).Member.Is(true) && len(l.Queues) > 0:
			p.try(p.recordLost(l.Node, nil))
		}
	}
}

// enableStableFlags enables the stable feature flags added by a new version, once all members run that
// version.
func (p *planner) enableStableFlags() {
	if len(p.DisabledFlags()) > 0 {
		p.try(p.enableFlags())
	}
}

// deleteStaleUsers deletes the users from a previous configuration of the stack, such as an administrator
// that has been renamed.
func (p *planner) deleteStaleUsers() {
	if len(p.Desired.Users) == 0 {
		return
	}
	tags := make(map[string][]string, len(p.Users))
	for _, u := range p.Users {
		tags[u.Name] = u.Tags
	}
	for _, name := range topology.StaleUsers(p.Desired.Users, tags) {
		p.try(p.deleteUser(name))
	}
}
