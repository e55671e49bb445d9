package plan

import (
	"slices"
)

// start decides about a node whose container has started and in which RabbitMQ is about to.
func (p *planner) start() {
	self := p.Self()
	if p.refuseUnsupportedData(self) {
		return
	}
	data, known := self.Data.Get()
	switch {
	case !known:
		p.wait(about(DataKnown, self.Name))
	case data:
		p.startWithData(self)
	case p.ClusterID != "":
		p.joinEmpty(self)
	case p.mayFound(self.Name):
		p.try(p.foundCluster(self.Name))
	default:
		p.wait(about(ClusterServes, ""))
	}
}

// startWithData starts a node with its data. The exception is data of a former member of the running cluster,
// with which the node could not start. Data of any other cluster may be the only copy of something, so the
// node starts with them, and its join job decides what happens next.
//
// If the other members see a node of this name run, it waits. They may not have noticed yet that this one has
// stopped. Or this one is on a host that was replaced while it was off. Two nodes of one name would vote with
// different data.
func (p *planner) startWithData(self Node) {
	aside := p.setDataAside(self.Name)
	switch unmet := p.Unmet(aside); {
	case self.Member.Is(true) && self.State == StateUnknown:
		p.wait(about(PeersSeeStopped, self.Name))
	case p.ClusterID == "" || !self.Member.Is(false):
		p.do(Action{Verb: StartNode, Node: self.Name})
	case slices.ContainsFunc(unmet, func(c Condition) bool { return c.Predicate == DataOfCluster }):
		p.do(Action{Verb: StartNode, Node: self.Name})
	default:
		p.try(aside)
	}
}

// joinEmpty starts a node without data as a new member. A member with its name has lost its data and is
// forgotten before: an empty replica must not vote for what it has forgotten.
func (p *planner) joinEmpty(self Node) {
	lost := p.ReplicasOn(self.Name)
	remembered := p.Remembered(self.Name)
	if all := union(remembered, lost); len(all) > len(remembered) && p.rules.has(RuleRemembered) {
		p.try(p.remember(self.Name, all))
		return
	}
	if self.Member.Is(true) {
		p.try(p.forgetLost(self.Name))
		return
	}
	// Forgetting a node takes its replicas along, except those of queues that had no leader at that moment.
	for _, id := range lost {
		if q, _ := p.Queue(id); !p.HalfDeleted(&q) {
			p.try(p.removeLost(&q, self.Name))
		}
	}
	if !p.busy() {
		p.try(p.joinAsNew(self.Name))
	}
}
