package plan

// join makes a node a member in good order: in service, in the right cluster, with its replicas back.
// Nothing is done to a node that was told to stop.
func (p *planner) join() {
	self := p.Self()
	switch {
	case self.Stopping:
		p.wait(about(NotStopping, self.Name))
	case self.Running() && p.InOtherCluster(self):
		p.rejoinMainCluster(self)
	case (self.Running() || self.State == AppStopped && p.ClusterID != "") && p.wasForgotten(self):
		p.try(p.restartForgotten(self.Name))
	case self.State == Maintenance:
		p.try(p.revive(self.Name))
	case self.State == AppStopped:
		// Its own agent then decides how it starts. That also ends any call that still hangs in the Erlang virtual
		// machine, such as a reset that must not hit a member later.
		p.try(p.restartStopped(self.Name))
	case self.State != Serving:
		if self.Member.Is(false) && self.Data.Is(true) && !p.Holds(about(DataOfCluster, self.Name)) {
			p.notice(Refusal{Kind: ForeignData, Rule: RuleOnlyCopy, Nodes: []NodeName{self.Name}})
		}
		p.noticeMajorityLost()
		p.wait(about(Serves, self.Name))
	case self.Unreachable:
		p.wait(about(Reachable, self.Name))
	case !self.Member.Is(true):
		p.noticeMajorityLost()
		p.wait(about(IsMember, self.Name))
	default:
		p.restoreReplicas(self.Name)
		p.removeOrphanedReplicas()
	}
}

// noticeMajorityLost gives notice of nodes with data whose cluster does not serve while at least as many have
// none: they may wait for members whose data are gone.
func (p *planner) noticeMajorityLost() {
	if p.ClusterServes("") {
		return
	}
	var data []NodeName
	empty := 0
	for _, want := range p.Want.Nodes {
		switch n := p.Node(want.Name); {
		case n.Data.Is(true):
			data = append(data, n.Name)
		case n.Data.Is(false):
			empty++
		}
	}
	if len(data) > 0 && empty >= len(data) {
		p.notice(Refusal{Kind: FoundingOverData, Rule: RuleOnlyCopy, Nodes: data})
	}
}

// wasForgotten reports whether the cluster has removed a node while it was cut off, or while RabbitMQ was
// stopped on it. Its data are out of date and it can't start with them. That is settled when its container
// starts again.
func (p *planner) wasForgotten(self Node) bool {
	return self.Member.Is(false) && self.Data.Is(true) && p.Holds(about(DataOfCluster, self.Name))
}

// rejoinMainCluster moves a node from a cluster of its own to that of the others. It is drained before it is
// looked at for the last time, so that nobody gives it a queue between the look and the reset.
func (p *planner) rejoinMainCluster(self Node) {
	reset := p.resetNode(self.Name)
	if kind := p.resetRefusal(self); kind != "" &&
		p.refuse(Refusal{Kind: kind, Rule: RuleOnlyCopy, Nodes: []NodeName{self.Name}}) {
		if self.State == Maintenance {
			p.try(p.revive(self.Name))
		}
		return
	}
	if self.State == Serving && p.rules.has(RuleDurable) {
		p.try(Action{Verb: DrainNode, Node: self.Name, Needs: []Condition{about(NotStopping, self.Name)}})
		return
	}
	p.try(reset)
}

// resetRefusal says what keeps a node from being reset.
func (p *planner) resetRefusal(self Node) RefusalKind {
	if self.Alone.Is(false) {
		return OtherCluster
	}
	if n, known := self.OwnQueues.Get(); known && n > 0 {
		return OwnQueues
	}
	return ""
}

// restoreReplicas gives a node its replicas back: those that only need time, those that the cluster remembers
// it has lost, and those that the cluster still expects from it.
func (p *planner) restoreReplicas(self NodeName) {
	if p.waitUnlessListed() {
		return
	}
	lost := setOf(p.Remembered(self))
	there := map[QueueID]bool{}
	var gone []*Queue
	for i := range p.Queues {
		q := &p.Queues[i]
		if !q.Replicated() {
			continue
		}
		there[q.QueueID] = true
		r, member := q.On(self)
		switch {
		case !member && !lost[q.QueueID]:
		case p.unhealthy(q):
		case member && (r.Lost || !p.rules.has(RuleReplicas) && !r.Available()):
			gone = append(gone, q)
		case !member && p.postponed(q, self):
		case !member:
			p.try(p.addReplica(q, self))
		case !r.Available():
			p.wait(RuleRemembered.ofQueue(ReplicaCaughtUp, self, q.QueueID))
		}
	}
	p.replaceLost(self, gone)
	p.clearRestored(self, there)
}

// postponed reports whether a replica can't be restored yet, because other nodes of its queue lack theirs. It
// stays remembered, and the restore of the others must not wait for it.
func (p *planner) postponed(q *Queue, self NodeName) bool {
	if q.countVoters(noNode).complete() || len(p.Unmet(p.addReplica(q, self))) == 0 {
		return false
	}
	p.notice(Refusal{Kind: ReplicaPostponed, Rule: RuleRemembered, Nodes: []NodeName{self},
		Queues: []QueueID{q.QueueID}})
	return true
}

// replaceLost removes the replicas of which a node has lost the data, once it is remembered that the node had
// them.
func (p *planner) replaceLost(node NodeName, gone []*Queue) {
	remembered := p.Remembered(node)
	if all := union(remembered, queueIDs(gone)); len(all) > len(remembered) && p.rules.has(RuleRemembered) {
		p.Actions = nil
		p.try(p.remember(node, all))
		return
	}
	for _, q := range gone {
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

// clearRestored drops from memory what the node has back, when all that can be restored is. What is in queues
// that are not healthy stays.
func (p *planner) clearRestored(self NodeName, there map[QueueID]bool) {
	remembered := p.Remembered(self)
	if len(remembered) == 0 || p.rules.has(RuleRemembered) && p.busy() {
		return
	}
	var remaining []QueueID
	for _, id := range remembered {
		back := p.Holds(Condition{Predicate: ReplicaCaughtUp, Node: self, Queue: id})
		if there[id] && p.rules.has(RuleRemembered) && !back {
			remaining = append(remaining, id)
		}
	}
	if len(remaining) < len(remembered) {
		p.try(p.remember(self, remaining))
	}
}

// unhealthy reports whether nothing can be done about a queue's replicas, and reports that. Nothing else
// waits for such a queue. An election does not count, because it ends soon.
func (p *planner) unhealthy(q *Queue) bool {
	switch {
	case q.Electing:
		p.wait(Condition{Predicate: QueueElected, Queue: q.QueueID})
	case p.HalfDeleted(q):
		p.notice(Refusal{Kind: HalfDeleted, Rule: RuleReplicas, Queues: []QueueID{q.QueueID}})
	case q.Leaderless():
		p.notice(Refusal{Kind: QueueMinority, Rule: RuleReplicas, Queues: []QueueID{q.QueueID}, Nodes: q.Offline()})
	default:
		return false
	}
	return true
}
