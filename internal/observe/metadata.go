package observe

import (
	"context"
	"maps"
	"slices"

	"warren/internal/plan"
	"warren/internal/rabbitmq"
)

// khepriFlag is the feature flag that is enabled in a cluster that uses Khepri.
const khepriFlag = "khepri_db"

// readMetadata fills in the state of the metadata store. It needs s.raft and the feature flags. Every member
// of the cluster is a voter in Khepri, because a joining node copies the store before it boots. The group's
// leader is left unknown, because the metrics do not name it.
func (s *scan) readMetadata(ctx context.Context) {
	s.state.Metadata.Store = s.metadataStore()
	if s.state.Metadata.Store != plan.Khepri {
		return
	}
	members := s.khepriMembers(ctx)
	committed := rabbitmq.Index(0)
	for _, member := range members {
		if member != nil {
			committed = max(committed, member.CommitIndex)
		}
	}
	for _, n := range s.state.Nodes {
		if !n.Member.Is(true) {
			continue
		}
		r := plan.Replica{Node: n.Name, Voter: plan.Known(true)}
		member, responded := members[n.Name]
		switch {
		case member != nil:
			r.Online = plan.Known(true)
			r.CaughtUp = plan.Known(member.Stored >= committed || s.khepriCaughtUp(ctx, n.Name, committed))
		case responded, n.State == plan.Down, n.State == plan.AppStopped:
			r.Online, r.CaughtUp = plan.Known(false), plan.Known(false)
		}
		s.state.Metadata.Group.Replicas = append(s.state.Metadata.Group.Replicas, r)
	}
}

// metadataStore returns the cluster's store, which is unknown if no node has responded.
func (s *scan) metadataStore() plan.Store {
	isKhepriFlag := func(f plan.FeatureFlag) bool { return f.Name == khepriFlag && f.Enabled }
	hasKhepriMetrics := func(groups rabbitmq.RaftGroups) bool { return groups.Khepri != nil }
	switch {
	case len(s.raft) == 0:
		return ""
	case slices.ContainsFunc(s.state.Flags, isKhepriFlag),
		slices.ContainsFunc(slices.Collect(maps.Values(s.raft)), hasKhepriMetrics):
		return plan.Khepri
	default:
		return plan.Mnesia
	}
}

// khepriMembers returns the member of the metadata store on each node that responds. It is nil for a node on
// which that member is not running.
func (s *scan) khepriMembers(ctx context.Context) map[plan.NodeName]*rabbitmq.RaftGroup {
	members := map[plan.NodeName]*rabbitmq.RaftGroup{}
	for node, groups := range s.raft {
		if member, err := s.khepriMember(ctx, node, groups); err == nil {
			members[node] = member
		}
	}
	return members
}

// khepriMember takes a node's member from its metrics. A member that is missing from them may still be
// running, because only one that RabbitMQ 4.2 or later has created is listed.
func (s *scan) khepriMember(
	ctx context.Context, node plan.NodeName, metrics rabbitmq.RaftGroups,
) (*rabbitmq.RaftGroup, error) {
	if metrics.Khepri != nil {
		return metrics.Khepri, nil
	}
	return s.rabbit.Khepri(ctx, string(node))
}

// khepriCaughtUp queries a node again whose Khepri replica appeared to lag, and reports whether the replica
// has reached the committed index. The nodes are queried one after another, so the apparent lag may only
// mean that entries were committed between two queries.
func (s *scan) khepriCaughtUp(ctx context.Context, node plan.NodeName, committed rabbitmq.Index) bool {
	metrics, err := s.rabbit.Raft(ctx, string(node))
	if err != nil {
		return false
	}
	member, err := s.khepriMember(ctx, node, metrics)
	return err == nil && member != nil && member.Stored >= committed
}
