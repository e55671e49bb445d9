package observe

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"warren/internal/plan"
	"warren/internal/rabbitmq"
)

// readCluster fills in the cluster-wide parts of the state by querying a running member.
func (o *Observer) readCluster(ctx context.Context, source plan.NodeName, state *plan.State) {
	s := &scan{Observer: o, source: string(source), state: state, detail: Full}
	s.readAlarms(ctx)
	if flags, err := o.rabbit.FeatureFlags(ctx, s.source); err == nil {
		for _, f := range flags {
			state.Flags = append(state.Flags, plan.FeatureFlag{
				Name: f.Name, Enabled: f.State != "disabled", Stable: f.Stability != "experimental",
			})
		}
		slices.SortFunc(state.Flags, func(a, b plan.FeatureFlag) int { return cmp.Compare(a.Name, b.Name) })
	}
	if users, err := o.rabbit.Users(ctx, s.source); err == nil {
		for _, u := range users {
			state.Users = append(state.Users, plan.User(u))
		}
	}
	s.readLostReplicas(ctx)
	s.readRaft(ctx)
	s.readMetadata(ctx)
	if listed, err := o.listQueues(ctx, s.source); err == nil {
		state.Queues, _ = s.readReplicas(ctx, listed) // Failures appear as unknown values.
		state.QueuesKnown = true
	}
	o.markElections(state)
	o.pruneMissing(state)
}

// scan holds the intermediate results of a single observation of a cluster. Its cluster-wide queries are
// sent to the node named by source.
type scan struct {
	*Observer
	source string
	state  *plan.State
	detail Detail
	// raft contains the running Raft members of each node that responded. It is nil if the nodes' metrics were
	// not read.
	raft map[plan.NodeName]rabbitmq.RaftGroups
	// groups contains the members of all quorum queues, if they have already been queried in bulk.
	groups map[rabbitmq.QueueName]rabbitmq.Group
}

func (s *scan) readAlarms(ctx context.Context) {
	if alarms, err := s.rabbit.Alarms(ctx, s.source); err == nil {
		for i, n := range s.state.Nodes {
			s.state.Nodes[i].Alarms = alarms[string(n.Name)]
		}
	}
}

func (s *scan) readLostReplicas(ctx context.Context) {
	lost, err := s.rabbit.LostReplicas(ctx, s.source)
	s.state.LostReplicasKnown = err == nil
	for _, member := range slices.Sorted(maps.Keys(lost)) {
		r := plan.LostReplicas{Node: plan.NodeName(member)}
		for _, q := range lost[member] {
			r.Queues = append(r.Queues, plan.QueueID(q))
		}
		s.state.LostReplicas = append(s.state.LostReplicas, r)
	}
}

// readRaft queries each running node for the Raft members that are running on it.
func (s *scan) readRaft(ctx context.Context) {
	s.raft = map[plan.NodeName]rabbitmq.RaftGroups{}
	for _, n := range s.state.Nodes {
		if !n.Running() || !n.Member.Is(true) {
			continue
		}
		if groups, err := s.rabbit.Raft(ctx, string(n.Name)); err == nil {
			s.raft[n.Name] = groups
		}
	}
}

// listQueues lists the queues of all virtual hosts. It returns an error rather than an incomplete list.
func (o *Observer) listQueues(ctx context.Context, node string) ([]rabbitmq.Queue, error) {
	// RabbitMQ only lists the queues of virtual hosts in which the user has permissions, so an agent first
	// grants them to its user. outside is true in the warren command.
	if !o.outside {
		if err := o.rabbit.GrantPermissions(ctx, node); err != nil {
			return nil, err
		}
	}
	return o.rabbit.Queues(ctx, node)
}

// readReplicas returns the listed queues with the state of their replicas. It returns the queues even if
// there is an error, in which case some replicas are unknown.
func (s *scan) readReplicas(ctx context.Context, listed []rabbitmq.Queue) ([]plan.Queue, error) {
	var quorumQueues []rabbitmq.Queue
	var anyStream, anyLeaderUnlisted bool
	for _, q := range listed {
		switch plan.QueueType(q.Type) {
		case plan.Quorum:
			quorumQueues = append(quorumQueues, q)
		case plan.Stream:
			anyStream = true
			if q.Leader == "" { // Older series do not list a stream's leader.
				anyLeaderUnlisted = true
			}
		}
	}

	var groups map[rabbitmq.QueueName]rabbitmq.Group
	var streams map[rabbitmq.QueueName][]rabbitmq.StreamReplica
	var requests errgroup.Group
	requests.Go(func() (err error) {
		groups, err = s.quorumGroups(ctx, quorumQueues)
		return err
	})
	if anyLeaderUnlisted || anyStream && s.detail == Full {
		requests.Go(func() (err error) {
			streams, err = s.rabbit.Streams(ctx, s.source)
			if !anyLeaderUnlisted {
				return nil // The list of queues is an adequate fallback.
			}
			return err
		})
	}
	err := requests.Wait()

	var queues []plan.Queue
	for _, info := range listed {
		q := listedQueue(info)
		switch q.Type {
		case plan.Quorum:
			// If the query for this queue failed, the warren command keeps the less precise replicas from the list
			// of queues. An agent must not, because it acts on the result.
			if group, responded := groups[info.FullName()]; responded || !s.outside {
				q.Group = s.toPlanGroup(info, group)
				q.NewTerm = group.HasNewTerm()
			}
		case plan.Stream:
			q.Group = s.streamGroup(info, streams[info.FullName()])
		}
		queues = append(queues, q)
	}
	s.markOfflineNonVoters(ctx, queues)
	return queues, err
}

// listedQueue converts an entry of the management API's list of queues.
func listedQueue(info rabbitmq.Queue) plan.Queue {
	has := func(key string) bool { return info.Arguments["x-"+key] != nil || info.Policy[key] != nil }
	q := plan.Queue{
		QueueID: plan.QueueID(info.FullName()), Type: plan.QueueType(info.Type), Status: string(info.State),
		Durable: info.Durable, Exclusive: info.Exclusive, AutoDelete: info.AutoDelete,
		RequestedReplicas: info.RequestedReplicas(),
		Expires:           has("expires"), HasTTLOrDeadLetter: has("message-ttl") || has("dead-letter-exchange"),
	}
	if q.Replicated() {
		q.Group = listedGroup(info)
	} else {
		q.Group = classicGroup(info)
	}
	return q
}

// listedGroup returns the replicas of a quorum queue or stream according to the list of queues. The list
// shows a replica as online whenever its node is running, and does not show which replicas are voters or
// have caught up.
func listedGroup(info rabbitmq.Queue) plan.Group {
	var g plan.Group
	for _, node := range info.Members {
		r := plan.Replica{Node: plan.NodeName(node), Online: plan.Known(slices.Contains(info.Online, node))}
		if node == info.Leader && r.Online.Is(true) {
			g.Leader = r.Node
		}
		g.Replicas = append(g.Replicas, r)
	}
	return g
}

// classicGroup returns a classic queue's process and its mirrors as a group.
func classicGroup(info rabbitmq.Queue) plan.Group {
	up := info.State.IsRunning()
	leaderNode := plan.NodeName(info.Node)
	g := plan.Group{}
	if leaderNode != "" {
		g.Replicas = []plan.Replica{{Node: leaderNode, Online: plan.Known(up), Voter: plan.Known(true),
			CaughtUp: plan.Known(true)}}
	}
	if up {
		g.Leader = leaderNode
	}
	for _, m := range info.Mirrors {
		g.Replicas = append(g.Replicas, plan.Replica{
			Node: plan.NodeName(m), Online: plan.Known(true), Voter: plan.Known(true),
			CaughtUp: plan.Known(slices.Contains(info.SyncedMirrors, m)),
		})
	}
	return g
}

// streamGroup returns the replicas of a stream, all of which are voters. replicas is empty if they could
// not be queried. In that case, the warren command uses the list of queues as it is, while an agent takes
// only the names of the members from that list.
func (s *scan) streamGroup(info rabbitmq.Queue, replicas []rabbitmq.StreamReplica) plan.Group {
	if len(replicas) == 0 && s.outside {
		return listedGroup(info)
	}
	g := plan.Group{}
	if len(replicas) == 0 {
		for _, node := range info.Members {
			replicas = append(replicas, rabbitmq.StreamReplica{Node: node})
		}
	}
	committed := int64(-1)
	for _, r := range replicas {
		committed = max(committed, r.Committed)
	}
	for _, replica := range replicas {
		r := plan.Replica{Node: plan.NodeName(replica.Node), Voter: plan.Known(true), LogPosition: replica.Offset}
		switch {
		case replica.Running:
			r.Online, r.CaughtUp = plan.Known(true), plan.Known(replica.Offset >= committed)
		case replica.NodeResponded || s.isStopped(r.Node):
			r.Online, r.CaughtUp = plan.Known(false), plan.Known(false)
		}
		r.Lost = s.trackMissing(info.FullName(), r.Node, r.Online.Is(false))
		if replica.Running && replica.IsLeader {
			g.Leader = r.Node
		}
		g.Replicas = append(g.Replicas, r)
	}
	return clearLostIfLeaderless(g)
}

// clearLostIfLeaderless clears the Lost flag of all replicas if the group has no leader. Without a leader,
// it is unknown which entries are committed, and a stopped replica may be the only copy.
func clearLostIfLeaderless(g plan.Group) plan.Group {
	for i := range g.Replicas {
		g.Replicas[i].Lost = g.Replicas[i].Lost && g.Leader != ""
	}
	return g
}

// isStopped reports whether RabbitMQ is known not to be running on a node.
func (s *scan) isStopped(node plan.NodeName) bool {
	for _, n := range s.state.Nodes {
		if n.Name == node {
			return n.State == plan.Down || n.State == plan.AppStopped
		}
	}
	return false
}

// trackMissing records whether a replica is missing. It reports whether the replica counts as lost, which
// is the case once it has been missing for lostAfter while its node was continuously serving.
func (s *scan) trackMissing(queue rabbitmq.QueueName, node plan.NodeName, missing bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	id := replicaID{queue, node}
	since, isServing := s.servingSince[node]
	if !missing || !isServing {
		delete(s.missingSince, id)
		return false
	}
	if _, known := s.missingSince[id]; !known {
		s.missingSince[id] = s.now()
	}
	if s.missingSince[id].After(since) {
		since = s.missingSince[id]
	}
	return s.now().Sub(since) >= lostAfter
}

// pruneMissing drops the records of missing replicas whose queues no longer exist.
func (o *Observer) pruneMissing(state *plan.State) {
	if !state.QueuesKnown {
		return
	}
	existing := map[rabbitmq.QueueName]bool{}
	for _, q := range state.Queues {
		existing[rabbitmq.QueueName(q.QueueID)] = true
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for id := range o.missingSince {
		if !existing[id.queue] {
			delete(o.missingSince, id)
		}
	}
}
