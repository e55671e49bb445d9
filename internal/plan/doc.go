// Package plan decides which changes to a RabbitMQ cluster are safe. [Plan] is a pure function that
// compares the observed [State] of the cluster with the [Desired] state, and returns a [Decision]. It does
// not use the clock, the network or the disk, and it keeps no state. Its caller can therefore be killed
// at any moment. When it restarts, it continues from the current state of the cluster.
//
// The caller runs the actions of a decision in order. Just before each action, it observes the cluster
// again and calls [Action.Unmet] to check the preconditions. If they no longer hold, or if the action
// fails, the caller plans again. It is finished when [Decision.Done] returns true.
//
// # Rules
//
// Every safety precondition of an action belongs to one of eight rules; see [Rule]. The rules apply in all
// scopes: when a node starts, stops or joins, when the cluster is reconciled, and to a deployment as a
// whole.
//
// A value that could not be observed is unknown, and is never treated as zero. A condition that depends on
// an unknown value does not hold.
package plan
