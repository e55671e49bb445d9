package observe

import (
	"context"
	"time"

	"warren/internal/plan"
	"warren/internal/wait"
)

const (
	// electionTimeout is how long a leaderless queue counts as electing. The time starts again whenever any
	// other queue elects a leader. A Raft election takes less than a second, but the timeout must also allow
	// for a stream, which first stops and restarts all its replicas.
	electionTimeout = 20 * time.Second
	// electionPollInterval is the time between observations while queues are electing leaders.
	electionPollInterval = 500 * time.Millisecond
	// maxElectionWait limits how long ObserveAfterElections blocks its caller.
	maxElectionWait = time.Minute
)

// ObserveAfterElections is like Observe, for callers that only observe once. It repeats the observation
// while any queue is electing a leader, because such a queue looks as if it had lost its majority.
func (o *Observer) ObserveAfterElections(ctx context.Context) plan.State {
	waitCtx, cancel := context.WithTimeout(ctx, maxElectionWait)
	defer cancel()
	for {
		state := o.Observe(ctx)
		if !state.Electing() {
			return state
		}
		if err := wait.Sleep(waitCtx, electionPollInterval); err != nil {
			return state
		}
	}
}

// markElections sets Electing for the leaderless queues that can be expected to have a leader soon: they
// have enough replicas to elect one, and electionTimeout has not run out.
func (o *Observer) markElections(state *plan.State) {
	running := map[plan.NodeName]bool{}
	for _, n := range state.Nodes {
		running[n.Name] = n.Running()
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	now := o.now()
	leaderless := map[plan.QueueID]time.Time{}
	for i := range state.Queues {
		q := &state.Queues[i]
		since, wasLeaderless := o.leaderlessSince[q.QueueID]
		switch {
		case q.Leader != "" && wasLeaderless:
			o.lastElection = now
		case canElect(q, running):
			if !wasLeaderless {
				since = now
			}
			leaderless[q.QueueID] = since
		}
	}
	o.leaderlessSince = leaderless

	for i := range state.Queues {
		q := &state.Queues[i]
		since, isLeaderless := leaderless[q.QueueID]
		q.Electing = isLeaderless && (now.Sub(since) < electionTimeout || now.Sub(o.lastElection) < electionTimeout)
	}
}

// canElect reports whether a queue has no leader but has enough replicas to elect one. A quorum queue needs
// a majority of its replicas to be online. A stream needs a majority of its nodes to be running.
func canElect(q *plan.Queue, running map[plan.NodeName]bool) bool {
	if !q.Replicated() || q.Leader != "" {
		return false
	}
	participants := 0
	for _, r := range q.Replicas {
		if q.Type == plan.Quorum && r.Online.Is(true) || q.Type == plan.Stream && running[r.Node] {
			participants++
		}
	}
	return 2*participants > len(q.Replicas)
}
