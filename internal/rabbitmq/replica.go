package rabbitmq

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"warren/internal/wait"
)

// Replica is a member of a quorum queue's Raft group, as reported by
// /api/queues/quorum/{vhost}/{name}/status.
type Replica struct {
	Node string `json:"Node Name"`
	// State is the Raft state, such as "leader" or "follower". It is "noproc" if the member is not running.
	// Any other value explains why the member could not be queried.
	State string `json:"Raft State"`
	// Membership is "voter", "promotable" or "non_voter", or empty if it is unknown.
	Membership string `json:"Membership"`
	// LastWritten, SnapshotIndex and CommitIndex are -1 for a member that is not running.
	LastWritten   Index `json:"Last Written"`
	SnapshotIndex Index `json:"Snapshot Index"`
	CommitIndex   Index `json:"Commit Index"`
	// Term is the Raft term, which increases with every election. It is -1 if it is unknown.
	Term Index `json:"Term"`
}

// Index is a position in a Raft log. The type is also used for Raft terms, which are reported in the same
// way. RabbitMQ reports an unknown value as a string, which is decoded as -1.
type Index int64

// UnmarshalJSON decodes a number, or any string as -1.
func (i *Index) UnmarshalJSON(text []byte) error {
	if len(text) > 0 && text[0] == '"' {
		*i = -1
		return nil
	}
	return json.Unmarshal(text, (*int64)(i))
}

// IsLeader reports whether the replica is the leader of its queue.
func (r Replica) IsLeader() bool { return r.State == "leader" }

// Online reports whether the replica is participating in its group, and whether that is known. The result
// is unknown while the replica is reading its log after a start, which can take minutes. It is also unknown
// if the replica's node does not respond.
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

// IsVoter reports whether the replica counts towards a majority. A new replica does not until it has caught
// up.
func (r Replica) IsVoter() bool { return r.Membership == "voter" }

// Stored returns the index up to which the replica has the log on disk, either as entries or in a snapshot.
// After a snapshot is installed, LastWritten lags behind SnapshotIndex until the next entry arrives.
func (r Replica) Stored() Index { return max(r.LastWritten, r.SnapshotIndex) }

// MissingEntries returns the number of log entries up to the committed index that the replica does not
// have.
func (r Replica) MissingEntries(committed Index) int64 {
	missing := committed - r.Stored()
	// A replica that is still receiving a snapshot has not caught up, whichever indexes it reports.
	if r.State == "receive_snapshot" {
		missing = max(missing, 1)
	}
	return int64(max(missing, 0))
}

// Group contains the replicas of a quorum queue.
type Group struct {
	Replicas []Replica
	// Committed is the highest commit index that the first query of the replicas returned. A second query
	// updates Replicas, but not this field (see WithReplicas). A replica that has every entry up to this index
	// has caught up. Later entries are still in flight, and do not count as lag.
	Committed Index
	// Term is the highest term that the first query returned.
	Term Index
}

// NewGroup returns the group for the result of a first query of the replicas.
func NewGroup(replicas []Replica) Group {
	g := Group{Replicas: replicas, Committed: -1}
	for _, r := range replicas {
		g.Committed, g.Term = max(g.Committed, r.CommitIndex), max(g.Term, r.Term)
	}
	return g
}

// HasLaggingReplica reports whether an online replica is missing committed entries.
func (g Group) HasLaggingReplica() bool {
	return slices.ContainsFunc(g.Replicas, func(r Replica) bool {
		online, _ := r.Online()
		return online && r.MissingEntries(g.Committed) > 0
	})
}

// HasNewTerm reports whether an election has started since the replicas were first queried.
func (g Group) HasNewTerm() bool {
	return g.Term > 0 && slices.ContainsFunc(g.Replicas, func(r Replica) bool { return r.Term > g.Term })
}

// WithReplicas returns the group updated with the result of a second query. It keeps the commit index and
// the term from the first query.
func (g Group) WithReplicas(replicas []Replica) Group { return Group{replicas, g.Committed, g.Term} }

// Concurrency is the number of concurrent requests to a node during a bulk operation. On two cores, 1,000
// requests take two seconds, and more concurrency does not help.
const Concurrency = 4

// replicationGrace is how long a replica gets to store the entries that a majority has just committed. On a
// busy node, a sync takes longer than a query does.
const replicationGrace = 200 * time.Millisecond

// QuorumStatuses queries the replicas of each given quorum queue. It requires RabbitMQ 3.13 or later. A
// queue with a lagging replica is queried a second time, because the missing entries may only have been in
// flight during the first query.
//
// A queue is missing from the result if it no longer exists or the node does not have the endpoint. Any
// other failure cancels the remaining requests, because they would fail too.
func (c *Client) QuorumStatuses(
	ctx context.Context, node string, queues []QueueName,
) (map[QueueName]Group, error) {
	groups, err := c.queryGroups(ctx, node, queues)
	if err != nil {
		return groups, err
	}
	var lagging []QueueName
	for queue, group := range groups {
		if group.HasLaggingReplica() {
			lagging = append(lagging, queue)
		}
	}
	if len(lagging) == 0 {
		return groups, nil
	}

	// If the second query fails or there is no time for it, the result of the first is used.
	_ = wait.Sleep(ctx, replicationGrace)
	second, _ := c.queryGroups(ctx, node, lagging)
	for queue, group := range second {
		groups[queue] = groups[queue].WithReplicas(group.Replicas)
	}
	return groups, nil
}

// queryGroups queries the replicas of each given quorum queue once.
func (c *Client) queryGroups(
	ctx context.Context, node string, queues []QueueName,
) (map[QueueName]Group, error) {
	groups := make(map[QueueName]Group, len(queues))
	var mu sync.Mutex
	requests, ctx := errgroup.WithContext(ctx)
	requests.SetLimit(Concurrency)
	for _, queue := range queues {
		requests.Go(func() error {
			var replicas []Replica
			err := c.Get(ctx, node, quorumPath(queue)+"/status", &replicas)
			if StatusCode(err)/100 == 4 && !IsUnauthorized(err) {
				return nil
			}
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			groups[queue] = NewGroup(replicas)
			return nil
		})
	}
	err := requests.Wait()
	return groups, err
}

func quorumPath(queue QueueName) string { return "queues/quorum/" + queue.path() }
