package plan

import (
	"slices"

	"warren/topology"
)

// deployment decides what happens to the stack's containers and volumes, and in which order. A refusal
// refuses all of it.
func (p *planner) deployment() {
	p.refuseForeign()
	if p.Want.Destroy {
		p.destroy()
	} else {
		p.refuseCookie()
		p.refuseDistribution()
		p.refuseUpgrade()
		p.refuseFounding()
		p.refuseTypes()
		p.refuseDepartures()
		p.refuseStrays()
		p.refuseRejoining()
		p.refuseChangesWhileUnreachable()
		p.refuseMoves()
		p.refuseDuplicateNodes()
		p.roll()
	}
	if len(p.Refusals) > 0 && p.rules.has(RuleRefusal) {
		p.Actions = nil
	}
}

// destroy deletes all nodes. In the model, an interrupted destroy leaves what the next deployment must cope
// with.
func (p *planner) destroy() {
	for _, n := range p.Nodes {
		p.do(p.deleteNode(n.Name))
	}
}

// roll is the order of the changes:
//
//  1. what is down and has data, or is in another cluster, together, because such nodes may need one another
//     to start;
//  2. what is down and has lost its data, one after the other;
//  3. what is drained, unreachable or may run, one after the other: it may still hold up a majority;
//  4. what is up, one after the other: nothing is done to it while another member is missing;
//  5. what is new, one after the other;
//  6. the reconcile job, and then the nodes that have left.
//
// A stack in which no node serves or is known to have data is changed together: its nodes found a cluster,
// unless a new seed would do that without asking a node that may have data.
func (p *planner) roll() {
	var all, missing, emptied, drained, up, added []NodeName
	for _, want := range p.Want.Nodes {
		n := p.Node(want.Name)
		all = append(all, n.Name)
		switch {
		case n.inService() && p.MayBeMember(n):
			up = append(up, n.Name)
		case (n.Running() || n.State == StateUnknown && n.Member.Is(true)) && p.MayBeMember(n):
			drained = append(drained, n.Name)
		case n.IsNew():
			added = append(added, n.Name)
		case n.Data.Is(false):
			emptied = append(emptied, n.Name)
		default:
			missing = append(missing, n.Name)
		}
	}
	p.do(Action{Verb: CancelReconcile})
	switch {
	case len(up)+len(drained) == 0 && !p.AnyData():
		together := p.changeNodes(all...)
		together.MayFound = Known(!p.mayFoundTwice())
		p.do(together)
	case !p.rules.has(RuleOneAtATime):
		p.changeEach(all)
	default:
		if len(missing) > 0 {
			p.do(p.changeNodes(missing...))
		}
		p.changeEach(emptied)
		p.changeEach(drained)
		p.changeEach(up)
		p.changeEach(added)
	}
	p.do(Action{Verb: ReconcileCluster})
	for _, n := range p.Nodes {
		// A container that never came up would still join.
		if !p.Want.Has(n.Name) && (!n.IsNew() || n.Container.Is(true)) {
			p.do(p.deleteNode(n.Name))
		}
	}
}

// mayFoundTwice reports whether a new seed could found a second cluster although there are data. A seed asks
// only the other seeds before it founds one. But a node that is no seed now may have been one when it was
// created, and may have founded a cluster then.
func (p *planner) mayFoundTwice() bool {
	newSeed, unasked := false, false
	for _, want := range p.Want.Nodes {
		n := p.Node(want.Name)
		newSeed = newSeed || want.Seed && !n.Data.Is(true) && n.Container.Is(false)
		unasked = unasked || !want.Seed && !n.Data.Is(false) && (n.Container.Is(true) || !n.Deployed.Is(false))
	}
	return newSeed && unasked
}

func (p *planner) changeEach(nodes []NodeName) {
	for _, n := range nodes {
		p.do(p.changeNodes(n))
	}
}

// refuseForeign refuses to touch what another state made: a second clone, a lost state, a renamed stack.
func (p *planner) refuseForeign() {
	owners := map[string][]NodeName{}
	var order []string
	for _, n := range p.Nodes {
		owner, known := n.Owner.Get()
		if !known || owner == "" || p.Want.Owner == "" || owner == p.Want.Owner {
			continue
		}
		if owners[owner] == nil {
			order = append(order, owner)
		}
		owners[owner] = append(owners[owner], n.Name)
	}
	for _, owner := range order {
		p.refuse(Refusal{Kind: ForeignStack, Rule: RuleOwner, Nodes: owners[owner], From: owner, To: p.Want.Owner})
	}
}

// refuseDuplicateNodes refuses to create nodes that serve already, on hosts that the stack does not have any
// more.
func (p *planner) refuseDuplicateNodes() {
	var nodes []NodeName
	for _, want := range p.Want.Nodes {
		if n := p.Node(want.Name); n.State == Serving && n.Member.Is(true) && n.Container.Is(false) &&
			!slices.Contains(p.Want.Moves, n.Name) { // one that moves leaves a host that answers
			nodes = append(nodes, n.Name)
		}
	}
	if len(nodes) > 0 {
		p.refuse(Refusal{Kind: RunsElsewhere, Rule: RuleOnlyCopy, Nodes: nodes})
	}
}

// refuseCookie refuses another Erlang cookie while there are containers with the old one: nodes with
// different cookies do not talk to each other, so that it can't roll.
func (p *planner) refuseCookie() {
	var nodes []NodeName
	for _, n := range p.Nodes {
		if cookie, known := n.Cookie.Get(); known && p.Want.Cookie != "" && cookie != p.Want.Cookie &&
			!n.Container.Is(false) {
			nodes = append(nodes, n.Name)
		}
	}
	if len(nodes) > 0 {
		p.refuse(Refusal{Kind: CookieChange, Rule: RuleOwner, Nodes: nodes})
	}
}

// refuseDistribution refuses that nodes talk to each other in another way while one of several runs: a node
// that uses TLS and one that does not can't talk, so that it can't roll.
func (p *planner) refuseDistribution() {
	var nodes []NodeName
	for _, n := range p.Nodes {
		how, known := n.Distribution.Get()
		if known && p.Want.Distribution != "" && how != p.Want.Distribution && n.Running() {
			nodes = append(nodes, n.Name)
		}
	}
	if len(nodes) > 0 && max(len(p.Nodes), len(p.Want.Nodes)) > 1 {
		p.refuse(Refusal{Kind: DistributionChange, Rule: RuleOwner, Nodes: nodes,
			To: p.Want.Distribution})
	}
}

// refuseUpgrade refuses a series that can't take over the data of a node, and one that wants feature flags
// that are not enabled yet.
func (p *planner) refuseUpgrade() {
	nodes := map[topology.Series][]NodeName{}
	var order []topology.Series
	for _, n := range p.Nodes {
		series, known := p.SeriesOf(n)
		if !known || series == p.Want.Series {
			continue
		}
		if nodes[series] == nil {
			order = append(order, series)
		}
		nodes[series] = append(nodes[series], n.Name)
	}
	slices.SortFunc(order, topology.Series.Compare)
	for _, from := range order {
		if !from.SupportsUpgradeTo(p.Want.Series) {
			p.refuseSeries(from, nodes[from])
		}
	}
	if disabled := p.DisabledFlags(); len(order) > 0 && len(disabled) > 0 && p.OneSeries() {
		p.refuse(Refusal{Kind: FlagsDisabled, Rule: RuleOwner, Nodes: nodes[order[0]], From: order[0].String(),
			To: p.Want.Series.String()})
	}
}

func (p *planner) refuseSeries(from topology.Series, nodes []NodeName) bool {
	kind := UpgradeSkips
	if from.Compare(p.Want.Series) > 0 {
		kind = Downgrade
	}
	return p.refuse(Refusal{Kind: kind, Rule: RuleOwner, Nodes: nodes, From: from.String(),
		To: p.Want.Series.String()})
}

// refuseUnsupportedData refuses to start a node on data that the series can't take over.
func (p *planner) refuseUnsupportedData(self Node) bool {
	if p.SeriesFits(self) {
		return false
	}
	from, _ := p.SeriesOf(self)
	return p.refuseSeries(from, []NodeName{self.Name})
}

// refuseFounding refuses to go on if most data of the last deployment are gone and the nodes that still have
// some don't run. Nodes that lost their data would wait for the others forever, and must not found a cluster
// without them. It also refuses to replace all nodes that have data.
func (p *planner) refuseFounding() {
	var data []NodeName
	unread, emptied, kept := 0, 0, false
	for _, n := range p.Nodes {
		// Where no member is known, whatever may have data counts.
		if p.Want.Has(n.Name) && (n.Member.Is(true) || len(p.Members) == 0 && !n.Data.Is(false)) {
			kept = true
		}
		switch {
		case n.Running() || n.Data.Is(true) || n.Container.Is(true) && !n.Data.Is(false):
			// A node that has run and can't be asked may have data.
			data = append(data, n.Name)
		case !n.Data.Is(false):
			unread++ // a volume without a container
		case n.Container.Is(true) && n.HadData.Is(false): // it has not come up yet
		case n.Deployed.Is(true) || !n.Deployed.Is(false) && !n.Container.Is(true):
			// Where nobody knows whether a node was deployed, one that has a container and no data is one that has
			// not come up yet, and one that has neither may have been removed.
			emptied++
		}
	}
	switch {
	case len(data) == 0:
	case !kept:
		p.refuse(Refusal{Kind: NothingKept, Rule: RuleOnlyCopy, Nodes: data})
	case !p.ClusterServes("") && emptied >= len(data)+unread:
		p.refuse(Refusal{Kind: FoundingOverData, Rule: RuleOnlyCopy, Nodes: data})
	}
}

// refuseTypes refuses to change the type of a node that is a member: RabbitMQ would reset the node, which
// deletes its queues, and its replicas although they vote. With Khepri, RAM nodes can't join.
func (p *planner) refuseTypes() {
	var differ, ram []NodeName
	for _, want := range p.Want.Nodes {
		if want.Type == topology.RAM {
			ram = append(ram, want.Name)
		}
		n := p.Node(want.Name)
		is, known := n.Type.Get()
		if known && is != want.Type && n.Member.Is(true) && !n.Data.Is(false) {
			differ = append(differ, n.Name)
		}
	}
	if p.Metadata.Store == Mnesia && len(differ) > 0 {
		p.refuse(Refusal{Kind: TypeChange, Rule: RuleOnlyCopy, Nodes: differ})
	}
	if p.Metadata.Store == Khepri && len(ram) > 0 {
		p.refuse(Refusal{Kind: RAMWithKhepri, Rule: RuleOnlyCopy, Nodes: ram})
	}
}

// refuseDepartures refuses a scale-in that would lose something. The stack's nodes that are down are taken
// for running: they are started before another one leaves.
func (p *planner) refuseDepartures() {
	if p.refuseUnknownMembers() || len(p.Members) == 0 {
		return
	}
	if len(p.Leavers()) > 0 && p.waitUnlessListed() {
		return
	}
	p.refuseDeparting()
}

// refuseStrays refuses to delete nodes that run in another cluster, with what they have there.
func (p *planner) refuseStrays() {
	for _, n := range p.Nodes {
		if p.Want.Has(n.Name) || !n.Running() || !p.InOtherCluster(n) {
			continue
		}
		if kind := p.resetRefusal(n); kind != "" {
			p.refuse(Refusal{Kind: kind, Rule: RuleOnlyCopy, Nodes: []NodeName{n.Name}})
		}
	}
}

// refuseUnknownMembers refuses to remove nodes of which no cluster reports whether they are members, because
// nobody can say what only these nodes have. A node without data counts too if it has a container: it may
// found a cluster at any moment. It reports whether it refused.
func (p *planner) refuseUnknownMembers() bool {
	var nodes []NodeName
	for _, n := range p.Nodes {
		_, known := n.Member.Get()
		if p.Want.Has(n.Name) || known && len(p.Members) > 0 {
			continue
		}
		if !n.Data.Is(false) || !n.Container.Is(false) {
			nodes = append(nodes, n.Name)
		}
	}
	return len(nodes) > 0 && p.refuse(Refusal{Kind: NobodyToAsk, Rule: RuleOnlyCopy, Nodes: nodes})
}

// refuseChangesWhileUnreachable refuses to change nodes that the cluster can't do without while hosts are
// unreachable. First those hosts must come back, or be replaced.
func (p *planner) refuseChangesWhileUnreachable() {
	if len(p.Want.Unreachable) == 0 {
		return
	}
	var needed []NodeName
	for _, name := range p.Want.Changes {
		for _, c := range p.needs(RuleMajority.of(DownOrKeepsMajority, name)) {
			if !p.Holds(c) {
				needed = append(needed, name)
			}
		}
	}
	if len(needed) > 0 {
		p.refuse(Refusal{Kind: ChangeWhileUnreachable, Rule: RuleMajority, Nodes: needed})
	}
}

// refuseMoves refuses to move a node to another host if the node alone has a durable queue. Replicated queues
// are copied again from their other replicas.
func (p *planner) refuseMoves() {
	if len(p.Want.Moves) > 0 && len(p.Members) > 0 && p.waitUnlessListed() {
		return
	}
	for _, name := range p.Want.Moves {
		p.refuseQueues(DurableQueuesStay, RuleDurable, name, p.DurableOn(name))
	}
}
