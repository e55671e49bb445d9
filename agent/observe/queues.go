package observe

import (
	"context"
	"slices"
	"strings"
	"sync"

	"warren/agent/plan"
	"warren/internal/rabbitmq"
)

// readCluster fills in what a running member says of its cluster.
func (o *Observer) readCluster(ctx context.Context, source plan.NodeName, view *plan.State) {
	node := string(source)
	if alarms, err := o.rabbit.Alarms(ctx, node); err == nil {
		for i, n := range view.Nodes {
			view.Nodes[i].Alarms = alarms[string(n.Name)]
		}
	}
	if flags, err := o.rabbit.FeatureFlags(ctx, node); err == nil {
		for _, f := range flags {
			view.Flags = append(view.Flags, plan.FeatureFlag{
				Name: f.Name, Enabled: f.State != "disabled", Stable: f.Stability != "experimental",
			})
		}
		slices.SortFunc(view.Flags, func(a, b plan.FeatureFlag) int { return strings.Compare(a.Name, b.Name) })
	}
	if users, err := o.rabbit.Users(ctx, node); err == nil {
		for _, u := range users {
			view.Users = append(view.Users, plan.User{Name: u.Name, Tags: u.Tags})
		}
	}
	if lost, err := o.rabbit.LostReplicas(ctx, node); err == nil {
		view.LostKnown = true
		for member, queues := range lost {
			r := plan.LostReplicas{Node: plan.NodeName(member)}
			for _, q := range queues {
				r.Queues = append(r.Queues, plan.QueueID(q))
			}
			view.Lost = append(view.Lost, r)
		}
		slices.SortFunc(view.Lost, func(a, b plan.LostReplicas) int {
			return strings.Compare(string(a.Node), string(b.Node))
		})
	}
	l := &look{Observer: o, source: node, view: view}
	l.readRaft(ctx)
	l.metadata(ctx)
	view.Queues, view.QueuesKnown = l.queues(ctx)
	o.noteElections(view)
	o.forgetMissing(view)
}

// look is one look at a cluster's queues.
type look struct {
	*Observer
	source string
	view   *plan.State
	// raft are the Raft members that run, by node; a node that did not answer is not in it.
	raft map[plan.NodeName]rabbitmq.RaftGroups
}

// readRaft asks every running member which Raft members run on it.
func (l *look) readRaft(ctx context.Context) {
	l.raft = map[plan.NodeName]rabbitmq.RaftGroups{}
	for _, n := range l.view.Nodes {
		if !n.Running() || !n.Member.Is(true) {
			continue
		}
		if groups, err := l.rabbit.Raft(ctx, string(n.Name)); err == nil {
			l.raft[n.Name] = groups
		}
	}
}

// metadata fills in the metadata store. Khepri's members are all members of the cluster, and voters: a node
// that joins has the store before it boots. Which of them leads it is not told.
func (l *look) metadata(ctx context.Context) {
	committed := rabbitmq.Index(-1)
	for _, groups := range l.raft {
		l.view.Metadata.Store = plan.Mnesia
		if groups.Khepri != nil {
			committed = max(committed, groups.Khepri.CommitIndex)
		}
	}
	if committed < 0 {
		return
	}
	l.view.Metadata.Store = plan.Khepri
	for _, n := range l.view.Nodes {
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
		l.view.Metadata.Group.Replicas = append(l.view.Metadata.Group.Replicas, r)
	}
}

// khepriCaughtUp looks once more at a node that lagged: it was asked earlier than the one that was ahead.
func (l *look) khepriCaughtUp(ctx context.Context, node plan.NodeName, committed rabbitmq.Index) bool {
	groups, err := l.rabbit.Raft(ctx, string(node))
	return err == nil && groups.Khepri != nil && groups.Khepri.Stored >= committed
}

// queues lists all queues. It fails if not all virtual hosts could be listed.
func (l *look) queues(ctx context.Context) (queues []plan.Queue, known bool) {
	if _, err := l.rabbit.GrantPermissions(ctx, l.source); err != nil {
		return nil, false
	}
	infos, err := l.rabbit.Queues(ctx, l.source)
	if err != nil {
		return nil, false
	}
	return l.group(ctx, infos), true
}

// group finds out about the replicas of queues.
func (l *look) group(ctx context.Context, infos []rabbitmq.Queue) (queues []plan.Queue) {
	var quorum []rabbitmq.Queue
	streams := false
	for _, q := range infos {
		switch plan.QueueType(q.Type) {
		case plan.Quorum:
			quorum = append(quorum, q)
		case plan.Stream:
			streams = true
		}
	}
	var groups map[rabbitmq.QueueName]rabbitmq.Group
	var replicas map[rabbitmq.QueueName][]rabbitmq.StreamReplica
	var asked sync.WaitGroup
	asked.Go(func() { groups = l.groups(ctx, quorum) })
	if streams {
		asked.Go(func() { replicas, _ = l.rabbit.Streams(ctx, l.source) }) // what is not known is in none
	}
	asked.Wait()
	for _, info := range infos {
		name := info.FullName()
		q := plan.Queue{
			QueueID: plan.QueueID(name), Type: plan.QueueType(info.Type), Durable: info.Durable,
			Exclusive: info.Exclusive, Wanted: info.Asked(),
		}
		switch q.Type {
		case plan.Quorum:
			q.Group = l.quorumGroup(info, groups[name])
		case plan.Stream:
			q.Group = l.streamGroup(info, replicas[name])
		default:
			q.Group = classicGroup(info)
		}
		queues = append(queues, q)
	}
	return queues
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
func (l *look) streamGroup(info rabbitmq.Queue, replicas []rabbitmq.StreamReplica) plan.Group {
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
func (l *look) isOff(node plan.NodeName) bool {
	for _, n := range l.view.Nodes {
		if n.Name == node {
			return n.State == plan.Down || n.State == plan.AppStopped
		}
	}
	return false
}

// isLost notes that a replica is missing or not, and tells whether it has been for so long that its data
// are gone.
func (l *look) isLost(queue rabbitmq.QueueName, node plan.NodeName, missing bool) bool {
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
