package model

import (
	"cmp"
	"slices"

	"warren/internal/plan"
	"warren/topology"
)

// observe returns the state that a control loop passes to the planner. It is the true state of the
// simulation, except that some parts are unknown: those that do not respond, and those that the observation
// misses by chance (see pickBlindSpot). want is the stack's configuration.
func (w *world) observe(want stackConfig, d plan.Desired) plan.State {
	s := plan.State{}
	main := w.mainCluster()
	blindSpot := w.pickBlindSpot()
	if self := w.node(d.Self); self != nil && self.isolated {
		return self.observeIsolated()
	}
	if main != nil {
		s.ClusterID = main.id
		if blindSpot != blindCluster {
			w.observeCluster(&s, main)
		}
	}
	s.Nodes = make([]plan.Node, 0, len(w.nodes))
	for _, n := range w.nodes {
		// Include the configured nodes and the cluster's members. A deployment also sees every node that has a
		// volume.
		if want.has(n) || main != nil && main.has(n) || n.volume != nil && d.Scope == plan.ScopeDeployment {
			observed := w.observeNode(n, main, d)
			if blindSpot == blindNode && n.name != d.Self && w.pick("unseen", 2) == 1 {
				partial := plan.Node{Name: n.name}
				if d.Scope == plan.ScopeDeployment { // These fields come from the Docker engine.
					partial.Owner = observed.Owner
					partial.Cookie = observed.Cookie
					partial.HasContainer = observed.HasContainer
					partial.Version = observed.Version
					partial.StackHadData = observed.StackHadData
				}
				observed = partial
			}
			// A deployment reads the origin of a leaving node's data through the Docker engine.
			if d.Scope == plan.ScopeDeployment && !want.has(n) && n.container != nil && n.hasData() {
				observed.ClusterID = plan.Known(n.volume.cluster.id)
			}
			s.Nodes = append(s.Nodes, observed)
		}
	}
	return s
}

// observeIsolated returns the state that the agent of a partitioned node observes. That state contains no
// other nodes.
func (n *node) observeIsolated() plan.State {
	observed := plan.Node{Name: n.name, HasData: plan.Known(n.hasData())}
	if n.hasData() {
		// The model tracks only the series, so it makes up the patch version ".1".
		observed.Version = plan.Known(n.volume.series.String() + ".1")
		observed.ClusterID = plan.Known(n.volume.cluster.id)
	}
	if n.container != nil {
		observed.Stopping = n.container.stopping
		// n.state returns Down for an isolated node, which is how other nodes see it. Clear n.isolated briefly to
		// get the node's own view.
		n.isolated = false
		observed.State = n.state()
		n.isolated = true
	}
	return plan.State{Nodes: []plan.Node{observed}}
}

// These are the parts of the state that an observation can miss: the cluster's metadata and queues, or some
// of the nodes.
const (
	blindCluster = 1 + iota
	blindNode
)

// pickBlindSpot chooses which part of the cluster an observation misses. Zero means that it misses nothing.
func (w *world) pickBlindSpot() int {
	if w.faultsStopped {
		return 0
	}
	// Ten of the twelve choices become zero, and the others become blindCluster and blindNode.
	return max(0, w.pick("blind", 12)-9)
}

// observeCluster adds the metadata store to s. If that store is readable, it also adds the queues, the
// record of lost replicas and the feature flags.
func (w *world) observeCluster(s *plan.State, main *cluster) {
	s.Metadata.Store = plan.Khepri
	if main.mnesia {
		s.Metadata.Store = plan.Mnesia
	} else {
		if main.leader != nil {
			s.Metadata.Group.Leader = main.leader.name
		}
		s.Metadata.Group.Replicas = make([]plan.Replica, 0, len(w.nodes))
		for _, n := range w.nodes {
			if main.has(n) {
				up := n.up() && n.volume.cluster == main
				s.Metadata.Group.Replicas = append(s.Metadata.Group.Replicas, plan.Replica{
					Node: n.name, Online: plan.Known(up), Voter: plan.Known(true), CaughtUp: plan.Known(up),
				})
			}
		}
	}
	if !main.readable() {
		return
	}
	s.QueuesKnown, s.LostReplicasKnown = true, true
	s.Queues = make([]plan.Queue, 0, len(main.queues))
	for _, q := range main.queues {
		s.Queues = append(s.Queues, q.observe())
	}
	for _, n := range w.nodes {
		if lost := main.lostReplicas[n.name]; len(lost) > 0 {
			s.LostReplicas = append(s.LostReplicas, plan.LostReplicas{Node: n.name, Queues: slices.Clone(lost)})
		}
	}
	// The model has two feature flags. The first stands for the stable flags of the oldest running series, and
	// the second for an experimental flag.
	s.Flags = []plan.FeatureFlag{
		{Name: "of_this_series", Enabled: main.flagsSeries.Compare(w.oldestRunningSeries(main)) >= 0, Stable: true},
		{Name: "of_the_future", Enabled: false, Stable: false},
	}
}

// oldestRunningSeries returns the oldest series among the running members.
func (w *world) oldestRunningSeries(c *cluster) topology.Series {
	oldest := topology.Series{}
	for n := range c.members {
		if n.up() && (oldest == topology.Series{} || n.container.series.Compare(oldest) < 0) {
			oldest = n.container.series
		}
	}
	return oldest
}

// observe returns the planner's view of the queue.
func (q *queue) observe() plan.Queue {
	observed := plan.Queue{QueueID: q.id, Type: q.kind, Durable: true, Exclusive: q.exclusive,
		RequestedReplicas: q.requestedReplicas}
	observed.Replicas = make([]plan.Replica, 0, len(q.replicas))
	// As in RabbitMQ, a leader that has lost its majority still reports itself as the leader.
	if q.replicated() && q.leaderIsOnline() {
		observed.Leader = q.leader.name
	}
	for _, r := range q.replicas {
		p := plan.Replica{Node: r.node.name, Online: plan.Known(r.online(q)), Voter: plan.Known(r.voter)}
		switch {
		case !q.replicated():
			p.CaughtUp = p.Online
		case observed.Leader != "":
			p.CaughtUp = plan.Known(q.caughtUp(r))
			p.Lost = r.node.serving() && !r.online(q)
		}
		p.RestartFailed = r.restartFailed
		observed.Replicas = append(observed.Replicas, p)
	}
	return observed
}

// observeNode returns the planner's view of a node. Each field is known only if its source (the cluster,
// the node's agent, RabbitMQ on the node, or the Docker engine) is available to the observer.
func (w *world) observeNode(n *node, main *cluster, d plan.Desired) plan.Node {
	observed := plan.Node{Name: n.name, State: n.state()}
	if main != nil && main.readable() {
		observed.Member = plan.Known(main.has(n))
		if main.has(n) {
			observed.Type = plan.Known(main.members[n])
		}
	}
	if n.agentUp() {
		observed.Stopping = n.container.stopping
		observed.HasData = plan.Known(n.volume.hasData)
		id := ""
		if n.volume.cluster != nil {
			id = n.volume.cluster.id
		}
		observed.ClusterID = plan.Known(id)
		if n.volume.hasData {
			observed.Version = plan.Known(n.volume.series.String() + ".1")
		}
	}
	if c := n.cluster(); c != nil && n.up() {
		observed.Alone = plan.Known(len(c.members) == 1)
		observed.QueueCount = plan.Known(len(c.queues))
		observed.Version = plan.Known(n.container.series.String() + ".1")
	}
	if d.Scope == plan.ScopeDeployment {
		observed.HasContainer = plan.Known(n.container != nil)
		observed.Deployed = plan.Known(w.deployed.has(n))
		if n.container != nil {
			observed.Cookie = plan.Known(n.container.cookie)
			observed.StackHadData = plan.Known(!n.container.mayBootstrap)
			if n.hasData() {
				// The version comes from a label on the container.
				observed.Version = plan.Known(n.volume.series.String() + ".1")
			}
		}
		if n.volume == nil {
			observed.HasData = plan.Known(false)
		} else {
			observed.Owner = plan.Known(n.volume.owner)
		}
	}
	return observed
}

// state returns the node's state as the rest of the cluster sees it.
func (n *node) state() plan.NodeState {
	switch {
	case n.container == nil || !n.container.vmRunning || n.isolated:
		return plan.Down
	case n.container.appRunning && n.container.maintenance:
		return plan.Maintenance
	case n.container.appRunning:
		return plan.Serving
	case n.container.booting:
		return plan.Starting
	default:
		return plan.AppStopped
	}
}

// desired converts the configuration into the planner's input. self is the node that the control loop is
// responsible for, and may be nil.
func (x stackConfig) desired(scope plan.Scope, self *node) plan.Desired {
	d := plan.Desired{Scope: scope, Series: x.series, Cookie: x.cookie, Owner: x.owner, Destroy: x.destroy}
	if self != nil {
		d.Self = self.name
	}
	for i, n := range x.nodes {
		d.Nodes = append(d.Nodes, plan.DesiredNode{Name: n.name, Type: x.typeOf(n), Seed: i < seedCount})
	}
	return d
}

// typeOf returns the configured type of a node.
func (x stackConfig) typeOf(n *node) topology.NodeType { return cmp.Or(x.nodeTypes[n], topology.Disc) }
