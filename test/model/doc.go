// Package model tests a planner against the model, an in-memory simulation of a cluster, using random
// schedules of configuration changes, faults and interruptions. After each step, it checks the planner's
// safety rules against the true state of the cluster, which the planner can only partly observe. At the
// end, either the cluster must match its configuration, or the planner must have refused to continue for a
// valid reason.
//
// The model is deliberately less well-behaved than RabbitMQ. A queue may elect any replica that Raft
// allows, and followers lag as much as they can. Every call to the simulated cluster may fail, hang, or be
// interrupted after it has taken effect.
package model
