package model

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"warren/internal/plan"
)

// loop models one of Warren's control loops: a deployment, a job, or the agent in a node's container. A
// loop observes, plans and acts, one operation per step. It remembers only the remaining actions of its
// last decision, which are lost when the loop is killed.
type loop struct {
	name string
	// want is the configuration that the loop works towards. desired is that configuration, converted into the
	// planner's input.
	want    stackConfig
	desired plan.Desired
	// pending contains the actions of the last decision that have not run yet.
	pending []plan.Action
	state   loopState
	// last is the most recent decision.
	last plan.Decision
	// changesWhenIdle is the value of the counter world.changes when the loop last found nothing to do. The
	// counter increases whenever the simulated world changes.
	changesWhenIdle int
	// steps counts the loop's steps. It serves as the clock for stopTimeoutSteps.
	steps int
	// onSuccess, if set, is called after each successful action.
	onSuccess func(plan.Action)
}

type loopState int

// These are the states of a loop. A loop is done when the planner has nothing left to do, and refused when
// the planner refuses to act because a safety rule would be broken.
const (
	running loopState = iota
	done
	refused
)

// isRefusedDeployment reports whether the loop is a deployment that was refused, and so must not run any
// action.
func (l *loop) isRefusedDeployment() bool {
	return l.desired.Scope == plan.ScopeDeployment && len(l.last.Refusals) > 0
}

// agentRefusal returns the reasons why the container's agent refuses to start RabbitMQ, if any.
func (c *container) agentRefusal() []plan.Refusal {
	if c == nil || c.agent == nil || c.agent.desired.Scope != plan.ScopeStart {
		return nil
	}
	return c.agent.last.Refusals
}

// stopTimeoutSteps is the number of steps after which the agent of a stopping node stops waiting until it
// is safe to stop.
const stopTimeoutSteps = 25

var errInterrupted = errors.New("interrupted")

// newLoop returns a loop with the given scope. self is the node that the loop is responsible for, or nil if
// the loop covers the whole cluster.
func (w *simulation) newLoop(scope plan.Scope, self *node, want stackConfig) *loop {
	l := &loop{name: string(scope), want: want, desired: want.desired(scope, self)}
	if self != nil {
		l.name += " of " + shortName(self.name)
	}
	return l
}

// advance performs one step of a loop.
func (w *simulation) advance(l *loop) {
	if l.state != running {
		return
	}
	l.steps++
	if l.desired.Scope == plan.ScopeStop && l.steps > stopTimeoutSteps {
		l.desired.DeadlinePassed = true
	}
	if len(l.pending) == 0 {
		w.decide(l)
		return
	}
	a := l.pending[0]
	l.pending = l.pending[1:]
	if unmet := a.Unmet(w.observe(l.want, l.desired), l.desired); len(unmet) > 0 {
		l.pending = plan.RemainingAfterUnmet(unmet[0], l.pending)
		return
	}
	if l.isRefusedDeployment() {
		w.violatef(plan.RuleRefusal, "%s: a refused deployment runs an action: %s", l.name, a)
	}
	w.checkAction(a, l)
	if w.violation != "" {
		return
	}
	err := w.attempt(a, l)
	if err == nil {
		w.executed[a.Verb]++
	}
	w.logf("%s: %s%s", l.name, a, errSuffix(err))
	if err != nil {
		l.pending = w.remainingAfterFailure(a, l.pending)
	}
	if err == nil && l.onSuccess != nil {
		l.onSuccess(a)
	}
}

// errSuffix formats an error for the end of a trace line. It returns "" if err is nil.
func errSuffix(err error) string {
	if err == nil {
		return ""
	}
	return fmt.Sprintf(" (%v)", err)
}

// decide observes and plans. It skips both if fault injection has ended and nothing has changed since the
// loop last found nothing to do, unless the deadline for stopping the node has passed.
func (w *simulation) decide(l *loop) {
	if w.faultsStopped && l.changesWhenIdle == w.changes && !l.desired.DeadlinePassed {
		return
	}
	stateBefore := l.state
	defer func() {
		if len(l.pending) > 0 || l.state != stateBefore {
			w.changes++
		} else {
			l.changesWhenIdle = w.changes
		}
	}()
	observed := w.observe(l.want, l.desired)
	l.last = w.plan(observed, l.desired)
	l.pending = l.last.Actions
	if l.desired.Scope == plan.ScopeDeployment {
		w.checkStartedTogether(l.pending, l.want)
	}
	switch {
	case l.last.Done():
		l.state = done
	case len(l.last.Actions) == 0 && len(l.last.Refusals) > 0:
		l.state = refused
		w.logf("%s refuses: %s", l.name, joinKinds(l.last.Refusals))
	}
}

func joinKinds(refusals []plan.Refusal) string {
	var words []string
	for _, r := range refusals {
		words = append(words, string(r.Kind))
	}
	return strings.Join(words, ", ")
}

// attempt runs an action. The call may succeed (outcome 0), fail (1), be interrupted after taking effect
// (2), or hang (3).
func (w *simulation) attempt(a plan.Action, l *loop) error {
	n := w.node(a.Node)
	outcome := 0
	if !w.faultsStopped {
		// pick returns 0 to 11. The nine values 0 to 8 become outcome 0, and 9, 10 and 11 become outcomes 1, 2
		// and 3.
		outcome = max(0, w.pick("outcome", 12)-8)
	}
	// These actions always take effect normally, whichever outcome was chosen.
	neverFails := a.Verb == plan.StartNode || a.Verb == plan.BootstrapCluster || a.Verb == plan.StopNode
	switch {
	case outcome == 1 && !neverFails:
		return errors.New("failed")
	case outcome == 2 && !neverFails:
		_ = w.call(a, l.want)
		return errInterrupted
	// The agent moves the data itself, so that call cannot take effect after it has returned.
	case outcome == 3 && !neverFails && a.Verb != plan.SetDataAside && n != nil && n.container != nil:
		w.hang(a, l, n)
		return errors.New("hangs")
	default:
		return w.call(a, l.want)
	}
}

// hang postpones the effect of a call until injectFault applies it. The call is dropped if the node's
// Erlang VM exits first. A hanging reset stops RabbitMQ immediately, and the rest of the reset is dropped
// if RabbitMQ has been started again in the meantime.
func (w *simulation) hang(a plan.Action, l *loop, n *node) {
	c := n.container
	generation := c.generation
	reset := a.Verb == plan.ResetNode
	if reset {
		c.appRunning, c.maintenance = false, false
	}
	w.hanging = append(w.hanging, hangingCall{
		description: a.String(),
		canTakeEffect: func() bool {
			resetRejected := reset && (c.appRunning || c.booting)
			return n.container == c && c.generation == generation && !resetRejected
		},
		apply: func() error { return w.call(a, l.want) },
	})
}

// startAgent starts a container's agent, which decides how RabbitMQ starts.
func (w *simulation) startAgent(n *node) {
	n.container.up = true
	n.container.stopRequested = false
	n.container.stopping = false
	n.container.maintenance = false
	n.container.awaitsRestart = false
	n.container.generation++
	w.changes++
	l := w.newLoop(plan.ScopeStart, n, n.container.createdWith)
	l.desired.StackHadData = !n.container.mayBootstrap
	l.onSuccess = func(a plan.Action) {
		if a.Verb == plan.StartNode || a.Verb == plan.BootstrapCluster {
			l.state = done
		}
	}
	n.container.agent = l
}

// stopContainer asks a container to stop. Its agent then takes the node out of service. destroy is true if
// the whole stack is being destroyed.
func (w *simulation) stopContainer(n *node, destroy bool) {
	c := n.container
	if c.stopRequested {
		return
	}
	c.stopRequested, c.stopping = true, true
	w.changes++
	want := c.createdWith
	want.destroy = destroy
	l := w.newLoop(plan.ScopeStop, n, want)
	l.onSuccess = func(a plan.Action) {
		if a.Verb == plan.StopNode {
			l.state = done
		}
	}
	c.agent = l
	if !c.up {
		c.halt()
	}
}

// stepAgent advances the agent in a node's container, if the container is up.
func (w *simulation) stepAgent(n *node) {
	c := n.container
	if c == nil || c.agent == nil || !c.up {
		return
	}
	l := c.agent
	w.advance(l)
	if l.desired.Scope == plan.ScopeStart && l.state == refused {
		l.state = running // The agent retries forever.
	}
}

// deployment models a run of `pulumi up`.
type deployment struct {
	*loop
	// action is the action in progress, or nil between actions.
	action *plan.Action
	// changed contains the nodes whose containers the current action has already updated.
	changed map[*node]bool
	// joins and reconcile are the jobs that the current action has started.
	joins     []*loop
	reconcile *loop
	// repair is the repair that the current action has started, if any.
	repair *loop
	// failure describes why the deployment failed. It is empty if it has not failed.
	failure string
}

// deploy starts a deployment of the current configuration.
func (w *simulation) deploy() {
	d := &deployment{loop: w.newLoop(plan.ScopeDeployment, nil, w.config), changed: map[*node]bool{}}
	d.name = "up"
	if w.config.destroy {
		d.name = "destroy"
	}
	w.deploying = d
	w.logf("%s: %s", d.name, w.config)
}

// stepDeployment advances the deployment.
func (w *simulation) stepDeployment() {
	d := w.deploying
	switch {
	case d == nil || d.failure != "" || d.state != running:
	case d.last.Actions == nil:
		w.decide(d.loop)
		if len(d.last.Actions) == 0 && d.state == running {
			d.last.Actions = nil // The deployment is waiting, and observes again in the next step.
		}
	case d.action != nil:
		w.stepChange(d)
	case len(d.pending) == 0:
		d.state = done
		w.deployed = d.want
		if d.want.destroy {
			w.deployed = stackConfig{}
		}
		w.logf("%s: done", d.name)
	default:
		a := d.pending[0]
		d.pending = d.pending[1:]
		d.action = &a
		d.changed = map[*node]bool{}
		d.joins, d.reconcile, d.repair = nil, nil, nil
		if d.isRefusedDeployment() {
			w.violatef(plan.RuleRefusal, "%s is refused (%s) but runs an action: %s", d.name,
				joinKinds(d.last.Refusals),
				a)
		}
	}
}

// stepChange advances the deployment's current action.
func (w *simulation) stepChange(d *deployment) {
	a := *d.action
	switch a.Verb {
	case plan.ChangeNodes:
		w.changeNodes(d, a)
	case plan.CancelReconcile:
		w.endLoop(string(plan.ScopeReconcile))
		d.action = nil
	case plan.ReconcileCluster:
		if d.reconcile == nil {
			d.reconcile = w.newLoop(plan.ScopeReconcile, nil, d.want)
			w.replaceLoop(d.reconcile)
		}
		switch d.reconcile.state {
		case done:
			d.action = nil
		case refused:
			d.state = refused
			d.last.Refusals = d.reconcile.last.Refusals
		}
	case plan.DeleteNode:
		w.deleteNode(d, a)
	}
}

// changeNodes updates the containers of the nodes that an action names to match the configuration, and
// waits for their join jobs.
func (w *simulation) changeNodes(d *deployment, a plan.Action) {
	for _, name := range a.Nodes {
		n := w.node(name)
		if d.changed[n] {
			continue
		}
		if n.container != nil && n.container.stopRequested && n.container.up {
			return // Wait for the container to stop.
		}
		// If the action does not specify whether the node may form a new cluster, a running container keeps its
		// setting, and any other container may not form one.
		mayBootstrap := a.MayBootstrap.Or(n.container != nil && n.container.mayBootstrap && n.container.up)
		if n.matches(d.want) && n.container.mayBootstrap == mayBootstrap {
			w.startJoinJob(d, n)
			continue
		}
		if w.repairBeforeStop(d, a.ForNode(name), n) || w.failIfUnmet(d, a.ForNode(name)) {
			return
		}
		if n.container != nil && n.container.up {
			w.checkReplacement(n, d.want)
			w.logf("up: stops %s", shortName(n.name))
			w.stopContainer(n, false)
			return
		}
		w.checkReplacement(n, d.want)
		if n.volume == nil {
			n.volume = &volume{owner: d.want.owner, logs: map[*queue][]entry{}}
		}
		w.logf("up: starts %s", shortName(n.name))
		n.container = &container{series: d.want.series, cookie: d.want.cookie, revision: d.want.revision,
			createdWith: d.want, mayBootstrap: mayBootstrap}
		w.startAgent(n)
		w.startJoinJob(d, n)
	}
	for _, joinJob := range d.joins {
		if refusals := w.node(joinJob.desired.Self).container.agentRefusal(); refusals != nil {
			d.state = refused
			d.last.Refusals = refusals
			return
		}
	}
	for _, joinJob := range d.joins {
		switch joinJob.state {
		case running:
			return
		case refused:
			d.state = refused
			d.last.Refusals = joinJob.last.Refusals
			return
		}
	}
	d.action = nil
}

// repairBeforeStop advances the repair of the replicas without which the cluster cannot spare node n. It
// reports whether that repair is in progress.
func (w *simulation) repairBeforeStop(d *deployment, a plan.Action, n *node) bool {
	if d.repair == nil && n.serving() &&
		plan.NewEvaluator(w.observe(d.want, d.desired), d.desired).NeedsRepairBeforeStop(a, n.name) {
		d.repair = w.newLoop(plan.ScopeRepair, nil, d.want)
	}
	if d.repair == nil || d.repair.state != running || d.repair.steps > quiesceSteps {
		return false
	}
	w.advance(d.repair)
	return true
}

// failIfUnmet fails the deployment if a precondition of its action no longer holds, and reports whether it
// did.
func (w *simulation) failIfUnmet(d *deployment, a plan.Action) bool {
	unmet := a.Unmet(w.observe(d.want, d.desired), d.desired)
	if len(unmet) == 0 {
		return false
	}
	d.failure = fmt.Sprintf("%s: unmet preconditions %v", a, unmet)
	w.logf("%s fails: %s", d.name, d.failure)
	return true
}

// startJoinJob marks a node as changed and starts its join job.
func (w *simulation) startJoinJob(d *deployment, n *node) {
	d.changed[n] = true
	w.changes++
	l := w.newLoop(plan.ScopeJoin, n, d.want)
	d.joins = append(d.joins, l)
	w.replaceLoop(l)
}

func (w *simulation) deleteNode(d *deployment, a plan.Action) {
	n := w.node(a.Node)
	if n.container != nil && n.container.up {
		if !n.container.stopRequested {
			if w.failIfUnmet(d, a) {
				return
			}
			w.checkDeletion(n, d.want)
			w.stopContainer(n, d.want.destroy)
		}
		return
	}
	if w.failIfUnmet(d, a) {
		return
	}
	w.checkDeletion(n, d.want)
	w.logf("%s: deletes %s", d.name, shortName(n.name))
	w.destroyed = w.destroyed || d.want.destroy && n.hasData()
	n.volume, n.container = nil, nil
	w.endLoop(joinJobName(n))
	d.action = nil
}

// joinJobName returns the name of the loop that is a node's join job.
func joinJobName(n *node) string {
	return string(plan.ScopeJoin) + " of " + shortName(n.name)
}

// endLoop stops the job with the given name.
func (w *simulation) endLoop(name string) {
	w.loops = slices.DeleteFunc(w.loops, func(l *loop) bool { return l.name == name })
}

// replaceLoop starts a job, and replaces any job with the same name.
func (w *simulation) replaceLoop(l *loop) {
	for i, old := range w.loops {
		if old.name == l.name {
			w.loops[i] = l
			return
		}
	}
	w.loops = append(w.loops, l)
}
