package plan

import (
	"slices"
)

// stop decides how to stop a node. It waits until the cluster can do without the node, transfers the node's
// leaders, and drains the node, which puts it into maintenance mode so that the other nodes can see that it
// is stopping. It then checks again that the cluster can do without the node. If two nodes drain at the
// same time, one of them goes back into service and lets the other stop first.
//
// Once Desired.DeadlinePassed is true, the Docker engine is about to kill the node, so stop no longer
// waits.
func (p *planner) stop() {
	self := p.Self()
	stopAction := Action{Verb: StopNode, Node: self.Name}
	switch {
	case p.Desired.Destroy:
		p.add(stopAction)
	// The node has booted but its state is unclear. It may be serving, or it may be drained. Before RabbitMQ
	// 3.11, it takes a while to detect that a node is drained.
	case p.Desired.HasBooted && (self.State == StateUnknown || self.State == Starting):
		if p.Desired.DeadlinePassed {
			p.stopWithoutWaiting(stopAction)
		} else {
			p.wait(requires(IsRunning, self.Name))
		}
	case !self.Running():
		stopAction.Preconditions = []Condition{requires(NotRunning, self.Name)}
		p.add(stopAction)
	case self.State == Serving:
		p.stopServing(self, stopAction)
	// In this and the following cases, the node is already drained.
	case p.Desired.DeadlinePassed || len(p.Unmet(p.stopNode(self.Name))) == 0:
		p.add(p.uncheckedAfterDeadline(p.stopNode(self.Name)))
	case p.mustYield(self):
		p.try(p.undoDrain(self.Name))
		p.try(p.stopNode(self.Name))
	default:
		p.try(p.stopNode(self.Name))
	}
}

// stopWithoutWaiting tries to drain a node, and stops it whether or not the drain succeeds.
func (p *planner) stopWithoutWaiting(stopAction Action) {
	p.add(Action{Verb: DrainNode, Node: stopAction.Node, BestEffort: true})
	p.add(stopAction)
}

// stopServing plans the stop of a node that is still serving. Once the cluster can do without the node, it
// transfers the node's leaders, drains it and stops it.
func (p *planner) stopServing(self Node, stopAction Action) {
	drain := p.drainToStop(self.Name)
	if p.Desired.DeadlinePassed {
		p.stopWithoutWaiting(stopAction)
		return
	}
	if unmet := p.Unmet(drain); len(unmet) > 0 {
		p.wait(unmet...)
		return
	}
	if !p.Desired.DrainOnly {
		p.transferLeadersFrom(self.Name)
	}
	p.add(drain)
	p.add(p.stopNode(self.Name))
}

// uncheckedAfterDeadline removes the preconditions of an action if the stop deadline has passed.
func (p *planner) uncheckedAfterDeadline(a Action) Action {
	if p.Desired.DeadlinePassed {
		a.Preconditions = nil
	}
	return a
}

// mustYield reports whether a drained node has to go back into service. If several nodes are drained, the
// one whose name sorts first stays drained and waits for the others to yield. That node, too, must yield if
// it could not stop safely even with all the others back in service.
func (p *planner) mustYield(self Node) bool {
	othersRevived := p.State
	othersRevived.Nodes = slices.Clone(othersRevived.Nodes)
	for i := range othersRevived.Nodes {
		n := &othersRevived.Nodes[i]
		if n.State == Maintenance && n.Name != self.Name {
			if n.Name < self.Name {
				return true
			}
			n.State = Serving
		}
	}
	return len(NewEvaluator(othersRevived, p.Desired).Unmet(p.stopNode(self.Name))) > 0
}

// transferLeadersFrom plans the leadership transfers of all quorum queues that a node leads. It spreads the
// leaders over the other nodes, so that no single node has to take over the whole load.
func (p *planner) transferLeadersFrom(node NodeName) {
	leaderCounts := p.Leaders()
	for i := range p.Queues {
		q := &p.Queues[i]
		if q.Type != Quorum || q.Leader != node {
			continue
		}
		if to := p.leadershipTarget(q, leaderCounts); to != "" {
			p.add(p.transfer(q, node, to))
			leaderCounts[to]++
		}
	}
}

// leadershipTarget returns the node to transfer a queue's leadership to, or an empty name if there is none.
// Of the nodes whose replica can take over immediately, it chooses the node with the fewest leaders.
func (p *planner) leadershipTarget(q *Queue, leaderCounts map[NodeName]int) NodeName {
	var target NodeName
	for _, r := range q.Replicas {
		if r.Node == q.Leader || !r.Available() || p.Node(r.Node).State != Serving {
			continue
		}
		// A node that the same scale-in removes would have to transfer the leadership again.
		if p.Desired.Scope == ScopeReconcile && !p.Desired.Contains(r.Node) {
			continue
		}
		if target == "" || leaderCounts[r.Node] < leaderCounts[target] {
			target = r.Node
		}
	}
	return target
}
