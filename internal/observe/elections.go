package observe

import (
	"context"
	"time"

	"warren/internal/plan"
	"warren/internal/wait"
)

const (
	// electionTimeout is for how long queues without a leader count as electing one while no election ends
	// anywhere. Raft elects within a second; a stream stops all its replicas first, and starts them again.
	electionTimeout = 20 * time.Second
	// electionPause is between two looks while queues elect.
	electionPause = 500 * time.Millisecond
	// electionsLimit bounds how long Settled waits for elections, because its caller waits as well.
	electionsLimit = time.Minute
)

// ObserveAfterElections looks at the cluster for a caller that looks only once. While queues elect leaders it
// looks again, because during an election a queue looks as if it had lost its majority.
func (o *Observer) ObserveAfterElections(ctx context.Context) plan.State {
	electing, cancel := context.WithTimeout(ctx, electionsLimit)
	defer cancel()
	for {
		state := o.Observe(ctx)
		if !state.Electing() || wait.Sleep(electing, electionPause) != nil {
			return state
		}
	}
}

// noteElections tells apart queues that are electing a leader, and queues that have had none for longer.
func (o *Observer) noteElections(state *plan.State) {
	runs := map[plan.NodeName]bool{}
	for _, n := range state.Nodes {
		runs[n.Name] = n.Running()
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	now := o.now()
	leaderless := map[plan.QueueID]time.Time{}
	for i := range state.Queues {
		q := &state.Queues[i]
		since, before := o.leaderless[q.QueueID]
		switch {
		case q.Leader != "" && before:
			o.elected = now
		case canElect(q, runs):
			if !before {
				since = now
			}
			leaderless[q.QueueID] = since
		}
	}
	o.leaderless = leaderless
	for i := range state.Queues {
		q := &state.Queues[i]
		since, is := leaderless[q.QueueID]
		q.Electing = is && (now.Sub(since) < electionTimeout || now.Sub(o.elected) < electionTimeout)
	}
}

// canElect reports whether a queue has no leader, and most of its replicas to elect one: those of a quorum
// queue take part, those of a stream have a node to start on.
func canElect(q *plan.Queue, runs map[plan.NodeName]bool) bool {
	if !q.Replicated() || q.Leader != "" {
		return false
	}
	able := 0
	for _, r := range q.Replicas {
		if q.Type == plan.Quorum && r.Online.Is(true) || q.Type == plan.Stream && runs[r.Node] {
			able++
		}
	}
	return 2*able > len(q.Replicas)
}
