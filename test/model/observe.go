package model

import (
	"cmp"
	"slices"

	"warren/internal/plan"
	"warren/topology"
)

// observe is what a loop sees of the world: the truth, but for what does not answer.
func (w *world) observe(want stackConfig, d plan.Desired) plan.State {
	s := plan.State{}
	main := w.mainCluster()
	blind := w.blindness()
	if self := w.node(d.Self); self != nil && self.isolated {
		return self.observeIsolated()
	}
	if main != nil {
		s.ClusterID = main.id
		if blind != blindCluster {
			w.observeCluster(&s, main)
		}
	}
	s.Nodes = make([]plan.Node, 0, len(w.nodes))
	for _, n := range w.nodes {
		if want.has(n) || main != nil && main.has(n) || n.volume != nil && d.Scope == plan.ScopeDeployment {
			seen := w.observeNode(n, main, d)
			if blind == blindNode && n.name != d.Self && w.pick("unseen", 2) == 1 {
				unseen := plan.Node{Name: n.name}
				if d.Scope == plan.ScopeDeployment { // the engine tells this
					unseen.Owner, unseen.Cookie, unseen.Container, unseen.Version, unseen.HadData =
						seen.Owner, seen.Cookie, seen.Container, seen.Version, seen.HadData
				}
				seen = unseen
			}
			s.Nodes = append(s.Nodes, seen)
		}
	}
	return s
}

// observeIsolated is what the agent of a node sees that is cut off: itself.
func (n *node) observeIsolated() plan.State {
	seen := plan.Node{Name: n.name, Data: plan.Known(n.hasData())}
	if n.hasData() {
		seen.Version, seen.ClusterID = plan.Known(n.volume.series.String()+".1"), plan.Known(n.volume.cluster.id)
	}
	if n.container != nil {
		seen.Stopping = n.container.stopping
		n.isolated = false
		seen.State = n.state()
		n.isolated = true
	}
	return plan.State{Nodes: []plan.Node{seen}}
}

const (
	blindCluster = 1 + iota
	blindNode
)

// blindness is what an observation misses.
func (w *world) blindness() int {
	if w.faultFree {
		return 0
	}
	return max(0, w.pick("blind", 12)-9)
}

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
	s.QueuesKnown, s.LostKnown = true, true
	s.Queues = make([]plan.Queue, 0, len(main.queues))
	for _, q := range main.queues {
		s.Queues = append(s.Queues, q.observe())
	}
	for _, n := range w.nodes {
		if lost := main.lost[n.name]; len(lost) > 0 {
			s.Lost = append(s.Lost, plan.LostReplicas{Node: n.name, Queues: slices.Clone(lost)})
		}
	}
	s.Flags = []plan.FeatureFlag{
		{Name: "of_this_series", Enabled: main.flags.Compare(w.oldestRunning(main)) >= 0, Stable: true},
		{Name: "of_the_future", Enabled: false, Stable: false},
	}
}

// oldestRunning is the oldest series that a running member has.
func (w *world) oldestRunning(c *cluster) topology.Series {
	oldest := topology.Series{}
	for n := range c.members {
		if n.up() && (oldest == topology.Series{} || n.container.series.Compare(oldest) < 0) {
			oldest = n.container.series
		}
	}
	return oldest
}

func (q *queue) observe() plan.Queue {
	seen := plan.Queue{QueueID: q.id, Type: q.kind, Durable: true, Exclusive: q.exclusive, Wanted: q.wanted}
	seen.Replicas = make([]plan.Replica, 0, len(q.replicas))
	works := q.hasLeader()
	if works && q.replicated() {
		seen.Leader = q.leader.name
	}
	for _, r := range q.replicas {
		p := plan.Replica{Node: r.node.name, Online: plan.Known(r.online(q)), Voter: plan.Known(r.voter)}
		switch {
		case !q.replicated():
			p.CaughtUp = p.Online
		case works:
			p.CaughtUp = plan.Known(q.caughtUp(r))
			p.Lost = r.node.up() && !r.stored(q)
		}
		seen.Replicas = append(seen.Replicas, p)
	}
	return seen
}

func (w *world) observeNode(n *node, main *cluster, d plan.Desired) plan.Node {
	seen := plan.Node{Name: n.name, State: n.state()}
	if main != nil && main.readable() {
		seen.Member = plan.Known(main.has(n))
		if main.has(n) {
			seen.Type = plan.Known(main.members[n])
		}
	}
	if n.agentUp() {
		seen.Stopping = n.container.stopping
		seen.Data = plan.Known(n.volume.data)
		id := ""
		if n.volume.cluster != nil {
			id = n.volume.cluster.id
		}
		seen.ClusterID = plan.Known(id)
		if n.volume.data {
			seen.Version = plan.Known(n.volume.series.String() + ".1")
		}
	}
	if c := n.cluster(); c != nil && n.up() {
		seen.Alone = plan.Known(len(c.members) == 1)
		seen.OwnQueues = plan.Known(len(c.queues))
		seen.Version = plan.Known(n.container.series.String() + ".1")
	}
	if d.Scope == plan.ScopeDeployment {
		seen.Container = plan.Known(n.container != nil)
		seen.Deployed = plan.Known(w.deployed.has(n))
		if n.container != nil {
			seen.Cookie = plan.Known(n.container.cookie)
			seen.HadData = plan.Known(!n.container.mayFound)
			if n.hasData() {
				seen.Version = plan.Known(n.volume.series.String() + ".1") // a label of the container tells it
			}
		}
		if n.volume == nil {
			seen.Data = plan.Known(false)
		} else {
			seen.Owner = plan.Known(n.volume.owner)
		}
	}
	return seen
}

func (n *node) state() plan.NodeState {
	switch {
	case n.container == nil || !n.container.vm || n.isolated:
		return plan.Down
	case n.container.app && n.container.maintenance:
		return plan.Maintenance
	case n.container.app:
		return plan.Serving
	case n.container.booting:
		return plan.Starting
	default:
		return plan.AppStopped
	}
}

// desired is a configuration as the planner is told it.
func (x stackConfig) desired(scope plan.Scope, self *node) plan.Desired {
	d := plan.Desired{Scope: scope, Series: x.series, Cookie: x.cookie, Owner: x.owner, Destroy: x.destroy}
	if self != nil {
		d.Self = self.name
	}
	for i, n := range x.nodes {
		d.Nodes = append(d.Nodes, plan.DesiredNode{Name: n.name, Type: x.typeOf(n), Seed: i < seeds})
	}
	return d
}

// typeOf is the type that a node is to join as.
func (x stackConfig) typeOf(n *node) topology.NodeType { return cmp.Or(x.types[n], topology.Disc) }
