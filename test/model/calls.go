package model

import (
	"errors"
	"fmt"
	"slices"

	"warren/internal/plan"
	"warren/topology"
)

// call is what an action does to the world, at once and completely.
func (w *world) call(a plan.Action, want stackConfig) error {
	n := w.node(a.Node)
	main := w.mainCluster()
	if n != nil && n.container == nil && onContainer[a.Verb] {
		return errUnavailable
	}
	switch a.Verb {
	case plan.StartNode, plan.FoundCluster:
		return w.launch(n, a.Verb == plan.FoundCluster, want)
	case plan.SetDataAside:
		n.volume.aside = append(n.volume.aside, n.volume.cluster)
		n.wipe()
	case plan.StopNode:
		n.container.halt()
	case plan.RestartNode:
		n.container.halt()
		n.container.restarts = true
	case plan.DrainNode:
		return n.ifApp(func() { w.drain(n) })
	case plan.ReviveNode:
		return n.ifApp(func() { n.container.maintenance = false })
	case plan.StartApp:
		if !n.container.vm || n.container.app {
			return errUnavailable
		}
		return w.launch(n, false, want)
	case plan.StopApp:
		return n.ifApp(func() { n.container.app, n.container.maintenance = false, false })
	case plan.ResetNode:
		return w.reset(n)
	default:
		return w.callCluster(a, n, main)
	}
	return nil
}

// onContainer are the calls that a node's own container answers.
var onContainer = map[plan.Verb]bool{
	plan.StartNode: true, plan.FoundCluster: true, plan.SetDataAside: true, plan.StopNode: true,
	plan.RestartNode: true,
	plan.DrainNode:   true, plan.ReviveNode: true, plan.StartApp: true, plan.StopApp: true, plan.ResetNode: true,
}

// callCluster does what a running cluster does.
func (w *world) callCluster(a plan.Action, n *node, main *cluster) error {
	if main == nil || !main.works() && a.Verb != plan.ForgetNode {
		return errUnavailable
	}
	q := main.queue(a.Queue)
	switch a.Verb {
	case plan.RememberReplicas:
		main.lost[a.Node] = slices.Clone(a.Queues)
		if len(a.Queues) == 0 {
			delete(main.lost, a.Node)
		}
		return nil
	case plan.ForgetNode:
		return w.forget(main, n)
	case plan.EnableFlags:
		for m := range main.members {
			if !m.up() {
				return errUnavailable
			}
		}
		main.flags = w.oldestRunning(main)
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
		return q.add(n, !w.promotable)
	case plan.RemoveReplica:
		return w.remove(q, n)
	case plan.TransferLeadership:
		to := q.on(w.node(a.Target))
		if to == nil || !q.caughtUp(to) {
			return errUnavailable
		}
		q.leader = to.node
		q.term++
		return nil
	}
	return fmt.Errorf("no such call: %s", a.Verb)
}

func (n *node) ifApp(do func()) error {
	if n.container == nil || !n.container.app {
		return errUnavailable
	}
	do()
	return nil
}

// drain closes a node's listeners and hands over what it leads.
func (w *world) drain(n *node) {
	n.container.maintenance = true
	cl := n.volume.cluster
	if cl.leader == n && cl.majorityWithout(nil) {
		cl.leader = nil
		w.electMetadata(cl)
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
}

// halt ends a container's processes.
func (c *container) halt() {
	c.up, c.vm, c.booting, c.app, c.maintenance, c.discovers = false, false, false, false, false, nil
	c.lives++
	c.agent = nil
}

// wipe takes all that is on a node's disk.
func (n *node) wipe() {
	n.volume.data, n.volume.cluster, n.volume.logs = false, nil, map[*queue][]entry{}
}

// launch starts RabbitMQ; boot decides when it is up. What can't start ends, and its container with it,
// unless the Erlang VM ran before.
func (w *world) launch(n *node, founds bool, want stackConfig) error {
	c := n.container
	if !n.hasData() {
		if founds && !w.faultFree {
			c.vm, c.booting, c.discovers = true, true, &want
			return nil
		}
		if err := w.joinOrFound(n, founds, want); err != nil {
			return c.fail(err)
		}
	}
	if !n.volume.series.SupportsUpgradeTo(c.series) {
		w.violatef(plan.RuleOwner, "%s starts %s on data of %s", n.name, c.series, n.volume.series)
	}
	if !n.volume.cluster.has(n) {
		return c.fail(errors.New("inconsistent cluster")) // it let the node go
	}
	c.vm, c.booting = true, true
	w.boot(n)
	return nil
}

func (c *container) fail(err error) error {
	if !c.vm {
		c.halt()
	}
	return err
}

// joinOrFound is peer discovery. A seed that does not reach the others in time founds a cluster of its own.
func (w *world) joinOrFound(n *node, founds bool, want stackConfig) error {
	main := w.mainCluster()
	if main != nil && founds && !w.faultFree && w.pick("missed", 12) == 11 {
		main = nil
	} else if main == nil && founds {
		for _, peer := range want.nodes {
			if peer != n && peer.container != nil && peer.container.booting && peer.volume.cluster != nil &&
				len(peer.volume.cluster.members) == 1 {
				main = peer.volume.cluster // another seed is about to found it
			}
		}
	}
	switch {
	case main != nil && !main.flags.SupportsUpgradeTo(n.container.series):
		return errors.New("incompatible feature flags")
	case main != nil && (main.majority(nil) || len(main.members) == 1):
		if _, was := main.members[n]; was {
			w.violatef(plan.RuleMajority, "%s starts empty as the member that the cluster takes it for", n.name)
		}
	case founds:
		main = &cluster{
			id: fmt.Sprintf("cluster%d", len(w.clusters)+1), members: map[*node]topology.NodeType{},
			lost:  map[plan.NodeName][]plan.QueueID{},
			flags: n.container.series, mnesia: w.mnesia,
		}
		w.clusters = append(w.clusters, main)
		w.logf("%s founds %s", n.name, main.id)
	default:
		return errUnavailable
	}
	n.volume.data, n.volume.cluster, n.volume.series = true, main, n.container.series
	main.members[n] = n.container.want.typeOf(n)
	for _, q := range main.queues {
		if r := q.on(n); q.replicated() && r != nil && !q.halfDeleted {
			w.violatef(plan.RuleMajority, "%s starts empty, and votes in %s", n.name, q.id.Name)
		}
	}
	return nil
}

// boot completes the start of a node whose cluster has a majority with it.
func (w *world) boot(n *node) {
	if c := n.container; c.discovers != nil {
		if !w.faultFree && w.pick("discovers", 8) > 5 {
			return
		}
		w.changes++
		want := *c.discovers
		c.discovers = nil
		if err := w.joinOrFound(n, true, want); err != nil {
			c.halt()
			return
		}
	}
	cl := n.volume.cluster
	launched := 0
	for m := range cl.members {
		if m.container != nil && (m.container.app || m.container.booting) && !m.isolated && m.volume.cluster == cl {
			launched++
		}
	}
	if n.isolated || !isMajority(launched, len(cl.members)) {
		return
	}
	w.changes++
	n.container.booting, n.container.app, n.container.maintenance = false, true, false
	n.volume.series = n.container.series
}

// reset wipes a node whose RabbitMQ is stopped for it, and takes it out of its cluster.
func (w *world) reset(n *node) error {
	if !n.container.vm {
		return errUnavailable
	}
	cl := n.volume.cluster
	if cl != nil && len(cl.members) > 1 && !cl.majority(n) {
		return errUnavailable
	}
	n.container.app, n.container.booting, n.container.maintenance = false, false, false
	if cl != nil {
		delete(cl.members, n)
	}
	n.wipe()
	return nil
}

// forget removes a node from the cluster, with its replicas, except those that can't be removed at that
// moment, and with what lives on it alone.
func (w *world) forget(cl *cluster, n *node) error {
	if n.container != nil && (n.container.app || n.container.booting) && !n.isolated && n.volume.cluster == cl ||
		!cl.has(n) {
		return errUnavailable
	}
	if !cl.majority(n) || !cl.works() && cl.leader == nil {
		return errUnavailable
	}
	delete(cl.members, n)
	for _, q := range slices.Clone(cl.queues) {
		switch {
		case q.replicated():
			_ = w.remove(q, n)
		case q.replicas[0].node == n:
			if len(q.confirmed) > 0 {
				w.violatef(plan.RuleDurable, "%s was on %s alone, and %d messages with it", q.id.Name, n.name,
					len(q.confirmed))
			}
			cl.queues = slices.DeleteFunc(cl.queues, func(other *queue) bool { return other == q })
		}
	}
	return nil
}
