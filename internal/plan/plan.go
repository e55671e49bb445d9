package plan

import (
	"slices"
)

// Plan decides what to do next to bring the observed state s to the desired state d.
func Plan(s State, d Desired) Decision { return planWith(allRules, s, d) }

// planWith is like [Plan], but only enforces the given rules.
func planWith(rules ruleSet, s State, d Desired) Decision {
	p := &planner{Evaluator: NewEvaluator(s, d), rules: rules}
	switch d.Scope {
	case ScopeStart:
		p.start()
	case ScopeStop:
		p.stop()
	case ScopeJoin:
		p.join()
	case ScopeReconcile:
		p.reconcile()
	case ScopeRepair:
		p.repair()
	case ScopeDeployment:
		p.deployment()
	}
	return p.Decision
}

// ruleSet is the set of rules that a planner enforces. Only the mutation tests disable a rule, to show that
// it is needed.
type ruleSet uint16

// allRules contains every rule. Rule r is bit r of a ruleSet, and RuleRestartFirst is the last rule.
const allRules ruleSet = 1<<(RuleRestartFirst+1) - 1

func (s ruleSet) has(r Rule) bool { return s&(1<<r) != 0 }

// planner builds a Decision.
type planner struct {
	*Evaluator
	rules ruleSet
	Decision
}

// enforced returns the conditions that belong to an enforced rule.
func (p *planner) enforced(conditions ...Condition) []Condition {
	return slices.DeleteFunc(conditions, func(c Condition) bool { return !p.rules.has(c.Rule) })
}

// forNode returns a condition that rule r imposes on a node.
func (r Rule) forNode(predicate Predicate, node NodeName) Condition {
	return Condition{Predicate: predicate, Rule: r, Node: node}
}

// forQueue returns a condition that rule r imposes on a queue and a node.
func (r Rule) forQueue(predicate Predicate, node NodeName, queue QueueID) Condition {
	return Condition{Predicate: predicate, Rule: r, Node: node, Queue: queue}
}

// requires returns a condition without which an action is not possible at all. Such a condition is not a
// matter of safety, so it belongs to no rule.
func requires(predicate Predicate, node NodeName) Condition {
	return Condition{Predicate: predicate, Node: node}
}

// add adds an action to the decision without checking its preconditions.
func (p *planner) add(a Action) { p.Actions = append(p.Actions, a) }

// try adds an action if its preconditions hold, and otherwise waits for the unmet ones. It reports whether
// it added the action.
func (p *planner) try(a Action) bool {
	if unmet := p.Unmet(a); len(unmet) > 0 {
		for _, c := range unmet {
			p.wait(p.expandPerQueue(c)...)
		}
		return false
	}
	p.add(a)
	return true
}

// expandPerQueue expands a [QueuesKeepMajority] condition into one condition for each queue that does not
// meet it, so that the operator sees the queues' names.
func (p *planner) expandPerQueue(c Condition) []Condition {
	if c.Predicate != QueuesKeepMajority {
		return []Condition{c}
	}
	var unmet []Condition
	for _, id := range p.ReplicasOn(c.Node) {
		if condition := c.Rule.forQueue(QueueKeepsMajority, c.Node, id); !p.Holds(condition) {
			unmet = append(unmet, condition)
		}
	}
	if len(unmet) == 0 { // The queues are unknown.
		return []Condition{c}
	}
	return unmet
}

func (p *planner) wait(conditions ...Condition) {
	for _, c := range conditions {
		if !slices.Contains(p.Waiting, c) {
			p.Waiting = append(p.Waiting, c)
		}
	}
}

// waitIfQueuesUnknown makes the decision wait for the list of the cluster's queues if that list could not be
// read. It returns true in that case.
func (p *planner) waitIfQueuesUnknown() bool {
	c := requires(QueuesListed, "")
	if p.Holds(c) {
		return false
	}
	p.wait(c)
	return true
}

// hasPendingWork reports whether the decision already contains an action or a wait.
func (p *planner) hasPendingWork() bool { return len(p.Actions) > 0 || len(p.Waiting) > 0 }

// refuse adds a refusal if its rule is enforced, and reports whether it did.
func (p *planner) refuse(r Refusal) bool {
	if !p.rules.has(r.Rule) {
		return false
	}
	r.CommandNode = p.ServingMember()
	r.Stack = p.Desired.Stack
	p.Refusals = append(p.Refusals, r)
	return true
}

// notice adds r to [Decision.Notices], unless it is already there. A notice has the type Refusal, but does
// not block anything.
func (p *planner) notice(r Refusal) {
	r.CommandNode = p.ServingMember()
	r.Stack = p.Desired.Stack
	isDuplicate := slices.ContainsFunc(p.Notices, func(n Refusal) bool {
		return n.Kind == r.Kind && slices.Equal(n.Nodes, r.Nodes) && slices.Equal(n.Queues, r.Queues)
	})
	if !isDuplicate {
		p.Notices = append(p.Notices, r)
	}
}

// Decision is the result of [Plan].
type Decision struct {
	// Actions lists the actions to run, in order. It is empty if a deployment is refused.
	Actions []Action
	// Waiting lists the conditions that the planner is waiting for. They are expected to be met over time, or
	// through the actions of another agent or job. If they stay unmet, they are shown to the operator to
	// explain why nothing is happening.
	Waiting []Condition
	// Refusals lists the changes that are not made because they would break a rule. The operator must resolve
	// them.
	Refusals []Refusal
	// Notices lists problems that do not block anything, such as a half-deleted queue.
	Notices []Refusal
}

// Done reports whether the desired state has been reached.
func (d Decision) Done() bool {
	return len(d.Actions) == 0 && len(d.Waiting) == 0 && len(d.Refusals) == 0
}
