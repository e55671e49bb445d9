package model

import (
	"cmp"
	"errors"
	"slices"

	"warren/internal/plan"
)

var (
	errUnavailable = errors.New("not available")
	errNotFound    = errors.New("not found")
)

// replicated reports whether the queue is a Raft group.
func (q *queue) replicated() bool { return q.kind != plan.Classic }

// on finds the replica on a node; nil if there is none.
func (q *queue) on(n *node) *replica {
	for _, r := range q.replicas {
		if r.node == n {
			return r
		}
	}
	return nil
}

// stored reports whether the replica's data are on its node.
func (r *replica) stored(q *queue) bool {
	if r.node.volume == nil {
		return false
	}
	_, is := r.node.volume.logs[q]
	return is
}

// online reports whether the replica takes part in its group.
func (r *replica) online(q *queue) bool { return r.node.up() && r.stored(q) }

// log is what a replica has on its node's disk.
func (r *replica) log(q *queue) []entry {
	if r.node.volume == nil {
		return nil
	}
	return r.node.volume.logs[q]
}

// voters are the replicas that count for a majority.
func (q *queue) voters() (voters []*replica) {
	for _, r := range q.replicas {
		if r.voter {
			voters = append(voters, r)
		}
	}
	return voters
}

func (q *queue) online(replicas []*replica) (up []*replica) {
	for _, r := range replicas {
		if r.online(q) {
			up = append(up, r)
		}
	}
	return up
}

// hasLeader reports whether the queue has a leader that commits.
func (q *queue) hasLeader() bool {
	if q.halfDeleted || q.leader == nil {
		return false
	}
	leader := q.on(q.leader)
	return leader != nil && leader.online(q) && isMajority(len(q.online(q.voters())), len(q.voters()))
}

// isMajority reports whether n are most of so many.
func isMajority(n, of int) bool { return 2*n > of }

// upToDate compares logs as an election does.
func upToDate(a, b []entry) int {
	last := func(log []entry) entry {
		if len(log) == 0 {
			return entry{}
		}
		return log[len(log)-1]
	}
	return cmp.Or(cmp.Compare(last(a).term, last(b).term), cmp.Compare(len(a), len(b)))
}

// caughtUp reports whether a replica has all that was committed.
func (q *queue) caughtUp(r *replica) bool {
	if !q.hasLeader() || !r.online(q) {
		return false
	}
	return slices.Equal(r.log(q), q.on(q.leader).log(q))
}

// available are the voters that make a majority.
func (q *queue) available() (available []*replica) {
	for _, r := range q.voters() {
		if q.caughtUp(r) {
			available = append(available, r)
		}
	}
	return available
}

// candidates are the replicas that could win an election now.
func (q *queue) candidates() (candidates []*replica) {
	voters := q.voters()
	up := q.online(voters)
	if q.halfDeleted || !isMajority(len(up), len(voters)) {
		return nil
	}
	for _, r := range up {
		votes := 0
		for _, other := range up {
			if upToDate(r.log(q), other.log(q)) >= 0 {
				votes++
			}
		}
		if isMajority(votes, len(voters)) {
			candidates = append(candidates, r)
		}
	}
	return candidates
}

// elect makes one of those leader that could be elected.
func (w *world) elect(q *queue) {
	w.changes++
	candidates := q.candidates()
	if len(candidates) == 0 {
		q.leader = nil
		return
	}
	q.term++
	q.leader = candidates[w.pick("leader", len(candidates))].node
	w.checkLog(q)
}

// checkLog finds messages that a leader does not have although they were confirmed.
func (w *world) checkLog(q *queue) {
	if q.halfDeleted || q.leader == nil {
		return
	}
	has := map[int]bool{}
	for _, e := range q.on(q.leader).log(q) {
		has[e.message] = true
	}
	for _, m := range q.confirmed {
		if !has[m] {
			w.violatef(plan.RuleMajority, "%s has lost message %d, which was confirmed: its leader is %s", q.id.Name,
				m,
				q.leader.name)
			return
		}
	}
}

// sync gives a replica the leader's log.
func (q *queue) sync(r *replica) { r.node.volume.logs[q] = slices.Clone(q.on(q.leader).log(q)) }

// append writes a message to the leader and to as many followers as it takes, or to all.
func (q *queue) append(message int, all bool) bool {
	if !q.hasLeader() {
		return false
	}
	leader := q.on(q.leader)
	leader.node.volume.logs[q] = append(slices.Clone(leader.log(q)), entry{q.term, message})
	have, need := 1, len(q.voters())/2+1
	if !leader.voter {
		have = 0
	}
	followers := q.online(q.replicas)
	if message%2 == 1 {
		slices.Reverse(followers)
	}
	for _, r := range followers {
		if r != leader && (all || r.voter && have < need) {
			q.sync(r)
			if r.voter {
				have++
			}
		}
	}
	return have >= need
}

// add adds a replica.
func (q *queue) add(n *node, voter bool) error {
	switch {
	case q.on(n) != nil:
		return nil
	case !q.hasLeader() || !n.up():
		return errUnavailable
	}
	q.replicas = append(q.replicas, &replica{node: n, voter: voter})
	n.volume.logs[q] = nil
	return nil
}

// remove removes a replica. The change is committed by a majority of those that are left.
func (w *world) remove(q *queue, n *node) error {
	r := q.on(n)
	switch {
	case r == nil:
		return nil
	case !q.hasLeader():
		return errUnavailable
	}
	rest := slices.DeleteFunc(slices.Clone(q.replicas), func(other *replica) bool { return other == r })
	var voters, up []*replica
	for _, other := range rest {
		if other.voter {
			voters = append(voters, other)
		}
	}
	if up = q.online(voters); !isMajority(len(up), len(voters)) {
		return errUnavailable
	}
	for i, other := range up {
		if i <= len(voters)/2 && other.node != q.leader {
			q.sync(other)
		}
	}
	q.replicas = rest
	if n.volume != nil {
		delete(n.volume.logs, q)
	}
	if q.leader == n {
		w.elect(q)
	}
	return nil
}

// places are the nodes with replicas, in words.
func (q *queue) places() string {
	words := ""
	for _, r := range q.replicas {
		words += " " + shortName(r.node.name)
	}
	return words[1:]
}

// wantedReplicas is how many replicas the queue is to have.
func (q *queue) wantedReplicas() int {
	if q.wanted > 0 {
		return q.wanted
	}
	return 3
}
