// Package observe reads the state of a cluster into a [plan.State]. The planner, the agents' metrics,
// `warren doctor` and `warren verify` all use this package.
//
// An agent keeps an [Observer], which probes the nodes from inside the stack's network. The warren command
// probes them through the Docker engines and calls [FromOutside], so it does not depend on the agents. Both
// then query the management API of one node for the rest of the cluster's state.
//
// Command-line tools are expensive, because each starts an Erlang VM. They are only used for information
// that the management API does not provide: whether RabbitMQ is stopped inside a running VM, and how far
// stream replicas have caught up. Before RabbitMQ 4.3, they are also needed for quorum queues that have a
// lagging replica or a node that is down.
package observe
