package observe

import (
	"context"
	"slices"
	"sync"
	"time"

	"warren/agent/peer"
	"warren/agent/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
)

const (
	// lostAfter is how long a replica must have been missing, while its node served without a break, before
	// it counts as lost. One that crashed is restarted within seconds. One that still reads its log is not
	// missing.
	lostAfter = 30 * time.Second
	// bootAfter is how long a node may answer at its distribution port only. Then a command-line tool asks
	// whether it is booting.
	bootAfter = 10 * time.Second
	// askPause is the shortest time between two such questions. A command-line tool starts an Erlang VM, and
	// every agent of the stack asks. So where an answer takes long, the pause is askShare times as long: the
	// questions must not slow down the boot that they wait for.
	askPause, askShare = 10 * time.Second, 10
	// longestAskPause bounds it, for a question that took long only because a node froze.
	longestAskPause = 2 * time.Minute
)

// RabbitMQ is what the observer asks of RabbitMQ; [rabbitmq.Client] answers.
type RabbitMQ interface {
	Identity(ctx context.Context, node string) (rabbitmq.Identity, error)
	Listens(ctx context.Context, node string, port int) bool
	Nodes(ctx context.Context, node string) ([]rabbitmq.Node, error)
	Alarms(ctx context.Context, node string) (map[string][]string, error)
	GrantPermissions(ctx context.Context, node string) error
	Queues(ctx context.Context, node string) ([]rabbitmq.Queue, error)
	Queue(ctx context.Context, node string, queue rabbitmq.QueueName) (rabbitmq.Queue, error)
	QuorumStatuses(ctx context.Context, node string,
		queues []rabbitmq.QueueName) (map[rabbitmq.QueueName]rabbitmq.Group, error)
	QuorumGroups(ctx context.Context,
		node string) (map[rabbitmq.QueueName]rabbitmq.Group, map[rabbitmq.QueueName]int, error)
	CountQueues(ctx context.Context, node string) (int, error)
	Messages(ctx context.Context, node string) (map[rabbitmq.QueueName]int, error)
	Consumers(ctx context.Context, node string) (map[rabbitmq.QueueName]int, error)
	Raft(ctx context.Context, node string) (rabbitmq.RaftGroups, error)
	Streams(ctx context.Context, node string) (map[rabbitmq.QueueName][]rabbitmq.StreamReplica, error)
	FeatureFlags(ctx context.Context, node string) ([]rabbitmq.FeatureFlag, error)
	Users(ctx context.Context, node string) ([]rabbitmq.User, error)
	LostReplicas(ctx context.Context, node string) (map[string][]rabbitmq.QueueName, error)
	AppState(ctx context.Context, node string) (rabbitmq.AppState, error)
	InMaintenance(ctx context.Context, node string) (bool, error)
	SelfReport(ctx context.Context, node string) (rabbitmq.SelfReport, error)
}

// Peers report the state of the nodes' agents. [peer.Client] does that.
type Peers interface {
	Status(ctx context.Context, host string) (peer.Status, error)
}

// Observer looks at one cluster repeatedly, because some things only show over time.
type Observer struct {
	rabbit RabbitMQ
	peers  Peers
	nodes  []plan.NodeName
	now    func() time.Time
	// outside is set if the observer acts for an operator, and not for an agent.
	outside bool

	mu sync.Mutex
	// mute is since when a node has answered nothing but its distribution port, askFrom when a tool may ask
	// it again.
	mute, askFrom map[plan.NodeName]time.Time
	state         map[plan.NodeName]plan.NodeState
	selfReport    map[plan.NodeName]selfReport
	// closed is since when a node has run without accepting clients.
	closed map[plan.NodeName]time.Time
	// serving is since when a node has served, missing since when a replica has been missing on it.
	serving map[plan.NodeName]time.Time
	missing map[replicaID]time.Time
	// leaderless is since when a queue has had no leader although most of its nodes run, elected when the last
	// of such queues got one.
	leaderless map[plan.QueueID]time.Time
	elected    time.Time
}

type replicaID struct {
	queue rabbitmq.QueueName
	node  plan.NodeName
}

// New returns an observer of the cluster of the given nodes, in the stack's order.
func New(r RabbitMQ, peers Peers, nodes []plan.NodeName) *Observer {
	return &Observer{
		rabbit: r, peers: peers, nodes: nodes, now: time.Now,
		mute: map[plan.NodeName]time.Time{}, askFrom: map[plan.NodeName]time.Time{},
		state: map[plan.NodeName]plan.NodeState{}, selfReport: map[plan.NodeName]selfReport{},
		closed:  map[plan.NodeName]time.Time{},
		serving: map[plan.NodeName]time.Time{}, missing: map[replicaID]time.Time{},
	}
}

// Look looks at the cluster. What could not be learned is unknown in the view; there is no other error.
func (o *Observer) Look(ctx context.Context) plan.State {
	view, source := o.glance(ctx, o.nodes, true)
	var probes sync.WaitGroup
	for i := range view.Nodes {
		if n := &view.Nodes[i]; n.Running() {
			probes.Go(func() { n.Unreachable = !o.rabbit.Listens(ctx, string(n.Name), topology.DistributionPort) })
		}
	}
	probes.Wait()
	if source != "" {
		o.readCluster(ctx, source, &view)
	}
	return view
}

// Glance looks at the nodes only: the view has no queues, flags or remembered replicas. It uses the
// management API only if some node does not serve, because RabbitMQ logs each request.
func (o *Observer) Glance(ctx context.Context) plan.State {
	view, _ := o.glance(ctx, o.nodes, false)
	return view
}

// glance looks at some nodes, and at the other members of their cluster. source is the node that was asked
// about the cluster. Without always, it is asked only if some node does not serve.
func (o *Observer) glance(
	ctx context.Context, nodes []plan.NodeName, always bool,
) (view plan.State, source plan.NodeName) {
	all := o.probeAll(ctx, nodes)
	view.ClusterID = plan.MainCluster(nodesOf(all))
	var members []rabbitmq.Node
	serves := func(s *probed) bool { return s.listens() && s.node.ClusterID.Is(view.ClusterID) }
	if always || slices.ContainsFunc(all, func(s *probed) bool { return !serves(s) }) {
		source, members = o.source(ctx, view.ClusterID, all)
	}
	for _, m := range members {
		if name := plan.NodeName(m.Name); !slices.Contains(nodes, name) {
			all = append(all, o.probeAll(ctx, []plan.NodeName{name})...)
		}
	}
	o.judge(ctx, view.ClusterID, all, members)
	view.Nodes = nodesOf(all)
	return view, source
}

// Again looks once more at the nodes of a view and, if queue names one, at that queue; all else is as it
// was in the view.
func (o *Observer) Again(ctx context.Context, view plan.State, queue plan.QueueID) plan.State {
	if queue == (plan.QueueID{}) {
		return o.Look(ctx)
	}
	names := make([]plan.NodeName, len(view.Nodes))
	for i, n := range view.Nodes {
		names[i] = n.Name
	}
	glance, source := o.glance(ctx, names, true)
	fresh := view
	fresh.ClusterID, fresh.Nodes = glance.ClusterID, glance.Nodes
	fresh.Queues = slices.Clone(view.Queues)
	i := slices.IndexFunc(fresh.Queues, func(q plan.Queue) bool { return q.QueueID == queue })
	if source == "" || i < 0 {
		return fresh
	}
	info, err := o.rabbit.Queue(ctx, string(source), rabbitmq.QueueName(queue))
	switch {
	case rabbitmq.IsNotFound(err):
		fresh.Queues = slices.Delete(fresh.Queues, i, i+1)
	case err != nil:
		fresh.Queues[i].Group = plan.Group{} // nothing is known of it
	default:
		l := &scan{Observer: o, source: string(source), state: &fresh}
		if !fresh.HasQuorumQueueAPI() {
			l.readRaft(ctx)
		}
		queues, _ := l.withReplicas(ctx, []rabbitmq.Queue{info}) // the state says what is not known
		fresh.Queues[i] = queues[0]
	}
	return fresh
}

func nodesOf(all []*probed) []plan.Node {
	nodes := make([]plan.Node, len(all))
	for i, s := range all {
		nodes[i] = s.node
	}
	return nodes
}

// source chooses the node to ask about a cluster: the first that serves and sees most members running, or the
// one that sees the most. A node that does not listen yet is not asked, because its management API would fail
// and log an error.
func (o *Observer) source(
	ctx context.Context, clusterID string, all []*probed,
) (source plan.NodeName, members []rabbitmq.Node) {
	most := 0
	for _, s := range all {
		if !s.node.ClusterID.Is(clusterID) || !s.runs() || !s.listens() && !o.silent(s.node.Name) {
			continue
		}
		list, err := o.rabbit.Nodes(ctx, string(s.node.Name))
		if err != nil {
			continue
		}
		n := runningMembers(list)
		if n > most {
			most, source, members = n, s.node.Name, list
		}
		if 2*n > len(list) {
			break
		}
	}
	return source, members
}

// silent tells whether a node has run for a while without accepting clients, longer than a node needs to
// start.
func (o *Observer) silent(node plan.NodeName) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	since, known := o.closed[node]
	return known && o.now().Sub(since) >= bootAfter
}

func runningMembers(members []rabbitmq.Node) int {
	n := 0
	for _, m := range members {
		if m.Running {
			n++
		}
	}
	return n
}

// judge fills in what follows from all nodes together.
func (o *Observer) judge(
	ctx context.Context, clusterID string, all []*probed, members []rabbitmq.Node,
) {
	for _, s := range all {
		var member *rabbitmq.Node
		if members != nil {
			i := slices.IndexFunc(members, func(m rabbitmq.Node) bool { return m.Name == string(s.node.Name) })
			s.node.Member = plan.Known(i >= 0)
			if i >= 0 {
				member = &members[i]
				s.node.Type = plan.Known(member.Type)
			}
		}
		switch {
		case !s.runs() && o.drainedMute(ctx, s, member), s.runs() && o.drained(ctx, s, member):
			s.node.State = plan.Maintenance
		case !s.runs():
			s.node.State = o.notRunning(ctx, s, member != nil && member.Running)
		}
		if id, known := s.node.ClusterID.Get(); known && id != "" && id != clusterID {
			o.askOtherCluster(ctx, s)
		} else if member != nil {
			s.node.Alone = plan.Known(len(members) == 1)
		}
		o.note(s)
	}
}

// askOtherCluster asks a node that is in another cluster about its own queues. A drained node has closed its
// listeners, so that only a command-line tool can ask it. That is not done to a node that is just starting.
func (o *Observer) askOtherCluster(ctx context.Context, s *probed) {
	name := string(s.node.Name)
	if !s.listens() {
		if s.VM && (o.silent(s.node.Name) || o.muteForLong(s.node.Name)) {
			o.judgeMute(ctx, s)
		}
		return
	}
	if own, err := o.rabbit.Nodes(ctx, name); err == nil {
		s.node.Alone = plan.Known(len(own) == 1)
		i := slices.IndexFunc(own, func(m rabbitmq.Node) bool { return m.Name == name })
		if i >= 0 && o.drained(ctx, s, &own[i]) {
			s.node.State = plan.Maintenance
		}
	}
	if queues, err := o.listQueues(ctx, name); err == nil {
		s.node.OwnQueues = plan.Known(len(queues))
	}
}

// judgeMute asks a node that is in another cluster and has closed its listeners, but not at every look. Its
// answer stays valid, because nobody can add a queue to a drained node.
func (o *Observer) judgeMute(ctx context.Context, s *probed) {
	o.mu.Lock()
	defer o.mu.Unlock()
	last := o.selfReport[s.node.Name]
	if now := o.now(); !now.Before(last.until) {
		answer, err := o.rabbit.SelfReport(ctx, string(s.node.Name))
		answered := o.now()
		last = selfReport{answer, err == nil, answered.Add(pauseAfter(answered.Sub(now)))}
		o.selfReport[s.node.Name] = last
	}
	if last.known && last.Drained {
		s.node.State = plan.Maintenance
		s.node.Alone, s.node.OwnQueues = plan.Known(last.Members == 1), plan.Known(last.Queues)
	}
}

// pauseAfter is how long not to ask again, by how long the answer took.
func pauseAfter(took time.Duration) time.Duration {
	return max(askPause, min(askShare*took, longestAskPause))
}

// selfReport is the last answer of such a node, and when it may be asked again.
type selfReport struct {
	rabbitmq.SelfReport
	known bool
	until time.Time
}

// drained tells whether a running node is in maintenance mode. When that begins, the node still listens for a
// moment.
func (o *Observer) drained(ctx context.Context, s *probed, member *rabbitmq.Node) bool {
	switch {
	case member != nil && member.BeingDrained != nil:
		return *member.BeingDrained
	case s.listens() || !o.silent(s.node.Name):
		return false
	default: // before 3.11
		drained, err := o.rabbit.InMaintenance(ctx, string(s.node.Name))
		return err == nil && drained
	}
}

// drainedMute tells whether a node that does not answer is in maintenance mode. Such a node closes all its
// listeners, also that of its metrics. So the other nodes are asked.
func (o *Observer) drainedMute(ctx context.Context, s *probed, member *rabbitmq.Node) bool {
	switch {
	case !s.VM || member == nil || !member.Running:
		return false
	case member.BeingDrained != nil && *member.BeingDrained:
		return true
	case !o.muteForLong(s.node.Name):
		return false
	case member.BeingDrained != nil && (s.booting() || o.rabbit.Listens(ctx, member.Name, topology.AMQPPort)):
		return false
	default: // before 3.11, or the drain has failed to mark it
		drained, err := o.rabbit.InMaintenance(ctx, string(s.node.Name))
		return err == nil && drained
	}
}

// muteForLong tells whether a node has answered nothing but its distribution port for some time.
func (o *Observer) muteForLong(node plan.NodeName) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	since, known := o.mute[node]
	return known && o.now().Sub(since) >= bootAfter
}

// notRunning is the state of a node that does not say which cluster it is in.
func (o *Observer) notRunning(ctx context.Context, s *probed, counted bool) plan.NodeState {
	name := s.node.Name
	o.mu.Lock()
	defer o.mu.Unlock()
	if !s.VM {
		delete(o.mute, name)
		if counted {
			return plan.StateUnknown
		}
		return plan.Down
	}
	now := o.now()
	if _, known := o.mute[name]; !known {
		o.mute[name], o.state[name] = now, plan.Starting
		delete(o.askFrom, name)
	}
	if counted && !s.booting() { // it may serve, and only its metrics do not answer
		return plan.StateUnknown
	}
	if s.booting() {
		o.state[name] = plan.Starting
	} else if now.Sub(o.mute[name]) >= bootAfter && !now.Before(o.askFrom[name]) {
		app, err := o.rabbit.AppState(ctx, string(name))
		answered := o.now()
		o.askFrom[name] = answered.Add(pauseAfter(answered.Sub(now)))
		switch {
		case err != nil:
			o.state[name] = plan.StateUnknown
		case app == rabbitmq.AppStopped:
			o.state[name] = plan.AppStopped
		default:
			o.state[name] = plan.Starting
		}
	}
	return o.state[name]
}

// note remembers since when a node has served.
func (o *Observer) note(s *probed) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if s.runs() {
		delete(o.mute, s.node.Name)
	}
	if s.listens() || !s.VM {
		delete(o.selfReport, s.node.Name)
	}
	if _, known := o.closed[s.node.Name]; !s.runs() || s.listens() {
		delete(o.closed, s.node.Name)
	} else if !known {
		o.closed[s.node.Name] = o.now()
	}
	if s.node.State != plan.Serving || s.WithoutQueues() {
		delete(o.serving, s.node.Name)
	} else if _, known := o.serving[s.node.Name]; !known {
		o.serving[s.node.Name] = o.now()
	}
}
