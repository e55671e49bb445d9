package definitions

import (
	"fmt"
	"maps"
	"slices"
)

// Override is a definition that is not from the files, and that defeats them.
type Override struct {
	ID
	// Reason says how it defeats them.
	Reason string
}

// Overrides returns the definitions of a cluster that grant access that the files do not grant, or that keep
// a policy in the files from applying. reserved lists the stack's own administrators. The result omits what
// [Diff] reports, and anything that only exists beside the files, such as an application's own queues.
func Overrides(desired, actual *Application, owned Owned, reserved []string) []Override {
	isManaged := func(id ID) bool {
		_, isDesired := desired.Find(id)
		_, isOwned := owned[id]
		return isDesired || isOwned
	}
	displaced := displacedPolicies(actual.withQueueTypes(), isManaged)

	var overrides []Override
	for _, item := range actual.Items {
		_, hasDesiredUser := desired.Find(ID{Kind: User, Name: item.User()})
		switch {
		case isManaged(item.ID) || item.BelongsToMigration():
		case item.IsAdministrator() && !slices.Contains(reserved, item.Name):
			overrides = append(overrides, Override{item.ID, "is an administrator that the files do not have"})
		case item.Kind == Permission && hasDesiredUser:
			overrides = append(overrides, Override{item.ID, "gives a user more access than the files do"})
		case displaced[item.ID] != "":
			overrides = append(overrides, Override{item.ID, displaced[item.ID]})
		}
	}
	return overrides
}

// displacedPolicies maps each policy that is not managed, and that RabbitMQ may apply to a queue or an
// exchange instead of a managed policy, to a description of the first such case.
func displacedPolicies(actual *Application, isManaged func(ID) bool) map[ID]string {
	targets := slices.Concat(actual.OfKind(Queue), actual.OfKind(Exchange))
	displaced := map[ID]string{}
	for _, kind := range []Kind{Policy, OperatorPolicy} {
		all := compilePolicies(actual.OfKind(kind))
		for _, target := range slices.Backward(targets) {
			maps.Copy(displaced, displacedFor(target, all, isManaged))
		}
	}
	return displaced
}

// displacedFor is like displacedPolicies, for one queue or exchange and the policies of one kind.
func displacedFor(target Item, all policies, isManaged func(ID) bool) map[ID]string {
	covering := all.covering(target.ID, target.QueueType())
	managed := slices.DeleteFunc(slices.Clone(covering), func(p Item) bool { return !isManaged(p.ID) })
	intended := winners(managed, target.QueueType())[0]
	if intended.Name == "" {
		return nil
	}
	displaced := map[ID]string{}
	for _, winner := range winners(covering, target.QueueType()) {
		if !isManaged(winner.ID) {
			displaced[winner.ID] = fmt.Sprintf("displaces the %s %q on the %s %q", intended.Kind, intended.Name,
				target.Kind, target.Name)
		}
	}
	return displaced
}
