package observe

import (
	"context"
	"slices"

	"warren/internal/plan"
	"warren/internal/rabbitmq"
)

// bulkStatusThreshold is the number of quorum queues at or above which they are all queried in a single
// call. That call may have to start an Erlang VM, which costs as much as 500 to 1,000 requests for individual
// queues.
const bulkStatusThreshold = 1000

// quorumGroups queries the state of the replicas of the given quorum queues.
//
// Below bulkStatusThreshold, it first tries a cheap method: groupsByStatus or, before RabbitMQ 3.13,
// groupsByMetrics. If the result is not sufficient, it falls back to a command-line tool. That can happen
// because RabbitMQ 4.0 cannot report the status of a queue that has a member on a stopped node, and because
// the metrics are several seconds old.
func (s *scan) quorumGroups(
	ctx context.Context, queues []rabbitmq.Queue,
) (map[rabbitmq.QueueName]rabbitmq.Group, error) {
	if s.groups != nil || len(queues) == 0 {
		return s.groups, nil
	}
	if s.detail == Listed {
		return s.listedGroups(ctx, queues), nil
	}
	if len(queues) >= bulkStatusThreshold {
		if all, _, err := s.rabbit.QuorumGroups(ctx, s.source); err == nil {
			return all, nil
		}
	}
	query := s.groupsByStatus
	if s.raft != nil && !s.state.HasQuorumQueueAPI() {
		query = s.groupsByMetrics
	}
	groups, sufficient := query(ctx, queues)
	if sufficient {
		return groups, nil
	}
	all, _, err := s.rabbit.QuorumGroups(ctx, s.source)
	if err != nil {
		return groups, err
	}
	return all, nil
}

// listedGroups queries the replicas of a few queues through the management API. For any queue that is missing
// from the result, the list of queues is used instead.
func (s *scan) listedGroups(
	ctx context.Context, queues []rabbitmq.Queue,
) map[rabbitmq.QueueName]rabbitmq.Group {
	if len(queues) >= BulkQueryThreshold {
		return nil
	}
	groups, _ := s.groupsByStatus(ctx, queues)
	return groups
}

// groupsByStatus queries the management API for each queue. The result is not sufficient if the node fails
// to respond. Unless the scan is a quick one, which avoids command-line tools, it is also not sufficient if
// it is empty, or if a queue's name cannot be used in a URL.
func (s *scan) groupsByStatus(
	ctx context.Context, queues []rabbitmq.Queue,
) (groups map[rabbitmq.QueueName]rabbitmq.Group, sufficient bool) {
	names := make([]rabbitmq.QueueName, len(queues))
	for i, q := range queues {
		names[i] = q.FullName()
	}
	groups, err := s.rabbit.QuorumStatuses(ctx, s.source, names)
	complete := len(groups) > 0 && !slices.ContainsFunc(names, rabbitmq.QueueName.IsUnaddressable)
	return groups, err == nil && (complete || s.detail != Full)
}

// groupsByMetrics derives the replicas' state from the nodes' metrics and the leaders in the list of
// queues. It is used before RabbitMQ 3.13. Those versions have no status endpoint, and all their members
// are voters from the start.
//
// The result is not sufficient if a member appears to lag, because members update their metrics every five
// seconds at different times. It is also not sufficient if a member has no metrics, because that member may
// either be lost or still be reading its log.
func (s *scan) groupsByMetrics(
	_ context.Context, queues []rabbitmq.Queue,
) (groups map[rabbitmq.QueueName]rabbitmq.Group, sufficient bool) {
	groups = make(map[rabbitmq.QueueName]rabbitmq.Group, len(queues))
	sufficient = true
	for _, q := range queues {
		name := q.FullName()
		var members []rabbitmq.Replica
		for _, node := range q.Members {
			raft, responded := s.raft[plan.NodeName(node)]
			if !responded {
				continue
			}
			replica := rabbitmq.Replica{Node: node, State: "unknown", CommitIndex: -1}
			metrics, measured := raft.Queues[name]
			if measured {
				replica.State = "follower"
				replica.Membership = "voter"
				replica.LastWritten = metrics.Stored
				replica.CommitIndex = metrics.CommitIndex
				if replica.Node == q.Leader && q.State.IsRunning() {
					replica.State = "leader"
				}
			}
			sufficient = sufficient && measured
			members = append(members, replica)
		}
		groups[name] = rabbitmq.NewGroup(members)
		sufficient = sufficient && !groups[name].HasLaggingReplica()
	}
	return groups, sufficient
}

// toPlanGroup converts the Raft group of a quorum queue into the planner's form.
func (s *scan) toPlanGroup(info rabbitmq.Queue, group rabbitmq.Group) plan.Group {
	g := plan.Group{}
	name := info.FullName()
	for _, node := range info.Members {
		r := plan.Replica{Node: plan.NodeName(node)}
		var online, known bool
		i := slices.IndexFunc(group.Replicas, func(m rabbitmq.Replica) bool { return m.Node == node })
		if i >= 0 {
			online, known = group.Replicas[i].Online()
			// A replica that keeps crashing while it reads its log would appear to be recovering forever.
			n, _ := s.state.Node(r.Node)
			known = known || slices.Contains(n.CrashLooping, plan.QueueID(name))
		}
		switch {
		case known:
			m := group.Replicas[i]
			r.Online = plan.Known(online)
			r.CaughtUp = plan.Known(online && m.MissingEntries(group.Committed) == 0)
			r.LogPosition = int64(m.Stored())
			if online {
				r.Voter = plan.Known(m.IsVoter())
				r.ReceivingSnapshot = m.State == "receive_snapshot"
				r.Lag = m.MissingEntries(group.Committed)
			}
			if m.IsLeader() {
				g.Leader = r.Node
			}
		case s.isStopped(r.Node):
			r.Online, r.CaughtUp = plan.Known(false), plan.Known(false)
		}
		r.Lost = s.trackMissing(name, r.Node, known && !online)
		g.Replicas = append(g.Replicas, r)
	}
	return clearLostIfLeaderless(g)
}

// markOfflineNonVoters asks the leaders of quorum queues which of their offline replicas are not voters,
// because a replica only reports that while it is running. The query needs a command-line tool, so it is only
// made if the answer can change the size of a majority. A quick scan only makes it to break a tie.
func (s *scan) markOfflineNonVoters(ctx context.Context, queues []plan.Queue) {
	leaders := map[rabbitmq.QueueName]string{}
	for i := range queues {
		q := &queues[i]
		voters := len(q.Replicas) - len(q.NonVoters())
		online := voters - len(q.Offline())
		matters := online/2 != voters/2 && (s.detail == Full || 2*online == voters)
		if q.Type == plan.Quorum && q.Leader != "" && matters {
			leaders[rabbitmq.QueueName(q.QueueID)] = string(q.Leader)
		}
	}
	if len(leaders) == 0 {
		return
	}
	nonVoters, err := s.rabbit.NonVoters(ctx, s.source, leaders)
	if err != nil {
		return // The replicas count as voters, which is the cautious assumption.
	}
	for _, q := range queues {
		for i, r := range q.Replicas {
			if !r.Online.Is(true) && slices.Contains(nonVoters[rabbitmq.QueueName(q.QueueID)], string(r.Node)) {
				q.Replicas[i].Voter = plan.Known(false)
			}
		}
	}
}
