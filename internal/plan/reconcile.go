package plan

import (
	"cmp"
	"slices"

	"warren/topology"
)

// reconcile makes the cluster consist of the stack's nodes and no others, gives queues the replicas they are
// to have, and enables what an upgrade brought. It does one thing after the other, each when the one before
// it is seen to be done.
func (p *planner) reconcile() {
	gathered := p.awaitMembers()
	leavers := p.Leavers()
	if gathered && len(leavers) > 0 && p.awaitElections() {
		return
	}
	if gathered && p.refuseDeparting() {
		p.reviveLeavers(leavers)
		return
	}
	for _, step := range []func(){
		func() { p.waitUnlessListed() },
		func() { p.startStoppedLeavers(leavers) },
		func() {
			p.leave(leavers, func(n Node) bool { return n.State == Down })
			p.removeOrphanedReplicas()
			p.grow()
		},
		func() { p.leave(leavers, func(n Node) bool { return n.State != Down }) },
		p.settleLostReplicas,
		p.enableStableFlags,
		p.deleteStaleUsers,
	} {
		if p.busy() {
			return
		}
		step()
	}
}

// awaitMembers reports whether all nodes of the stack serve as members of one cluster. A node that was about
// to leave, and that the stack wants back, is put into service again. A seed that did not reach the others in
// time has founded a cluster of its own. Its join job may have ended before there was another one, so it is
// moved here.
func (p *planner) awaitMembers() bool {
	for _, n := range p.Want.Nodes {
		node := p.Node(n.Name)
		switch {
		case node.Running() && p.InOtherCluster(node) && !node.Stopping:
			p.rejoinMainCluster(node)
		case node.State == AppStopped && node.Member.Is(false) && p.ClusterID != "" && !node.Stopping:
			p.try(p.restartStopped(n.Name)) // its reset was cut short
		case node.State == Maintenance && node.Member.Is(true) && !node.Stopping:
			p.try(p.revive(n.Name))
		case node.State != Serving:
			p.wait(about(Serves, n.Name))
		case !node.Member.Is(true):
			p.wait(about(IsMember, n.Name))
		}
	}
	return !p.busy()
}

// awaitElections waits for queues that elect a leader, and reports whether there are any. What is seen of
// them is no reason to refuse anything.
func (p *planner) awaitElections() bool {
	for i := range p.Queues {
		if q := &p.Queues[i]; q.Electing {
			p.wait(Condition{Predicate: QueueElected, Queue: q.QueueID})
		}
	}
	return p.Electing()
}

// reviveLeavers puts nodes back into service that were about to leave.
func (p *planner) reviveLeavers(leavers []Node) {
	for _, n := range leavers {
		switch n.State {
		case Maintenance:
			p.try(p.revive(n.Name))
		case AppStopped:
			p.try(p.startApp(n.Name))
		}
	}
}

// startStoppedLeavers starts RabbitMQ on nodes that are to leave and on which somebody stopped it: their
// replicas are needed until there are others.
func (p *planner) startStoppedLeavers(leavers []Node) {
	for _, n := range leavers {
		if n.State == AppStopped && len(p.ReplicasOn(n.Name)) > 0 {
			p.try(p.startApp(n.Name))
		}
	}
}

// grow gives queues and streams the replicas they lack among the stack's nodes, one at a time, and waits
// until each votes. New replicas go where the fewest are. What is still to be done about a queue comes
// first, and holds up no other queue.
func (p *planner) grow() {
	busy := map[QueueID]bool{}
	for _, a := range p.Actions {
		busy[a.Queue] = true
	}
	for _, c := range p.Waiting {
		busy[c.Queue] = true
	}
	if busy[QueueID{}] {
		return
	}
	load := map[NodeName]int{}
	for i := range p.Queues {
		for _, r := range p.Queues[i].Replicas {
			load[r.Node]++
		}
	}
	for i := range p.Queues {
		q := &p.Queues[i]
		if !q.Replicated() || busy[q.QueueID] || p.unhealthy(q) {
			continue
		}
		for _, r := range q.Replicas {
			if p.Want.Has(r.Node) && !r.Available() {
				p.wait(p.needs(RuleReplicas.ofQueue(ReplicaCaughtUp, r.Node, q.QueueID))...)
			}
		}
		if p.placed(q) < p.Wanted(q) {
			p.growQueue(q, load)
		}
	}
}

func (p *planner) growQueue(q *Queue, load map[NodeName]int) {
	var candidates []NodeName
	for _, n := range p.Want.Nodes {
		if !q.Has(n.Name) && len(p.Node(n.Name).Alarms) == 0 {
			candidates = append(candidates, n.Name)
		}
	}
	if len(candidates) == 0 {
		p.wait(Condition{Predicate: NoAlarm, Queue: q.QueueID})
		return
	}
	had := func(n NodeName) int { // first comes a node that is to get its replica back in any case
		if slices.Contains(p.Remembered(n), q.QueueID) {
			return 0
		}
		return 1
	}
	to := slices.MinFunc(candidates, func(a, b NodeName) int {
		return cmp.Or(cmp.Compare(had(a), had(b)), cmp.Compare(load[a], load[b]))
	})
	if p.try(p.addReplica(q, to)) {
		load[to]++
	}
}

// leave removes the first of some nodes. It drains the node, removes its replicas, stops RabbitMQ there, and
// looks a last time at what is left before the cluster forgets the node.
func (p *planner) leave(leavers []Node, which func(Node) bool) {
	i := slices.IndexFunc(leavers, which)
	if i < 0 {
		return
	}
	leaver := leavers[i]
	switch {
	case leaver.Stopping && leaver.Running():
		p.wait(about(Stopped, leaver.Name))
	case leaver.State == Serving:
		p.try(p.drainLeaver(leaver.Name))
	case leaver.State == Maintenance:
		if !p.removeReplicas(leaver.Name) && !p.try(p.stopLeaver(leaver.Name)) &&
			p.Metadata.Group.Leader == leaver.Name {
			p.try(p.revive(leaver.Name)) // to drain it again, which hands the leadership over
		}
	case leaver.State == AppStopped || leaver.State == Down:
		if !p.removeReplicas(leaver.Name) {
			p.try(p.forgetLeaver(leaver.Name))
		}
	default:
		p.wait(about(Serves, leaver.Name))
	}
}

// removeReplicas removes the replicas on a node, and reports whether there are any.
func (p *planner) removeReplicas(node NodeName) (found bool) {
	for i := range p.Queues {
		if q := &p.Queues[i]; q.Replicated() && q.Has(node) {
			found = true
			p.try(p.removeReplica(q, node))
		}
	}
	return found
}

// removeOrphanedReplicas removes replicas on nodes that are no longer members, because they only weaken their
// queues. If the node is in the stack, it gets them back when it is a member again.
func (p *planner) removeOrphanedReplicas() {
	if p.busy() {
		return
	}
	byNode := map[NodeName][]*Queue{}
	var order []NodeName
	for i := range p.Queues {
		q := &p.Queues[i]
		if !q.Replicated() || p.HalfDeleted(q) || q.Leaderless() {
			continue
		}
		for _, r := range q.Replicas {
			if !p.Node(r.Node).Member.Is(false) {
				continue
			}
			if byNode[r.Node] == nil {
				order = append(order, r.Node)
			}
			byNode[r.Node] = append(byNode[r.Node], q)
		}
	}
	for _, node := range order {
		if p.Want.Has(node) {
			p.replaceLost(node, byNode[node])
			continue
		}
		for _, q := range byNode[node] {
			p.try(p.removeReplica(q, node))
		}
	}
}

// settleLostReplicas restores the replicas that join jobs had to postpone. It drops what is remembered of
// nodes that have left: their queues have got other replicas.
func (p *planner) settleLostReplicas() {
	for _, l := range p.Lost {
		switch {
		case p.Want.Has(l.Node):
			p.restoreReplicas(l.Node)
		case !p.Node(l.Node).Member.Is(true) && len(l.Queues) > 0:
			p.try(p.remember(l.Node, nil))
		}
	}
}

// enableStableFlags enables the stable feature flags that a newer version brought, once all members have it.
func (p *planner) enableStableFlags() {
	if len(p.DisabledFlags()) > 0 {
		p.try(p.enableFlags())
	}
}

// deleteStaleUsers deletes the users whom an earlier configuration of the stack named, such as a former
// administrator.
func (p *planner) deleteStaleUsers() {
	if len(p.Want.Users) == 0 {
		return
	}
	tags := make(map[string][]string, len(p.Users))
	for _, u := range p.Users {
		tags[u.Name] = u.Tags
	}
	for _, name := range topology.StaleUsers(p.Want.Users, tags) {
		p.try(p.deleteUser(name))
	}
}
