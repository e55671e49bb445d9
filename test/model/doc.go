// Package model runs a planner through schedules of configuration changes, faults and interruptions, on a
// cluster in memory. After each step the rules are checked against what the cluster truly is, which the
// planner observes only in parts; at the end the cluster is as configured, or the refusal is right.
//
// The cluster is on purpose worse than RabbitMQ: a queue may elect any replica that Raft could elect, and
// followers lag as long as they may. Every call may fail, hang, or be cut off after it took effect.
package model
