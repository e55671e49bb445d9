package plan

import (
	"slices"
)

// stop decides about a node that was told to stop. It waits until the cluster can do without the node, hands
// over its leaders, and puts it into maintenance mode, so that the others see that it goes. Then it looks
// again: if two nodes do this at the same time, one goes back into service and lets the other go first.
func (p *planner) stop() {
	self := p.Self()
	at := Action{Verb: StopNode, Node: self.Name}
	switch {
	case p.Want.Destroy:
		p.do(at)
	case p.Want.CameUp && (self.State == StateUnknown || self.State == Starting):
		// It may serve. Or it is drained, which it says only after a while before 3.11.
		if p.Want.OutOfTime {
			p.stopAnyway(at)
		} else {
			p.wait(about(Runs, self.Name))
		}
	case !self.Running():
		at.Needs = []Condition{about(NotRunning, self.Name)}
		p.do(at)
	case self.State == Serving:
		p.stopServing(self, at)
	case p.Want.OutOfTime || len(p.Unmet(p.stopNode(self.Name))) == 0:
		p.do(p.unlessOutOfTime(p.stopNode(self.Name)))
	case p.yields(self):
		p.do(Action{Verb: ReviveNode, Node: self.Name, Needs: []Condition{about(Drained, self.Name)}})
		p.try(p.stopNode(self.Name))
	default:
		p.try(p.stopNode(self.Name))
	}
}

// stopAnyway drains a node, if that works, and stops it.
func (p *planner) stopAnyway(at Action) {
	p.do(Action{Verb: DrainNode, Node: at.Node, BestEffort: true})
	p.do(at)
}

func (p *planner) stopServing(self Node, at Action) {
	drain := p.drainToStop(self.Name)
	if p.Want.OutOfTime {
		p.stopAnyway(at)
		return
	}
	if unmet := p.Unmet(drain); len(unmet) > 0 {
		p.wait(unmet...)
		return
	}
	for i := range p.Queues {
		q := &p.Queues[i]
		if to := p.leadershipTarget(q, self.Name); q.Leader == self.Name && to != "" {
			p.do(p.transfer(q, self.Name, to))
		}
	}
	p.do(drain)
	p.do(p.stopNode(self.Name))
}

// unlessOutOfTime drops the conditions of an action that can't wait.
func (p *planner) unlessOutOfTime(a Action) Action {
	if p.Want.OutOfTime {
		a.Needs = nil
	}
	return a
}

// yields reports whether a drained node goes back into service. It does if another drained node has priority,
// or if the cluster needs it for another reason. The first of several drained nodes stays drained, and waits
// until the others have yielded.
func (p *planner) yields(self Node) bool {
	alone := p.State
	alone.Nodes = slices.Clone(alone.Nodes)
	for i := range alone.Nodes {
		n := &alone.Nodes[i]
		if n.State == Maintenance && n.Name != self.Name {
			if n.Name < self.Name {
				return true
			}
			n.State = Serving
		}
	}
	return len(NewEvaluator(alone, p.Want).Unmet(p.stopNode(self.Name))) > 0
}

// leadershipTarget is the node to which a queue's leadership goes: one with a replica that could lead at
// once.
func (p *planner) leadershipTarget(q *Queue, from NodeName) NodeName {
	if q.Type != Quorum || p.Want.DrainOnly {
		return ""
	}
	for _, r := range q.Replicas {
		if r.Node != from && r.Available() && p.Node(r.Node).State == Serving {
			return r.Node
		}
	}
	return ""
}
