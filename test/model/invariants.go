package model

import (
	"slices"

	"warren/internal/plan"
)

// checkAction reports whether an action is right, by the truth at the moment at which its conditions hold of
// what was seen. It knows the rules by its own means and asks no predicate of the planner.
func (w *run) checkAction(a plan.Action, l *loop) {
	n := w.node(a.Node)
	main := w.mainCluster()
	d := l.desired
	switch a.Verb {
	case plan.StopNode, plan.StopApp, plan.RestartNode:
		if !d.OutOfTime && !d.Destroy && n.up() && main != nil && n.volume.cluster == main {
			w.checkPause(a.Verb, n, main)
		}
	case plan.FoundCluster:
		for _, other := range w.nodes {
			if other != n && other.hasData() {
				w.violatef(plan.RuleOnlyCopy, "%s may found a cluster while %s has data", n.name, other.name)
			}
		}
	case plan.SetDataAside:
		if main == nil || n.volume.cluster != main || main.has(n) {
			w.violatef(plan.RuleOnlyCopy, "%s sets the only copy of its data aside", n.name)
		}
	case plan.ResetNode:
		if cl := n.volume.cluster; cl != nil && (len(cl.queues) > 0 || len(cl.members) > 1) {
			w.violatef(plan.RuleOnlyCopy, "%s is reset and has queues", n.name)
		}
	case plan.RemoveReplica:
		w.checkRemoval(main, a, n, l)
	case plan.ForgetNode:
		w.checkForget(main, n, l)
	case plan.RememberReplicas:
		w.checkRemembered(main, a, n, l)
	case plan.DeleteNode:
		w.checkDeletion(n, l.want)
	}
}

// checkPause: a node stops, and comes back later.
func (w *run) checkPause(verb plan.Verb, n *node, main *cluster) {
	for _, q := range main.queues {
		if !q.replicated() || q.halfDeleted {
			continue
		}
		voters, available := len(q.voters()), q.available()
		if r := q.on(n); r == nil || !r.voter || !slices.Contains(available, r) ||
			!isMajority(len(available), voters) {
			continue
		}
		left := len(available) - 1
		switch {
		case voters <= 2 && len(available) == voters:
		case !isMajority(left, voters):
			w.violatef(plan.RuleMajority, "%s %s leaves %s with %d of %d voters", verb, n.name, q.id.Name, left,
				voters)
		case !isMajority(left-1, voters) && len(available) < voters:
			w.violatef(plan.RuleMajority,
				"%s %s leaves %s with just a majority, and another voter could be waited for",
				verb, n.name, q.id.Name)
		}
	}
	if len(main.members) > 2 && main.majority(nil) && !main.majorityWithout(n) {
		w.violatef(plan.RuleMajority, "%s %s leaves the metadata store without a majority", verb, n.name)
	}
}

// checkOthersServe: nothing is done to a node that serves while another member is missing.
func (w *run) checkOthersServe(n *node, want stackConfig) {
	main := w.mainCluster()
	if main == nil || !n.serving() || n.volume.cluster != main || !main.has(n) {
		return // one that the cluster has let go is no member, even while it runs
	}
	for _, other := range want.nodes {
		if other != n && main.has(other) && !other.serving() {
			w.violatef(plan.RuleOneAtATime, "%s is changed while %s is missing", n.name, other.name)
		}
	}
}

// checkStartedTogether: members that need one another to start are started together. Otherwise a deployment
// starts one, and waits for it in vain.
func (w *run) checkStartedTogether(actions []plan.Action, want stackConfig) {
	up := map[*node]bool{}
	for _, n := range w.nodes {
		up[n] = n.up()
	}
	mayRun := func(cl *cluster, runs func(*node) bool) bool {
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
			now := mayRun(n.volume.cluster, func(m *node) bool { return up[m] })
			if !now && mayRun(n.volume.cluster, func(m *node) bool { return up[m] || want.has(m) }) {
				w.violatef(plan.RuleOneAtATime, "%s is started without other members that are down and that it needs "+
					"to start", n.name)
			}
		}
	}
}

func (w *run) checkRemoval(main *cluster, a plan.Action, n *node, l *loop) {
	if main == nil {
		return
	}
	q := main.queue(a.Queue)
	if q == nil || q.on(n) == nil || q.halfDeleted {
		return
	}
	r := q.on(n)
	lost := !r.stored(q)
	member := main.has(n)
	if member && l.want.has(n) && !lost {
		w.violatef(plan.RuleReplicas, "the replica of %s on %s is removed, and is needed", q.id.Name, n.name)
	}
	available := q.available()
	voters := len(q.voters())
	if r.voter {
		voters--
	}
	left := 0
	for _, other := range available {
		if other != r {
			left++
		}
	}
	if isMajority(len(available), len(q.voters())) && !isMajority(left, voters) {
		w.violatef(plan.RuleMajority, "removing the replica of %s on %s leaves %d of %d voters", q.id.Name, n.name,
			left, voters)
	}
	kept := 0
	for _, other := range available {
		if other != r && l.want.has(other.node) {
			kept++
		}
	}
	if slices.Contains(available, r) && kept < min(q.wantedReplicas(), len(l.want.nodes)) {
		w.violatef(plan.RuleReplicas, "removing the replica of %s on %s leaves %d caught up", q.id.Name, n.name,
			kept)
	}
	if l.want.has(n) && lost && !slices.Contains(main.lost[n.name], q.id) {
		w.violatef(plan.RuleRemembered, "nobody remembers that %s had a replica of %s", n.name, q.id.Name)
	}
}

func (w *run) checkForget(main *cluster, n *node, l *loop) {
	if main == nil || !main.has(n) {
		return
	}
	if !l.want.has(n) {
		for _, q := range main.queues {
			if !q.replicated() && !q.exclusive && q.replicas[0].node == n {
				w.violatef(plan.RuleDurable, "%s is forgotten and alone has %s", n.name, q.id.Name)
			}
			if q.replicated() && !q.halfDeleted && q.on(n) != nil {
				w.violatef(plan.RuleReplicas, "%s is forgotten and has a replica of %s", n.name, q.id.Name)
			}
		}
		return
	}
	for _, q := range main.queues {
		if q.replicated() && q.on(n) != nil && !slices.Contains(main.lost[n.name], q.id) {
			w.violatef(plan.RuleRemembered, "nobody remembers that %s had a replica of %s", n.name, q.id.Name)
		}
	}
}

// checkRemembered: what is dropped from memory must be there.
func (w *run) checkRemembered(main *cluster, a plan.Action, n *node, l *loop) {
	if main == nil || !l.want.has(n) {
		return
	}
	for _, id := range main.lost[a.Node] {
		q := main.queue(id)
		if q == nil || q.halfDeleted || slices.Contains(a.Queues, id) {
			continue
		}
		if r := q.on(n); r == nil || !q.caughtUp(r) || !r.voter {
			w.violatef(plan.RuleRemembered, "it is forgotten that %s is to get a replica of %s", n.name, id.Name)
		}
	}
}

// checkDeletion: data are deleted by the owner only, by a destroy or after the cluster has let the node go.
func (w *run) checkDeletion(n *node, want stackConfig) {
	if n.volume == nil {
		return
	}
	if n.volume.owner != want.owner {
		w.violatef(plan.RuleOwner, "%s deletes the volume of %s, which %s made", want.owner, n.name, n.volume.owner)
	}
	if main := w.mainCluster(); !want.destroy && (main == nil || main.has(n) || want.has(n)) {
		w.violatef(plan.RuleOwner, "the volume of %s is deleted, which is a member", n.name)
	}
	if c := n.cluster(); !want.destroy && c != nil && c != w.mainCluster() && len(c.queues) > 0 {
		w.violatef(plan.RuleOnlyCopy, "%s is deleted, with queues of its own", n.name)
	}
}

// checkReplacement: a deployment replaces or stops a container.
func (w *run) checkReplacement(n *node, want stackConfig) {
	w.checkOthersServe(n, want)
	if n.volume != nil && n.volume.owner != want.owner {
		w.violatef(plan.RuleOwner, "%s touches %s, which %s made", want.owner, n.name, n.volume.owner)
	}
	for _, other := range w.nodes {
		if other.container != nil && other.container.cookie != want.cookie {
			w.violatef(plan.RuleOwner, "the cookie rolls: %s gets another one than %s", n.name, other.name)
		}
	}
	if n.hasData() && n.container != nil && !n.volume.series.SupportsUpgradeTo(want.series) {
		w.violatef(plan.RuleOwner, "%s has data of %s, which %s can't take over", n.name, n.volume.series,
			want.series)
	}
}
