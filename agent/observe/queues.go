package observe

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"warren/agent/plan"
	"warren/internal/rabbitmq"
)

// readCluster fills in what a running member says of its cluster.
func (o *Observer) readCluster(ctx context.Context, source plan.NodeName, state *plan.State) {
	l := &scan{Observer: o, source: string(source), state: state}
	l.readAlarms(ctx)
	if flags, err := o.rabbit.FeatureFlags(ctx, l.source); err == nil {
		for _, f := range flags {
			state.Flags = append(state.Flags, plan.FeatureFlag{
				Name: f.Name, Enabled: f.State != "disabled", Stable: f.Stability != "experimental",
			})
		}
		slices.SortFunc(state.Flags, func(a, b plan.FeatureFlag) int { return cmp.Compare(a.Name, b.Name) })
	}
	if users, err := o.rabbit.Users(ctx, l.source); err == nil {
		for _, u := range users {
			state.Users = append(state.Users, plan.User(u))
		}
	}
	l.readLost(ctx)
	l.readRaft(ctx)
	l.readMetadata(ctx)
	if listed, err := o.listQueues(ctx, l.source); err == nil {
		state.Queues, _ = l.withReplicas(ctx, listed) // the state says what is not known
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

func (l *scan) readAlarms(ctx context.Context) {
	if alarms, err := l.rabbit.Alarms(ctx, l.source); err == nil {
		for i, n := range l.state.Nodes {
			l.state.Nodes[i].Alarms = alarms[string(n.Name)]
		}
	}
}

func (l *scan) readLost(ctx context.Context) {
	lost, err := l.rabbit.LostReplicas(ctx, l.source)
	l.state.LostKnown = err == nil
	for _, member := range slices.Sorted(maps.Keys(lost)) {
		r := plan.LostReplicas{Node: plan.NodeName(member)}
		for _, q := range lost[member] {
			r.Queues = append(r.Queues, plan.QueueID(q))
		}
		l.state.Lost = append(l.state.Lost, r)
	}
}

// readRaft asks every running member which Raft members run on it.
func (l *scan) readRaft(ctx context.Context) {
	l.raft = map[plan.NodeName]rabbitmq.RaftGroups{}
	for _, n := range l.state.Nodes {
		if !n.Running() || !n.Member.Is(true) {
			continue
		}
		if groups, err := l.rabbit.Raft(ctx, string(n.Name)); err == nil {
			l.raft[n.Name] = groups
		}
	}
}

// readMetadata fills in the metadata store. Khepri's members are all members of the cluster, and voters: a node
// that joins has the store before it boots. Which of them leads it is not told.
func (l *scan) readMetadata(ctx context.Context) {
	committed := rabbitmq.Index(-1)
	for _, groups := range l.raft {
		l.state.Metadata.Store = plan.Mnesia
		if groups.Khepri != nil {
			committed = max(committed, groups.Khepri.CommitIndex)
		}
	}
	if committed < 0 {
		return
	}
	l.state.Metadata.Store = plan.Khepri
	for _, n := range l.state.Nodes {
		if !n.Member.Is(true) {
			continue
		}
		r := plan.Replica{Node: n.Name, Voter: plan.Known(true)}
		groups, asked := l.raft[n.Name]
		switch {
		case asked && groups.Khepri != nil:
			r.Online = plan.Known(true)
			r.CaughtUp = plan.Known(groups.Khepri.Stored >= committed || l.khepriCaughtUp(ctx, n.Name, committed))
		case asked, n.State == plan.Down, n.State == plan.AppStopped:
			r.Online, r.CaughtUp = plan.Known(false), plan.Known(false)
		}
		l.state.Metadata.Group.Replicas = append(l.state.Metadata.Group.Replicas, r)
	}
}

// khepriCaughtUp looks once more at a node that lagged: it was asked earlier than the one that was ahead.
func (l *scan) khepriCaughtUp(ctx context.Context, node plan.NodeName, committed rabbitmq.Index) bool {
	groups, err := l.rabbit.Raft(ctx, string(node))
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

// withReplicas finds out about the replicas of listed queues. The queues are returned with an error, too,
// which says why some replicas are not known.
func (l *scan) withReplicas(ctx context.Context, listed []rabbitmq.Queue) ([]plan.Queue, error) {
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
		groups, err = l.quorumGroups(ctx, quorum)
		return err
	})
	if unlistedStream || anyStream && !l.quick {
		asking.Go(func() (err error) {
			if streams, err = l.rabbit.Streams(ctx, l.source); !unlistedStream {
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
			if group, asked := groups[info.FullName()]; asked || !l.outside {
				q.Group, q.NewTerm = l.quorumGroup(info, group), group.Elects()
			}
		case plan.Stream:
			q.Group = l.streamGroup(info, streams[info.FullName()])
		}
		queues = append(queues, q)
	}
	return queues, err
}

// listedQueue returns a queue as far as the management API's list tells.
func listedQueue(info rabbitmq.Queue) plan.Queue {
	q := plan.Queue{
		QueueID: plan.QueueID(info.FullName()), Type: plan.QueueType(info.Type), Status: string(info.State),
		Durable: info.Durable, Exclusive: info.Exclusive, AutoDelete: info.AutoDelete, Wanted: info.Asked(),
	}
	if q.Replicated() {
		q.Group = listedGroup(info)
	} else {
		q.Group = classicGroup(info)
	}
	return q
}

// listedGroup returns the group of a quorum queue or stream as far as the list tells. That counts a replica as
// online while its node runs, and does not say which ones vote or have caught up.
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
func (l *scan) streamGroup(info rabbitmq.Queue, replicas []rabbitmq.StreamReplica) plan.Group {
	if len(replicas) == 0 && l.outside {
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
		case replica.Answers || l.isOff(r.Node):
			r.Online, r.CaughtUp = plan.Known(false), plan.Known(false)
		}
		r.Lost = l.isLost(info.FullName(), r.Node, r.Online.Is(false))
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

// isOff tells whether RabbitMQ certainly does not run on a node.
func (l *scan) isOff(node plan.NodeName) bool {
	for _, n := range l.state.Nodes {
		if n.Name == node {
			return n.State == plan.Down || n.State == plan.AppStopped
		}
	}
	return false
}

// isLost notes that a replica is missing or not, and tells whether it has been for so long that its data
// are gone.
func (l *scan) isLost(queue rabbitmq.QueueName, node plan.NodeName, missing bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	id := replicaID{queue, node}
	since, serves := l.serving[node]
	if !missing || !serves {
		delete(l.missing, id)
		return false
	}
	if _, known := l.missing[id]; !known {
		l.missing[id] = l.now()
	}
	if l.missing[id].After(since) {
		since = l.missing[id]
	}
	return l.now().Sub(since) >= lostAfter
}

// forgetMissing drops what is remembered of replicas that are no more.
func (o *Observer) forgetMissing(view *plan.State) {
	if !view.QueuesKnown {
		return
	}
	there := map[rabbitmq.QueueName]bool{}
	for _, q := range view.Queues {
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
