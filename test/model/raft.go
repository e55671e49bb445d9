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

// replicaOn returns the queue's replica on a node, or nil if there is none.
func (q *queue) replicaOn(n *node) *replica {
	for _, r := range q.replicas {
		if r.node == n {
			return r
		}
	}
	return nil
}

// hasData reports whether the replica's data exists on its node.
func (r *replica) hasData(q *queue) bool {
	if r.node.volume == nil {
		return false
	}
	_, exists := r.node.volume.logs[q]
	return exists
}

// online reports whether the replica is participating in its Raft group.
func (r *replica) online(q *queue) bool { return r.node.up() && r.hasData(q) && !r.crashed() }

// crashed reports whether the replica's process has crashed, and has not been restarted since.
func (r *replica) crashed() bool {
	return r.crashedIn != nil && r.crashedIn == r.node.container && r.crashedAt == r.crashedIn.generation
}

// log returns the replica's Raft log.
func (r *replica) log(q *queue) []entry {
	if r.node.volume == nil {
		return nil
	}
	return r.node.volume.logs[q]
}

// voters returns the replicas that count towards a majority.
func (q *queue) voters() (voters []*replica) {
	for _, r := range q.replicas {
		if r.voter {
			voters = append(voters, r)
		}
	}
	return voters
}

// filterOnline returns those of the given replicas that are online.
func (q *queue) filterOnline(replicas []*replica) (up []*replica) {
	for _, r := range replicas {
		if r.online(q) {
			up = append(up, r)
		}
	}
	return up
}

// hasLeader reports whether the queue has a leader that can commit entries.
func (q *queue) hasLeader() bool {
	return q.leaderIsOnline() && isMajority(len(q.filterOnline(q.voters())), len(q.voters()))
}

// leaderIsOnline reports whether the most recently elected leader is online, with or without a majority.
func (q *queue) leaderIsOnline() bool {
	if q.halfDeleted || q.leader == nil {
		return false
	}
	leader := q.replicaOn(q.leader)
	return leader != nil && leader.online(q)
}

// isMajority reports whether n is a majority of total.
func isMajority(n, total int) bool { return 2*n > total }

// compareLogs compares two logs as a Raft election does. The result is positive if a is more up to date.
func compareLogs(a, b []entry) int {
	last := func(log []entry) entry {
		if len(log) == 0 {
			return entry{}
		}
		return log[len(log)-1]
	}
	return cmp.Or(cmp.Compare(last(a).term, last(b).term), cmp.Compare(len(a), len(b)))
}

// caughtUp reports whether a replica has all of the leader's log.
func (q *queue) caughtUp(r *replica) bool {
	if !q.hasLeader() || !r.online(q) {
		return false
	}
	return slices.Equal(r.log(q), q.replicaOn(q.leader).log(q))
}

// available returns the voters that are online and caught up.
func (q *queue) available() (available []*replica) {
	for _, r := range q.voters() {
		if q.caughtUp(r) {
			available = append(available, r)
		}
	}
	return available
}

// candidates returns the replicas that could win an election now.
func (q *queue) candidates() (candidates []*replica) {
	voters := q.voters()
	up := q.filterOnline(voters)
	if q.halfDeleted || !isMajority(len(up), len(voters)) {
		return nil
	}
	for _, r := range up {
		votes := 0
		for _, other := range up {
			if compareLogs(r.log(q), other.log(q)) >= 0 {
				votes++
			}
		}
		if isMajority(votes, len(voters)) {
			candidates = append(candidates, r)
		}
	}
	return candidates
}

// elect makes a randomly chosen candidate the leader.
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

// checkLog records a violation if the leader is missing a confirmed message.
func (w *world) checkLog(q *queue) {
	if q.halfDeleted || q.leader == nil {
		return
	}
	inLog := map[int]bool{}
	for _, e := range q.replicaOn(q.leader).log(q) {
		inLog[e.message] = true
	}
	for _, m := range q.confirmed {
		if !inLog[m] {
			w.violatef(plan.RuleMajority, "%s has lost confirmed message %d; its leader is %s",
				q.id.Name, m, q.leader.name)
			return
		}
	}
}

// sync copies the leader's log to a replica.
func (q *queue) sync(r *replica) { r.node.volume.logs[q] = slices.Clone(q.replicaOn(q.leader).log(q)) }

// append writes a message to the leader's log, and copies that log to just enough followers for a majority.
// If toAllFollowers is true, it copies the log to all online followers. It reports whether the message
// was committed.
func (q *queue) append(message int, toAllFollowers bool) bool {
	if !q.hasLeader() {
		return false
	}
	leader := q.replicaOn(q.leader)
	leader.node.volume.logs[q] = append(slices.Clone(leader.log(q)), entry{q.term, message})
	have, need := 1, len(q.voters())/2+1
	if !leader.voter {
		have = 0
	}
	followers := q.filterOnline(q.replicas)
	// Vary which followers receive the message, so that different followers lag.
	if message%2 == 1 {
		slices.Reverse(followers)
	}
	for _, r := range followers {
		if r != leader && (toAllFollowers || r.voter && have < need) {
			q.sync(r)
			if r.voter {
				have++
			}
		}
	}
	return have >= need
}

// add adds a replica on a node.
func (q *queue) add(n *node, voter bool) error {
	switch {
	case q.replicaOn(n) != nil:
		return nil
	case !q.hasLeader() || !n.up():
		return errUnavailable
	}
	q.replicas = append(q.replicas, &replica{node: n, voter: voter})
	n.volume.logs[q] = nil
	return nil
}

// remove removes the replica on a node. A majority of the remaining voters must commit the change.
func (w *world) remove(q *queue, n *node) error {
	r := q.replicaOn(n)
	switch {
	case r == nil:
		return nil
	case !q.hasLeader():
		return errUnavailable
	}
	remaining := slices.DeleteFunc(slices.Clone(q.replicas), func(other *replica) bool { return other == r })
	var voters []*replica
	for _, other := range remaining {
		if other.voter {
			voters = append(voters, other)
		}
	}
	up := q.filterOnline(voters)
	if !isMajority(len(up), len(voters)) {
		return errUnavailable
	}
	// Committing the change also brings a majority of the remaining voters up to date.
	for i, other := range up {
		if i <= len(voters)/2 && other.node != q.leader {
			q.sync(other)
		}
	}
	q.replicas = remaining
	if n.volume != nil {
		delete(n.volume.logs, q)
	}
	if q.leader == n {
		w.elect(q)
	}
	return nil
}

// nodeNames returns the names of the nodes with a replica, separated by spaces.
func (q *queue) nodeNames() string {
	words := ""
	for _, r := range q.replicas {
		words += " " + shortName(r.node.name)
	}
	return words[1:]
}

// wantedReplicas returns the number of replicas that the queue should have.
func (q *queue) wantedReplicas() int {
	if q.requestedReplicas > 0 {
		return q.requestedReplicas
	}
	// This is RabbitMQ's default number of replicas.
	return 3
}
