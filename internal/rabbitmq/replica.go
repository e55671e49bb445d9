package rabbitmq

import (
	"context"
	"encoding/json"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
)

// Replica is a member of a quorum queue's Raft group as /api/queues/quorum/{vhost}/{name}/status shows it.
type Replica struct {
	Node string `json:"Node Name"`
	// State is Raft's, such as "leader" or "follower", "noproc" if the member does not run, or why it could
	// not be asked.
	State string `json:"Raft State"`
	// Membership is "voter", "promotable" or "non_voter"; empty if unknown.
	Membership string `json:"Membership"`
	// LastWritten, SnapshotIndex and CommitIndex are unknown, then -1, of a member that does not run.
	LastWritten   Index `json:"Last Written"`
	SnapshotIndex Index `json:"Snapshot Index"`
	CommitIndex   Index `json:"Commit Index"`
	// Term is Raft's, which every election raises. It may be unknown, too.
	Term Index `json:"Term"`
}

// Index is a place in a Raft log; unknown is written as text, and read as -1.
type Index int64

// UnmarshalJSON reads a number, or text as unknown.
func (i *Index) UnmarshalJSON(text []byte) error {
	if len(text) > 0 && text[0] == '"' {
		*i = -1
		return nil
	}
	return json.Unmarshal(text, (*int64)(i))
}

// Leads reports whether the replica leads its queue.
func (r Replica) Leads() bool { return r.State == "leader" }

// Online reports whether the replica takes part in its group, and whether that is known. It is known if the
// replica takes part or does not run. While it reads its log after a start, which may take minutes, it is
// there and may take part soon. If a node does not answer for another reason, nothing is known either.
func (r Replica) Online() (online, known bool) {
	switch {
	case slices.Contains([]string{"leader", "follower", "promotable", "non_voter", "candidate", "pre_vote",
		"await_condition", "receive_snapshot"}, r.State):
		return true, true
	case r.State == "noproc":
		return false, true
	default:
		return false, false
	}
}

// Votes reports whether the replica counts for a majority. One that was added does not until it has caught
// up.
func (r Replica) Votes() bool { return r.Membership == "voter" }

// Stored is how far the replica has the log on its disk, as entries or in a snapshot. The last entry written
// of one that got a snapshot stays behind that until it gets another entry.
func (r Replica) Stored() Index { return max(r.LastWritten, r.SnapshotIndex) }

// Lacks returns how many entries of the log up to an index the replica does not have.
func (r Replica) Lacks(committed Index) int64 {
	missing := committed - r.Stored()
	if r.State == "receive_snapshot" {
		missing = max(missing, 1)
	}
	return int64(max(missing, 0))
}

// Group are the replicas of a quorum queue.
type Group struct {
	Replicas []Replica
	// Committed is how far the log was known to be committed before the replicas were asked. What is on its
	// way is not a lag: a replica that has all of that has caught up.
	Committed Index
	// Term is the highest term that was known before the replicas were asked.
	Term Index
}

// GroupOf are replicas that were asked once.
func GroupOf(replicas []Replica) Group {
	g := Group{Replicas: replicas, Committed: -1}
	for _, r := range replicas {
		g.Committed, g.Term = max(g.Committed, r.CommitIndex), max(g.Term, r.Term)
	}
	return g
}

// Lags reports whether a replica that takes part lacks something.
func (g Group) Lags() bool {
	return slices.ContainsFunc(g.Replicas, func(r Replica) bool {
		online, _ := r.Online()
		return online && r.Lacks(g.Committed) > 0
	})
}

// Elects reports whether an election has begun since the replicas were first asked.
func (g Group) Elects() bool {
	return g.Term > 0 && slices.ContainsFunc(g.Replicas, func(r Replica) bool { return r.Term > g.Term })
}

// Again is the group by a second answer of its replicas.
func (g Group) Again(replicas []Replica) Group { return Group{replicas, g.Committed, g.Term} }

// Concurrency is how many requests are made of a node at a time when there are many to make. More gain
// nothing on two cores, where 1,000 take two seconds.
const Concurrency = 4

// QuorumStatuses asks about the members of quorum queues, one queue after the other; from 3.13 on. If a
// member lags, its queue is asked about a second time. A queue is missing in the result if the node does not
// know it any more, or not the question. If the node fails to answer about one, it will fail for others too,
// so no more are asked about.
func (c *Client) QuorumStatuses(
	ctx context.Context, node string, queues []QueueName,
) (map[QueueName]Group, error) {
	groups := make(map[QueueName]Group, len(queues))
	var mu sync.Mutex
	asking, ctx := errgroup.WithContext(ctx)
	asking.SetLimit(Concurrency)
	for _, queue := range queues {
		asking.Go(func() error {
			var first, second []Replica
			err := c.Get(ctx, node, quorumPath(queue)+"/status", &first)
			if StatusCode(err)/100 == 4 && !IsUnauthorized(err) {
				return nil
			}
			if err != nil {
				return err
			}
			group := GroupOf(first)
			if group.Lags() && c.Get(ctx, node, quorumPath(queue)+"/status", &second) == nil {
				group = group.Again(second)
			}
			mu.Lock()
			defer mu.Unlock()
			groups[queue] = group
			return nil
		})
	}
	err := asking.Wait()
	return groups, err
}

func quorumPath(queue QueueName) string { return "queues/quorum/" + queue.path() }
