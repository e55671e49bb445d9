package plan

import (
	"slices"
)

// start decides how RabbitMQ starts in a container that has just started.
func (p *planner) start() {
	self := p.Self()
	if p.refuseUnsupportedData(self) {
		return
	}
	hasData, known := self.HasData.Get()
	switch {
	case !known:
		p.wait(requires(DataKnown, self.Name))
	case hasData:
		p.startWithData(self)
	// The node has no data, and a cluster is running.
	case p.ClusterID != "":
		p.joinEmpty(self)
	case p.mayBootstrap(self.Name):
		p.try(p.bootstrapCluster(self.Name))
	default:
		p.wait(requires(ClusterHasMajority, ""))
	}
}

// startWithData decides how to start a node that has data. Normally, the node starts on that data. If the
// node has been removed from the running cluster, it could not start on its data, so the data is set aside.
// Data from any other cluster may be the only copy, so the node starts on it and its join job decides what
// happens next.
//
// The node waits while the other members report a running node with its name. Either they have not noticed
// yet that this node has stopped, or this node's host was replaced while the host was switched off, and a
// new node has taken over the name. In the second case, two nodes with the same name would vote with
// different data.
func (p *planner) startWithData(self Node) {
	setAside := p.setDataAside(self.Name)
	switch unmet := p.Unmet(setAside); {
	case self.Member.Is(true) && self.State == StateUnknown:
		p.wait(requires(PeersSeeStopped, self.Name))
	// No cluster is running, or the node is not known to have been removed from it.
	case p.ClusterID == "" || !self.Member.Is(false):
		p.add(Action{Verb: StartNode, Node: self.Name})
	// The node is not a member, and its data is not known to come from the running cluster.
	case slices.ContainsFunc(unmet, func(c Condition) bool { return c.Predicate == DataFromThisCluster }):
		p.add(Action{Verb: StartNode, Node: self.Name})
	default:
		p.try(setAside)
	}
}

// joinEmpty starts a node without data as a new member. If the cluster still has a member with the same
// name, that member has lost its data and is removed first. An empty replica must not vote as if it still
// had its log.
func (p *planner) joinEmpty(self Node) {
	// The node has no data, so every replica that the cluster still lists on it is lost. Record these replicas
	// in the cluster before the node is removed, so that they can be recreated afterwards.
	lost := p.ReplicasOn(self.Name)
	recorded := p.LostReplicasOf(self.Name)
	if all := union(recorded, lost); len(all) > len(recorded) && p.rules.has(RuleRecordLost) {
		p.try(p.recordLost(self.Name, all))
		return
	}
	if self.Member.Is(true) {
		p.try(p.forgetLost(self.Name))
		return
	}
	// Removing a node also removes its replicas, except from queues that had no leader at that moment.
	for _, id := range lost {
		if q, _ := p.Queue(id); !p.HalfDeleted(&q) {
			p.try(p.removeLost(&q, self.Name))
		}
	}
	if !p.hasPendingWork() {
		p.try(p.joinAsNew(self.Name))
	}
}
