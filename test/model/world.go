package model

import (
	"fmt"
	"slices"
	"strings"

	"warren/internal/plan"
	"warren/topology"
)

// Chooser makes the choices of a schedule. Zero is the dullest one.
type Chooser interface {
	// Choose returns a number from 0 to n-1.
	Choose(what string, n int) int
}

// node is a place for a RabbitMQ node: a name, and what there is of it.
type node struct {
	name      plan.NodeName
	volume    *volume
	container *container
	// isolated: cut off from all others.
	isolated bool
}

// volume is a node's disk.
type volume struct {
	owner  string
	data   bool
	series topology.Series
	// cluster is the one that the data are of.
	cluster *cluster
	// logs are those of the replicas of quorum queues.
	logs map[*queue][]entry
	// aside is what was set aside.
	aside []*cluster
}

// container is a node's container.
type container struct {
	series   topology.Series
	cookie   string
	revision int
	// up: its processes run. A container that is not up was stopped, or has died and waits for the engine.
	up bool
	// stopRequested: it was stopped by order, so that the engine does not start it again.
	stopRequested bool
	// restarts: it was ended to start again, which the engine sees to.
	restarts bool
	// vm: the Erlang VM runs; booting, app: RabbitMQ boots in it, runs in it.
	vm, booting, app bool
	// discovers: it boots without data, and has not decided yet whether it joins or founds a cluster.
	discovers   *stackConfig
	maintenance bool
	stopping    bool
	// lives counts the VMs there were, so that a call that hangs ends with its own.
	lives int
	agent *loop
	// mayFound: the stack had no data when it was created.
	mayFound bool
	// want is what it was created for.
	want stackConfig
}

// cluster is a cluster's metadata. It can be changed while most members are up.
type cluster struct {
	id      string
	members map[*node]topology.NodeType
	queues  []*queue
	lost    map[plan.NodeName][]plan.QueueID
	// flags is the series whose feature flags are enabled.
	flags  topology.Series
	mnesia bool
	// leader leads the metadata store. It stays leader while it runs.
	leader *node
}

// entry is an entry of a Raft log.
type entry struct{ term, message int }

// replica is a member of a queue's group.
type replica struct {
	node  *node
	voter bool
}

// queue is a queue. One that is not replicated has one replica, and its messages are in stored.
type queue struct {
	id        plan.QueueID
	kind      plan.QueueType
	exclusive bool
	wanted    int
	replicas  []*replica
	leader    *node
	term      int
	// halfDeleted: its deletion was interrupted. What was in it is given up.
	halfDeleted bool
	// failing: every call about it fails.
	failing bool
	// confirmed are the messages whose publishers were told so and that nobody has consumed.
	confirmed []int
	// stored are the messages of a queue that is not replicated.
	stored []int
}

// stackConfig is the configuration of the stack.
type stackConfig struct {
	nodes    []*node
	types    map[*node]topology.NodeType
	series   topology.Series
	cookie   string
	owner    string
	revision int
	// destroy: `pulumi destroy` instead of `pulumi up`.
	destroy bool
}

// world is one run of the model.
type world struct {
	choose Chooser
	trace  []string

	nodes    []*node
	clusters []*cluster
	// promotable: new replicas do not vote before they have caught up, as from 3.12 on.
	promotable bool
	mnesia     bool
	config     stackConfig
	// deployed is the last configuration that a deployment has fulfilled.
	deployed stackConfig
	// destroyed: a destroy has deleted some of the stack's volumes.
	destroyed bool
	messages  int
	faultFree bool // no faults any more
	// changes counts what has changed. While it stays the same, a fault-free world looks the same to everybody.
	changes   int
	steps     int
	violation string
	// done counts the actions that were done.
	done map[plan.Verb]int
	end  string
}

// The series between which a stack changes; with Mnesia, in which nodes have types and new replicas vote at
// once, there are others.
var (
	// older is the series that a stack begins with.
	older = topology.Series{Major: 4, Minor: 2}
	// newer is the one after it.
	newer = topology.Series{Major: 4, Minor: 3}
	// olderMnesia is the series that a stack with Mnesia begins with.
	olderMnesia = topology.Series{Major: 3, Minor: 10}
	// newerMnesia is the one after it.
	newerMnesia = topology.Series{Major: 3, Minor: 11}
)

const seeds = 3

// newWorld is a world in which nothing is deployed yet.
func newWorld(choose Chooser) *world {
	w := &world{choose: choose, done: map[plan.Verb]int{}}
	for i := range 5 {
		w.nodes = append(w.nodes, &node{name: plan.NodeName(topology.NodeName(fmt.Sprintf("rabbit%d", i+1)))})
	}
	w.mnesia = w.pick("mnesia", 4) == 3
	w.promotable = !w.mnesia
	series := older
	if w.mnesia {
		series = olderMnesia
	}
	size := []int{3, 5, 2, 1}[w.pick("size", 4)]
	w.config = stackConfig{nodes: slices.Clone(w.nodes[:size]), types: map[*node]topology.NodeType{},
		series: series,
		cookie: "c1", owner: "mine"}
	return w
}

// pick makes a choice.
func (w *world) pick(what string, n int) int { return w.choose.Choose(what, n) }

// logf adds a line to the trace.
func (w *world) logf(format string, args ...any) {
	w.changes++
	w.trace = append(w.trace, fmt.Sprintf("%4d ", w.steps)+fmt.Sprintf(format, args...))
}

// violatef ends the run: a rule is broken.
func (w *world) violatef(rule plan.Rule, format string, args ...any) {
	if w.violation == "" {
		w.violation = fmt.Sprintf("rule %d: ", rule) + fmt.Sprintf(format, args...)
		w.logf("BROKEN %s", w.violation)
	}
}

// up reports whether RabbitMQ runs on a node, as the rest of the cluster sees it.
func (n *node) up() bool { return n.container != nil && n.container.app && !n.isolated }

// serving reports whether it is also in service.
func (n *node) serving() bool { return n.up() && !n.container.maintenance }

// agentUp reports whether the node's own agent answers.
func (n *node) agentUp() bool { return n.container != nil && n.container.up && !n.isolated }

// isStopping reports whether the node's agent was told to stop it and has not done so.
func (n *node) isStopping() bool { return n.container != nil && n.container.up && n.container.stopping }

// hasData reports whether the node's disk has data of a cluster.
func (n *node) hasData() bool { return n.volume != nil && n.volume.data }

// cluster is the one that a running node is in.
func (n *node) cluster() *cluster {
	if n.container == nil || !n.container.app {
		return nil
	}
	return n.volume.cluster
}

// has reports whether a node is a member.
func (c *cluster) has(n *node) bool { _, is := c.members[n]; return is }

// majority reports whether most members run.
func (c *cluster) majority(without *node) bool {
	up, members := 0, 0
	for n := range c.members {
		if n == without {
			continue
		}
		members++
		if n.up() && n.volume.cluster == c {
			up++
		}
	}
	return 2*up > members
}

// works reports whether the metadata can be changed.
func (c *cluster) works() bool { return c.majority(nil) && (c.mnesia || c.leader != nil) }

// readable reports whether the metadata can be read.
func (c *cluster) readable() bool { return c.majority(nil) || c.leader != nil }

// electMetadata makes a member the leader of the metadata store.
func (w *world) electMetadata(c *cluster) {
	if c.leader != nil && c.leader.up() && c.leader.volume.cluster == c && c.has(c.leader) {
		return
	}
	if c.leader != nil || c.majority(nil) {
		w.changes++
	}
	c.leader = nil
	if !c.majority(nil) {
		return
	}
	for _, n := range w.nodes {
		if c.has(n) && n.up() && n.volume.cluster == c && (c.leader == nil || c.leader.container.maintenance) {
			c.leader = n
		}
	}
}

// mainCluster is the cluster that the planner takes for the stack's.
func (w *world) mainCluster() *cluster {
	seen := make([]plan.Node, 0, 5) // stays on the stack
	for _, n := range w.nodes {
		if c := n.cluster(); c != nil && !n.isolated {
			seen = append(seen, plan.Node{
				State: n.state(), ClusterID: plan.Known(c.id), Alone: plan.Known(len(c.members) == 1),
				OwnQueues: plan.Known(len(c.queues)),
			})
		}
	}
	id := plan.MainCluster(seen)
	for _, c := range w.clusters {
		if c.id == id {
			return c
		}
	}
	return nil
}

// has reports whether a node is in the configuration.
func (x stackConfig) has(n *node) bool { return slices.Contains(x.nodes, n) }

// node finds a node; nil if there is none.
func (w *world) node(name plan.NodeName) *node {
	for _, n := range w.nodes {
		if n.name == name {
			return n
		}
	}
	return nil
}

// queue finds a queue; nil if there is none.
func (c *cluster) queue(id plan.QueueID) *queue {
	for _, q := range c.queues {
		if q.id == id {
			return q
		}
	}
	return nil
}

// matches reports whether a container is as configured, and runs.
func (n *node) matches(want stackConfig) bool {
	return n.container != nil && n.container.up && !n.container.stopRequested &&
		n.container.series == want.series &&
		n.container.cookie == want.cookie && n.container.revision == want.revision &&
		n.container.want.typeOf(n) == want.typeOf(n) && slices.Equal(n.container.want.seeds(), want.seeds())
}

// seeds are named in a node's configuration: other ones replace its container.
func (x stackConfig) seeds() []*node { return x.nodes[:min(seeds, len(x.nodes))] }

// String writes a configuration in a line.
func (x stackConfig) String() string {
	var names []string
	for _, n := range x.nodes {
		name := shortName(n.name)
		if x.types[n] == "ram" {
			name += " (ram)"
		}
		names = append(names, name)
	}
	return fmt.Sprintf("%s; %s, cookie %s, configuration %d, by %s", strings.Join(names, " "), x.series,
		x.cookie, x.revision, x.owner)
}

// shortName is a node's name as traces write it.
func shortName(name plan.NodeName) string { return topology.HostOfNode(string(name)) }

// valid is a configuration that the configuration's own checks let pass: one seed at least is a disc node.
func (x stackConfig) valid() stackConfig {
	if !slices.ContainsFunc(x.seeds(), func(n *node) bool { return x.types[n] != topology.RAM }) {
		x.types = nil
	}
	return x
}

// majorityWithout reports whether most members run when one stops.
func (c *cluster) majorityWithout(stopped *node) bool {
	up := 0
	for n := range c.members {
		if n != stopped && n.up() && n.volume.cluster == c {
			up++
		}
	}
	return isMajority(up, len(c.members))
}
