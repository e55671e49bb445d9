package plan

import (
	"slices"

	"warren/topology"
)

// refuseDeparting refuses to remove the leaving nodes if that would be unsafe even after every node that
// can recover has recovered. It reports whether it added a refusal.
func (p *planner) refuseDeparting() bool {
	before := len(p.Refusals)
	leaving := p.Leavers()
	if len(leaving) == 0 {
		return false
	}
	p.refuseMinority(leaving)
	recovered := &planner{Evaluator: NewEvaluator(p.afterRecovery(true), p.Want), rules: p.rules}
	recovered.refuseUnsafeRemovals(recovered.Leavers())
	p.Refusals = append(p.Refusals, recovered.Refusals...)
	return len(p.Refusals) > before
}

// refuseMinority refuses to remove nodes from a cluster that has no majority, because its membership cannot
// be changed. Leaving nodes are only started after the remaining nodes are up, so they do not count towards
// that majority.
func (p *planner) refuseMinority(leaving []Node) {
	// In a cluster of two, the reconcile job may have stopped one member in order to remove it. That cannot be
	// the case at the start of a deployment.
	peerCanRemove := p.Want.Scope == ScopeReconcile && slices.ContainsFunc(leaving, func(n Node) bool {
		return p.ClusterServes(n.Name)
	})
	if e := NewEvaluator(p.afterRecovery(false), p.Want); !peerCanRemove && !e.ClusterServes("") {
		p.refuse(Refusal{Kind: ClusterMinority, Rule: RuleMajority, Nodes: e.NotRunning()})
	}
}

// afterRecovery returns the state expected once the recoverable nodes are back. These are the stack's nodes
// that may have data, and booting nodes that may only be waiting for them. If includeLeaving is true,
// leaving nodes on which only RabbitMQ is stopped count as well.
func (p *planner) afterRecovery(includeLeaving bool) State {
	s := p.State
	recovered := map[NodeName]bool{}
	s.Nodes = slices.Clone(s.Nodes)
	for i := range s.Nodes {
		n := &s.Nodes[i]
		mayHaveData := !n.Data.Is(false)
		willBeStarted := p.Want.Has(n.Name) && n.State != Serving && mayHaveData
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

// refuseRejoining refuses to restore a node that has lost its data while it is still a voter in a queue
// without a majority. The queue's other nodes are not part of the stack, so the deployment would not start
// them first.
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

// survivors returns, for each queue, a running node whose replica can continue as the only member, or an
// empty name if there is none. RabbitMQ supports this for quorum queues since 3.12 (rabbitmq-server, pull
// request 8322).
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

// refuseUnsafeRemovals refuses to remove nodes whose removal would lose data. It is checked before anything
// is changed, and again after every observation until the nodes have been removed from the cluster.
func (p *planner) refuseUnsafeRemovals(leaving []Node) {
	if p.Metadata.Store == Mnesia && len(p.Want.Nodes) == 1 {
		p.refuse(Refusal{Kind: LastOfMnesia, Rule: RuleMajority, Nodes: []NodeName{p.Want.Nodes[0].Name}})
	}
	for _, node := range leaving {
		var minority, halfDeleted []QueueID
		for i := range p.Queues {
			q := &p.Queues[i]
			switch {
			case !q.Replicated() || !q.Has(node.Name):
			case p.HalfDeleted(q):
				halfDeleted = append(halfDeleted, q.QueueID)
			case q.Leaderless():
				minority = append(minority, q.QueueID)
			}
		}
		p.refuseQueues(HalfDeletedLeaves, RuleReplicas, node.Name, halfDeleted)
		p.refuseQueues(QueueMinorityLeaves, RuleMajority, node.Name, minority, p.Offline(minority)...)
		kind := DurableQueues
		if node.State == Down {
			kind = DurableQueuesDown
		}
		p.refuseQueues(kind, RuleDurable, node.Name, p.DurableOn(node.Name))
	}
}

func (p *planner) refuseQueues(
	kind RefusalKind, rule Rule, node NodeName, queues []QueueID, others ...NodeName,
) {
	if len(queues) > 0 {
		p.refuse(Refusal{Kind: kind, Rule: rule, Nodes: append([]NodeName{node}, others...), Queues: queues})
	}
}
