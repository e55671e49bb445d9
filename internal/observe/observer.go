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
	// lostAfter is how long a replica must be missing, while its node is continuously serving, before it
	// counts as lost. A crashed replica is restarted within seconds, and a replica that is still reading its
	// log does not count as missing.
	lostAfter = 30 * time.Second
	// bootGracePeriod is how long a normal start may take. Only after a node has been silent (responding only
	// on its distribution port) or closed to clients for this long is a command-line tool used to find out
	// why.
	bootGracePeriod = 10 * time.Second
	// minToolPause is the shortest time between two queries of a node with a command-line tool. Each query
	// can start an Erlang VM, and every agent in the stack makes them. To avoid slowing down the node's boot,
	// the pause after a slow query is toolPauseFactor times the duration of that query.
	minToolPause, toolPauseFactor = 10 * time.Second, 10
	// maxToolPause limits that pause, in case a query was only slow because a node was frozen.
	maxToolPause = 2 * time.Minute
)

// RabbitMQ contains the queries that the observer makes. [rabbitmq.Client] implements it.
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
	NonVoters(ctx context.Context, node string,
		leaders map[rabbitmq.QueueName]string) (map[rabbitmq.QueueName][]string, error)
	CountQueues(ctx context.Context, node string) (int, error)
	Messages(ctx context.Context, node string) (map[rabbitmq.QueueName]int, error)
	Raft(ctx context.Context, node string) (rabbitmq.RaftGroups, error)
	Khepri(ctx context.Context, node string) (*rabbitmq.RaftGroup, error)
	Streams(ctx context.Context, node string) (map[rabbitmq.QueueName][]rabbitmq.StreamReplica, error)
	FeatureFlags(ctx context.Context, node string) ([]rabbitmq.FeatureFlag, error)
	Users(ctx context.Context, node string) ([]rabbitmq.User, error)
	LostReplicas(ctx context.Context, node string) (map[string][]rabbitmq.QueueName, error)
	AppState(ctx context.Context, node string) (rabbitmq.AppState, error)
	InMaintenance(ctx context.Context, node string) (bool, error)
	SelfReport(ctx context.Context, node string) (rabbitmq.SelfReport, error)
}

// Peers queries the status of the nodes' agents. [peer.Client] implements it.
type Peers interface {
	Status(ctx context.Context, host string) (peer.Status, error)
}

// Observer observes one cluster repeatedly. It keeps state between observations, because some conditions,
// such as a lost replica, can only be detected over time.
type Observer struct {
	rabbit RabbitMQ
	peers  Peers
	nodes  []plan.NodeName
	now    func() time.Time
	// outside is true if the observer runs in the warren command rather than in an agent.
	outside bool

	mu sync.Mutex
	// silentSince records when each silent node became silent. A node is silent if its Erlang VM is running,
	// but it responds only on its distribution port.
	silentSince map[plan.NodeName]time.Time
	// nextToolQuery records when a command-line tool may next query each silent node.
	nextToolQuery map[plan.NodeName]time.Time
	// silentState caches the state of each silent node between those queries.
	silentState map[plan.NodeName]plan.NodeState
	// selfReport caches, for each node that belongs to a cluster other than the observed one, what the node
	// last reported about itself; see querySelfReport.
	selfReport map[plan.NodeName]cachedSelfReport
	// closedSince records when each running node was first seen with its client listeners closed.
	closedSince map[plan.NodeName]time.Time
	// servingSince records when each serving node was first seen serving.
	servingSince map[plan.NodeName]time.Time
	// missingSince records when each replica was first found to be missing from a serving node.
	missingSince map[replicaID]time.Time
	// leaderlessSince records when each queue was first seen without a leader but with enough replicas to
	// elect one.
	leaderlessSince map[plan.QueueID]time.Time
	// lastElection is the last time at which one of those queues elected a leader.
	lastElection time.Time
}

type replicaID struct {
	queue rabbitmq.QueueName
	node  plan.NodeName
}

// New returns an observer for the cluster of the given nodes, which must be in the stack's order.
func New(r RabbitMQ, peers Peers, nodes []plan.NodeName) *Observer {
	return &Observer{
		rabbit:        r,
		peers:         peers,
		nodes:         nodes,
		now:           time.Now,
		silentSince:   map[plan.NodeName]time.Time{},
		nextToolQuery: map[plan.NodeName]time.Time{},
		silentState:   map[plan.NodeName]plan.NodeState{},
		selfReport:    map[plan.NodeName]cachedSelfReport{},
		closedSince:   map[plan.NodeName]time.Time{},
		servingSince:  map[plan.NodeName]time.Time{},
		missingSince:  map[replicaID]time.Time{},
	}
}

// Observe returns the current state of the cluster. It does not return errors: anything that could not be
// read is marked as unknown in the state.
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

// ObserveNodes observes only the nodes, so the state contains no queues, feature flags or lost replicas. It
// only uses the management API if a node is not serving, because RabbitMQ logs every request.
func (o *Observer) ObserveNodes(ctx context.Context) plan.State {
	state, _ := o.observeNodes(ctx, o.nodes, false)
	return state
}

// observeNodes observes the given nodes and the other members of their cluster. It also returns source, the
// node that it queried for the list of members. Unless alwaysListMembers is true, it only makes that query
// if a node is not serving. source is empty if no node was queried successfully.
func (o *Observer) observeNodes(
	ctx context.Context, nodes []plan.NodeName, alwaysListMembers bool,
) (state plan.State, source plan.NodeName) {
	all := o.probeAll(ctx, nodes)
	state.ClusterID = plan.MainCluster(nodesOf(all))
	var members []rabbitmq.Node
	serves := func(p *probedNode) bool { return p.isListening() && p.node.ClusterID.Is(state.ClusterID) }
	if alwaysListMembers || slices.ContainsFunc(all, func(p *probedNode) bool { return !serves(p) }) {
		source, members = o.chooseSource(ctx, state.ClusterID, all)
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

// Refresh returns a copy of state in which the nodes and one queue have been observed again. If queue is
// the zero value, it observes the whole cluster.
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
		fresh.Queues[i].Group = plan.Group{} // The queue's replicas are unknown.
	default:
		s := &scan{Observer: o, source: string(source), state: &fresh, detail: Full}
		if !fresh.HasQuorumQueueAPI() {
			s.readRaft(ctx)
		}
		queues, _ := s.readReplicas(ctx, []rabbitmq.Queue{info}) // Failures appear as unknown values.
		fresh.Queues[i] = queues[0]
	}
	return fresh
}

func nodesOf(all []*probedNode) []plan.Node {
	nodes := make([]plan.Node, len(all))
	for i, p := range all {
		nodes[i] = p.node
	}
	return nodes
}

// chooseSource chooses the node to query about a cluster, and returns its list of members. It picks the
// first node that reports a majority of the members as running, or else the node that reports the most. It
// skips nodes that are not listening yet, because their management API would fail and log an error.
func (o *Observer) chooseSource(
	ctx context.Context, clusterID string, all []*probedNode,
) (source plan.NodeName, members []rabbitmq.Node) {
	mostRunning := 0
	for _, p := range all {
		if !p.node.ClusterID.Is(clusterID) || !p.isRunning() || !p.isListening() && !o.closedForLong(p.node.Name) {
			continue
		}
		list, err := o.rabbit.Nodes(ctx, string(p.node.Name))
		if err != nil {
			continue
		}
		n := countRunningMembers(list)
		if n > mostRunning {
			mostRunning = n
			source = p.node.Name
			members = list
		}
		if 2*n > len(list) {
			break
		}
	}
	return source, members
}

// closedForLong reports whether a node has been running without accepting clients for longer than a normal
// start takes.
func (o *Observer) closedForLong(node plan.NodeName) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	since, known := o.closedSince[node]
	return known && o.now().Sub(since) >= bootGracePeriod
}

func countRunningMembers(members []rabbitmq.Node) int {
	n := 0
	for _, m := range members {
		if m.Running {
			n++
		}
	}
	return n
}

// classify completes each node's state using the cluster's list of members.
func (o *Observer) classify(
	ctx context.Context, clusterID string, all []*probedNode, members []rabbitmq.Node,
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
		case !p.isRunning() && o.isSilentNodeDrained(ctx, p, member), p.isRunning() && o.isDrained(ctx, p, member):
			p.node.State = plan.Maintenance
		case !p.isRunning():
			p.node.State = o.silentNodeState(ctx, p, member != nil && member.Running)
		}
		if id, known := p.node.ClusterID.Get(); known && id != "" && id != clusterID {
			o.queryOtherCluster(ctx, p)
		} else if member != nil {
			p.node.Alone = plan.Known(len(members) == 1)
		}
		o.updateNodeTracking(p)
	}
}

// queryOtherCluster queries a node that belongs to a cluster other than the observed one, to learn whether
// the node is alone there and how many queues it has. A drained node has closed its listeners, so it can
// only be queried with a command-line tool. The tool is not used on a node that has only just started.
func (o *Observer) queryOtherCluster(ctx context.Context, p *probedNode) {
	name := string(p.node.Name)
	if !p.isListening() {
		if p.VM && !p.isBooting() && (o.closedForLong(p.node.Name) || o.silentForLong(p.node.Name)) {
			o.querySelfReport(ctx, p)
		}
		return
	}
	if members, err := o.rabbit.Nodes(ctx, name); err == nil {
		p.node.Alone = plan.Known(len(members) == 1)
		i := slices.IndexFunc(members, func(m rabbitmq.Node) bool { return m.Name == name })
		if i >= 0 && o.isDrained(ctx, p, &members[i]) {
			p.node.State = plan.Maintenance
		}
	}
	if queues, err := o.listQueues(ctx, name); err == nil {
		p.node.QueueCount = plan.Known(len(queues))
	}
}

// querySelfReport uses a command-line tool to query a node that is in another cluster and has closed its
// listeners. The report is only used if the node is drained. It is cached for the time that toolPause
// returns, which is safe because no client can add a queue to a drained node.
func (o *Observer) querySelfReport(ctx context.Context, p *probedNode) {
	o.mu.Lock()
	defer o.mu.Unlock()
	last := o.selfReport[p.node.Name]
	if now := o.now(); !now.Before(last.until) {
		report, err := o.rabbit.SelfReport(ctx, string(p.node.Name))
		finished := o.now()
		last = cachedSelfReport{report, err == nil, finished.Add(toolPause(finished.Sub(now)))}
		o.selfReport[p.node.Name] = last
	}
	if last.known && last.Drained {
		p.node.State = plan.Maintenance
		p.node.Alone, p.node.QueueCount = plan.Known(last.Members == 1), plan.Known(last.Queues)
	}
}

// toolPause returns how long to wait before the next query with a command-line tool, given how long the
// last query took.
func toolPause(elapsed time.Duration) time.Duration {
	return max(minToolPause, min(toolPauseFactor*elapsed, maxToolPause))
}

// cachedSelfReport is a node's last self-report, together with the time at which the node may be queried
// again.
type cachedSelfReport struct {
	rabbitmq.SelfReport
	// known is false if the query failed.
	known bool
	// until is the earliest time of the next query.
	until time.Time
}

// isDrained reports whether a running node is in maintenance mode. It prefers the flag in the list of
// members to the state of the listeners, because a node keeps listening for a moment after it has entered
// maintenance mode.
func (o *Observer) isDrained(ctx context.Context, p *probedNode, member *rabbitmq.Node) bool {
	switch {
	case member != nil && member.BeingDrained != nil:
		return *member.BeingDrained
	case p.isListening() || !o.closedForLong(p.node.Name):
		return false
	default: // Before 3.11, the management API does not report maintenance mode.
		drained, err := o.rabbit.InMaintenance(ctx, string(p.node.Name))
		return err == nil && drained
	}
}

// isSilentNodeDrained reports whether a node that does not respond is in maintenance mode. A drained node
// closes all its listeners, including the metrics listener, so this relies on what the other nodes report.
func (o *Observer) isSilentNodeDrained(ctx context.Context, p *probedNode, member *rabbitmq.Node) bool {
	switch {
	case !p.VM || member == nil || !member.Running:
		return false
	case member.BeingDrained != nil && *member.BeingDrained:
		return true
	case !o.silentForLong(p.node.Name):
		return false
	case member.BeingDrained != nil && (p.isBooting() || o.rabbit.Listens(ctx, member.Name, topology.AMQPPort)):
		return false
	default: // This is a version before 3.11, or the drain failed to mark the node.
		drained, err := o.rabbit.InMaintenance(ctx, string(p.node.Name))
		return err == nil && drained
	}
}

// silentForLong reports whether a node has responded only on its distribution port for at least
// bootGracePeriod.
func (o *Observer) silentForLong(node plan.NodeName) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	since, known := o.silentSince[node]
	return known && o.now().Sub(since) >= bootGracePeriod
}

// silentNodeState returns the state of a node that did not answer the probe's query for its identity. That
// node is either silent (see Observer.silentSince) or has no running Erlang VM. listedAsRunning is true if
// another member reports the node as running.
func (o *Observer) silentNodeState(ctx context.Context, p *probedNode, listedAsRunning bool) plan.NodeState {
	name := p.node.Name
	o.mu.Lock()
	defer o.mu.Unlock()
	if !p.VM {
		delete(o.silentSince, name)
		if listedAsRunning {
			return plan.StateUnknown
		}
		return plan.Down
	}
	now := o.now()
	if _, known := o.silentSince[name]; !known {
		o.silentSince[name] = now
		o.silentState[name] = plan.Starting
		delete(o.nextToolQuery, name)
	}
	if listedAsRunning && !p.isBooting() { // The node may be serving while only its metrics are unavailable.
		return plan.StateUnknown
	}
	if p.isBooting() {
		o.silentState[name] = plan.Starting
	} else if now.Sub(o.silentSince[name]) >= bootGracePeriod && !now.Before(o.nextToolQuery[name]) {
		app, err := o.rabbit.AppState(ctx, string(name))
		finished := o.now()
		o.nextToolQuery[name] = finished.Add(toolPause(finished.Sub(now)))
		switch {
		case err != nil:
			o.silentState[name] = plan.StateUnknown
		case app == rabbitmq.AppStopped:
			o.silentState[name] = plan.AppStopped
		default:
			o.silentState[name] = plan.Starting
		}
	}
	return o.silentState[name]
}

// updateNodeTracking records when a node was first seen serving or with its listeners closed, and drops
// cached results that are out of date.
func (o *Observer) updateNodeTracking(p *probedNode) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if p.isRunning() {
		delete(o.silentSince, p.node.Name)
	}
	if p.isListening() || !p.VM {
		delete(o.selfReport, p.node.Name)
	}
	if _, known := o.closedSince[p.node.Name]; !p.isRunning() || p.isListening() {
		delete(o.closedSince, p.node.Name)
	} else if !known {
		o.closedSince[p.node.Name] = o.now()
	}
	if p.node.State != plan.Serving || p.QueuesStopped() {
		delete(o.servingSince, p.node.Name)
	} else if _, known := o.servingSince[p.node.Name]; !known {
		o.servingSince[p.node.Name] = o.now()
	}
}
