package reconcile

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"warren/internal/plan"
	"warren/internal/wait"
)

const (
	// shortestPause is the time between two looks while there is nothing to do but wait, and after an action
	// that failed.
	shortestPause = 500 * time.Millisecond
	// observeShare limits how much of the time is spent on looking: the longer a look takes, the longer the
	// pause after it, up to longestPause.
	observeShare = 2
	// waitShare and longestPause make the pause grow while the same thing is waited for. Otherwise many agents
	// that wait for the same node would slow it down.
	waitShare    = 20
	longestPause = 5 * time.Second
)

// pause is how long to wait between two looks, by how long a look takes and how long the same has been waited
// for.
func pause(looked, waited time.Duration) time.Duration {
	return max(shortestPause, min(max(observeShare*looked, waited/waitShare), longestPause))
}

// Observer looks at the cluster.
type Observer interface {
	Observe(ctx context.Context) plan.State
	ObserveNodes(ctx context.Context) plan.State
	Refresh(ctx context.Context, view plan.State, queue plan.QueueID) plan.State
}

// Actor acts.
type Actor interface {
	Do(ctx context.Context, action plan.Action, view plan.State) error
	Transfer(ctx context.Context, actions []plan.Action) error
}

// Loop brings about what is desired.
type Loop struct {
	Observer Observer
	Actor    Actor
	// Desired is asked before every decision: it may change with time.
	Desired func() plan.Desired
	// OnDecision, if not nil, is called with every decision.
	OnDecision func(plan.Decision)
	// OnAction, if not nil, is called with every action before it is done.
	OnAction func(plan.Action)
	Log      *slog.Logger

	// State is what the last decision was about.
	State plan.State

	// reported is the last decision that was logged, and since when it has been the same.
	reported string
	since    time.Time
	// changed reports that the last action was not done because things had changed.
	changed bool
}

// Run looks, decides and acts until all is as desired, until an action of one of the last verbs is done, or
// until something is refused and nothing else is left to do. Its error is that of ctx.
func (l *Loop) Run(ctx context.Context, last ...plan.Verb) (plan.Decision, error) {
	for {
		start := time.Now()
		view, decision := l.decide(ctx)
		l.State = view
		looked := time.Since(start)
		if err := context.Cause(ctx); err != nil {
			return plan.Decision{}, err
		}
		l.logDecision(decision)
		if decision.Done() || len(decision.Actions) == 0 && len(decision.Waiting) == 0 {
			return decision, nil
		}
		progress, finished := l.execute(ctx, decision.Actions, view, last)
		if finished {
			return decision, nil
		}
		if !progress {
			rest := pause(looked, time.Since(l.since))
			if l.Desired().Scope == plan.ScopeStop { // which the engine ends after a while
				rest = shortestPause
			}
			if err := wait.Sleep(ctx, rest); err != nil {
				return decision, err
			}
		}
	}
}

// decide looks and plans. A glance at the nodes is enough while something about them is waited for, and when
// the whole stack goes.
func (l *Loop) decide(ctx context.Context) (plan.State, plan.Decision) {
	view := l.Observer.ObserveNodes(ctx)
	desired := l.Desired()
	decision := plan.Plan(view, desired)
	if desired.Destroy { // queues don't matter any more, and nodes that are gone take long to answer
		return view, decision
	}
	if len(decision.Actions) == 0 && len(decision.Refusals) == 0 && len(decision.Waiting) > 0 &&
		!slices.ContainsFunc(decision.Waiting, needsQueues) {
		return view, decision
	}
	view = l.Observer.Observe(ctx)
	return view, plan.Plan(view, l.Desired())
}

// needsQueues reports whether a condition takes more than the state of the nodes.
func needsQueues(c plan.Condition) bool {
	switch c.Predicate {
	case plan.Serves, plan.ClusterServes, plan.NotStopping, plan.DataKnown, plan.PeersSeeStopped:
		return false
	default:
		return true
	}
}

// execute does actions in order, each after a fresh look at what it needs. After one that is not right any
// more or that fails, it goes on only with other queues. Progress tells whether to look again at once: there
// were actions and all were done, or things have changed, though not twice in a row. Finished tells that one
// of the last verbs was done.
func (l *Loop) execute(
	ctx context.Context, actions []plan.Action, view plan.State, last []plan.Verb,
) (progress, finished bool) {
	if len(actions) == 0 {
		return false, false
	}
	changed, failed := false, false
	for len(actions) > 0 && ctx.Err() == nil {
		n := transfers(actions)
		if n > 1 {
			view = l.Observer.Refresh(ctx, view, actions[0].Queue)
			l.transfer(ctx, actions[:n], view)
			actions = actions[n:]
			continue
		}
		action := actions[0]
		actions = actions[1:]
		if len(action.Needs) > 0 {
			view = l.Observer.Refresh(ctx, view, action.Queue)
		}
		if unmet := action.Unmet(view, l.Desired()); len(unmet) > 0 {
			l.Log.Info("action skipped: the cluster has changed", "action", action.String(),
				"unmet", unmet[0].Predicate)
			changed, actions = true, plan.AfterChange(unmet[0], actions)
			continue
		}
		l.changed = false
		l.Log.Info(action.String())
		if l.OnAction != nil {
			l.OnAction(action)
		}
		if err := l.Actor.Do(ctx, action, view); err != nil {
			l.Log.Warn("action failed", "action", action.String(), "error", err)
			failed, actions = failed || !action.BestEffort, plan.AfterFailure(action, actions)
			continue
		}
		for _, verb := range last {
			if action.Verb == verb {
				return true, true
			}
		}
	}
	l.changed = changed && !l.changed
	return !failed && changed == l.changed && ctx.Err() == nil, false
}

// transfers counts the transfers of leadership from one node that actions begin with.
func transfers(actions []plan.Action) int {
	n := 0
	for n < len(actions) && actions[n].Verb == plan.TransferLeadership && actions[n].Node == actions[0].Node {
		n++
	}
	return n
}

// transfer hands over leaders. What fails is done by Raft itself a little later, when the node drains.
func (l *Loop) transfer(ctx context.Context, actions []plan.Action, view plan.State) {
	var right []plan.Action
	for _, action := range actions {
		if len(action.Unmet(view, l.Desired())) == 0 {
			right = append(right, action)
		}
	}
	l.Log.Info("transferring queue leaders to other nodes", "queues", len(right), "from", actions[0].Node)
	if len(right) == 0 {
		return
	}
	if err := l.Actor.Transfer(ctx, right); err != nil {
		l.Log.Warn("could not transfer all queue leaders", "error", err)
	}
}

// logDecision logs what is waited for and what is refused, when that changes.
func (l *Loop) logDecision(decision plan.Decision) {
	if l.OnDecision != nil {
		l.OnDecision(decision)
	}
	text := ""
	if len(decision.Waiting) > 0 && len(decision.Actions) == 0 {
		text = "waiting: " + describeWaits(decision.Waiting)
	}
	for _, refusal := range decision.Refusals {
		text += "\nrefused: " + refusal.Text()
	}
	for _, notice := range decision.Notices {
		text += "\nnotice: " + notice.Text()
	}
	if text != "" && text != l.reported {
		l.Log.Info(text)
	}
	if text != l.reported || l.since.IsZero() {
		l.reported, l.since = text, time.Now()
	}
}

// describeWaits says what is waited for.
func describeWaits(conditions []plan.Condition) string {
	const shown = 3
	text := ""
	for i, c := range conditions {
		if i == shown {
			return text + ", and more"
		}
		if i > 0 {
			text += ", "
		}
		text += c.String()
	}
	return text
}
