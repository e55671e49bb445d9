// Package reconcile brings a cluster to the state that is desired. A [Loop] observes the cluster, asks the
// planner, and lets an [Executor] carry out its actions. The agent of a node runs one when the node starts
// and when it stops. A deployment runs the others as jobs: see [RunJob].
package reconcile
