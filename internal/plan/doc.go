// Package plan decides what may be done to a RabbitMQ cluster, and what may not. It is pure: it compares
// the observed [State] of the cluster with what is [Desired], and returns a [Decision]. It reads no clock, no
// network and no disk, and it remembers nothing, so that a loop that is killed at any moment and started
// again goes on from what is there.
//
// Whoever carries a decision out takes its actions in order. Right before each, it observes the cluster again
// and asks [Action.Unmet] whether the action is still right; if not, or if the action fails, it plans again.
// It is finished when a decision is [Decision.Done].
//
// # The rules
//
// Every condition of an action belongs to one of eight rules, see [Rule]. They hold for all scopes: for a
// node that starts or stops, for a node that joins, for reconciling the cluster, and for a
// deployment as a whole.
//
// Unknown is not zero. What could not be observed is unknown, and a condition over something unknown does
// not hold.
package plan
