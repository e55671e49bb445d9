// Package observe is the one observer of a cluster. It fills a [plan.State], which the planner, the agents'
// metrics, the doctor and `warren verify` all read.
//
// An agent keeps an [Observer], which probes the nodes within the stack's network. The operator's command
// probes them by the Docker engines, and calls [FromOutside]; that needs no agent. Both then ask one node's
// management API about the cluster. An Erlang virtual machine is started only for what that does not tell:
// whether RabbitMQ is stopped in a node whose virtual machine runs, and how far the replicas of streams are.
// Before 4.3, also how far those of quorum queues are that lag or have a node that is down.
package observe
