package plan

import "slices"

// join makes the job's own node (self) a healthy member, which means that it is serving, is in the right
// cluster, and has all its replicas. It does nothing to a node that is being stopped.
func (p *planner) join() {
	self := p.Self()
	switch {
	case self.Stopping:
		p.wait(requires(NotStopping, self.Name))
	case self.Frozen:
		p.refuse(Refusal{Kind: NodeFrozen, Nodes: []NodeName{self.Name}})
	case self.QueuesStopped:
		p.recoverRaftSystem(self)
	case self.Running() && p.InOtherCluster(self):
		p.rejoinMainCluster(self)
	case (self.Running() || self.State == AppStopped && p.ClusterID != "") && p.wasForgotten(self):
		p.try(p.restartForgotten(self.Name))
	case self.State == Maintenance:
		p.try(p.revive(self.Name))
	case self.State == AppStopped:
		// After the restart, the node's own agent decides how RabbitMQ starts. The restart also ends any call
		// that is still hanging in the Erlang VM. For example, a hanging reset must not take effect after the
		// node has become a member.
		p.try(p.restartStopped(self.Name))
	case self.State != Serving:
		if self.Member.Is(false) && self.HasData.Is(true) && !p.Holds(requires(DataFromThisCluster, self.Name)) {
			p.notice(Refusal{Kind: ForeignData, Rule: RuleOnlyCopy, Nodes: []NodeName{self.Name}})
		}
		p.noticeMajorityLost()
		p.wait(requires(IsServing, self.Name))
	case self.Unreachable:
		p.wait(requires(Reachable, self.Name))
	case !self.Member.Is(true):
		p.restartProcessesOn(self) // The members may be unknown because the metadata store has stopped.
		p.noticeMajorityLost()
		p.wait(requires(IsMember, self.Name))
	default:
		p.restoreReplicas(self.Name)
		p.removeOrphanedReplicas()
		p.restartProcessesOn(self)
	}
	if len(p.Waiting) > 0 {
		p.reviveAfterInterruptedScaleIn()
	}
}

// reviveAfterInterruptedScaleIn revives a drained member that a queue needs for its majority, because the
// next reconcile job only runs after the join jobs. The member may still be leaving, or may have been added
// back to the stack. Any other node stays drained, because the reconcile job of an interrupted deployment may
// still be running, and would drain that node again.
func (p *planner) reviveAfterInterruptedScaleIn() {
	if !slices.ContainsFunc(p.Nodes, func(n Node) bool { return n.State == Maintenance }) {
		return
	}
	if p.waitIfQueuesUnknown() {
		return
	}
	p.reviveForMajority()
}

// noticeMajorityLost adds a notice if the cluster has no majority, and there are at least as many empty
// nodes as nodes with data. In that situation, the nodes with data may be waiting for members whose data is
// gone.
func (p *planner) noticeMajorityLost() {
	// The empty argument means that no node is left out of the count.
	if p.ClusterHasMajority("") {
		return
	}
	var withData []NodeName
	empty := 0
	for _, want := range p.Desired.Nodes {
		switch n := p.Node(want.Name); {
		case n.State == Starting && n.HasData.Is(true) && n.ClusterID.Or("") == "":
			// The node is booting for the first time. Its data does not belong to a cluster yet.
		case n.HasData.Is(true):
			withData = append(withData, n.Name)
		case n.HasData.Is(false):
			empty++
		}
	}
	if len(withData) > 0 && empty >= len(withData) {
		p.notice(Refusal{Kind: BootstrapOverData, Rule: RuleOnlyCopy, Nodes: withData})
	}
}

// wasForgotten reports whether a node was removed from the cluster while it was partitioned or while
// RabbitMQ was stopped on it. Its data is out of date, and it cannot start with that data. The agent
// resolves this when the container restarts.
func (p *planner) wasForgotten(self Node) bool {
	return self.Member.Is(false) && self.HasData.Is(true) && p.Holds(requires(DataFromThisCluster, self.Name))
}

// rejoinMainCluster moves a node from a cluster of its own into the main cluster. The node is drained
// before the final check, so that no client can declare a queue on it between the check and the reset.
func (p *planner) rejoinMainCluster(self Node) {
	reset := p.resetNode(self.Name)
	kind := p.resetRefusal(self)
	refused := false
	if kind != "" {
		refused = p.refuse(Refusal{Kind: kind, Rule: RuleOnlyCopy, Nodes: []NodeName{self.Name}})
	}
	if refused {
		if self.State == Maintenance {
			p.try(p.revive(self.Name))
		}
		return
	}
	if self.State == Serving && p.rules.has(RuleDurableQueues) {
		p.try(Action{Verb: DrainNode, Node: self.Name,
			Preconditions: []Condition{requires(NotStopping, self.Name)}})
		return
	}
	p.try(reset)
}

// resetRefusal returns the reason why a node must not be reset, or an empty kind if there is none.
func (p *planner) resetRefusal(self Node) RefusalKind {
	if self.Alone.Is(false) {
		return OtherCluster
	}
	if n, known := self.QueueCount.Get(); known && n > 0 {
		return StandaloneWithQueues
	}
	return ""
}

// restoreReplicas restores a node's replicas. It waits for replicas that are catching up, adds replicas
// that are recorded as lost, and replaces replicas that are still members of their queue but have lost
// their data.
func (p *planner) restoreReplicas(self NodeName) {
	// The restore needs the list of queues, so wait if it could not be read.
	if p.waitIfQueuesUnknown() {
		return
	}
	lost := setOf(p.LostReplicasOf(self))
	existing := map[QueueID]*Queue{}
	var toReplace []*Queue
	for i := range p.Queues {
		q := &p.Queues[i]
		if !q.Replicated() {
			continue
		}
		existing[q.QueueID] = q
		r, hasReplica := q.ReplicaOn(self)
		switch {
		// The queue has no replica on this node, and is not supposed to have one.
		case !hasReplica && !lost[q.QueueID]:
		case p.skipIfUnhealthy(q):
		case hasReplica && (p.needsRebuild(q, self) || !p.rules.has(RuleReplicas) && !r.Available()):
			toReplace = append(toReplace, q)
		case p.restoredInOtherZone(q, self):
			for _, node := range q.nodes(Replica.isCatchingUp) {
				p.wait(RuleRecordLost.forQueue(ReplicaCaughtUp, node, q.QueueID))
			}
		case !hasReplica && p.postponeIfUnsafe(q, self):
		case !hasReplica:
			p.try(p.addReplica(q, p.restoreTarget(q, self)))
		case !r.Available() && !p.isAbandoned(q, self):
			p.wait(RuleRecordLost.forQueue(ReplicaCaughtUp, self, q.QueueID))
		}
	}
	p.replaceLost(self, toReplace)
	p.clearRestored(self, existing)
}

// postponeIfUnsafe reports whether a replica cannot be restored yet because other replicas of its queue are
// unavailable, and adds a notice if so. The replica stays in the record of lost replicas, and does not
// delay the restore of the others.
func (p *planner) postponeIfUnsafe(q *Queue, self NodeName) bool {
	if q.countVoters(noNode).allAvailable() || len(p.Unmet(p.addReplica(q, self))) == 0 {
		return false
	}
	p.notice(Refusal{Kind: ReplicaPostponed, Rule: RuleRecordLost, Nodes: []NodeName{self},
		Queues: []QueueID{q.QueueID}})
	return true
}

// replaceLost removes a node's replicas of the queues in toReplace, because the node has lost their data.
// It first records the replicas as lost, so that they are added again later.
func (p *planner) replaceLost(node NodeName, toReplace []*Queue) {
	recorded := p.LostReplicasOf(node)
	if all := union(recorded, queueIDs(toReplace)); len(all) > len(recorded) && p.rules.has(RuleRecordLost) {
		// Discard the actions planned so far, so that writing the record is the only action of this decision.
		p.Actions = nil
		p.try(p.recordLost(node, all))
		return
	}
	for _, q := range toReplace {
		p.try(p.removeLost(q, node))
	}
}

func queueIDs(queues []*Queue) []QueueID {
	ids := make([]QueueID, len(queues))
	for i, q := range queues {
		ids[i] = q.QueueID
	}
	return ids
}

// clearRestored removes restored replicas from the node's record of lost replicas, once no other work is
// pending. existing contains the replicated queues that still exist. Replicas of deleted queues are
// removed from the record too, but replicas of unhealthy queues stay in it.
func (p *planner) clearRestored(self NodeName, existing map[QueueID]*Queue) {
	recorded := p.LostReplicasOf(self)
	if len(recorded) == 0 || p.rules.has(RuleRecordLost) && p.hasPendingWork() {
		return
	}
	var remaining []QueueID
	for _, id := range recorded {
		if q := existing[id]; q != nil && p.rules.has(RuleRecordLost) && !p.isRestored(q, self) {
			remaining = append(remaining, id)
		}
	}
	if len(remaining) < len(recorded) {
		p.try(p.recordLost(self, remaining))
	}
}

// skipIfUnhealthy reports whether a queue's replicas cannot be changed at present. A queue that is electing
// a leader is waited for, because elections end quickly. Any other unhealthy queue only causes a notice,
// and blocks nothing else.
func (p *planner) skipIfUnhealthy(q *Queue) bool {
	switch {
	case q.Electing:
		p.wait(Condition{Predicate: QueueNotElecting, Queue: q.QueueID})
	case p.HalfDeleted(q):
		p.notice(Refusal{Kind: HalfDeleted, Rule: RuleReplicas, Queues: []QueueID{q.QueueID}})
	case p.isLeaderless(q):
		p.notice(Refusal{Kind: QueueMinority, Rule: RuleReplicas, Queues: []QueueID{q.QueueID}, Nodes: q.Offline()})
	default:
		return false
	}
	return true
}
