package model

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"warren/internal/plan"
	"warren/topology"
)

// Result is what a run showed.
type Result struct {
	// Violation says which rule was broken, or what was wrong at the end; empty if nothing was.
	Violation string
	// Trace is what happened, a line for each event.
	Trace []string
	// End is how it ended: "done", or the refusals.
	End string
	// Actions counts what was done, by verb; nothing is proved of what is never done.
	Actions map[plan.Verb]int
}

// String is the trace, with what was wrong last.
func (r Result) String() string { return strings.Join(r.Trace, "\n") }

// Planner is what is proved.
type Planner func(plan.State, plan.Desired) plan.Decision

// run is a world in which a planner's loops go on.
type run struct {
	*world
	plan      Planner
	remaining Remaining
	loops     []*loop
	deploying *deployment
	hanging   []hanging
}

// hanging is a call whose effect is still to come.
type hanging struct {
	what string
	// alive reports whether it may still take effect.
	alive func() bool
	do    func() error
}

// Run runs a planner through one schedule.
func Run(choose Chooser, planner Planner) Result {
	w := &run{world: newWorld(choose), plan: planner, remaining: plan.AfterFailure}
	w.deploy()
	for w.steps < scheduleSteps && w.violation == "" {
		w.step()
	}
	if w.violation == "" {
		w.settle()
	}
	return Result{Violation: w.violation, Trace: w.trace, End: w.end, Actions: w.done}
}

// settle ends all faults, and deploys until the cluster is as configured, or a right refusal says why it is
// not.
func (w *run) settle() {
	w.faultFree = true
	w.logf("from here on nothing goes wrong")
	w.heal()
	w.deploying, w.config.destroy = nil, false
	w.quiesce()
	var ends []string
	timedOut := false
	for range 5 {
		w.deploy()
		w.awaitDeployment()
		if w.violation != "" {
			return
		}
		d := w.deploying
		if d.state == done {
			w.quiesce() // for nodes that still have to move
			if w.typesDiffer() {
				ends = append(ends, "another type")
				continue // which the next deployment refuses
			}
			w.checkEnd()
			w.end = strings.Join(append(ends, "done"), ", then ")
			return
		}
		if d.state != refused {
			d.last.Refusals = d.reasons()
		}
		switch {
		case len(d.last.Refusals) > 0:
			timedOut = false
		case timedOut:
			w.stuck()
			return
		default: // the operator deploys again, which replaces the jobs that have ended
			timedOut = true
			w.repairQueues()
			ends = append(ends, "timed out")
			continue
		}
		for _, r := range d.last.Refusals {
			if !w.justified(r, d.want) {
				w.violatef(0, "unjustified refusal: %s", r.Text())
				return
			}
		}
		ends = append(ends, kinds(d.last.Refusals))
		w.comply(d.last.Refusals)
	}
	w.violatef(0, "refused again and again: %s", strings.Join(ends, "; "))
}

// heal ends what is wrong, except for what the planner is to put right: nodes that are down, lost replicas,
// lost data.
func (w *run) heal() {
	w.hanging = nil
	for _, n := range w.nodes {
		n.isolated = false
	}
	w.startLeavers()
	for _, c := range w.clusters {
		c.queues = slices.DeleteFunc(c.queues, func(q *queue) bool { return q.halfDeleted })
	}
}

// startLeavers starts the nodes that are down and not the stack's, as an operator who reads what is missing.
func (w *run) startLeavers() (changed bool) {
	for _, n := range w.nodes {
		if n.container != nil && !n.container.up && !w.config.has(n) {
			w.startAgent(n)
			changed = true
		}
	}
	return changed
}

// repairQueues removes the replicas that are lost, and adds those again whose nodes run, as an operator who
// reads what is missing. A join job that is done does not do that while its node stays up.
func (w *run) repairQueues() (changed bool) {
	main := w.mainCluster()
	if main == nil {
		return false
	}
	for _, q := range main.queues {
		for _, r := range slices.Clone(q.replicas) {
			member := main.has(r.node)
			if !q.replicated() || member && (r.stored(q) || r.node.cluster() != main) {
				continue
			}
			remove := plan.Action{Verb: plan.RemoveReplica, Node: r.node.name, Queue: q.id}
			if w.call(remove, w.config) != nil {
				continue
			}
			w.logf("operator: %s", remove)
			if member {
				add := plan.Action{Verb: plan.AddReplica, Node: r.node.name, Queue: q.id}
				w.logf("operator: %s%s", add, errSuffix(w.call(add, w.config)))
			}
			changed = true
		}
	}
	return changed
}

// keepMembers gives the stack all nodes that are members.
func (w *run) keepMembers() {
	main := w.mainCluster()
	w.config.nodes = slices.DeleteFunc(slices.Clone(w.nodes), func(n *node) bool {
		return (main == nil || !main.has(n)) && !w.config.has(n)
	})
	w.config = w.config.valid()
}

// awaitDeployment lets everything run in turn until the deployment ends.
func (w *run) awaitDeployment() {
	for range settlingSteps {
		w.stepDeployment()
		w.stepBackground()
		if d := w.deploying; w.violation != "" || d.state != running {
			return
		} else if d.failed != "" {
			if !w.startLeavers() && !w.repairQueues() {
				// what is missing can't be started: the stack gets it back, and lets it go by itself later
				w.keepMembers()
			}
			w.deploy()
		}
	}
}

// quiesce advances everything but the deployment until nothing happens any more: what changes nothing in a
// fault-free world never will, except that a node that is to stop runs out of time.
func (w *run) quiesce() {
	for range restingSteps {
		before := w.changes
		w.stepBackground()
		if w.violation != "" || w.changes == before && !slices.ContainsFunc(w.nodes, (*node).isStopping) {
			return
		}
	}
}

// stepBackground advances everything but the deployment.
func (w *run) stepBackground() {
	w.steps++
	for _, l := range w.loops {
		w.advance(l)
	}
	for _, n := range w.nodes {
		w.stepAgent(n)
		if n.container != nil && !n.container.up && !n.container.stopRequested {
			w.startAgent(n)
		}
	}
	w.replicate()
	w.bootAll()
}

// reasons are the notices that a join job gives whose node does not come up: it has the data of another
// cluster, or the cluster that it waits for can't start.
func (d *deployment) reasons() (notices []plan.Refusal) {
	for _, m := range d.joins {
		for _, r := range m.last.Notices {
			if m.state == running && (r.Kind == plan.ForeignData || r.Kind == plan.FoundingOverData) {
				notices = append(notices, r)
			}
		}
	}
	return notices
}

func (w *run) stuck() {
	var waits []string
	loops := slices.Clone(w.loops)
	loops = append(loops, w.deploying.loop)
	for _, n := range w.nodes {
		if n.container != nil && n.container.agent != nil {
			loops = append(loops, n.container.agent)
		}
	}
	for _, l := range loops {
		if l.state == running {
			waits = append(waits, fmt.Sprintf("%s waits for %v, pending %v, refuses %s", l.name, l.last.Waiting,
				l.pending, kinds(l.last.Refusals)))
		}
	}
	w.violatef(0, "stuck: %s", strings.Join(waits, "; "))
}

// checkEnd: the cluster is as configured, and nothing is lost.
func (w *run) checkEnd() {
	main := w.mainCluster()
	if main == nil {
		w.violatef(0, "no cluster runs at the end")
		return
	}
	for _, n := range w.config.nodes {
		if !n.serving() || !main.has(n) || n.volume.cluster != main {
			w.violatef(0, "%s does not serve as a member at the end", n.name)
		}
		if !n.matches(w.config) {
			w.violatef(0, "%s is not as wished at the end", n.name)
		}
	}
	if len(main.members) != len(w.config.nodes) {
		w.violatef(0, "%d members at the end, not %d", len(main.members), len(w.config.nodes))
	}
	for _, q := range main.queues {
		w.checkQueue(q)
	}
	if len(main.lost) > 0 {
		w.violatef(plan.RuleRemembered, "replicas are remembered as lost at the end")
	}
	if main.flags != w.config.series {
		w.violatef(0, "feature flags are not enabled at the end")
	}
}

func (w *run) checkQueue(q *queue) {
	if !q.replicated() {
		if w.config.has(q.replicas[0].node) || q.exclusive {
			return
		}
		w.violatef(plan.RuleDurable, "%s was on %s", q.id.Name, q.replicas[0].node.name)
		return
	}
	if !q.hasLeader() {
		w.violatef(plan.RuleMajority, "%s has no leader at the end", q.id.Name)
		return
	}
	w.checkLog(q)
	kept := 0
	for _, r := range q.available() {
		if w.config.has(r.node) {
			kept++
		}
	}
	if want := min(q.wantedReplicas(), len(w.config.nodes)); kept < want ||
		len(q.available()) != len(q.replicas) {
		w.violatef(plan.RuleReplicas, "%s has %d of %d replicas at the end, %d caught up", q.id.Name, kept, want,
			len(q.available()))
	}
}

// typesDiffer reports whether nodes have other types than configured. While no cluster ran, nobody could
// tell.
func (w *run) typesDiffer() bool {
	main := w.mainCluster()
	return w.mnesia && main != nil && slices.ContainsFunc(w.config.nodes, func(n *node) bool {
		return main.has(n) && main.members[n] != w.config.typeOf(n)
	})
}

// justified reports whether a refusal is right, by the truth.
func (w *run) justified(r plan.Refusal, want stackConfig) bool {
	main := w.mainCluster()
	var n *node
	if len(r.Nodes) > 0 {
		n = w.node(r.Nodes[0])
	}
	switch r.Kind {
	case plan.DurableQueues, plan.DurableQueuesDown:
		q := main.queue(r.Queues[0])
		return !want.has(n) && q != nil && !q.replicated() && !q.exclusive && q.replicas[0].node == n
	case plan.QueueMinorityLeaves, plan.QueueMinorityRejoins:
		return !main.queue(r.Queues[0]).hasLeader()
	case plan.ClusterMinority:
		return !main.majority(nil)
	case plan.NobodyToAsk:
		return (main == nil || !main.readable()) && (n.volume != nil || n.container != nil) && !want.has(n)
	case plan.LastOfMnesia:
		return w.mnesia && len(want.nodes) == 1 && (len(main.members) > 1 || !main.has(want.nodes[0]))
	case plan.RAMWithKhepri:
		return !w.mnesia
	case plan.TypeChange:
		return w.mnesia && n.hasData() && main.members[n] != want.typeOf(n)
	case plan.CookieChange:
		return n.container != nil && n.container.cookie != want.cookie
	case plan.ForeignStack:
		return n.volume != nil && n.volume.owner != want.owner
	case plan.Downgrade, plan.UpgradeSkips:
		return n.hasData() && !n.volume.series.SupportsUpgradeTo(want.series)
	case plan.FlagsDisabled:
		return main.flags != w.oldestRunning(main)
	case plan.OtherCluster:
		return n.cluster() != nil && len(n.cluster().members) > 1 && w.split()
	case plan.OwnQueues:
		return n.cluster() != nil && n.cluster() != main && len(n.cluster().queues) > 0
	case plan.ForeignData:
		return main != nil && n.hasData() && n.volume.cluster != main
	case plan.NothingKept:
		return !slices.ContainsFunc(want.nodes, func(n *node) bool {
			return n.hasData() && (main == nil || main.has(n))
		})
	case plan.FoundingOverData:
		if main != nil { // it may run, but it can't serve
			return !main.majority(nil) && n.hasData()
		}
		asked := n.container != nil && n.container.up
		return !n.serving() && (n.hasData() || !asked)
	default:
		return false // half-deleted queues are healed
	}
}

// split reports whether nodes run in more than one cluster.
func (w *run) split() bool {
	running := map[*cluster]bool{}
	for _, n := range w.nodes {
		if c := n.cluster(); c != nil {
			running[c] = true
		}
	}
	return len(running) > 1
}

// finishDestroy destroys what an interrupted destroy has left.
func (w *run) finishDestroy() {
	w.config.destroy = true
	w.deploy()
	w.awaitDeployment()
	w.deploying, w.config.destroy, w.destroyed = nil, false, false
}

// comply is what the operator does about refusals.
func (w *run) comply(refusals []plan.Refusal) {
	for _, r := range refusals {
		w.complyWith(r)
	}
}

func (w *run) complyWith(r plan.Refusal) {
	switch r.Kind {
	case plan.CookieChange:
		w.config.cookie = w.node(r.Nodes[0]).container.cookie
	case plan.ForeignStack:
		w.config.owner, w.config.destroy = r.From, false
	case plan.Downgrade, plan.UpgradeSkips, plan.FlagsDisabled:
		newest := w.node(r.Nodes[0]).volume.series
		for _, n := range w.nodes {
			if n.hasData() && n.volume.series.Compare(newest) > 0 {
				newest = n.volume.series
			}
		}
		w.config.series = newest
	case plan.TypeChange:
		w.config.types = maps.Clone(w.config.types)
		for _, name := range r.Nodes {
			if w.config.types == nil {
				w.config.types = map[*node]topology.NodeType{}
			}
			n := w.node(name)
			w.config.types[n] = w.mainCluster().members[n]
		}
	case plan.OtherCluster:
		w.keepNeeded(w.node(r.Nodes[0]))
	case plan.OwnQueues, plan.ForeignData:
		n := w.node(r.Nodes[0])
		n.volume, n.container = nil, nil // the operator does not need it
	case plan.FoundingOverData, plan.QueueMinorityLeaves, plan.QueueMinorityRejoins, plan.ClusterMinority:
		if w.destroyed && (r.Kind == plan.FoundingOverData || r.Kind == plan.QueueMinorityRejoins) {
			w.finishDestroy() // what it has deleted does not come back
			return
		}
		for _, name := range r.Nodes {
			if r.Kind == plan.QueueMinorityRejoins && name == r.Nodes[0] {
				continue // it has lost its data
			}
			switch n := w.node(name); {
			case n.container == nil:
				w.keepMembers()
			case !n.container.up:
				w.startAgent(n)
			case n.container.vm && !n.container.app && !n.container.booting:
				_ = w.launch(n, false, n.container.want)
			}
		}
		w.quiesce()
	default:
		main := w.mainCluster()
		w.config.nodes = nil
		for _, n := range w.nodes {
			if main != nil && main.has(n) || (main == nil || !main.readable()) &&
				(n.volume != nil || n.container != nil) {
				w.config.nodes = append(w.config.nodes, n)
			}
		}
		w.config = w.config.valid()
	}
}

// keepNeeded is what the operator does about a node that is in another cluster, with others: the cluster with
// more queues is the one whose data are needed.
func (w *run) keepNeeded(n *node) {
	main, other := w.mainCluster(), n.cluster()
	switch {
	case other == main: // it was the needed one, and the others are gone
	case main == nil || other == nil || len(other.queues) <= len(main.queues):
		n.volume, n.container = nil, nil
	default:
		for _, m := range w.nodes {
			if m.hasData() && m.volume.cluster == main {
				m.volume, m.container = nil, nil
			}
		}
	}
}

// oddNames are names that RabbitMQ accepts for queues and virtual hosts.
var oddNames = []string{"..", ".", "/", "%2F", "-q", "a\x00\nb", `"'\`}

// Remaining is what a loop still does of its actions after one of them has failed.
type Remaining func(failed plan.Action, rest []plan.Action) []plan.Action

// RunWithFailingQueue replaces the volume of a node while every call about the first queue fails. All other
// queues must get their replicas back.
func RunWithFailingQueue(choose Chooser, planner Planner, remaining Remaining) Result {
	w := &run{world: newWorld(choose), plan: planner, remaining: remaining}
	w.faultFree, w.config.nodes = true, slices.Clone(w.nodes[:3])
	w.config = w.config.valid()
	w.deploy()
	w.awaitDeployment()
	main := w.mainCluster()
	for _, name := range oddNames {
		q := &queue{id: plan.QueueID{VHost: name, Name: name}, kind: plan.Quorum, leader: w.nodes[0], term: 1}
		for _, n := range w.config.nodes {
			q.replicas = append(q.replicas, &replica{node: n, voter: true})
			n.volume.logs[q] = nil
		}
		main.queues = append(main.queues, q)
	}
	main.queues[0].failing = true
	w.nodes[1].volume, w.nodes[1].container = nil, nil
	w.endLoop(joinJobOf(w.nodes[1]))
	w.changes++
	w.deploy()
	w.awaitDeployment()
	for _, q := range main.queues[1:] {
		w.checkQueue(q)
	}
	return Result{Violation: w.violation, Trace: w.trace, End: w.end, Actions: w.done}
}
