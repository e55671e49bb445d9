package model

import (
	"fmt"
	"maps"
	"slices"

	"warren/internal/plan"
	"warren/topology"
)

const (
	// scheduleSteps is the number of random events in a schedule, which is one run of the simulation.
	scheduleSteps = 160
	// quiesceSteps is the maximum number of steps that quiesce waits for the cluster to become idle.
	quiesceSteps = 60
	// maxSettlingSteps is the maximum number of steps that a deployment may take in the fault-free phase after
	// the schedule.
	maxSettlingSteps = 800
)

// step performs one randomly chosen event. The first eight of the twelve choices only advance a control
// loop (a deployment, a job or a node's agent), and the others involve clients, a fault or the operator.
func (w *simulation) step() {
	w.steps++
	switch w.pick("step", 12) {
	case 8, 9:
		w.stepClients()
	case 10:
		w.injectFault()
	case 11:
		w.stepOperator()
	default:
		w.advanceAnyLoop()
	}
	w.replicate()
	w.bootAll()
}

// advanceAnyLoop advances a randomly chosen loop.
func (w *simulation) advanceAnyLoop() {
	var possibleSteps []func()
	if w.deploying != nil && w.deploying.state == running && w.deploying.failure == "" {
		possibleSteps = append(possibleSteps, w.stepDeployment)
	}
	for _, l := range w.loops {
		if l.state == running {
			possibleSteps = append(possibleSteps, func() { w.advance(l) })
		}
	}
	for _, n := range w.nodes {
		switch c := n.container; {
		case c == nil:
		case c.awaitsRestart && !c.up && !c.stopRequested:
			possibleSteps = append(possibleSteps, func() { w.startAgent(n) })
		case c.up && c.agent != nil && c.agent.state == running:
			possibleSteps = append(possibleSteps, func() { w.stepAgent(n) })
		}
	}
	if len(possibleSteps) > 0 {
		possibleSteps[w.pick("loop", len(possibleSteps))]()
	}
}

// replicate performs the queues' background work. A queue without a leader may elect one. In a queue with a
// leader, one follower may catch up and become a voter. While faults are being injected, either can
// randomly be postponed.
func (w *simulation) replicate() {
	for _, c := range w.clusters {
		w.electMetadataLeader(c)
		for _, q := range c.queues {
			if !q.replicated() {
				continue
			}
			if !q.hasLeader() {
				if len(q.candidates()) > 0 && (w.faultsStopped || w.pick("elect", 4) < 3) {
					w.elect(q)
				} else if q.leader != nil && !q.replicaOn(q.leader).online(q) {
					w.changes++
					q.leader = nil
				}
				continue
			}
			for _, r := range q.replicas {
				if !r.online(q) || q.caughtUp(r) && r.voter {
					continue
				}
				if w.faultsStopped || w.pick("lag", 3) < 2 {
					w.changes++
					q.sync(r)
					r.voter = true
					break
				}
			}
		}
	}
}

// bootAll lets every booting node finish its start if it can.
func (w *simulation) bootAll() {
	for _, n := range w.nodes {
		if n.container != nil && n.container.booting {
			w.boot(n)
		}
	}
}

// stepClients lets a client publish, consume or declare a queue.
func (w *simulation) stepClients() {
	main := w.mainCluster()
	if main == nil {
		return
	}
	// Declare queues until there are three, and after that only in one of six steps.
	if len(main.queues) < 3 || w.pick("client", 6) == 5 {
		w.declare(main)
		return
	}
	q := main.queues[w.pick("queue", len(main.queues))]
	w.messageCounter++
	switch {
	case q.replicated():
		// Sometimes a message reaches only the leader's log, and is never confirmed. Otherwise q.append
		// replicates it, either to all online followers if toAllFollowers is true, or to just enough of them
		// for a majority.
		if w.pick("confirmed", 4) == 3 && q.hasLeader() {
			leader := q.replicaOn(q.leader)
			leader.node.volume.logs[q] = append(slices.Clone(leader.log(q)),
				entry{term: q.term, message: w.messageCounter})
		} else if q.append(w.messageCounter, w.pick("lagging", 3) == 0) {
			q.confirmed = append(q.confirmed, w.messageCounter)
		}
	case q.exclusive || !q.replicas[0].online(q):
	case len(q.stored) > 0 && w.pick("consume", 3) > 0:
		q.stored, q.confirmed = nil, nil
	default:
		q.stored = append(q.stored, w.messageCounter)
		q.confirmed = append(q.confirmed, w.messageCounter)
	}
}

// declare declares a quorum queue, a stream or a classic queue.
func (w *simulation) declare(main *cluster) {
	var candidates []*node
	for _, n := range w.nodes {
		// RabbitMQ places no queue on a node that was removed from the cluster during a partition.
		if n.serving() && n.volume.cluster == main && main.has(n) {
			candidates = append(candidates, n)
		}
	}
	if len(main.queues) >= 5 || len(candidates) == 0 || !main.hasMajority(nil) {
		return
	}
	id := plan.QueueID{VHost: oddNames[w.messageCounter%len(oddNames)],
		Name: fmt.Sprintf("q%d", w.messageCounter)}
	w.messageCounter++
	first := w.pick("place", len(candidates))
	q := &queue{id: id, kind: plan.Quorum}
	switch w.pick("type", 6) {
	case 4:
		q.kind = plan.Stream
	case 5:
		q.kind = plan.Classic
		q.exclusive = w.pick("exclusive", 3) == 1
		q.replicas = []*replica{{node: candidates[first], voter: true}}
		candidates[first].volume.logs[q] = nil
		main.queues = append(main.queues, q)
		w.logf("clients: classic queue %s on %s, exclusive %t", id.Name, shortName(candidates[first].name),
			q.exclusive)
		return
	}
	// Zero requests the default number of replicas.
	q.requestedReplicas = []int{0, 5, 1, 2}[w.pick("wanted", 4)]
	for i := range min(q.wantedReplicas(), len(candidates)) {
		n := candidates[(first+i)%len(candidates)]
		q.replicas = append(q.replicas, &replica{node: n, voter: true})
		n.volume.logs[q] = nil
	}
	q.leader, q.term = q.replicas[0].node, 1
	main.queues = append(main.queues, q)
	w.logf("clients: %s %s on %s", q.kind, id.Name, q.nodeNames())
}

// injectFault injects a random fault. Data is only destroyed if a majority still has it, because the
// planner cannot be blamed for faults that Raft does not survive.
func (w *simulation) injectFault() {
	n := w.nodes[w.pick("victim", len(w.nodes))]
	// kind selects one of the cases below. If the chosen fault does not apply to the node, nothing happens. A
	// hanging call is a request that has not taken effect yet, but still may. While there is one, kinds 0 to 2
	// make it take effect instead.
	kind := w.pick("fault", 11)
	switch {
	case len(w.hanging) > 0 && kind < 3:
		h := w.hanging[0]
		w.hanging = w.hanging[1:]
		if h.canTakeEffect() {
			w.logf("a hanging call takes effect: %s%s", h.description, errSuffix(h.apply()))
		}
	case kind == 0 && n.container != nil && !n.container.up && !n.container.stopRequested:
		w.logf("the engine starts %s again", shortName(n.name))
		w.startAgent(n)
	case kind == 1 && n.isolated:
		n.isolated = false
		w.logf("%s is reachable again", shortName(n.name))
	case kind == 2 && w.deploying != nil:
		w.logf("the deployment is killed")
		w.deploying = nil
	case kind == 3 && len(w.loops) > 0:
		// A control loop is restarted, and forgets its last decision.
		l := w.loops[w.pick("loop", len(w.loops))]
		l.pending = nil
		l.last = plan.Decision{}
	case kind == 4 && n.container != nil && n.container.up:
		w.logf("%s is killed", shortName(n.name))
		n.container.halt()
	case kind == 5 && n.up() && w.countIsolated() == 0:
		n.isolated = true
		w.logf("%s is partitioned", shortName(n.name))
	case kind == 6 && n.up():
		w.logf("operator: stop_app on %s", shortName(n.name))
		n.container.appRunning, n.container.maintenance = false, false
	case kind == 7:
		w.halfDelete()
	case kind == 8 && n.container != nil:
		w.loseReplica(n)
	case kind == 10 && n.up():
		w.crashReplicas(n)
	case kind == 9 && n.container != nil && n.container.up && !n.container.stopRequested:
		w.logf("operator: docker stop %s", shortName(n.name))
		w.stopContainer(n, false)
	}
}

func (w *simulation) countIsolated() (count int) {
	for _, n := range w.nodes {
		if n.isolated {
			count++
		}
	}
	return count
}

// halfDelete simulates an interrupted deletion of a random queue. The replicas lose their data, but the
// queue stays in the metadata store.
func (w *simulation) halfDelete() {
	main := w.mainCluster()
	if main == nil || len(main.queues) == 0 {
		return
	}
	q := main.queues[w.pick("queue", len(main.queues))]
	if !q.replicated() || q.halfDeleted {
		return
	}
	q.halfDeleted = true
	q.leader = nil
	q.confirmed = nil
	for _, r := range q.replicas {
		if r.node.volume != nil {
			delete(r.node.volume.logs, q)
		}
	}
	w.logf("the deletion of %s is interrupted", q.id.Name)
}

// crashReplicas stops the replica of a random quorum queue on a node, or all replicas of that queue.
func (w *simulation) crashReplicas(n *node) {
	queues := n.volume.cluster.queues
	if len(queues) == 0 {
		return
	}
	q := queues[w.pick("queue", len(queues))]
	all := w.pick("all replicas", 4) == 3
	for _, r := range q.replicas {
		if q.kind == plan.Quorum && r.online(q) && (all || r.node == n) {
			r.crashedIn, r.crashedAt = r.node.container, r.node.container.generation
			w.logf("the replica of %s on %s crashes", q.id.Name, shortName(r.node.name))
		}
	}
}

// loseReplica deletes the data of one replica while its node keeps running.
func (w *simulation) loseReplica(n *node) {
	main := w.mainCluster()
	if main == nil || n.volume == nil {
		return
	}
	for _, q := range main.queues {
		if r := q.replicaOn(n); q.replicated() && !q.halfDeleted && r != nil && r.hasData(q) &&
			w.canLoseReplica(q, n) {
			delete(n.volume.logs, q)
			w.logf("%s loses its replica of %s", shortName(n.name), q.id.Name)
			return
		}
	}
}

// canLoseReplica reports whether a queue can safely lose its replica on a node. That is the case if a
// majority of the voters would still have all confirmed messages without that replica.
func (w *simulation) canLoseReplica(q *queue, n *node) bool {
	if r := q.replicaOn(n); r == nil || q.halfDeleted || !r.hasData(q) {
		return r == nil || q.halfDeleted
	}
	if !q.replicated() {
		return q.exclusive
	}
	holders := 0
	for _, r := range q.voters() {
		if r.node == n || !r.hasData(q) {
			continue
		}
		inLog := map[int]bool{}
		for _, e := range r.log(q) {
			inLog[e.message] = true
		}
		if !slices.ContainsFunc(q.confirmed, func(m int) bool { return !inLog[m] }) {
			holders++
		}
	}
	return isMajority(holders, len(q.voters()))
}

// loseData deletes a node's container and volume if all the node's data also exists elsewhere. It reports
// whether it deleted them.
func (w *simulation) loseData(n *node) bool {
	if n.volume == nil || len(n.volume.setAside) > 0 {
		return false
	}
	if cl := n.volume.cluster; cl != nil && n.volume.hasData {
		membersWithData := 0
		for m := range cl.members {
			if m != n && m.hasData() && m.volume.cluster == cl {
				membersWithData++
			}
		}
		if cl.has(n) && !isMajority(membersWithData, len(cl.members)) {
			return false
		}
		for _, q := range cl.queues {
			if !w.canLoseReplica(q, n) {
				return false
			}
		}
		for _, q := range slices.Clone(cl.queues) {
			if !q.replicated() && q.replicas[0].node == n {
				cl.queues = slices.DeleteFunc(cl.queues, func(other *queue) bool { return other == q })
			}
		}
	}
	n.volume, n.container = nil, nil
	return true
}

// stepOperator changes the configuration and deploys it, or performs a manual operation such as resetting a
// node.
func (w *simulation) stepOperator() {
	// Choices 0 to 10 deploy a configuration, or advance the deployment if one is already running. Choices 11
	// to 14 are manual operations on a node.
	kind := w.pick("operator", 15)
	if w.deploying != nil && w.deploying.state == running && w.deploying.failure == "" && kind < 11 {
		w.stepDeployment()
		return
	}
	next := w.config
	next.destroy = false
	switch kind {
	// For the first three choices, the operator deploys the configuration unchanged.
	case 0, 1, 2:
	case 3, 4, 5:
		size := []int{3, 5, 4, 2, 1}[w.pick("size", 5)]
		next.nodes = slices.Clone(w.nodes[:size])
	case 6:
		drop := w.pick("drop", len(next.nodes))
		if len(next.nodes) > 1 {
			next.nodes = slices.Delete(slices.Clone(next.nodes), drop, drop+1)
		}
	case 7:
		next.revision++
	case 8:
		next.series = w.pickSeries()
	case 9:
		next.cookie = []string{"c1", "c2"}[w.pick("cookie", 2)]
	case 10:
		next = w.changeOwnerOrType(next)
	case 11:
		n := w.nodes[w.pick("node", len(w.nodes))]
		if w.loseData(n) {
			w.logf("operator: removes container and volume of %s", shortName(n.name))
		}
		return
	case 12:
		w.resetManually(w.nodes[w.pick("node", len(w.nodes))])
		return
	case 13:
		if n := w.nodes[w.pick("node", len(w.nodes))]; n.container != nil {
			w.logf("operator: docker rm -f %s", shortName(n.name))
			n.container.halt()
			n.container = nil
		}
		return
	case 14:
		n := w.nodes[w.pick("node", len(w.nodes))]
		if n.container != nil && !n.container.up {
			w.logf("operator: docker start %s", shortName(n.name))
			w.startAgent(n)
		}
		return
	}
	w.config = next.normalized()
	w.deploy()
}

// pickSeries chooses a RabbitMQ release series. The last choice skips a series, so it is not a supported
// upgrade.
func (w *simulation) pickSeries() topology.Series {
	all := []topology.Series{olderKhepri, newerKhepri, {Major: 4, Minor: 5}}
	if w.mnesia {
		all = []topology.Series{olderMnesia, newerMnesia, {Major: 3, Minor: 13}}
	}
	return all[w.pick("series", len(all))]
}

// changeOwnerOrType returns a configuration with a different node type (disc or RAM) for one node, or with
// a different owner. The owner identifies the Pulumi state that manages the stack, so a different owner
// simulates a deployment from a second clone of the project.
func (w *simulation) changeOwnerOrType(next stackConfig) stackConfig {
	if w.pick("kind", 2) == 1 || !w.mnesia {
		next.owner = []string{"mine", "other"}[w.pick("owner", 2)]
		next.destroy = next.owner == "other" && w.pick("destroy", 2) == 1
		return next
	}
	n := w.nodes[w.pick("node", len(w.nodes))]
	next.nodeTypes = maps.Clone(next.nodeTypes)
	if next.nodeTypes == nil {
		next.nodeTypes = map[*node]topology.NodeType{}
	}
	if next.nodeTypes[n] == topology.RAM {
		delete(next.nodeTypes, n)
	} else {
		next.nodeTypes[n] = topology.RAM
	}
	return next
}

// isScalingIn reports whether a running deployment is removing members of the cluster. Pulumi then deletes
// nodes based on an earlier observation, so the operator must not reset a node in the meantime.
func (w *simulation) isScalingIn(main *cluster) bool {
	if w.deploying == nil || w.deploying.state != running {
		return false
	}
	for m := range main.members {
		if !w.deploying.want.has(m) {
			return true
		}
	}
	return false
}

// resetManually resets a node as an operator would. The node then forms a cluster of its own. Nothing
// happens if the reset would lose data or a majority.
func (w *simulation) resetManually(n *node) {
	main := w.mainCluster()
	if main == nil || !n.up() || n.volume.cluster != main || len(main.members) < 3 ||
		n.container.stopRequested ||
		w.isScalingIn(main) {
		return
	}
	volume := n.volume
	for _, q := range main.queues {
		if !w.canLoseReplica(q, n) {
			return
		}
	}
	if !main.hasMajorityAfterStop(n) || len(volume.setAside) > 0 {
		return
	}
	for _, q := range slices.Clone(main.queues) {
		if !q.replicated() && q.replicas[0].node == n {
			main.queues = slices.DeleteFunc(main.queues, func(other *queue) bool { return other == q })
		}
	}
	for m := range main.members {
		if m != n && (m.volume == nil || !m.hasData()) {
			return
		}
	}
	delete(main.members, n)
	n.wipe()
	standalone := &cluster{
		id:           fmt.Sprintf("cluster%d", len(w.clusters)+1),
		members:      map[*node]topology.NodeType{n: topology.Disc},
		lostReplicas: map[plan.NodeName][]plan.QueueID{}, flagsSeries: n.container.series, mnesia: w.mnesia,
	}
	w.clusters = append(w.clusters, standalone)
	n.volume.hasData = true
	n.volume.cluster = standalone
	w.logf("operator: resets %s, which forms a cluster of its own", shortName(n.name))
	if w.pick("own queue", 3) == 1 {
		q := &queue{id: plan.QueueID{VHost: "/", Name: "own"}, kind: plan.Classic,
			replicas: []*replica{{node: n, voter: true}}}
		n.volume.logs[q] = nil
		standalone.queues = append(standalone.queues, q)
	}
}
