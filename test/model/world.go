package model

import (
	"fmt"
	"slices"
	"strings"

	"warren/internal/plan"
	"warren/topology"
)

// Chooser makes the random choices of a schedule, which is one simulated sequence of deployments, faults
// and client operations. Choice zero is always the least disruptive.
type Chooser interface {
	// Choose returns a number from 0 to n-1. label names the decision that is being made.
	Choose(label string, n int) int
}

// node is a RabbitMQ node name together with its volume and container, which are nil if they do not exist.
type node struct {
	name      plan.NodeName
	volume    *volume
	container *container
	// isolated is true if the node is partitioned from all other nodes.
	isolated bool
}

// volume is a node's disk.
type volume struct {
	// owner identifies the Pulumi state that created the volume.
	owner   string
	hasData bool
	// series is the RabbitMQ release series, such as 4.3, that last wrote the data.
	series topology.Series
	// cluster is the cluster that the data belongs to.
	cluster *cluster
	// logs contains the Raft log of each replica on the volume.
	logs map[*queue][]entry
	// setAside lists the clusters whose data has been moved out of the way on this volume, instead of being
	// deleted, so that the node could start empty.
	setAside []*cluster
}

// container is a node's container.
type container struct {
	// series, cookie and revision are copies of the stackConfig fields that the container was created with.
	series   topology.Series
	cookie   string
	revision int
	// up is true if the container is running, whether or not RabbitMQ is running in it. Otherwise the
	// container was stopped, or it has exited and is waiting for the engine to restart it.
	up bool
	// stopRequested is true if the container was stopped deliberately, so the engine does not restart it.
	stopRequested bool
	// awaitsRestart is true if the container has exited in order to be restarted by the engine.
	awaitsRestart bool
	// vmRunning is true if the Erlang VM is running. booting is true while RabbitMQ starts in that VM, and
	// appRunning is true once RabbitMQ has started.
	vmRunning, booting, appRunning bool
	// pendingDiscovery is the configuration that peer discovery will use. It is set while the node boots
	// without data, until peer discovery has decided whether the node joins a cluster or forms one.
	pendingDiscovery *stackConfig
	// maintenance is true while the node is in RabbitMQ's maintenance mode, after it has been drained.
	maintenance bool
	// stopping is true from a stop request until the container starts again. The planner can observe it.
	stopping bool
	// generation changes whenever the VM starts or exits, so that a hanging call is dropped together with its
	// VM.
	generation int
	// agent is the control loop that starts or stops RabbitMQ in this container. It is nil after the container
	// has exited.
	agent *loop
	// mayBootstrap is true if the stack had no data when the container was created.
	mayBootstrap bool
	// createdWith is the configuration that the container was created with.
	createdWith stackConfig
}

// cluster is a cluster's metadata. It can be changed while a majority of the members is up.
type cluster struct {
	id      string
	members map[*node]topology.NodeType
	queues  []*queue
	// lostReplicas is Warren's record of the queues whose replicas each node has lost and must get back.
	lostReplicas map[plan.NodeName][]plan.QueueID
	// flagsSeries is the newest RabbitMQ series whose feature flags are enabled.
	flagsSeries topology.Series
	// mnesia is true if the metadata store is Mnesia, and false if it is Khepri.
	mnesia bool
	// leader is the leader of the metadata store. It remains the leader as long as it is running.
	leader *node
}

// entry is an entry of a Raft log. It consists of the Raft term and the number of a message.
type entry struct{ term, message int }

// replica is a member of a queue's Raft group.
type replica struct {
	node  *node
	voter bool
	// crashedIn is the container in which the replica has crashed or been stopped by a drain, and crashedAt is
	// that container's generation at the time. The replica keeps its data, and runs again when it or its node is
	// restarted.
	crashedIn *container
	crashedAt int
	// restartFailed is true if the replica was restarted after it had lost its data.
	restartFailed bool
}

// queue is a queue or a stream. A classic queue has a single replica, and keeps its messages in the stored
// field instead of a Raft log.
type queue struct {
	id        plan.QueueID
	kind      plan.QueueType
	exclusive bool
	// requestedReplicas is the initial group size that the client requested, or 0 for the default.
	requestedReplicas int
	replicas          []*replica
	leader            *node
	term              int
	// halfDeleted is true if the queue's deletion was interrupted. Its messages no longer need to be
	// preserved.
	halfDeleted bool
	// failing is true if every call for this queue fails.
	failing bool
	// confirmed lists the messages that were confirmed to their publishers and have not been consumed.
	confirmed []int
	// stored lists the messages of a classic queue.
	stored []int
}

// stackConfig is the configuration of the stack.
type stackConfig struct {
	nodes []*node
	// nodeTypes contains the configured type of each node. A node without an entry is a disc node.
	nodeTypes map[*node]topology.NodeType
	// series is the RabbitMQ release series of the image.
	series topology.Series
	// cookie is the Erlang cookie.
	cookie string
	// owner identifies the Pulumi state that deploys this configuration.
	owner string
	// revision stands for all other settings. Changing it causes a rolling restart.
	revision int
	// destroy is true for `pulumi destroy`, and false for `pulumi up`.
	destroy bool
}

// world is the true state of the stack during one schedule.
type world struct {
	chooser Chooser
	// trace contains one line for each event so far.
	trace []string

	// nodes contains every node that the schedule can use, whether or not it is currently deployed.
	nodes []*node
	// clusters contains every cluster that has been formed during the schedule.
	clusters []*cluster
	// startsAsNonVoter is true if a new replica only becomes a voter after it has caught up, as in RabbitMQ
	// 3.12 and later.
	startsAsNonVoter bool
	// mnesia is true if the stack's metadata store is Mnesia, and false if it is Khepri.
	mnesia bool
	// config is the configuration that the next deployment applies.
	config stackConfig
	// deployed is the configuration of the last successful deployment.
	deployed stackConfig
	// destroyed is true if a destroy has deleted some of the stack's volumes.
	destroyed bool
	// messageCounter is the source of unique numbers for messages and queue names.
	messageCounter int
	// faultsStopped is true once no more faults are injected.
	faultsStopped bool
	// changes counts the changes to the world. Without faults, a new observation can differ from the previous
	// one only if this count has increased.
	changes int
	// steps counts the steps of the schedule so far.
	steps int
	// violation describes the first broken rule. It is empty if no rule has been broken.
	violation string
	// executed counts the executed actions by verb.
	executed map[plan.Verb]int
	// end summarizes the deployments that ran after the faults had stopped: their refusals, followed by
	// "done". It is returned as Result.End.
	end string
}

// These are the series that a stack moves between. A stack with Mnesia uses older series, in which nodes
// have types and new replicas become voters immediately.
var (
	// olderKhepri is the initial series of a stack with Khepri.
	olderKhepri = topology.Series{Major: 4, Minor: 2}
	// newerKhepri is the series that follows olderKhepri.
	newerKhepri = topology.Series{Major: 4, Minor: 3}
	// olderMnesia is the initial series of a stack with Mnesia.
	olderMnesia = topology.Series{Major: 3, Minor: 10}
	// newerMnesia is the series that follows olderMnesia.
	newerMnesia = topology.Series{Major: 3, Minor: 11}
)

// seedCount is the number of seeds. The seeds are the first nodes of the configuration. Other nodes contact
// them to find the cluster, and only a seed can form a new cluster.
const seedCount = 3

// newWorld returns a world in which nothing has been deployed yet.
func newWorld(choose Chooser) *world {
	w := &world{chooser: choose, executed: map[plan.Verb]int{}}
	for i := range 5 {
		w.nodes = append(w.nodes, &node{name: plan.NodeName(topology.NodeName(fmt.Sprintf("rabbit%d", i+1)))})
	}
	// One of the four choices selects Mnesia. Choice zero selects Khepri.
	w.mnesia = w.pick("mnesia", 4) == 3
	w.startsAsNonVoter = !w.mnesia
	series := olderKhepri
	if w.mnesia {
		series = olderMnesia
	}
	size := []int{3, 5, 2, 1}[w.pick("size", 4)]
	w.config = stackConfig{nodes: slices.Clone(w.nodes[:size]), nodeTypes: map[*node]topology.NodeType{},
		series: series,
		cookie: "c1", owner: "mine"}
	return w
}

// pick returns the schedule's next choice, from 0 to n-1.
func (w *world) pick(label string, n int) int { return w.chooser.Choose(label, n) }

// logf adds a line to the trace. Every logged event also counts as a change to the world.
func (w *world) logf(format string, args ...any) {
	w.changes++
	w.trace = append(w.trace, fmt.Sprintf("%4d ", w.steps)+fmt.Sprintf(format, args...))
}

// violatef records the first violation of one of the planner's safety rules, which ends the schedule. Rule
// 0 stands for a failure that belongs to no rule.
func (w *world) violatef(rule plan.Rule, format string, args ...any) {
	if w.violation == "" {
		w.violation = fmt.Sprintf("rule %d: ", rule) + fmt.Sprintf(format, args...)
		w.logf("VIOLATION %s", w.violation)
	}
}

// up reports whether RabbitMQ is running on the node and the rest of the cluster can reach it.
func (n *node) up() bool { return n.container != nil && n.container.appRunning && !n.isolated }

// serving reports whether the node is up and not in maintenance mode.
func (n *node) serving() bool { return n.up() && !n.container.maintenance }

// agentUp reports whether the node's agent, which is Warren's program inside the container, responds.
func (n *node) agentUp() bool { return n.container != nil && n.container.up && !n.isolated }

// isStopping reports whether the node has been asked to stop and has not stopped yet.
func (n *node) isStopping() bool { return n.container != nil && n.container.up && n.container.stopping }

// hasData reports whether the node's volume contains a cluster's data.
func (n *node) hasData() bool { return n.volume != nil && n.volume.hasData }

// cluster returns the node's cluster, or nil if RabbitMQ is not running on the node.
func (n *node) cluster() *cluster {
	if n.container == nil || !n.container.appRunning {
		return nil
	}
	return n.volume.cluster
}

// has reports whether a node is a member.
func (c *cluster) has(n *node) bool {
	_, isMember := c.members[n]
	return isMember
}

// hasMajority reports whether a majority of the members is running. If removed is not nil, the result is
// computed as if that node had been removed from the cluster.
func (c *cluster) hasMajority(removed *node) bool {
	up, members := 0, 0
	for n := range c.members {
		if n == removed {
			continue
		}
		members++
		if n.up() && n.volume.cluster == c {
			up++
		}
	}
	return 2*up > members
}

// writable reports whether the metadata can be changed.
func (c *cluster) writable() bool { return c.hasMajority(nil) && (c.mnesia || c.leader != nil) }

// readable reports whether the metadata can be read.
func (c *cluster) readable() bool { return c.hasMajority(nil) || c.leader != nil }

// electMetadataLeader elects a leader for the metadata store if it has none. It prefers a node that is not in
// maintenance mode.
func (w *world) electMetadataLeader(c *cluster) {
	if c.leader != nil && c.leader.up() && c.leader.volume.cluster == c && c.has(c.leader) {
		return
	}
	if c.leader != nil || c.hasMajority(nil) {
		w.changes++
	}
	c.leader = nil
	if !c.hasMajority(nil) {
		return
	}
	for _, n := range w.nodes {
		if c.has(n) && n.up() && n.volume.cluster == c && (c.leader == nil || c.leader.container.maintenance) {
			c.leader = n
		}
	}
}

// mainCluster returns the cluster that the planner treats as the stack's cluster, or nil if none is
// running.
func (w *world) mainCluster() *cluster {
	observed := make([]plan.Node, 0, 5) // A constant capacity avoids a heap allocation.
	for _, n := range w.nodes {
		if c := n.cluster(); c != nil && !n.isolated {
			observed = append(observed, plan.Node{
				State: n.state(), ClusterID: plan.Known(c.id), Alone: plan.Known(len(c.members) == 1),
				QueueCount: plan.Known(len(c.queues)),
			})
		}
	}
	id := plan.MainCluster(observed)
	for _, c := range w.clusters {
		if c.id == id {
			return c
		}
	}
	return nil
}

// has reports whether a node is in the configuration.
func (x stackConfig) has(n *node) bool { return slices.Contains(x.nodes, n) }

// node returns the node with the given name, or nil if there is none.
func (w *world) node(name plan.NodeName) *node {
	for _, n := range w.nodes {
		if n.name == name {
			return n
		}
	}
	return nil
}

// queue returns the queue with the given ID, or nil if there is none.
func (c *cluster) queue(id plan.QueueID) *queue {
	for _, q := range c.queues {
		if q.id == id {
			return q
		}
	}
	return nil
}

// matches reports whether the node's container is running, has not been asked to stop, and was created with
// the settings in want.
func (n *node) matches(want stackConfig) bool {
	return n.container != nil && n.container.up && !n.container.stopRequested &&
		n.container.series == want.series &&
		n.container.cookie == want.cookie && n.container.revision == want.revision &&
		n.container.createdWith.typeOf(n) == want.typeOf(n) &&
		slices.Equal(n.container.createdWith.seeds(), want.seeds())
}

// seeds returns the seed nodes. They are listed in every node's configuration, so changing them replaces
// all containers.
func (x stackConfig) seeds() []*node { return x.nodes[:min(seedCount, len(x.nodes))] }

// String formats the configuration as a single line.
func (x stackConfig) String() string {
	var names []string
	for _, n := range x.nodes {
		name := shortName(n.name)
		if x.nodeTypes[n] == "ram" {
			name += " (ram)"
		}
		names = append(names, name)
	}
	return fmt.Sprintf("%s; %s, cookie %s, configuration %d, by %s", strings.Join(names, " "), x.series,
		x.cookie, x.revision, x.owner)
}

// shortName returns a node's name without the "rabbit@" prefix, for use in traces.
func shortName(name plan.NodeName) string { return topology.HostOfNode(string(name)) }

// normalized returns the configuration in a form that passes the stack's validation, which requires at
// least one seed to be a disc node. If all seeds are RAM nodes, it makes every node a disc node.
func (x stackConfig) normalized() stackConfig {
	if !slices.ContainsFunc(x.seeds(), func(n *node) bool { return x.nodeTypes[n] != topology.RAM }) {
		x.nodeTypes = nil
	}
	return x
}

// hasMajorityAfterStop reports whether a majority of the members would still be running after the given
// node stops.
func (c *cluster) hasMajorityAfterStop(stopped *node) bool {
	up := 0
	for n := range c.members {
		if n != stopped && n.up() && n.volume.cluster == c {
			up++
		}
	}
	return isMajority(up, len(c.members))
}
