package model

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"warren/internal/plan"
	"warren/topology"
)

// Result is the outcome of one schedule, which is a random sequence of deployments, faults and client
// operations.
type Result struct {
	// Violation describes the broken rule or the incorrect final state. It is empty if the schedule passed.
	Violation string
	// Trace contains one line for each event.
	Trace []string
	// End summarizes the outcomes of the deployments that run after the faults have stopped. It lists why each
	// unsuccessful one ended, such as a refusal or a timeout, followed by "done".
	End string
	// Actions counts the executed actions by verb. A verb that is never executed has not been tested.
	Actions map[plan.Verb]int
}

// String returns the trace. A violation appears at the end.
func (r Result) String() string { return strings.Join(r.Trace, "\n") }

// Planner is the function under test.
type Planner func(plan.State, plan.Desired) plan.Decision

// simulation is a world (the true state of the stack) together with the control loops that act on it. A
// control loop is a deployment, a job or a node's agent, which repeatedly observes, plans and acts.
type simulation struct {
	*world
	plan Planner
	// remainingAfterFailure selects the actions that a loop still runs after one of its actions has failed.
	remainingAfterFailure RemainingFunc
	// loops contains the join jobs and the reconcile job.
	loops []*loop
	// deploying is the current or most recent deployment. It is nil if that deployment was killed or
	// abandoned.
	deploying *deployment
	// hanging contains the calls that have not taken effect yet, oldest first.
	hanging []hangingCall
}

// hangingCall is a call to the simulated cluster that has been made, but has not taken effect yet.
type hangingCall struct {
	description string
	// canTakeEffect reports whether the call can still take effect.
	canTakeEffect func() bool
	// apply makes the call take effect.
	apply func() error
}

// Run runs a planner through one schedule.
func Run(choose Chooser, planner Planner) Result {
	w := &simulation{world: newWorld(choose), plan: planner, remainingAfterFailure: plan.RemainingAfterFailure}
	w.deploy()
	for w.steps < scheduleSteps && w.violation == "" {
		w.step()
	}
	if w.violation == "" {
		w.settle()
	}
	return Result{Violation: w.violation, Trace: w.trace, End: w.end, Actions: w.executed}
}

// settle heals all faults, and then deploys repeatedly until the cluster matches its configuration.
// Whenever the planner refuses to act, settle checks that the refusal is justified, and resolves it as an
// operator would.
func (w *simulation) settle() {
	w.faultsStopped = true
	w.logf("no more faults from here on")
	w.heal()
	w.deploying = nil
	w.config.destroy = false
	w.quiesce()
	var outcomes []string
	timedOut := false
	// The operator makes at most five attempts to deploy.
	for range 5 {
		w.deploy()
		w.awaitDeployment()
		if w.violation != "" {
			return
		}
		d := w.deploying
		if d.state == done {
			w.quiesce() // Some nodes may still have to join the main cluster.
			if w.typesDiffer() {
				outcomes = append(outcomes, "node types differ")
				continue // The next deployment refuses the type change.
			}
			w.checkEnd()
			w.end = strings.Join(append(outcomes, "done"), ", then ")
			return
		}
		if d.state != refused {
			d.last.Refusals = d.blockingNotices()
		}
		switch {
		case len(d.last.Refusals) > 0:
			timedOut = false
		case timedOut:
			w.reportStuck()
			return
		default: // The operator deploys again, which replaces the jobs that have finished.
			timedOut = true
			w.repairQueues()
			outcomes = append(outcomes, "timed out")
			continue
		}
		for _, r := range d.last.Refusals {
			if !w.justified(r, d.want) {
				// Rule 0 stands for a failure that belongs to no safety rule.
				w.violatef(0, "unjustified refusal: %s", r.Text())
				return
			}
		}
		outcomes = append(outcomes, joinKinds(d.last.Refusals))
		w.resolveRefusals(d.last.Refusals)
	}
	w.violatef(0, "refused repeatedly: %s", strings.Join(outcomes, "; "))
}

// heal ends all faults, except for those that the planner itself must repair. These are stopped nodes, lost
// replicas and lost data.
func (w *simulation) heal() {
	w.hanging = nil
	for _, n := range w.nodes {
		n.isolated = false
	}
	w.startLeavingNodes()
	for _, c := range w.clusters {
		c.queues = slices.DeleteFunc(c.queues, func(q *queue) bool { return q.halfDeleted })
	}
}

// startLeavingNodes starts the stopped nodes that are no longer in the configuration, as an operator would
// after a deployment has failed because of them. It reports whether it started any.
func (w *simulation) startLeavingNodes() (changed bool) {
	for _, n := range w.nodes {
		if n.container != nil && !n.container.up && !w.config.has(n) {
			w.startAgent(n)
			changed = true
		}
	}
	return changed
}

// repairQueues does what an operator would do after a deployment has failed because of lost replicas: it
// removes each lost replica, and adds it again if its node is running. An operator is needed because a join
// job that has finished does not run again while its node stays up. repairQueues reports whether it changed
// anything.
func (w *simulation) repairQueues() (changed bool) {
	main := w.mainCluster()
	if main == nil {
		return false
	}
	for _, q := range main.queues {
		for _, r := range slices.Clone(q.replicas) {
			member := main.has(r.node)
			if !q.replicated() || member && (r.hasData(q) || r.node.cluster() != main) {
				continue
			}
			remove := plan.Action{Verb: plan.RemoveReplica, Node: r.node.name, Queue: q.id}
			if err := w.call(remove, w.config); err != nil {
				continue
			}
			w.logf("operator: %s", remove)
			if member {
				add := plan.Action{Verb: plan.AddReplica, Node: r.node.name, Queue: q.id}
				err := w.call(add, w.config)
				w.logf("operator: %s%s", add, errSuffix(err))
			}
			changed = true
		}
	}
	return changed
}

// keepMembers adds all current members of the cluster to the stack's configuration.
func (w *simulation) keepMembers() {
	main := w.mainCluster()
	w.config.nodes = slices.DeleteFunc(slices.Clone(w.nodes), func(n *node) bool {
		return (main == nil || !main.has(n)) && !w.config.has(n)
	})
	w.config = w.config.normalized()
}

// awaitDeployment advances all loops in turn until the deployment ends.
func (w *simulation) awaitDeployment() {
	for range maxSettlingSteps {
		w.stepDeployment()
		d := w.deploying
		if d.state == running { // A refusal is checked against the state in which it was made.
			w.stepBackground()
		}
		if w.violation != "" || d.state != running {
			return
		}
		if d.failure == "" {
			continue
		}

		repaired := w.startLeavingNodes()
		if !repaired {
			repaired = w.repairQueues()
		}
		if !repaired {
			// Nothing could be started or repaired, so the operator keeps all current members in the stack's
			// configuration for now.
			w.keepMembers()
		}
		w.deploy()
	}
}

// quiesce advances everything except the deployment until the world is idle. Without faults, the world is
// idle as soon as one step changes nothing. The exception is a node that is stopping, which may still reach
// its deadline.
func (w *simulation) quiesce() {
	for range quiesceSteps {
		before := w.changes
		w.stepBackground()
		if w.violation != "" || w.changes == before && !slices.ContainsFunc(w.nodes, (*node).isStopping) {
			return
		}
	}
}

// stepBackground advances everything except the deployment.
func (w *simulation) stepBackground() {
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

// blockingNotices returns the notices, in the last decisions of the running join jobs, that explain why a
// job's node does not come up. Either the node has data from another cluster, or the cluster that the node
// is waiting for cannot start.
func (d *deployment) blockingNotices() (notices []plan.Refusal) {
	for _, joinJob := range d.joins {
		for _, r := range joinJob.last.Notices {
			if joinJob.state == running && (r.Kind == plan.ForeignData || r.Kind == plan.BootstrapOverData) {
				notices = append(notices, r)
			}
		}
	}
	return notices
}

// reportStuck records a violation that lists what each running loop is waiting for.
func (w *simulation) reportStuck() {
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
				l.pending, joinKinds(l.last.Refusals)))
		}
	}
	w.violatef(0, "stuck: %s", strings.Join(waits, "; "))
}

// checkEnd checks that the cluster matches its configuration and has lost no data.
func (w *simulation) checkEnd() {
	main := w.mainCluster()
	if main == nil {
		w.violatef(0, "no cluster is running at the end")
		return
	}
	for _, n := range w.config.nodes {
		if !n.serving() || !main.has(n) || n.volume.cluster != main {
			w.violatef(0, "%s is not a serving member at the end", n.name)
		}
		if !n.matches(w.config) {
			w.violatef(0, "%s does not match the configuration at the end", n.name)
		}
	}
	if len(main.members) != len(w.config.nodes) {
		w.violatef(0, "%d members at the end, not %d", len(main.members), len(w.config.nodes))
	}
	for _, q := range main.queues {
		w.checkQueue(q)
	}
	if len(main.lostReplicas) > 0 {
		w.violatef(plan.RuleRecordLost, "replicas are still recorded as lost at the end")
	}
	if main.flagsSeries != w.config.series {
		w.violatef(0, "feature flags are not enabled at the end")
	}
}

// checkQueue checks a queue at the end of a schedule. A classic queue must not be stranded on a removed
// node. Any other queue must have a leader, all confirmed messages, and enough caught-up replicas.
func (w *simulation) checkQueue(q *queue) {
	if !q.replicated() {
		if w.config.has(q.replicas[0].node) || q.exclusive {
			return
		}
		w.violatef(plan.RuleDurableQueues, "%s existed only on the removed node %s", q.id.Name,
			q.replicas[0].node.name)
		return
	}
	if !q.hasLeader() {
		w.violatef(plan.RuleMajority, "%s has no leader at the end", q.id.Name)
		return
	}
	w.checkLog(q)
	availableInStack := 0
	for _, r := range q.available() {
		if w.config.has(r.node) {
			availableInStack++
		}
	}
	if want := min(q.wantedReplicas(), len(w.config.nodes)); availableInStack < want ||
		len(q.available()) != len(q.replicas) {
		w.violatef(plan.RuleReplicas, "%s has %d of %d replicas at the end, %d caught up", q.id.Name,
			availableInStack, want,
			len(q.available()))
	}
}

// typesDiffer reports whether any node's type (disc or RAM) differs from the configuration. The planner
// cannot detect this while no cluster is running.
func (w *simulation) typesDiffer() bool {
	main := w.mainCluster()
	return w.mnesia && main != nil && slices.ContainsFunc(w.config.nodes, func(n *node) bool {
		return main.has(n) && main.members[n] != w.config.typeOf(n)
	})
}

// justified reports whether a refusal is correct in the true state of the cluster.
func (w *simulation) justified(r plan.Refusal, want stackConfig) bool {
	main := w.mainCluster()
	var n *node
	if len(r.Nodes) > 0 {
		n = w.node(r.Nodes[0])
	}
	switch r.Kind {
	case plan.DurableQueuesOnRemoval, plan.DurableQueuesOnDownNode:
		q := main.queue(r.Queues[0])
		return !want.has(n) && q != nil && !q.replicated() && !q.exclusive && q.replicas[0].node == n
	case plan.QueueMinorityOnRemoval, plan.QueueMinorityOnRejoin, plan.HalfDeletedOnRemoval:
		return !main.queue(r.Queues[0]).hasLeader()
	case plan.ClusterMinority:
		return !main.hasMajority(nil)
	case plan.MembershipUnknown:
		return (main == nil || !main.readable()) && (n.volume != nil || n.container != nil) && !want.has(n)
	case plan.LastMnesiaNode:
		return w.mnesia && len(want.nodes) == 1 && (len(main.members) > 1 || !main.has(want.nodes[0]))
	case plan.RAMWithKhepri:
		return !w.mnesia
	case plan.TypeChange:
		// Without the node's agent, nothing proves that its volume is empty.
		mayHaveData := n.hasData() || n.volume != nil && !n.agentUp()
		return w.mnesia && mayHaveData && main.members[n] != want.typeOf(n)
	case plan.CookieChange:
		return n.container != nil && n.container.cookie != want.cookie
	case plan.ForeignStack:
		return n.volume != nil && n.volume.owner != want.owner
	case plan.Downgrade, plan.UpgradeSkipsSeries:
		return n.hasData() && !n.volume.series.SupportsUpgradeTo(want.series)
	case plan.FlagsDisabled:
		return main.flagsSeries != w.oldestRunningSeries(main)
	case plan.OtherCluster:
		return n.cluster() != nil && len(n.cluster().members) > 1 && w.isSplit()
	case plan.StandaloneWithQueues:
		return n.cluster() != nil && n.cluster() != main && len(n.cluster().queues) > 0
	case plan.ForeignData:
		return main != nil && n.hasData() && n.volume.cluster != main
	case plan.NoDataNodeKept:
		return !slices.ContainsFunc(want.nodes, func(n *node) bool {
			return n.hasData() && (main == nil || main.has(n))
		})
	case plan.BootstrapOverData:
		if main != nil { // The cluster may be running, but without a majority.
			return !main.hasMajority(nil) && n.hasData()
		}
		agentIsUp := n.container != nil && n.container.up
		return !n.serving() && (n.hasData() || !agentIsUp)
	default:
		// No other refusal can be justified.
		return false
	}
}

// isSplit reports whether nodes are running in more than one cluster.
func (w *simulation) isSplit() bool {
	running := map[*cluster]bool{}
	for _, n := range w.nodes {
		if c := n.cluster(); c != nil {
			running[c] = true
		}
	}
	return len(running) > 1
}

// finishDestroy completes an interrupted destroy.
func (w *simulation) finishDestroy() {
	w.config.destroy = true
	w.deploy()
	w.awaitDeployment()
	w.deploying = nil
	w.config.destroy = false
	w.destroyed = false
}

// resolveRefusals resolves refusals as an operator would.
func (w *simulation) resolveRefusals(refusals []plan.Refusal) {
	for _, r := range refusals {
		w.resolveRefusal(r)
	}
}

// resolveRefusal removes the cause of one refusal, by reverting a setting, deleting unwanted data or
// starting nodes.
func (w *simulation) resolveRefusal(r plan.Refusal) {
	switch r.Kind {
	case plan.CookieChange:
		w.config.cookie = w.node(r.Nodes[0]).container.cookie
	case plan.ForeignStack:
		w.config.owner = r.From
		w.config.destroy = false
	case plan.Downgrade, plan.UpgradeSkipsSeries, plan.FlagsDisabled:
		newest := w.node(r.Nodes[0]).volume.series
		for _, n := range w.nodes {
			if n.hasData() && n.volume.series.Compare(newest) > 0 {
				newest = n.volume.series
			}
		}
		w.config.series = newest
	case plan.TypeChange:
		w.config.nodeTypes = maps.Clone(w.config.nodeTypes)
		for _, name := range r.Nodes {
			if w.config.nodeTypes == nil {
				w.config.nodeTypes = map[*node]topology.NodeType{}
			}
			n := w.node(name)
			w.config.nodeTypes[n] = w.mainCluster().members[n]
		}
	case plan.OtherCluster:
		w.keepLargerCluster(w.node(r.Nodes[0]))
	case plan.StandaloneWithQueues, plan.ForeignData:
		n := w.node(r.Nodes[0])
		n.volume, n.container = nil, nil // The operator decides that the data is not needed.
	case plan.BootstrapOverData, plan.QueueMinorityOnRemoval, plan.QueueMinorityOnRejoin, plan.ClusterMinority:
		if w.destroyed && (r.Kind == plan.BootstrapOverData || r.Kind == plan.QueueMinorityOnRejoin) {
			w.finishDestroy() // The deleted volumes cannot be brought back.
			return
		}
		for _, name := range r.Nodes {
			if r.Kind == plan.QueueMinorityOnRejoin && name == r.Nodes[0] {
				continue // This is the node that has lost its data.
			}
			switch n := w.node(name); {
			case n.container == nil:
				w.keepMembers()
			case n.up():
				n.restartReplicas()
				w.changes++
			case !n.container.up:
				w.startAgent(n)
			case n.container.vmRunning && !n.container.appRunning && !n.container.booting:
				_ = w.launch(n, false, n.container.createdWith)
			}
		}
		w.quiesce()
	default:
		// For all other refusals, the operator configures exactly the current members. If the membership cannot
		// be read, every node that has a volume or a container is configured too.
		main := w.mainCluster()
		w.config.nodes = nil
		for _, n := range w.nodes {
			if main != nil && main.has(n) || (main == nil || !main.readable()) &&
				(n.volume != nil || n.container != nil) {
				w.config.nodes = append(w.config.nodes, n)
			}
		}
		w.config = w.config.normalized()
	}
}

// keepLargerCluster resolves a refusal about a node that belongs to a second cluster with several members.
// The operator keeps the cluster with more queues, and deletes nodes of the other cluster.
func (w *simulation) keepLargerCluster(n *node) {
	main, other := w.mainCluster(), n.cluster()
	switch {
	case other == main: // This cluster was kept, and the other one is already gone.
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

// oddNames contains unusual names that RabbitMQ accepts for queues and virtual hosts.
var oddNames = []string{"..", ".", "/", "%2F", "-q", "a\x00\nb", `"'\`}

// RemainingFunc returns the actions that a control loop still runs after one of its actions has failed.
type RemainingFunc func(failed plan.Action, rest []plan.Action) []plan.Action

// RunWithFailingQueue runs a fixed scenario instead of a random schedule. It creates several queues, makes
// every call for the first of them fail, and replaces a node's volume. The replicas of all other queues
// must still be restored.
func RunWithFailingQueue(choose Chooser, planner Planner, remaining RemainingFunc) Result {
	w := &simulation{world: newWorld(choose), plan: planner, remainingAfterFailure: remaining}
	w.faultsStopped = true
	w.config.nodes = slices.Clone(w.nodes[:3])
	w.config = w.config.normalized()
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
	w.endLoop(joinJobName(w.nodes[1]))
	w.changes++
	w.deploy()
	w.awaitDeployment()
	for _, q := range main.queues[1:] {
		w.checkQueue(q)
	}
	return Result{Violation: w.violation, Trace: w.trace, End: w.end, Actions: w.executed}
}
