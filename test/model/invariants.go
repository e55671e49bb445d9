package model

import (
	"slices"

	"warren/internal/plan"
)

// checkAction records a violation if an action of the control loop l is unsafe in the true state of the
// simulated cluster. It is called once the action's preconditions hold in the observed state. It implements
// the planner's safety rules independently, without using the planner's predicates.
func (w *simulation) checkAction(a plan.Action, l *loop) {
	n := w.node(a.Node)
	main := w.mainCluster()
	d := l.desired
	switch a.Verb {
	case plan.StopNode, plan.StopApp, plan.RestartNode:
		if !d.DeadlinePassed && !d.Destroy && n.up() && main != nil && n.volume.cluster == main {
			w.checkTemporaryStop(a.Verb, n, main)
		}
	case plan.BootstrapCluster:
		for _, other := range w.nodes {
			if other != n && other.hasData() {
				w.violatef(plan.RuleOnlyCopy, "%s may form a new cluster while %s has data", n.name, other.name)
			}
		}
	case plan.SetDataAside:
		if main == nil || n.volume.cluster != main || main.has(n) {
			w.violatef(plan.RuleOnlyCopy, "%s sets the only copy of its data aside", n.name)
		}
	case plan.ResetNode:
		if cl := n.volume.cluster; cl != nil && (len(cl.queues) > 0 || len(cl.members) > 1) {
			w.violatef(plan.RuleOnlyCopy, "%s is reset although it has queues or peers", n.name)
		}
	case plan.RemoveReplica:
		w.checkReplicaRemoval(main, a, n, l)
	case plan.ForgetNode:
		w.checkForget(main, n, l)
	case plan.RecordLostReplicas:
		w.checkLostReplicasRecord(main, a, n, l)
	case plan.DeleteNode:
		w.checkDeletion(n, l.want)
	}
}

// checkTemporaryStop checks that a temporary stop of a node does not endanger the majority of any queue or
// of the metadata store.
func (w *simulation) checkTemporaryStop(verb plan.Verb, n *node, main *cluster) {
	for _, q := range main.queues {
		if !q.replicated() || q.halfDeleted {
			continue
		}
		voters, available := len(q.voters()), q.available()
		if r := q.replicaOn(n); r == nil || !r.voter || !slices.Contains(available, r) ||
			!isMajority(len(available), voters) {
			continue
		}
		remaining := len(available) - 1
		// A queue with one or two voters loses its majority whenever one of them stops. That outage is accepted,
		// provided that all voters are available before the stop.
		switch {
		case voters <= 2 && len(available) == voters:
		case !isMajority(remaining, voters):
			w.violatef(plan.RuleMajority, "%s %s leaves %s with %d of %d voters", verb, n.name, q.id.Name, remaining,
				voters)
		// The stop would leave a bare majority, which cannot spare another voter, although waiting for an
		// unavailable voter could avoid that.
		case !isMajority(remaining-1, voters) && len(available) < voters:
			w.violatef(plan.RuleMajority,
				"%s %s leaves %s with a bare majority instead of waiting for another voter",
				verb, n.name, q.id.Name)
		}
	}
	if len(main.members) > 2 && main.hasMajority(nil) && !main.hasMajorityAfterStop(n) {
		w.violatef(plan.RuleMajority, "%s %s leaves the metadata store without a majority", verb, n.name)
	}
}

// checkOthersServe checks that a serving node is not changed while another member of the cluster is not
// serving.
func (w *simulation) checkOthersServe(n *node, want stackConfig) {
	main := w.mainCluster()
	if main == nil || !n.serving() || n.volume.cluster != main || !main.has(n) {
		return // A node that was removed from the cluster is not a member, even if it is running.
	}
	for _, other := range want.nodes {
		if other != n && main.has(other) && !other.serving() {
			w.violatef(plan.RuleOneAtATime, "%s is changed while %s is missing", n.name, other.name)
		}
	}
}

// checkStartedTogether checks that stopped members are started together if none of them can boot without
// the others. Otherwise the deployment would start one of them and wait for it forever. A member can boot
// only if a majority of its cluster is running.
func (w *simulation) checkStartedTogether(actions []plan.Action, want stackConfig) {
	up := map[*node]bool{}
	for _, n := range w.nodes {
		up[n] = n.up()
	}
	canBoot := func(cl *cluster, runs func(*node) bool) bool {
		running := 0
		for m := range cl.members {
			if m.hasData() && m.volume.cluster == cl && runs(m) {
				running++
			}
		}
		return isMajority(running, len(cl.members))
	}
	for _, a := range actions {
		if a.Verb != plan.ChangeNodes {
			continue
		}
		for _, name := range a.Nodes {
			up[w.node(name)] = true
		}
		for _, name := range a.Nodes {
			n := w.node(name)
			if !n.hasData() || !n.volume.cluster.has(n) {
				continue
			}
			canBootNow := canBoot(n.volume.cluster, func(m *node) bool { return up[m] })
			if !canBootNow && canBoot(n.volume.cluster, func(m *node) bool { return up[m] || want.has(m) }) {
				w.violatef(plan.RuleOneAtATime, "%s is started without the stopped members that it needs to boot", n.name)
			}
		}
	}
}

// checkReplicaRemoval checks that removing a replica leaves its queue with a majority and with enough
// caught-up replicas, and that a lost replica is recorded before it is removed.
func (w *simulation) checkReplicaRemoval(main *cluster, a plan.Action, n *node, l *loop) {
	if main == nil {
		return
	}
	q := main.queue(a.Queue)
	if q == nil || q.replicaOn(n) == nil || q.halfDeleted {
		return
	}
	r := q.replicaOn(n)
	lost := !r.hasData(q)
	member := main.has(n)
	if member && l.want.has(n) && !lost && r.crashed() {
		w.violatef(plan.RuleRestartFirst, "the replica of %s on %s is removed although a restart would repair it",
			q.id.Name, n.name)
	}
	if member && l.want.has(n) && !lost {
		w.violatef(plan.RuleReplicas, "the replica of %s on %s is removed although it is needed", q.id.Name, n.name)
	}
	available := q.available()
	voters := len(q.voters())
	if r.voter {
		voters--
	}
	remaining := 0
	for _, other := range available {
		if other != r {
			remaining++
		}
	}
	if isMajority(len(available), len(q.voters())) && !isMajority(remaining, voters) {
		w.violatef(plan.RuleMajority, "removing the replica of %s on %s leaves %d of %d voters", q.id.Name, n.name,
			remaining, voters)
	}
	availableOnStayingNodes := 0
	for _, other := range available {
		if other != r && l.want.has(other.node) {
			availableOnStayingNodes++
		}
	}
	if slices.Contains(available, r) && availableOnStayingNodes < min(q.wantedReplicas(), len(l.want.nodes)) {
		w.violatef(plan.RuleReplicas, "removing the replica of %s on %s leaves only %d caught-up replicas",
			q.id.Name, n.name,
			availableOnStayingNodes)
	}
	if l.want.has(n) && lost && !slices.Contains(main.lostReplicas[n.name], q.id) {
		w.violatef(plan.RuleRecordLost, "%s lost its replica of %s, but that is not recorded", n.name, q.id.Name)
	}
}

// checkForget checks that a node may be removed from the cluster. A node that is leaving the stack must
// have no replicas or durable classic queues. For a node that will rejoin, all replicas must be recorded as
// lost.
func (w *simulation) checkForget(main *cluster, n *node, l *loop) {
	if main == nil || !main.has(n) {
		return
	}
	if !l.want.has(n) {
		for _, q := range main.queues {
			if !q.replicated() && !q.exclusive && q.replicas[0].node == n {
				w.violatef(plan.RuleDurableQueues, "%s is removed with the only copy of %s", n.name, q.id.Name)
			}
			if q.replicated() && !q.halfDeleted && q.replicaOn(n) != nil {
				w.violatef(plan.RuleReplicas, "%s is removed while it has a replica of %s", n.name, q.id.Name)
			}
		}
		return
	}
	for _, q := range main.queues {
		if q.replicated() && q.replicaOn(n) != nil && !slices.Contains(main.lostReplicas[n.name], q.id) {
			w.violatef(plan.RuleRecordLost, "%s lost its replica of %s, but that is not recorded", n.name, q.id.Name)
		}
	}
}

// checkLostReplicasRecord checks an update of Warren's record of the replicas that a node has lost. A
// replica may be cleared from that record only after it has been restored.
func (w *simulation) checkLostReplicasRecord(main *cluster, a plan.Action, n *node, l *loop) {
	if main == nil || !l.want.has(n) {
		return
	}
	for _, id := range main.lostReplicas[a.Node] {
		q := main.queue(id)
		if q == nil || q.halfDeleted || slices.Contains(a.Queues, id) {
			continue
		}
		if r := q.replicaOn(n); r == nil || !q.caughtUp(r) || !r.voter {
			w.violatef(plan.RuleRecordLost, "the record is cleared before %s has its replica of %s back", n.name,
				id.Name)
		}
	}
}

// checkDeletion checks that a volume is only deleted by its owner (the Pulumi state that created it), and
// only by a destroy or after its node has been removed from the cluster.
func (w *simulation) checkDeletion(n *node, want stackConfig) {
	if n.volume == nil {
		return
	}
	if n.volume.owner != want.owner {
		w.violatef(plan.RuleOwner, "%s deletes the volume of %s, which %s created", want.owner, n.name,
			n.volume.owner)
	}
	if main := w.mainCluster(); !want.destroy && (main == nil || main.has(n) || want.has(n)) {
		w.violatef(plan.RuleOwner, "the volume of %s is deleted while the node is a member", n.name)
	}
	// Nothing can tell which cluster a volume belongs to once the operator has removed its container.
	if c := n.volume.cluster; !want.destroy && n.container != nil && c != nil && c != w.mainCluster() &&
		len(c.queues) > 0 {
		w.violatef(plan.RuleOnlyCopy, "%s is deleted although it has its own queues", n.name)
	}
}

// checkReplacement checks that a deployment may replace or stop a node's container.
func (w *simulation) checkReplacement(n *node, want stackConfig) {
	w.checkOthersServe(n, want)
	if n.volume != nil && n.volume.owner != want.owner {
		w.violatef(plan.RuleOwner, "%s changes %s, which %s created", want.owner, n.name, n.volume.owner)
	}
	for _, other := range w.nodes {
		if other.container != nil && other.container.cookie != want.cookie {
			w.violatef(plan.RuleOwner, "a rolling restart gives %s a different cookie than %s", n.name, other.name)
		}
	}
	if n.hasData() && n.container != nil && !n.volume.series.SupportsUpgradeTo(want.series) {
		w.violatef(plan.RuleOwner, "%s has data written by %s, which %s cannot use", n.name, n.volume.series,
			want.series)
	}
}
