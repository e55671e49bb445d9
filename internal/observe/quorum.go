package observe

import (
	"context"
	"slices"

	"warren/internal/plan"
	"warren/internal/rabbitmq"
)

// manyQueues is from how many quorum queues on all are asked about at once. That takes an Erlang VM for a
// command-line tool, which costs as much as 500 to 1,000 requests about one queue each.
const manyQueues = 1000

// quorumGroups asks the members of quorum queues how far they are.
//
// Where the cheap way to ask does not help, a command-line tool is used. RabbitMQ 4.0 shows no queue that has
// a member on a node that is down. Before 3.13, the metrics of members are some seconds old.
func (s *scan) quorumGroups(
	ctx context.Context, queues []rabbitmq.Queue,
) (map[rabbitmq.QueueName]rabbitmq.Group, error) {
	if s.groups != nil || len(queues) == 0 {
		return s.groups, nil
	}
	if len(queues) >= manyQueues {
		if all, _, err := s.rabbit.QuorumGroups(ctx, s.source); err == nil {
			return all, nil
		}
	}
	ask := s.groupsByStatus
	if s.raft != nil && !s.state.HasQuorumQueueAPI() {
		ask = s.groupsByMetrics
	}
	groups, enough := ask(ctx, queues)
	if enough {
		return groups, nil
	}
	all, _, err := s.rabbit.QuorumGroups(ctx, s.source)
	if err != nil {
		return groups, err
	}
	return all, nil
}

// groupsByStatus asks the management API about one queue after the other. It is not enough if the node fails
// to answer, or if a queue can't be asked about.
func (s *scan) groupsByStatus(
	ctx context.Context, queues []rabbitmq.Queue,
) (groups map[rabbitmq.QueueName]rabbitmq.Group, enough bool) {
	names := make([]rabbitmq.QueueName, len(queues))
	for i, q := range queues {
		names[i] = q.FullName()
	}
	groups, err := s.rabbit.QuorumStatuses(ctx, s.source, names)
	complete := len(groups) > 0 && !slices.ContainsFunc(names, rabbitmq.QueueName.HasNoPath)
	return groups, err == nil && (complete || s.quick)
}

// groupsByMetrics puts together from the nodes' metrics, and from who leads by the list, what older series do
// not tell otherwise. All their members are voters from the start. It is not enough if a member seems to lag:
// members write their metrics every five seconds, each at another time. Nor is it if a member has no metrics:
// it may be lost, or still read its log.
func (s *scan) groupsByMetrics(
	_ context.Context, queues []rabbitmq.Queue,
) (groups map[rabbitmq.QueueName]rabbitmq.Group, enough bool) {
	groups, enough = make(map[rabbitmq.QueueName]rabbitmq.Group, len(queues)), true
	for _, q := range queues {
		name := q.FullName()
		var members []rabbitmq.Replica
		for _, node := range q.Members {
			raft, asked := s.raft[plan.NodeName(node)]
			if !asked {
				continue
			}
			m := rabbitmq.Replica{Node: node, State: "unknown", CommitIndex: -1}
			g, measured := raft.Queues[name]
			if measured {
				m.State, m.Membership, m.LastWritten, m.CommitIndex = "follower", "voter", g.Stored, g.CommitIndex
				if m.Node == q.Leader && q.State.Runs() {
					m.State = "leader"
				}
			}
			enough = enough && measured
			members = append(members, m)
		}
		groups[name] = rabbitmq.GroupOf(members)
		enough = enough && !groups[name].Lags()
	}
	return groups, enough
}

// quorumGroup is the Raft group of a quorum queue.
func (s *scan) quorumGroup(info rabbitmq.Queue, group rabbitmq.Group) plan.Group {
	g := plan.Group{}
	name := info.FullName()
	for _, node := range info.Members {
		r := plan.Replica{Node: plan.NodeName(node)}
		online, known := false, false
		i := slices.IndexFunc(group.Replicas, func(m rabbitmq.Replica) bool { return m.Node == node })
		if i >= 0 {
			online, known = group.Replicas[i].Online()
		}
		switch {
		case known:
			m := group.Replicas[i]
			r.Online, r.CaughtUp = plan.Known(online), plan.Known(online && m.Lacks(group.Committed) == 0)
			r.Stored = int64(m.Stored())
			if online {
				r.Voter, r.Lag = plan.Known(m.Votes()), m.Lacks(group.Committed)
			}
			if m.Leads() {
				g.Leader = r.Node
			}
		case s.isOff(r.Node):
			r.Online, r.CaughtUp = plan.Known(false), plan.Known(false)
		}
		r.Lost = s.isLost(name, r.Node, known && !online)
		g.Replicas = append(g.Replicas, r)
	}
	return withoutLeader(g)
}
