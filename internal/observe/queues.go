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

// readCluster fills in what a running member says of its cluster.
func (o *Observer) readCluster(ctx context.Context, source plan.NodeName, state *plan.State) {
	s := &scan{Observer: o, source: string(source), state: state}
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
	s.readLost(ctx)
	s.readRaft(ctx)
	s.readMetadata(ctx)
	if listed, err := o.listQueues(ctx, s.source); err == nil {
		state.Queues, _ = s.readReplicas(ctx, listed) // the state says what is not known
		state.QueuesKnown = true
	}
	o.noteElections(state)
	o.forgetMissing(state)
}

// scan is one reading of a cluster, by one of its nodes.
type scan struct {
	*Observer
	source string
	state  *plan.State
	// quick is set if no command-line tool is to be started for what a list of queues tells well enough.
	quick bool
	// raft are the Raft members that run, by node; a node that did not answer is not in it. It is nil if the
	// nodes' metrics were not read.
	raft map[plan.NodeName]rabbitmq.RaftGroups
	// groups are the members of all quorum queues, if they were asked for beforehand.
	groups map[rabbitmq.QueueName]rabbitmq.Group
}

func (s *scan) readAlarms(ctx context.Context) {
	if alarms, err := s.rabbit.Alarms(ctx, s.source); err == nil {
		for i, n := range s.state.Nodes {
			s.state.Nodes[i].Alarms = alarms[string(n.Name)]
		}
	}
}

func (s *scan) readLost(ctx context.Context) {
	lost, err := s.rabbit.LostReplicas(ctx, s.source)
	s.state.LostKnown = err == nil
	for _, member := range slices.Sorted(maps.Keys(lost)) {
		r := plan.LostReplicas{Node: plan.NodeName(member)}
		for _, q := range lost[member] {
			r.Queues = append(r.Queues, plan.QueueID(q))
		}
		s.state.Lost = append(s.state.Lost, r)
	}
}

// readRaft asks every running member which Raft members run on it.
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

// readMetadata fills in the metadata store. Khepri's members are all members of the cluster, and voters: a
// node that joins has the store before it boots. Which of them leads it is not told.
func (s *scan) readMetadata(ctx context.Context) {
	committed := rabbitmq.Index(-1)
	for _, groups := range s.raft {
		s.state.Metadata.Store = plan.Mnesia
		if groups.Khepri != nil {
			committed = max(committed, groups.Khepri.CommitIndex)
		}
	}
	if committed < 0 {
		return
	}
	s.state.Metadata.Store = plan.Khepri
	for _, n := range s.state.Nodes {
		if !n.Member.Is(true) {
			continue
		}
		r := plan.Replica{Node: n.Name, Voter: plan.Known(true)}
		groups, asked := s.raft[n.Name]
		switch {
		case asked && groups.Khepri != nil:
			r.Online = plan.Known(true)
			r.CaughtUp = plan.Known(groups.Khepri.Stored >= committed || s.khepriCaughtUp(ctx, n.Name, committed))
		case asked, n.State == plan.Down, n.State == plan.AppStopped:
			r.Online, r.CaughtUp = plan.Known(false), plan.Known(false)
		}
		s.state.Metadata.Group.Replicas = append(s.state.Metadata.Group.Replicas, r)
	}
}

// khepriCaughtUp looks once more at a node that lagged: it was asked earlier than the one that was ahead.
func (s *scan) khepriCaughtUp(ctx context.Context, node plan.NodeName, committed rabbitmq.Index) bool {
	groups, err := s.rabbit.Raft(ctx, string(node))
	return err == nil && groups.Khepri != nil && groups.Khepri.Stored >= committed
}

// listQueues lists the queues of all virtual hosts, or fails.
func (o *Observer) listQueues(ctx context.Context, node string) ([]rabbitmq.Queue, error) {
	if !o.outside {
		if err := o.rabbit.GrantPermissions(ctx, node); err != nil {
			return nil, err
		}
	}
	return o.rabbit.Queues(ctx, node)
}

// readReplicas finds out about the replicas of listed queues. The queues are returned with an error, too,
// which says why some replicas are not known.
func (s *scan) readReplicas(ctx context.Context, listed []rabbitmq.Queue) ([]plan.Queue, error) {
	var quorum []rabbitmq.Queue
	anyStream, unlistedStream := false, false
	for _, q := range listed {
		switch plan.QueueType(q.Type) {
		case plan.Quorum:
			quorum = append(quorum, q)
		case plan.Stream: // older series do not list who leads one
			anyStream, unlistedStream = true, unlistedStream || q.Leader == ""
		}
	}
	var groups map[rabbitmq.QueueName]rabbitmq.Group
	var streams map[rabbitmq.QueueName][]rabbitmq.StreamReplica
	var asking errgroup.Group
	asking.Go(func() (err error) {
		groups, err = s.quorumGroups(ctx, quorum)
		return err
	})
	if unlistedStream || anyStream && !s.quick {
		asking.Go(func() (err error) {
			if streams, err = s.rabbit.Streams(ctx, s.source); !unlistedStream {
				return nil // the list will do
			}
			return err
		})
	}
	err := asking.Wait()
	var queues []plan.Queue
	for _, info := range listed {
		q := listedQueue(info)
		switch q.Type {
		case plan.Quorum:
			// For an agent, which acts on it, a list is not good enough.
			if group, asked := groups[info.FullName()]; asked || !s.outside {
				q.Group, q.NewTerm = s.quorumGroup(info, group), group.Elects()
			}
		case plan.Stream:
			q.Group = s.streamGroup(info, streams[info.FullName()])
		}
		queues = append(queues, q)
	}
	return queues, err
}

// listedQueue returns a queue as far as the management API's list tells.
func listedQueue(info rabbitmq.Queue) plan.Queue {
	has := func(key string) bool { return info.Arguments["x-"+key] != nil || info.Policy[key] != nil }
	q := plan.Queue{
		QueueID: plan.QueueID(info.FullName()), Type: plan.QueueType(info.Type), Status: string(info.State),
		Durable: info.Durable, Exclusive: info.Exclusive, AutoDelete: info.AutoDelete, Wanted: info.Asked(),
		Expires: has("expires"), Delays: has("message-ttl") || has("dead-letter-exchange"),
	}
	if q.Replicated() {
		q.Group = listedGroup(info)
	} else {
		q.Group = classicGroup(info)
	}
	return q
}

// listedGroup returns the group of a quorum queue or stream as far as the list tells. That counts a replica
// as online while its node runs, and does not say which ones vote or have caught up.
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

// classicGroup has the process of a classic queue, and its mirrors.
func classicGroup(info rabbitmq.Queue) plan.Group {
	up := info.State.Runs()
	main := plan.NodeName(info.Node)
	g := plan.Group{}
	if main != "" {
		g.Replicas = []plan.Replica{{Node: main, Online: plan.Known(up), Voter: plan.Known(true),
			CaughtUp: plan.Known(true)}}
	}
	if up {
		g.Leader = main
	}
	for _, m := range info.Mirrors {
		g.Replicas = append(g.Replicas, plan.Replica{
			Node: plan.NodeName(m), Online: plan.Known(true), Voter: plan.Known(true),
			CaughtUp: plan.Known(slices.Contains(info.SyncedMirrors, m)),
		})
	}
	return g
}

// streamGroup is the group of a stream. All its replicas count for a majority. If they are not known, the
// list may tell who has one.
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
		r := plan.Replica{Node: plan.NodeName(replica.Node), Voter: plan.Known(true), Stored: replica.Offset}
		switch {
		case replica.Runs:
			r.Online, r.CaughtUp = plan.Known(true), plan.Known(replica.Offset >= committed)
		case replica.Answers || s.isOff(r.Node):
			r.Online, r.CaughtUp = plan.Known(false), plan.Known(false)
		}
		r.Lost = s.isLost(info.FullName(), r.Node, r.Online.Is(false))
		if replica.Runs && replica.Leads {
			g.Leader = r.Node
		}
		g.Replicas = append(g.Replicas, r)
	}
	return withoutLeader(g)
}

// withoutLeader returns the group of a queue. If it has no leader, none of its replicas counts as lost:
// nobody can say what is committed, and a replica that does not run may be the only copy.
func withoutLeader(g plan.Group) plan.Group {
	for i := range g.Replicas {
		g.Replicas[i].Lost = g.Replicas[i].Lost && g.Leader != ""
	}
	return g
}

// isOff reports whether RabbitMQ certainly does not run on a node.
func (s *scan) isOff(node plan.NodeName) bool {
	for _, n := range s.state.Nodes {
		if n.Name == node {
			return n.State == plan.Down || n.State == plan.AppStopped
		}
	}
	return false
}

// isLost notes that a replica is missing or not, and reports whether it has been for so long that its data
// are gone.
func (s *scan) isLost(queue rabbitmq.QueueName, node plan.NodeName, missing bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	id := replicaID{queue, node}
	since, serves := s.serving[node]
	if !missing || !serves {
		delete(s.missing, id)
		return false
	}
	if _, known := s.missing[id]; !known {
		s.missing[id] = s.now()
	}
	if s.missing[id].After(since) {
		since = s.missing[id]
	}
	return s.now().Sub(since) >= lostAfter
}

// forgetMissing drops what is remembered of replicas that are no more.
func (o *Observer) forgetMissing(state *plan.State) {
	if !state.QueuesKnown {
		return
	}
	there := map[rabbitmq.QueueName]bool{}
	for _, q := range state.Queues {
		there[rabbitmq.QueueName(q.QueueID)] = true
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for id := range o.missing {
		if !there[id.queue] {
			delete(o.missing, id)
		}
	}
}
