// Package reconcile brings a cluster to its desired state. A [Loop] observes the cluster, calls the
// planner, and passes the resulting actions to an [Executor]. A node's agent runs one loop when the node
// starts, and another when it stops. All other loops run during a deployment, as jobs, which are containers
// that exit when their work is done; see [RunJob].
package reconcile
