package plan

import (
	"cmp"
	"maps"
	"slices"
)

// Zone returns the zone of one of the stack's nodes. It is empty for any other node, and in a stack without
// zones.
func (d Desired) Zone(node NodeName) string {
	for _, n := range d.Nodes {
		if n.Name == node {
			return n.Zone
		}
	}
	return ""
}

// zoneCounts is the number of a queue's replicas in each zone.
type zoneCounts map[string]int

// countByZone counts the given nodes by their zones, and ignores the nodes that have none.
func (d Desired) countByZone(nodes []NodeName) zoneCounts {
	counts := zoneCounts{}
	for _, node := range nodes {
		if zone := d.Zone(node); zone != "" {
			counts[zone]++
		}
	}
	return counts
}

// fullest returns the zone with the most replicas, and their number.
func (c zoneCounts) fullest() (zone string, count int) {
	for _, name := range slices.Sorted(maps.Keys(c)) {
		if c[name] > count {
			zone, count = name, c[name]
		}
	}
	return zone, count
}

// isCritical reports whether a queue of the given size has no majority without count of its replicas.
func isCritical(count, size int) bool { return count > 0 && size-count < majority(size) }

// dependsOnOneZone reports whether a queue of the given size, with replicas on the given nodes, loses its
// majority with a single zone.
func (d Desired) dependsOnOneZone(nodes []NodeName, size int) bool {
	_, count := d.countByZone(nodes).fullest()
	return isCritical(count, max(size, len(nodes)))
}

// EmptiestZoneFirst returns the stack's nodes that are not among members, sorted by the number of members in
// their zones.
func (d Desired) EmptiestZoneFirst(members []NodeName) []NodeName {
	counts := d.countByZone(members)
	free := slices.DeleteFunc(d.Names(), func(n NodeName) bool { return slices.Contains(members, n) })
	slices.SortStableFunc(free, func(a, b NodeName) int {
		return cmp.Compare(counts[d.Zone(a)], counts[d.Zone(b)])
	})
	return free
}

// bestSpread returns the number of replicas in the fullest zone if a queue of the given size is spread as
// evenly as the stack's nodes allow.
func (d Desired) bestSpread(size int) int {
	var members []NodeName
	for range min(size, len(d.Nodes)) {
		members = append(members, d.EmptiestZoneFirst(members)[0])
	}
	_, count := d.countByZone(members).fullest()
	return count
}

// Crowding describes a queue that loses its majority with one zone, and could have fewer replicas there.
type Crowding struct {
	// Zone has Count of the queue's replicas.
	Zone  string
	Count int
	// The next step is either to add a replica on the node Add, or to remove the replica on the node Remove.
	// A replica is moved in that order, so that the queue never has fewer replicas than it requests.
	Add, Remove NodeName
}

// Crowding reports whether a queue has too many replicas in one zone. It ignores a queue that lacks replicas,
// or that has one outside the stack, because a deployment changes the placement of that queue anyway.
func (d Desired) Crowding(q *Queue) (c Crowding, found bool) {
	members := q.Members()
	c.Zone, c.Count = d.countByZone(members).fullest()
	isOutside := func(n NodeName) bool { return !d.Contains(n) }
	if !isCritical(c.Count, len(members)) || q.MissingReplicas(len(d.Nodes)) > 0 ||
		slices.ContainsFunc(members, isOutside) {
		return Crowding{}, false
	}

	isHalfMoved := q.GroupSize() > 1 && len(members) == q.GroupSize()+1
	switch {
	case isHalfMoved && c.Count > d.bestSpread(q.GroupSize()):
		// The zone has at least two replicas, so one of them is a follower.
		followers := q.nodes(func(r Replica) bool { return d.Zone(r.Node) == c.Zone && r.Node != q.Leader })
		c.Remove = followers[0]
	case c.Count > d.bestSpread(len(members)):
		c.Add = d.EmptiestZoneFirst(members)[0]
	default:
		return Crowding{}, false
	}
	return c, true
}

// wouldCrowd reports whether a queue would lose its majority with one zone if it had a replica on node too.
func (e *Evaluator) wouldCrowd(q *Queue, node NodeName) bool {
	return e.Desired.dependsOnOneZone(append(q.Members(), node), e.DesiredReplicas(q))
}

// restoreTarget returns the node that gets the replica that the node lost has lost. That is the same node,
// unless the replica would crowd its zone, and a node in another zone can take it instead.
func (p *planner) restoreTarget(q *Queue, lost NodeName) NodeName {
	if !p.wouldCrowd(q, lost) || p.countReplicasOnStack(q) >= p.DesiredReplicas(q) {
		return lost
	}
	for _, name := range p.Desired.EmptiestZoneFirst(q.Members()) {
		n := p.Node(name)
		if !p.wouldCrowd(q, name) && n.Serves() && n.Member.Is(true) && !n.Stopping && len(n.Alarms) == 0 {
			return name
		}
	}
	return lost
}

// restoredInOtherZone reports whether a queue no longer needs the replica that a node has lost: it has all
// its replicas, and only that replica would make it depend on one zone.
func (e *Evaluator) restoredInOtherZone(q *Queue, lost NodeName) bool {
	size := e.DesiredReplicas(q)
	return !q.HasReplicaOn(lost) && e.countReplicasOnStack(q) >= size && e.wouldCrowd(q, lost) &&
		!e.Desired.dependsOnOneZone(q.Members(), size)
}

// isRestored reports whether the replica that a node has lost is back, on that node or in another zone, and
// has caught up.
func (e *Evaluator) isRestored(q *Queue, lost NodeName) bool {
	return replicaCaughtUp(e, q, lost) ||
		e.restoredInOtherZone(q, lost) && !slices.ContainsFunc(q.Replicas, Replica.isCatchingUp)
}

// isCatchingUp reports whether a replica is running, but cannot be counted on yet.
func (r Replica) isCatchingUp() bool { return r.Online.Is(true) && !r.Available() }
