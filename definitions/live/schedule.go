package live

import (
	"slices"

	"warren/definitions"
)

// schedule is the order in which the changes of a plan are applied, and their effects on existing queues.
type schedule struct {
	// declarations and removals contain groups of changes that may be applied concurrently.
	declarations, removals [][]definitions.Change
	routes                 *definitions.Transition
	truncation             definitions.Truncation
}

// newSchedule orders the changes of a plan for a cluster with the actual definitions. It omits the removals
// unless prune is true.
func newSchedule(actual, desired *definitions.Application, plan definitions.Plan, prune bool) schedule {
	s := schedule{routes: definitions.NewTransition(actual, desired, plan, prune)}
	s.declarations = s.orderDeclarations(slices.DeleteFunc(slices.Clone(plan.Changes), isRemoval))
	if prune {
		s.removals = s.orderRemovals(plan.WithVerb(definitions.Remove), actual)
	}
	s.truncation = definitions.FindTruncation(actual, s.changes())
	return s
}

// changes returns all changes in the order in which they are applied.
func (s schedule) changes() []definitions.Change {
	return slices.Concat(slices.Concat(s.declarations, s.removals)...)
}

// orderDeclarations is like [groupInSafeOrder], except that the queues and bindings that a route is moved to
// come before the policy that moves it.
func (s schedule) orderDeclarations(changes []definitions.Change) (groups [][]definitions.Change) {
	firstPolicy := slices.Index(definitions.Kinds, definitions.Policy)
	var early, late []definitions.Change
	for _, change := range changes {
		isEarlyKind := slices.Index(definitions.Kinds, change.Kind) < firstPolicy && !isShovel(change.Want)
		if isEarlyKind || s.routes.First[change.ID] {
			early = append(early, change)
		} else {
			late = append(late, change)
		}
	}
	return append(groupInSafeOrder(early, desiredItem), groupInSafeOrder(late, desiredItem)...)
}

// orderRemovals reverses [groupInSafeOrder], except that queues come before bindings. RabbitMQ deletes a
// queue together with its bindings, so a queue that turns out to be in use, or whose removal is interrupted,
// still has them. For the same reason, the queues that dead-letter come before the other queues.
func (s schedule) orderRemovals(
	removals []definitions.Change, actual *definitions.Application,
) (groups [][]definitions.Change) {
	existing := func(change definitions.Change) definitions.Item {
		item, _ := actual.Find(change.ID)
		return item
	}
	var shovels, movingRoutes, deadLettering, queues, others []definitions.Change
	for _, change := range removals {
		switch item := existing(change); {
		case isShovel(item):
			shovels = append(shovels, change)
		case s.routes.First[change.ID]:
			movingRoutes = append(movingRoutes, change)
		case item.Kind == definitions.Queue && s.routes.HasDeadLetterExchange(item):
			deadLettering = append(deadLettering, change)
		case item.Kind == definitions.Queue:
			queues = append(queues, change)
		default:
			others = append(others, change)
		}
	}
	for _, stage := range [][]definitions.Change{shovels, movingRoutes, deadLettering, queues, others} {
		stageGroups := groupInSafeOrder(stage, existing)
		slices.Reverse(stageGroups)
		groups = append(groups, stageGroups...)
	}
	return groups
}

func isShovel(item definitions.Item) bool {
	return item.Kind == definitions.Parameter && item.Text("component") == "shovel"
}
