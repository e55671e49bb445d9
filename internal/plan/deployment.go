package plan

import (
	"cmp"
	"slices"

	"warren/topology"
)

// deployment decides which of the stack's containers and volumes are changed, and in which order. A single
// refusal cancels the whole deployment.
func (p *planner) deployment() {
	p.refuseForeignVolumes()
	if p.Desired.Destroy {
		p.destroy()
	} else {
		p.refuseCookieChange()
		p.refuseDistributionChange()
		p.refuseUpgrade()
		p.refuseBootstrap()
		p.refuseTypeChanges()
		p.refuseDepartures()
		p.refuseDeletingNodesInOtherClusters()
		p.refuseBlockedRejoins()
		p.refuseChangesWhileUnreachable()
		p.refuseDuplicateNodes()
		p.orderChanges()
	}
	// Every rule is enforced, except in the mutation tests.
	if len(p.Refusals) > 0 && p.rules.has(RuleRefusal) {
		p.Actions = nil
	}
}

// destroy deletes all nodes. Only the simulated cluster in test/model uses it, to test that the next
// deployment copes with an interrupted destroy.
func (p *planner) destroy() {
	for _, n := range p.Nodes {
		p.add(p.deleteNode(n.Name))
	}
}

// orderChanges adds the actions of a deployment in this order:
//
//  1. Nodes that are down and have data, are in another cluster, or are running without their queues. They
//     are changed together, because they may need each other to start.
//  2. Nodes that are down and have lost their data, one at a time.
//  3. Nodes that are drained, unreachable or possibly running. They are changed one at a time, because a
//     majority may still depend on them.
//  4. Nodes that are up, one at a time. None of them is changed while another member is missing. A node that
//     moves to another host comes first, because the new containers of the others know only its new address.
//     Nodes with stopped replicas or virtual hosts are next, because the cluster cannot spare the others.
//  5. New nodes, one at a time.
//  6. The reconcile job, followed by the deletion of the nodes that have left.
//
// If no node is serving or known to have data, all nodes are changed together and may form a new cluster.
// They may not form one if mayBootstrapTwice reports that this could lead to a second cluster.
func (p *planner) orderChanges() {
	var all, down, emptied, notInService, moved, damaged, up, added []NodeName
	for _, want := range p.Desired.Nodes {
		n := p.Node(want.Name)
		all = append(all, n.Name)
		switch {
		case n.QueuesStopped && !p.countsAsDown(n):
			notInService = append(notInService, n.Name)
		case n.QueuesStopped:
			down = append(down, n.Name)
		case n.inService() && p.MayBeMember(n) && slices.Contains(p.Desired.MovedNodes, n.Name):
			moved = append(moved, n.Name)
		case n.inService() && p.MayBeMember(n) && p.HasStoppedProcesses(n):
			damaged = append(damaged, n.Name)
		case n.inService() && p.MayBeMember(n):
			up = append(up, n.Name)
		case (n.Running() || n.State == StateUnknown && n.Member.Is(true)) && p.MayBeMember(n):
			notInService = append(notInService, n.Name)
		case n.IsNew():
			added = append(added, n.Name)
		case n.HasData.Is(false):
			emptied = append(emptied, n.Name)
		default:
			down = append(down, n.Name)
		}
	}
	up = append(damaged, up...)
	p.add(Action{Verb: CancelReconcile})
	switch {
	case len(moved)+len(up)+len(notInService) == 0 && !p.AnyNodeHasData():
		action := p.changeNodes(all...)
		action.MayBootstrap = Known(!p.mayBootstrapTwice())
		p.add(action)
	case !p.rules.has(RuleOneAtATime):
		p.changeEach(all)
	default:
		if len(down) > 0 {
			p.add(p.changeNodes(down...))
		}
		p.changeEach(emptied)
		p.changeEach(notInService)
		p.changeEach(moved)
		p.changeEach(up)
		p.changeEach(added)
	}
	p.add(Action{Verb: ReconcileCluster})
	for _, n := range p.Nodes {
		// A container that has never come up is deleted too, because it could still join the cluster.
		if !p.Desired.Contains(n.Name) && (!n.IsNew() || n.HasContainer.Is(true)) {
			p.add(p.deleteNode(n.Name))
		}
	}
}

// mayBootstrapTwice reports whether a new seed could form a second cluster even though the stack has data.
// A seed is a node that may form a new cluster, and before it does so, it looks for an existing cluster
// only on the other seeds. It would therefore miss a cluster that was formed by a node that is not a seed
// now, but was one when it was created.
func (p *planner) mayBootstrapTwice() bool {
	var hasNewSeed, nonSeedMayHaveData bool
	for _, want := range p.Desired.Nodes {
		n := p.Node(want.Name)
		hasNewSeed = hasNewSeed || want.Seed && !n.HasData.Is(true) && n.HasContainer.Is(false)
		nonSeedMayHaveData = nonSeedMayHaveData || !want.Seed && !n.HasData.Is(false) &&
			(n.HasContainer.Is(true) || !n.Deployed.Is(false))
	}
	return hasNewSeed && nonSeedMayHaveData
}

func (p *planner) changeEach(nodes []NodeName) {
	for _, n := range nodes {
		p.add(p.changeNodes(n))
	}
}

// refuseForeignVolumes refuses to change volumes that were created from a different Pulumi state, for
// example by a second clone, before the state was lost, or before the stack was renamed.
func (p *planner) refuseForeignVolumes() {
	nodesByOwner := map[string][]NodeName{}
	var order []string
	for _, n := range p.Nodes {
		owner, known := n.Owner.Get()
		if !known || owner == "" || p.Desired.Owner == "" || owner == p.Desired.Owner {
			continue
		}
		if nodesByOwner[owner] == nil {
			order = append(order, owner)
		}
		nodesByOwner[owner] = append(nodesByOwner[owner], n.Name)
	}
	for _, owner := range order {
		p.refuse(Refusal{Kind: ForeignStack, Rule: RuleOwner, Nodes: nodesByOwner[owner], From: owner,
			To: p.Desired.Owner})
	}
}

// refuseDuplicateNodes refuses to create nodes that are already serving on hosts that are no longer part of
// the stack.
func (p *planner) refuseDuplicateNodes() {
	var nodes []NodeName
	for _, want := range p.Desired.Nodes {
		if n := p.Node(want.Name); n.State == Serving && n.Member.Is(true) && n.HasContainer.Is(false) &&
			// A moved node is no duplicate, because its old host is still reachable.
			!slices.Contains(p.Desired.MovedNodes, n.Name) {
			nodes = append(nodes, n.Name)
		}
	}
	if len(nodes) > 0 {
		p.refuse(Refusal{Kind: RunsElsewhere, Rule: RuleOnlyCopy, Nodes: nodes})
	}
}

// refuseCookieChange refuses to change the Erlang cookie while containers with the old cookie exist. Nodes
// with different cookies cannot communicate, so a rolling restart cannot apply the change.
func (p *planner) refuseCookieChange() {
	var nodes []NodeName
	for _, n := range p.Nodes {
		if cookie, known := n.Cookie.Get(); known && p.Desired.Cookie != "" && cookie != p.Desired.Cookie &&
			!n.HasContainer.Is(false) {
			nodes = append(nodes, n.Name)
		}
	}
	if len(nodes) > 0 {
		p.refuse(Refusal{Kind: CookieChange, Rule: RuleOwner, Nodes: nodes})
	}
}

// refuseDistributionChange refuses to turn inter-node TLS on or off while any node of a multi-node stack is
// running. A node with TLS cannot communicate with a node without it, so a rolling restart cannot apply the
// change.
func (p *planner) refuseDistributionChange() {
	var nodes []NodeName
	for _, n := range p.Nodes {
		distribution, known := n.Distribution.Get()
		if known && p.Desired.Distribution != "" && distribution != p.Desired.Distribution && n.Running() {
			nodes = append(nodes, n.Name)
		}
	}
	if len(nodes) > 0 && max(len(p.Nodes), len(p.Desired.Nodes)) > 1 {
		p.refuse(Refusal{Kind: DistributionChange, Rule: RuleOwner, Nodes: nodes,
			To: p.Desired.Distribution})
	}
}

// refuseUpgrade refuses a release series that cannot use a node's existing data, or that requires feature
// flags that are not enabled yet.
func (p *planner) refuseUpgrade() {
	nodesBySeries := map[topology.Series][]NodeName{}
	var otherSeries []topology.Series
	for _, n := range p.Nodes {
		series, known := p.SeriesOf(n)
		if !known || series == p.Desired.Series {
			continue
		}
		if nodesBySeries[series] == nil {
			otherSeries = append(otherSeries, series)
		}
		nodesBySeries[series] = append(nodesBySeries[series], n.Name)
	}
	slices.SortFunc(otherSeries, topology.Series.Compare)
	for _, from := range otherSeries {
		if !from.SupportsUpgradeTo(p.Desired.Series) {
			p.refuseSeries(from, nodesBySeries[from])
		}
	}
	if disabled := p.DisabledFlags(); len(otherSeries) > 0 && len(disabled) > 0 && p.AllOnSameSeries() {
		p.refuse(Refusal{Kind: FlagsDisabled, Rule: RuleOwner, Nodes: nodesBySeries[otherSeries[0]],
			From: otherSeries[0].String(),
			To:   p.Desired.Series.String()})
	}
}

// refuseSeries refuses to run the desired release series on nodes whose data was written by another series,
// which is passed as from. It reports whether it added a refusal.
func (p *planner) refuseSeries(from topology.Series, nodes []NodeName) bool {
	kind := UpgradeSkipsSeries
	if from.Compare(p.Desired.Series) > 0 {
		kind = Downgrade
	}
	return p.refuse(Refusal{Kind: kind, Rule: RuleOwner, Nodes: nodes, From: from.String(),
		To: p.Desired.Series.String()})
}

// refuseUnsupportedData refuses to start a node on data that the desired series cannot use. It reports
// whether it added a refusal.
func (p *planner) refuseUnsupportedData(self Node) bool {
	if p.SeriesCompatible(self) {
		return false
	}
	from, _ := p.SeriesOf(self)
	return p.refuseSeries(from, []NodeName{self.Name})
}

// refuseBootstrap refuses the deployment if the cluster has no running majority, and at least as many nodes
// have lost their data as may still have it. The empty nodes would wait forever for the nodes with data,
// and must not form a new cluster without them. It also refuses to replace all the nodes that have data.
func (p *planner) refuseBootstrap() {
	var withData []NodeName
	var unreadable, emptied int
	keepsMember := false
	for _, n := range p.Nodes {
		// Check whether the stack keeps at least one member. If the members are unknown, any node that may have
		// data counts as one.
		if p.Desired.Contains(n.Name) && (n.Member.Is(true) || len(p.Members) == 0 && !n.HasData.Is(false)) {
			keepsMember = true
		}
		switch {
		case n.Running() || n.HasData.Is(true) || n.HasContainer.Is(true) && !n.HasData.Is(false):
			// A node that has run before and cannot be queried may have data.
			withData = append(withData, n.Name)
		case !n.HasData.Is(false):
			unreadable++ // A volume without a container cannot be read.
		case n.HasContainer.Is(true) && n.StackHadData.Is(false): // The node has not come up yet.
		case n.Deployed.Is(true) || !n.Deployed.Is(false) && !n.HasContainer.Is(true):
			// The node has lost its data. If it is unknown whether an empty node was ever deployed, that is inferred
			// from whether it has a container. Without a container, the node may have been deleted, and is counted
			// here. With a container, it is assumed not to have come up yet.
			emptied++
		}
	}
	switch {
	case len(withData) == 0:
	case !keepsMember:
		p.refuse(Refusal{Kind: NoDataNodeKept, Rule: RuleOnlyCopy, Nodes: withData})
	case !p.ClusterHasMajority("") && emptied >= len(withData)+unreadable:
		p.refuse(Refusal{Kind: BootstrapOverData, Rule: RuleOnlyCopy, Nodes: withData})
	}
}

// refuseTypeChanges refuses to change a member from a disc node to a RAM node, or the reverse. RabbitMQ
// would reset the node, which deletes its queues, and deletes its replicas even though they are voters. It
// also refuses RAM nodes with Khepri, because they cannot join.
func (p *planner) refuseTypeChanges() {
	var changed, ram []NodeName
	for _, want := range p.Desired.Nodes {
		if want.Type == topology.RAM {
			ram = append(ram, want.Name)
		}
		n := p.Node(want.Name)
		current, known := n.Type.Get()
		if known && current != want.Type && n.Member.Is(true) && !n.HasData.Is(false) {
			changed = append(changed, n.Name)
		}
	}
	if p.Metadata.Store == Mnesia && len(changed) > 0 {
		p.refuse(Refusal{Kind: TypeChange, Rule: RuleOnlyCopy, Nodes: changed})
	}
	if p.Metadata.Store == Khepri && len(ram) > 0 {
		p.refuse(Refusal{Kind: RAMWithKhepri, Rule: RuleOnlyCopy, Nodes: ram})
	}
}

// refuseDepartures refuses a scale-in that would lose data. For this check, the stack's nodes count as
// running even if they are down, because the deployment starts them before it removes any node.
func (p *planner) refuseDepartures() {
	if p.refuseUnknownMembers() || len(p.Members) == 0 {
		return
	}
	// The check needs the list of queues. If that could not be read, the decision waits for it.
	if len(p.LeavingNodes()) > 0 && p.waitIfQueuesUnknown() {
		return
	}
	p.refuseUnsafeDepartures()
}

// refuseDeletingNodesInOtherClusters refuses to delete a node that has the data of another cluster, unless
// the node is running and reports that it is alone and has no queues.
func (p *planner) refuseDeletingNodesInOtherClusters() {
	for _, n := range p.Nodes {
		if p.Desired.Contains(n.Name) || n.ClusterID.Is("") || !p.InOtherCluster(n) {
			continue
		}
		kind := ForeignData
		if n.Running() {
			if n.Alone.Is(true) && n.QueueCount.Is(0) {
				continue
			}
			kind = cmp.Or(p.resetRefusal(n), ForeignData)
		}
		p.refuse(Refusal{Kind: kind, Rule: RuleOnlyCopy, Nodes: []NodeName{n.Name}})
	}
}

// refuseUnknownMembers refuses to remove nodes whose membership is unknown, because it is then also unknown
// which data exists only on them. This includes an empty node with a container, which could form a cluster
// at any moment. It reports whether it added a refusal.
func (p *planner) refuseUnknownMembers() (refused bool) {
	var nodes []NodeName
	for _, n := range p.Nodes {
		_, known := n.Member.Get()
		if p.Desired.Contains(n.Name) || known && len(p.Members) > 0 {
			continue
		}
		switch {
		case n.HasData.Is(false) && n.HasContainer.Is(false):
		case len(p.Members) > 0 && n.HasContainer.Is(false):
			// The cluster has listed its members, and this node is not among them. Only its volume is left.
			refused = p.refuse(Refusal{Kind: UnreadableVolume, Rule: RuleOnlyCopy, Nodes: []NodeName{n.Name}})
		default:
			nodes = append(nodes, n.Name)
		}
	}
	if len(nodes) == 0 {
		return refused
	}
	return p.refuse(Refusal{Kind: MembershipUnknown, Rule: RuleOnlyCopy, Nodes: nodes})
}

// refuseChangesWhileUnreachable refuses to change nodes that the cluster needs for its majority while some
// hosts are unreachable. Those hosts must come back or be replaced first.
func (p *planner) refuseChangesWhileUnreachable() {
	if len(p.Desired.Unreachable) == 0 {
		return
	}
	var needed []NodeName
	for _, name := range p.Desired.ChangedNodes {
		for _, c := range p.enforced(RuleMajority.forNode(DownOrKeepsMajority, name)) {
			if !p.Holds(c) {
				needed = append(needed, name)
			}
		}
	}
	if len(needed) > 0 {
		p.refuse(Refusal{Kind: ChangeWhileUnreachable, Rule: RuleMajority, Nodes: needed})
	}
}
