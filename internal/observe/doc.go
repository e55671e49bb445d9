// Package observe reads the state of a cluster into a [plan.State]. The planner, the agents' metrics,
// `warren doctor` and `warren verify` all use this package.
//
// An agent keeps an [Observer], which probes the nodes from inside the stack's network. The warren command
// probes the nodes through the Docker engines and calls [FromOutside], so the command does not depend on
// the agents. In both cases, the rest of the cluster's state then comes from the management API of one
// node.
//
// RabbitMQ's command-line tools are expensive, because each starts an Erlang VM. They are only used for
// information that the management API does not provide: whether RabbitMQ is stopped inside a running VM,
// and how far stream replicas have caught up. Before RabbitMQ 4.3, the tools are also needed for a quorum
// queue if one of its replicas is lagging or is on a node that is down.
package observe
