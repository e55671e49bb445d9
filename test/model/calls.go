package model

import (
	"errors"
	"fmt"
	"slices"

	"warren/internal/plan"
	"warren/topology"
)

// call immediately applies the full effect of one of the planner's actions to the simulated cluster. want
// is the configuration that the caller is working towards.
func (w *world) call(a plan.Action, want stackConfig) error {
	n := w.node(a.Node)
	main := w.mainCluster()
	if n != nil && n.container == nil && containerVerbs[a.Verb] {
		return errUnavailable
	}
	switch a.Verb {
	case plan.StartNode, plan.BootstrapCluster:
		return w.launch(n, a.Verb == plan.BootstrapCluster, want)
	case plan.SetDataAside:
		n.volume.setAside = append(n.volume.setAside, n.volume.cluster)
		n.wipe()
	case plan.StopNode:
		n.container.halt()
	case plan.RestartNode:
		n.container.halt()
		n.container.awaitsRestart = true
	case plan.DrainNode:
		return n.ifRunning(func() { w.drain(n) })
	case plan.ReviveNode:
		return n.ifRunning(func() {
			n.container.maintenance = false
			n.restartReplicas()
		})
	case plan.RestartProcesses:
		return n.ifRunning(n.restartReplicas)
	case plan.StartApp:
		if !n.container.vmRunning || n.container.appRunning {
			return errUnavailable
		}
		return w.launch(n, false, want)
	case plan.StopApp:
		return n.ifRunning(func() { n.container.appRunning, n.container.maintenance = false, false })
	case plan.ResetNode:
		return w.reset(n)
	default:
		return w.callCluster(a, n, main)
	}
	return nil
}

// containerVerbs contains the verbs that are handled by the node's own container.
var containerVerbs = map[plan.Verb]bool{
	plan.StartNode: true, plan.BootstrapCluster: true, plan.SetDataAside: true, plan.StopNode: true,
	plan.RestartNode: true,
	plan.DrainNode:   true, plan.ReviveNode: true, plan.StartApp: true, plan.StopApp: true, plan.ResetNode: true,
}

// callCluster applies an action that is handled by the running cluster. n is the node that the action
// names, and main is the stack's cluster, or nil if none is running.
func (w *world) callCluster(a plan.Action, n *node, main *cluster) error {
	if main == nil || !main.writable() && a.Verb != plan.ForgetNode {
		return errUnavailable
	}
	q := main.queue(a.Queue)
	switch a.Verb {
	case plan.RecordLostReplicas:
		main.lostReplicas[a.Node] = slices.Clone(a.Queues)
		if len(a.Queues) == 0 {
			delete(main.lostReplicas, a.Node)
		}
		return nil
	case plan.ForgetNode:
		return w.forget(main, n)
	case plan.EnableFeatureFlags:
		for member := range main.members {
			if !member.up() {
				return errUnavailable
			}
		}
		main.flagsSeries = w.oldestRunningSeries(main)
		return nil
	}
	if q == nil {
		return errNotFound
	}
	if q.failing {
		return errUnavailable
	}
	switch a.Verb {
	case plan.AddReplica:
		if !main.has(n) || n.cluster() != main {
			return errUnavailable
		}
		return q.add(n, !w.startsAsNonVoter)
	case plan.RemoveReplica:
		return w.remove(q, n)
	case plan.TransferLeadership:
		to := q.replicaOn(w.node(a.Target))
		if to == nil || !q.caughtUp(to) {
			return errUnavailable
		}
		q.leader = to.node
		q.term++
		return nil
	}
	return fmt.Errorf("the model does not implement the verb %s", a.Verb)
}

// ifRunning calls do if RabbitMQ is running on the node, and returns errUnavailable otherwise.
func (n *node) ifRunning(do func()) error {
	if n.container == nil || !n.container.appRunning {
		return errUnavailable
	}
	do()
	return nil
}

// restartReplicas restarts the node's stopped replicas. That fails for a replica that has lost its data.
func (n *node) restartReplicas() {
	for _, q := range n.volume.cluster.queues {
		if r := q.replicaOn(n); r != nil {
			r.crashedIn, r.restartFailed = nil, !r.hasData(q)
		}
	}
}

// drain closes a node's listeners, transfers its leaders, and stops its replicas of quorum queues.
func (w *world) drain(n *node) {
	n.container.maintenance = true
	cl := n.volume.cluster
	if cl.leader == n && cl.hasMajorityAfterStop(nil) {
		cl.leader = nil
		w.electMetadataLeader(cl)
	}
	for _, q := range cl.queues {
		if q.leader != n || !q.hasLeader() {
			continue
		}
		for _, r := range q.available() {
			if r.node != n {
				q.leader = r.node
				q.term++
				break
			}
		}
	}
	for _, q := range cl.queues {
		if r := q.replicaOn(n); r != nil && q.kind == plan.Quorum {
			r.crashedIn, r.crashedAt = n.container, n.container.generation
		}
	}
}

// halt stops all processes in the container.
func (c *container) halt() {
	c.up, c.vmRunning, c.booting, c.appRunning, c.maintenance = false, false, false, false, false
	c.pendingDiscovery = nil
	c.generation++
	c.agent = nil
}

// wipe deletes all data on the node's volume.
func (n *node) wipe() {
	n.volume.hasData = false
	n.volume.cluster = nil
	n.volume.logs = map[*queue][]entry{}
}

// launch begins to start RabbitMQ on a node. The boot method completes the start, possibly in a later step
// of the simulation. If mayBootstrap is true, a node without data may form a new cluster. If RabbitMQ
// cannot start, the container exits, unless the Erlang VM was already running.
func (w *world) launch(n *node, mayBootstrap bool, want stackConfig) error {
	c := n.container
	if !n.hasData() {
		// While faults are injected, leave peer discovery to the boot method, so that other events can happen
		// first.
		if mayBootstrap && !w.faultsStopped {
			c.vmRunning, c.booting = true, true
			c.pendingDiscovery = &want
			return nil
		}
		if err := w.discoverPeers(n, mayBootstrap, want); err != nil {
			return c.failStart(err)
		}
	}
	if !n.volume.series.SupportsUpgradeTo(c.series) {
		w.violatef(plan.RuleOwner, "%s starts %s on data written by %s", n.name, c.series, n.volume.series)
	}
	if !n.volume.cluster.has(n) {
		return c.failStart(errors.New("inconsistent cluster")) // The node was removed from its cluster.
	}
	c.vmRunning, c.booting = true, true
	w.boot(n)
	return nil
}

// failStart handles a failed start of RabbitMQ, and returns err. The container exits unless the Erlang VM
// was already running.
func (c *container) failStart(err error) error {
	if !c.vmRunning {
		c.halt()
	}
	return err
}

// discoverPeers models the peer discovery of a node without data. If mayBootstrap is true, the node is a
// seed (a node that may form a new cluster), and forms its own cluster if it does not reach the other seeds
// in time.
func (w *world) discoverPeers(n *node, mayBootstrap bool, want stackConfig) error {
	main := w.mainCluster()
	// While faults are injected, a seed fails to find the running cluster in one of twelve cases.
	if main != nil && mayBootstrap && !w.faultsStopped && w.pick("missed", 12) == 11 {
		main = nil
	} else if main == nil && mayBootstrap {
		for _, peer := range want.nodes {
			if peer != n && peer.container != nil && peer.container.booting && peer.volume.cluster != nil &&
				len(peer.volume.cluster.members) == 1 {
				main = peer.volume.cluster // Another seed is forming this cluster.
			}
		}
	}
	switch {
	case main != nil && !main.flagsSeries.SupportsUpgradeTo(n.container.series):
		return errors.New("incompatible feature flags")
	// The node joins the cluster that it has found.
	case main != nil && (main.hasMajority(nil) || len(main.members) == 1):
		if _, isMember := main.members[n]; isMember {
			w.violatef(plan.RuleMajority, "%s starts without data while it is still a member of the cluster", n.name)
		}
	case mayBootstrap:
		main = &cluster{
			id: fmt.Sprintf("cluster%d", len(w.clusters)+1), members: map[*node]topology.NodeType{},
			lostReplicas: map[plan.NodeName][]plan.QueueID{},
			flagsSeries:  n.container.series, mnesia: w.mnesia,
		}
		w.clusters = append(w.clusters, main)
		w.logf("%s forms %s", n.name, main.id)
	default:
		return errUnavailable
	}
	n.volume.hasData = true
	n.volume.cluster = main
	n.volume.series = n.container.series
	main.members[n] = n.container.createdWith.typeOf(n)
	for _, q := range main.queues {
		if r := q.replicaOn(n); q.replicated() && r != nil && !q.halfDeleted {
			w.violatef(plan.RuleMajority, "%s starts without data while it is still a voter in %s", n.name, q.id.Name)
		}
	}
	return nil
}

// boot completes the start of a node once its cluster has a majority, counting the node itself.
func (w *world) boot(n *node) {
	if c := n.container; c.pendingDiscovery != nil {
		// While faults are injected, peer discovery is postponed to a later step in two of eight cases.
		if !w.faultsStopped && w.pick("discovers", 8) > 5 {
			return
		}
		w.changes++
		want := *c.pendingDiscovery
		c.pendingDiscovery = nil
		if err := w.discoverPeers(n, true, want); err != nil {
			c.halt()
			return
		}
	}
	cl := n.volume.cluster
	launchedMembers := 0
	for m := range cl.members {
		if m.container != nil && (m.container.appRunning || m.container.booting) && !m.isolated &&
			m.volume.cluster == cl {
			launchedMembers++
		}
	}
	if n.isolated || !isMajority(launchedMembers, len(cl.members)) {
		return
	}
	w.changes++
	n.container.booting, n.container.appRunning, n.container.maintenance = false, true, false
	n.volume.series = n.container.series
}

// reset stops RabbitMQ on a node, deletes its data and removes it from its cluster.
func (w *world) reset(n *node) error {
	if !n.container.vmRunning {
		return errUnavailable
	}
	cl := n.volume.cluster
	if cl != nil && len(cl.members) > 1 && !cl.hasMajority(n) {
		return errUnavailable
	}
	n.container.appRunning, n.container.booting, n.container.maintenance = false, false, false
	if cl != nil {
		delete(cl.members, n)
	}
	n.wipe()
	return nil
}

// forget removes a node from the cluster. It deletes the queues that exist only on that node, and removes
// the node's replicas from every queue whose membership can currently be changed.
func (w *world) forget(cl *cluster, n *node) error {
	isLaunched := n.container != nil && (n.container.appRunning || n.container.booting)
	isConnected := isLaunched && !n.isolated && n.volume.cluster == cl
	if isConnected || !cl.has(n) {
		return errUnavailable
	}
	// The remaining members must have a majority. A cluster that is not writable can still forget the node,
	// provided that its metadata store has a leader.
	if !cl.hasMajority(n) || !cl.writable() && cl.leader == nil {
		return errUnavailable
	}
	delete(cl.members, n)
	for _, q := range slices.Clone(cl.queues) {
		switch {
		case q.replicated():
			_ = w.remove(q, n)
		case q.replicas[0].node == n:
			if len(q.confirmed) > 0 {
				w.violatef(plan.RuleDurableQueues, "%s existed only on %s, and %d messages were deleted with it",
					q.id.Name,
					n.name,
					len(q.confirmed))
			}
			cl.queues = slices.DeleteFunc(cl.queues, func(other *queue) bool { return other == q })
		}
	}
	return nil
}
