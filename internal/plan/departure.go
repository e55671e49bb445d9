package plan

import (
	"slices"

	"warren/topology"
)

// refuseDeparting refuses to let nodes leave if something stands in the way even after all nodes that can
// come back are back. It reports whether it did.
func (p *planner) refuseDeparting() bool {
	before := len(p.Refusals)
	leavers := p.Leavers()
	if len(leavers) == 0 {
		return false
	}
	p.refuseMinority(leavers)
	q := &planner{Evaluator: NewEvaluator(p.afterRecovery(true), p.Want), rules: p.rules}
	q.refuseUnsafeLeavers(q.Leavers())
	p.Refusals = append(p.Refusals, q.Refusals...)
	return len(p.Refusals) > before
}

// refuseMinority refuses to let nodes leave a cluster in which nothing can be changed. What leaves is not
// started before the rest is there.
func (p *planner) refuseMinority(leavers []Node) {
	// Of two members, one may have stopped to leave. At the beginning of a deployment it has not.
	oneOfTwo := p.Want.Scope == ScopeReconcile && slices.ContainsFunc(leavers, func(n Node) bool {
		return p.ClusterServes(n.Name)
	})
	if e := NewEvaluator(p.afterRecovery(false), p.Want); !oneOfTwo && !e.ClusterServes("") {
		p.refuse(Refusal{Kind: ClusterMinority, Rule: RuleMajority, Nodes: e.NotRunning()})
	}
}

// afterRecovery is the state as it will be once nodes have come back: the stack's nodes with data, nodes that
// may only be waiting for them, and leaving nodes on which only RabbitMQ is stopped.
func (p *planner) afterRecovery(leavers bool) State {
	s := p.State
	back := map[NodeName]bool{}
	s.Nodes = slices.Clone(s.Nodes)
	for i := range s.Nodes {
		n := &s.Nodes[i]
		if p.Want.Has(n.Name) && n.State != Serving && !n.Data.Is(false) ||
			n.State == Starting && !n.Data.Is(false) || leavers && n.State == AppStopped {
			n.State = Serving
			back[n.Name] = true
		}
	}
	s.Metadata.Group = s.Metadata.Group.withRecovered(back)
	s.Queues = slices.Clone(s.Queues)
	for i := range s.Queues {
		q := &s.Queues[i]
		q.Group = q.withRecovered(back)
	}
	return s
}

// refuseRejoining refuses to restore a node that has lost its data while it is still a voter in a queue
// without a majority. The queue's other nodes are not in the stack, so nothing would start them first.
func (p *planner) refuseRejoining() {
	e := NewEvaluator(p.afterRecovery(false), p.Want)
	for _, want := range p.Want.Nodes {
		n := p.Node(want.Name)
		if n.Running() || !n.Data.Is(false) {
			continue
		}
		var minority []QueueID
		for i := range e.Queues {
			if q := &e.Queues[i]; q.Replicated() && q.Has(n.Name) && q.Leaderless() && !p.HalfDeleted(q) {
				minority = append(minority, q.QueueID)
			}
		}
		others := slices.DeleteFunc(e.Offline(minority), func(other NodeName) bool { return other == n.Name })
		if len(minority) > 0 {
			p.refuse(Refusal{
				Kind: QueueMinorityRejoins, Rule: RuleMajority, Nodes: append([]NodeName{n.Name}, others...),
				Queues: minority, Survivors: p.survivors(minority),
			})
		}
	}
}

// survivors are, for each queue, a running node whose replica can go on alone; empty if there is none.
// RabbitMQ can do that with quorum queues since 3.12 (rabbitmq-server, pull request 8322).
func (p *planner) survivors(queues []QueueID) []NodeName {
	nodes := make([]NodeName, len(queues))
	for i, id := range queues {
		q, _ := p.Queue(id)
		for _, r := range q.Replicas {
			series, _ := p.SeriesOf(p.Node(r.Node))
			if q.Type == Quorum && r.Online.Is(true) && series.Compare(topology.Series{Major: 3, Minor: 12}) >= 0 {
				nodes[i] = r.Node
				break
			}
		}
	}
	return nodes
}

// refuseUnsafeLeavers refuses the departure of nodes that can't leave without a loss. It is asked before
// anything is touched, and again at every look until the cluster has forgotten the nodes.
func (p *planner) refuseUnsafeLeavers(leavers []Node) {
	if p.Metadata.Store == Mnesia && len(p.Want.Nodes) == 1 {
		p.refuse(Refusal{Kind: LastOfMnesia, Rule: RuleMajority, Nodes: []NodeName{p.Want.Nodes[0].Name}})
	}
	for _, leaver := range leavers {
		var minority, half []QueueID
		for i := range p.Queues {
			q := &p.Queues[i]
			switch {
			case !q.Replicated() || !q.Has(leaver.Name):
			case p.HalfDeleted(q):
				half = append(half, q.QueueID)
			case q.Leaderless():
				minority = append(minority, q.QueueID)
			}
		}
		p.refuseQueues(HalfDeletedLeaves, RuleReplicas, leaver.Name, half)
		p.refuseQueues(QueueMinorityLeaves, RuleMajority, leaver.Name, minority, p.Offline(minority)...)
		kind := DurableQueues
		if leaver.State == Down {
			kind = DurableQueuesDown
		}
		p.refuseQueues(kind, RuleDurable, leaver.Name, p.DurableOn(leaver.Name))
	}
}

func (p *planner) refuseQueues(
	kind RefusalKind, rule Rule, node NodeName, queues []QueueID, others ...NodeName,
) {
	if len(queues) > 0 {
		p.refuse(Refusal{Kind: kind, Rule: rule, Nodes: append([]NodeName{node}, others...), Queues: queues})
	}
}
