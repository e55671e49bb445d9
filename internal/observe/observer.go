package observe

import (
	"context"
	"slices"
	"sync"
	"time"

	"warren/internal/peer"
	"warren/internal/plan"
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

// Observe looks at the cluster. What could not be learned is unknown in the state; there is no other error.
func (o *Observer) Observe(ctx context.Context) plan.State {
	state, source := o.observeNodes(ctx, o.nodes, true)
	var probes sync.WaitGroup
	for i := range state.Nodes {
		if n := &state.Nodes[i]; n.Running() {
			probes.Go(func() { n.Unreachable = !o.rabbit.Listens(ctx, string(n.Name), topology.DistributionPort) })
		}
	}
	probes.Wait()
	if source != "" {
		o.readCluster(ctx, source, &state)
	}
	return state
}

// ObserveNodes looks at the nodes only: the state has no queues, flags or remembered replicas. It uses the
// management API only if some node does not serve, because RabbitMQ logs each request.
func (o *Observer) ObserveNodes(ctx context.Context) plan.State {
	state, _ := o.observeNodes(ctx, o.nodes, false)
	return state
}

// observeNodes looks at some nodes, and at the other members of their cluster. source is the node that was
// asked about the cluster. Without always, it is asked only if some node does not serve.
func (o *Observer) observeNodes(
	ctx context.Context, nodes []plan.NodeName, always bool,
) (state plan.State, source plan.NodeName) {
	all := o.probeAll(ctx, nodes)
	state.ClusterID = plan.MainCluster(nodesOf(all))
	var members []rabbitmq.Node
	serves := func(p *probed) bool { return p.listens() && p.node.ClusterID.Is(state.ClusterID) }
	if always || slices.ContainsFunc(all, func(p *probed) bool { return !serves(p) }) {
		source, members = o.source(ctx, state.ClusterID, all)
	}
	for _, m := range members {
		if name := plan.NodeName(m.Name); !slices.Contains(nodes, name) {
			all = append(all, o.probeAll(ctx, []plan.NodeName{name})...)
		}
	}
	o.classify(ctx, state.ClusterID, all, members)
	state.Nodes = nodesOf(all)
	return state, source
}

// Refresh looks once more at the nodes of a state and, if queue names one, at that queue; all else is as it
// was in the state.
func (o *Observer) Refresh(ctx context.Context, state plan.State, queue plan.QueueID) plan.State {
	if queue == (plan.QueueID{}) {
		return o.Observe(ctx)
	}
	names := make([]plan.NodeName, len(state.Nodes))
	for i, n := range state.Nodes {
		names[i] = n.Name
	}
	latest, source := o.observeNodes(ctx, names, true)
	fresh := state
	fresh.ClusterID, fresh.Nodes = latest.ClusterID, latest.Nodes
	fresh.Queues = slices.Clone(state.Queues)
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
		s := &scan{Observer: o, source: string(source), state: &fresh}
		if !fresh.HasQuorumQueueAPI() {
			s.readRaft(ctx)
		}
		queues, _ := s.readReplicas(ctx, []rabbitmq.Queue{info}) // the state says what is not known
		fresh.Queues[i] = queues[0]
	}
	return fresh
}

func nodesOf(all []*probed) []plan.Node {
	nodes := make([]plan.Node, len(all))
	for i, p := range all {
		nodes[i] = p.node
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
	for _, p := range all {
		if !p.node.ClusterID.Is(clusterID) || !p.runs() || !p.listens() && !o.closedForLong(p.node.Name) {
			continue
		}
		list, err := o.rabbit.Nodes(ctx, string(p.node.Name))
		if err != nil {
			continue
		}
		n := runningMembers(list)
		if n > most {
			most, source, members = n, p.node.Name, list
		}
		if 2*n > len(list) {
			break
		}
	}
	return source, members
}

// closedForLong reports whether a node has run for a while without accepting clients, longer than a node
// needs to start.
func (o *Observer) closedForLong(node plan.NodeName) bool {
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

// classify fills in what follows from all nodes together.
func (o *Observer) classify(
	ctx context.Context, clusterID string, all []*probed, members []rabbitmq.Node,
) {
	for _, p := range all {
		var member *rabbitmq.Node
		if members != nil {
			i := slices.IndexFunc(members, func(m rabbitmq.Node) bool { return m.Name == string(p.node.Name) })
			p.node.Member = plan.Known(i >= 0)
			if i >= 0 {
				member = &members[i]
				p.node.Type = plan.Known(member.Type)
			}
		}
		switch {
		case !p.runs() && o.drainedMute(ctx, p, member), p.runs() && o.drained(ctx, p, member):
			p.node.State = plan.Maintenance
		case !p.runs():
			p.node.State = o.notRunning(ctx, p, member != nil && member.Running)
		}
		if id, known := p.node.ClusterID.Get(); known && id != "" && id != clusterID {
			o.askOtherCluster(ctx, p)
		} else if member != nil {
			p.node.Alone = plan.Known(len(members) == 1)
		}
		o.note(p)
	}
}

// askOtherCluster asks a node that is in another cluster about its own queues. A drained node has closed its
// listeners, so that only a command-line tool can ask it. That is not done to a node that is just starting.
func (o *Observer) askOtherCluster(ctx context.Context, p *probed) {
	name := string(p.node.Name)
	if !p.listens() {
		if p.VM && (o.closedForLong(p.node.Name) || o.muteForLong(p.node.Name)) {
			o.askSelfReport(ctx, p)
		}
		return
	}
	if own, err := o.rabbit.Nodes(ctx, name); err == nil {
		p.node.Alone = plan.Known(len(own) == 1)
		i := slices.IndexFunc(own, func(m rabbitmq.Node) bool { return m.Name == name })
		if i >= 0 && o.drained(ctx, p, &own[i]) {
			p.node.State = plan.Maintenance
		}
	}
	if queues, err := o.listQueues(ctx, name); err == nil {
		p.node.OwnQueues = plan.Known(len(queues))
	}
}

// askSelfReport asks a node that is in another cluster and has closed its listeners, but not at every look.
// Its answer stays valid, because nobody can add a queue to a drained node.
func (o *Observer) askSelfReport(ctx context.Context, p *probed) {
	o.mu.Lock()
	defer o.mu.Unlock()
	last := o.selfReport[p.node.Name]
	if now := o.now(); !now.Before(last.until) {
		answer, err := o.rabbit.SelfReport(ctx, string(p.node.Name))
		answered := o.now()
		last = selfReport{answer, err == nil, answered.Add(pauseAfter(answered.Sub(now)))}
		o.selfReport[p.node.Name] = last
	}
	if last.known && last.Drained {
		p.node.State = plan.Maintenance
		p.node.Alone, p.node.OwnQueues = plan.Known(last.Members == 1), plan.Known(last.Queues)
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

// drained reports whether a running node is in maintenance mode. When that begins, the node still listens for
// a moment.
func (o *Observer) drained(ctx context.Context, p *probed, member *rabbitmq.Node) bool {
	switch {
	case member != nil && member.BeingDrained != nil:
		return *member.BeingDrained
	case p.listens() || !o.closedForLong(p.node.Name):
		return false
	default: // before 3.11
		drained, err := o.rabbit.InMaintenance(ctx, string(p.node.Name))
		return err == nil && drained
	}
}

// drainedMute reports whether a node that does not answer is in maintenance mode. Such a node closes all its
// listeners, also that of its metrics. So the other nodes are asked.
func (o *Observer) drainedMute(ctx context.Context, p *probed, member *rabbitmq.Node) bool {
	switch {
	case !p.VM || member == nil || !member.Running:
		return false
	case member.BeingDrained != nil && *member.BeingDrained:
		return true
	case !o.muteForLong(p.node.Name):
		return false
	case member.BeingDrained != nil && (p.booting() || o.rabbit.Listens(ctx, member.Name, topology.AMQPPort)):
		return false
	default: // before 3.11, or the drain has failed to mark it
		drained, err := o.rabbit.InMaintenance(ctx, string(p.node.Name))
		return err == nil && drained
	}
}

// muteForLong reports whether a node has answered nothing but its distribution port for some time.
func (o *Observer) muteForLong(node plan.NodeName) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	since, known := o.mute[node]
	return known && o.now().Sub(since) >= bootAfter
}

// notRunning is the state of a node that does not say which cluster it is in.
func (o *Observer) notRunning(ctx context.Context, p *probed, counted bool) plan.NodeState {
	name := p.node.Name
	o.mu.Lock()
	defer o.mu.Unlock()
	if !p.VM {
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
	if counted && !p.booting() { // it may serve, and only its metrics do not answer
		return plan.StateUnknown
	}
	if p.booting() {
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
func (o *Observer) note(p *probed) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if p.runs() {
		delete(o.mute, p.node.Name)
	}
	if p.listens() || !p.VM {
		delete(o.selfReport, p.node.Name)
	}
	if _, known := o.closed[p.node.Name]; !p.runs() || p.listens() {
		delete(o.closed, p.node.Name)
	} else if !known {
		o.closed[p.node.Name] = o.now()
	}
	if p.node.State != plan.Serving || p.WithoutQueues() {
		delete(o.serving, p.node.Name)
	} else if _, known := o.serving[p.node.Name]; !known {
		o.serving[p.node.Name] = o.now()
	}
}
