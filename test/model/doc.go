// Package model tests a planner against an in-memory cluster, using random schedules of configuration
// changes, faults and interruptions. After each step, it checks the rules against the true state of the
// cluster, which the planner can only partly observe. At the end, the cluster must match its configuration,
// or the planner's refusal must be justified.
//
// The model is deliberately less well-behaved than RabbitMQ. A queue may elect any replica that Raft
// allows, and followers lag as much as they can. Every call may fail, hang, or be interrupted after it has
// taken effect.
package model
