package plan

import (
	"slices"
)

// Plan decides what to do in a state for what is desired.
func Plan(s State, d Desired) Decision { return planWith(allRules, s, d) }

// planWith plans by some of the rules only.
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
	case ScopeDeployment:
		p.deployment()
	}
	return p.Decision
}

// A ruleSet is the rules that a planner keeps. All are kept, except by tests that show what each is good for.
type ruleSet uint16

const allRules ruleSet = 1<<(RuleOwner+1) - 1

func (s ruleSet) has(r Rule) bool { return s&(1<<r) != 0 }

// planner collects a decision.
type planner struct {
	*Evaluator
	rules ruleSet
	Decision
}

// needs returns those of the conditions whose rules the planner keeps.
func (p *planner) needs(conditions ...Condition) []Condition {
	return slices.DeleteFunc(conditions, func(c Condition) bool { return !p.rules.has(c.Rule) })
}

// of is a condition about a node that serves the rule.
func (r Rule) of(predicate Predicate, node NodeName) Condition {
	return Condition{Predicate: predicate, Rule: r, Node: node}
}

// ofQueue is a condition about a queue and a node that serves the rule.
func (r Rule) ofQueue(predicate Predicate, node NodeName, queue QueueID) Condition {
	return Condition{Predicate: predicate, Rule: r, Node: node, Queue: queue}
}

// about is a condition of the kind that makes an action possible at all, whatever the rules are.
func about(predicate Predicate, node NodeName) Condition {
	return Condition{Predicate: predicate, Node: node}
}

// do adds an action to the decision.
func (p *planner) do(a Action) { p.Actions = append(p.Actions, a) }

// try adds an action if its conditions hold; otherwise it waits for those that do not.
func (p *planner) try(a Action) bool {
	if unmet := p.Unmet(a); len(unmet) > 0 {
		for _, c := range unmet {
			p.wait(p.byQueue(c)...)
		}
		return false
	}
	p.do(a)
	return true
}

// byQueue turns a condition about all queues on a node into those about the queues that do not meet it, so
// that they are named.
func (p *planner) byQueue(c Condition) []Condition {
	each, ok := map[Predicate]Predicate{QueuesKeepMajority: QueueKeepsMajority,
		QueuesKeepWanted: QueueKeepsWanted}[c.Predicate]
	if !ok {
		return []Condition{c}
	}
	var named []Condition
	for _, id := range p.ReplicasOn(c.Node) {
		if of := c.Rule.ofQueue(each, c.Node, id); !p.Holds(of) {
			named = append(named, of)
		}
	}
	if len(named) == 0 { // the queues are not known
		return []Condition{c}
	}
	return named
}

func (p *planner) wait(conditions ...Condition) {
	for _, c := range conditions {
		if !slices.Contains(p.Waiting, c) {
			p.Waiting = append(p.Waiting, c)
		}
	}
}

// waitUnlessListed waits until the cluster's queues are listed, and reports whether it does wait.
func (p *planner) waitUnlessListed() bool {
	c := about(Listed, "")
	if p.Holds(c) {
		return false
	}
	p.wait(c)
	return true
}

// busy reports whether something is to be done or waited for before anything else.
func (p *planner) busy() bool { return len(p.Actions) > 0 || len(p.Waiting) > 0 }

// refuse refuses, by a rule that is kept, and reports whether it did.
func (p *planner) refuse(r Refusal) bool {
	if !p.rules.has(r.Rule) {
		return false
	}
	r.Ask, r.Stack = p.Answering(), p.Want.Stack
	p.Refusals = append(p.Refusals, r)
	return true
}

// notice gives notice of something, once.
func (p *planner) notice(r Refusal) {
	r.Ask, r.Stack = p.Answering(), p.Want.Stack
	if !slices.ContainsFunc(p.Notices, func(n Refusal) bool {
		return n.Kind == r.Kind && slices.Equal(n.Nodes, r.Nodes) && slices.Equal(n.Queues, r.Queues)
	}) {
		p.Notices = append(p.Notices, r)
	}
}

// Decision is what to do now.
type Decision struct {
	// Actions are to be done one after the other. They are none if something is refused in a deployment.
	Actions []Action
	// Waiting is what is waited for. It comes by itself, or by what another loop does; when it does not, these
	// are the reasons to show.
	Waiting []Condition
	// Refusals are what is not done because it would break a rule. They need the operator.
	Refusals []Refusal
	// Notices are what is wrong and holds up nothing, such as a queue that is half deleted.
	Notices []Refusal
}

// Done reports whether all is as desired.
func (d Decision) Done() bool {
	return len(d.Actions) == 0 && len(d.Waiting) == 0 && len(d.Refusals) == 0
}
