package definitions

import (
	"fmt"
	"maps"
	"slices"

	"warren/topology"
)

// Transition compares the dead-letter and alternate routes of a cluster before and after a plan. It covers
// all queues and exchanges of the cluster, including those that applications have declared.
type Transition struct {
	// Broken has a problem for each queue or exchange whose route works now, and would stop working.
	Broken topology.Problems
	// First contains the changes that must be made early, so that a route that moves works at all times. These
	// are the new queues and bindings that it will lead to, and the pruned policies that it comes from.
	First map[ID]bool

	before, after *router
	desired       *Application
	plan          Plan
	// removed has a note for each route that the user has removed on purpose.
	removed topology.Problems
	// lost remembers the result of lostExamples, which is the same for all queues with the same routes.
	lost map[[2]route][]message
	// prepared contains the routes whose new queues and bindings are in First.
	prepared map[route]bool
}

// NewTransition returns the transition that a plan for the desired definitions causes in a cluster with the
// actual definitions. The plan's removals only count if prune is true.
func NewTransition(actual, desired *Application, plan Plan, prune bool) *Transition {
	actual = actual.withQueueTypes()
	t := &Transition{
		First: map[ID]bool{}, before: newRouter(actual), after: newRouter(actual.after(desired, plan, prune)),
		desired: desired, plan: plan, lost: map[[2]route][]message{}, prepared: map[route]bool{},
	}
	if len(plan.Changes) == 0 {
		return t
	}
	for _, source := range t.before.sources() {
		remaining, remains := t.after.app.Find(source.ID)
		if isPredeclared(source.Name) {
			remaining, remains = source, true
		}
		if remains {
			t.compare(t.before.settingsOf(source), t.after.settingsOf(remaining))
		}
	}
	return t
}

// after returns the definitions that the cluster has after a plan. Those from the files have their positions.
func (a *Application) after(desired *Application, plan Plan, prune bool) *Application {
	items := map[ID]Item{}
	for _, item := range a.Items {
		inFiles, _ := desired.Find(item.ID)
		item.Position = inFiles.Position
		items[item.ID] = item
	}
	for _, change := range plan.Changes {
		switch {
		case change.Verb == Create || change.Verb == Update:
			items[change.ID] = change.Want
		case change.Verb == Remove && prune:
			delete(items, change.ID)
		}
	}
	return New(maps.Values(items))
}

// withEntry returns a copy of the item in which one entry of a map property is set.
func (i Item) withEntry(property, key string, value any) Item {
	object := map[string]any{}
	maps.Copy(object, i.Object(property))
	object[key] = value
	i.Properties = maps.Clone(i.Properties)
	i.Properties[property] = object
	return i
}

// compare compares the possible settings of one queue or exchange.
func (t *Transition) compare(before, after []settings) {
	for _, next := range after {
		for _, previous := range baselines(before, after, next) {
			t.markFirst(previous, next)
			if problem, isBroken := t.findBreak(previous, next, len(after) > 1); isBroken {
				t.Broken = append(t.Broken, problem)
				return
			}
		}
	}
}

// markFirst adds the changes to t.First that a route needs if it moves.
func (t *Transition) markFirst(previous, next settings) {
	from, _ := previous.route()
	to, hasRoute := next.route()
	if from == to {
		return
	}
	if _, remains := t.after.app.Find(previous.policy.ID); !remains && previous.policy.Name != "" {
		t.First[previous.policy.ID] = true
	}
	if !hasRoute || t.prepared[to] {
		return
	}
	t.prepared[to] = true

	var needed []ID
	if to.exchange.Name == "" {
		needed = append(needed, ID{Kind: Queue, VHost: next.VHost, Name: to.key})
	}
	for _, b := range t.after.downstream(to.exchange) {
		needed = append(needed, b.id, b.destination)
	}
	for _, id := range needed {
		if _, exists := t.before.app.Find(id); !exists && id.Kind != Exchange {
			t.First[id] = true
		}
	}
}

// findBreak returns a problem if the route in the previous settings works, and that in the next settings
// does not work as well. isTie is true if RabbitMQ could also choose other settings than next.
func (t *Transition) findBreak(
	previous, next settings, isTie bool,
) (problem topology.Problem, isBroken bool) {
	from, hadRoute := previous.route()
	to, hasRoute := next.route()
	if !hadRoute {
		return problem, false
	}
	now := describeRoute(next.Kind, from)
	setting := routeSetting(next.Kind)

	if !hasRoute {
		switch {
		case !t.before.leadsToQueue(next.ID, from):
			return problem, false
		case t.isRemovedOnPurpose(previous, setting):
			t.removed = append(t.removed, next.Problem("no longer "+now, "RabbitMQ will drop those messages"))
			return problem, false
		}
		cause, remedy := t.explainPolicy(previous, next, isTie)
		return next.Problem(fmt.Sprintf("%s, and would lose that route, because %s", now, cause),
			fmt.Sprintf("%s. To remove the route on purpose, delete %s from the policy %q", remedy, setting,
				previous.policy.Name)), true
	}

	if lostQueues := t.findLostQueues(next.ID, from, to); len(lostQueues) > 0 {
		change := fmt.Sprintf("%s, and those messages would no longer reach the queue %q", now, lostQueues[0])
		if from.String() != to.String() {
			return next.Problem(fmt.Sprintf("%s, because they would go to %s", change, to),
				"add a queue that receives them there, with its binding"), true
		}
		return next.Problem(change, fmt.Sprintf("keep that queue and the bindings that lead to it, or give the "+
			"%s another %s first", next.Kind, setting)), true
	}

	if from.atLeastOnce && !to.atLeastOnce && !t.isRemovedOnPurpose(previous, "dead-letter-strategy") {
		return next.Problem(now+" at least once, and would do so at most once, which can lose messages",
			"keep dead-letter-strategy: at-least-once and overflow: reject-publish in the policies that apply to "+
				"it"), true
	}
	return problem, false
}

// isRemovedOnPurpose reports whether the user has removed a setting from the policy that a queue or an
// exchange had it from. Pruning that policy only counts if the files also describe the queue or the exchange,
// because its author may not know what applications have declared.
func (t *Transition) isRemovedOnPurpose(previous settings, key string) bool {
	had := previous.policy.Object(keyDefinition)[key]
	if had == nil {
		return false
	}
	if policy, remains := t.after.app.Find(previous.policy.ID); remains {
		return policy.Object(keyDefinition)[key] != had
	}
	_, inFiles := t.desired.Find(previous.ID)
	return inFiles || isPredeclared(previous.Name)
}

// explainPolicy says why the previous policy of a queue or an exchange no longer applies, and what to do.
func (t *Transition) explainPolicy(previous, next settings, isTie bool) (cause, remedy string) {
	policy, remains := t.after.app.Find(previous.policy.ID)
	name := previous.policy.Name
	covers := len(compilePolicies([]Item{policy}).covering(next.ID, next.queueType)) > 0
	switch key := unsupportedKey(policy, next.queueType); {
	case !remains:
		return fmt.Sprintf("the policy %q would be removed", name), "keep the policy"
	case !covers:
		return fmt.Sprintf("the policy %q would no longer match it", name),
			"correct the policy's pattern and apply-to"
	case key != "":
		return fmt.Sprintf("RabbitMQ applies no policy with %s to a %s queue", key, next.queueType),
			fmt.Sprintf("move %s to a policy for other queues", key)
	}
	cause = fmt.Sprintf("RabbitMQ applies only one policy, and %q would replace %q", next.policy.Name, name)
	if isTie && next.policy.Priority() == policy.Priority() {
		cause = fmt.Sprintf("RabbitMQ applies only one policy, and may choose %q, which has the same "+
			"priority as %q", next.policy.Name, name)
	}
	return cause, fmt.Sprintf("give %q the higher priority, and add the settings of %q to it", name,
		next.policy.Name)
}

// findLostQueues looks for a message of a queue or an exchange that the first route delivers and the second
// does not. It returns the queues that this message reaches now.
func (t *Transition) findLostQueues(source ID, from, to route) []string {
	_, headers := t.before.examples(from.exchange)
	var candidates []message
	for _, key := range t.before.ownKeys(source) {
		for _, h := range headers {
			candidates = append(candidates, message{key, h})
		}
	}
	for _, m := range t.lostExamples(from, to) {
		for _, key := range t.before.receivedKeys(source, m.key) {
			candidates = append(candidates, message{key, m.headers})
		}
	}

	// A message that only returns to the queue that has dead-lettered it does not get anywhere.
	isOther := func(queue string) bool { return source.Kind != Queue || queue != source.Name }
	for _, m := range candidates {
		reached, reaching := t.before.send(from, m), t.after.send(to, m)
		if len(reached) > 0 && len(reaching) == 0 {
			return reached
		}
		if i := slices.IndexFunc(reached, isOther); i >= 0 && !slices.ContainsFunc(reaching, isOther) {
			return reached[i:]
		}
	}
	return nil
}

// lostExamples returns examples of the messages that the first route delivers and the second does not.
func (t *Transition) lostExamples(from, to route) []message {
	lost, known := t.lost[[2]route{from, to}]
	if known {
		return lost
	}
	keys, headers := t.before.examples(from.exchange)
	if from.hasKey && to.hasKey {
		keys = keys[:1]
	}
	for _, key := range keys {
		for _, h := range headers {
			if m := (message{key, h}); len(t.before.send(from, m)) > 0 && len(t.after.send(to, m)) == 0 {
				lost = append(lost, m)
			}
		}
	}
	t.lost[[2]route{from, to}] = lost
	return lost
}

// Warnings returns the warnings about the items that the plan declares, about the routes that the user has
// removed, and about all routes in the cluster that lead nowhere.
func (t *Transition) Warnings(series topology.Series) []string {
	return formatWarnings(slices.Concat(t.removed, t.after.app.findMistakes(series, t.plan.ItemsToDeclare()),
		t.after.findDeadEnds(t.after.sources())).Sorted())
}

// HasDeadLetterExchange reports whether a queue dead-letters messages before the transition.
func (t *Transition) HasDeadLetterExchange(queue Item) bool {
	return slices.ContainsFunc(t.before.settingsOf(queue), func(s settings) bool {
		_, isSet := s.route()
		return isSet
	})
}
