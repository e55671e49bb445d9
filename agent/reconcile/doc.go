// Package reconcile brings a cluster to its desired state. A [Loop] observes the cluster, calls the
// planner, and passes the resulting actions to an [Executor]. A node's agent runs a loop when the node
// starts and when it stops. A deployment runs the other loops as jobs; see [RunJob].
package reconcile
