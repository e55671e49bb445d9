// Package rabbitmq is Warren's one client of RabbitMQ: the management API and the metrics of a node, and
// RabbitMQ's command-line tools for what these can't do. The agents use it within a stack's network, the
// operator's command by the published ports. It knows calls, fields and permissions, and decides nothing.
//
// Calls go through rabbit-hole where it has them. It has no lists without statistics or of chosen columns,
// which are all that thousands of queues allow, and nothing for the replicas of a quorum queue.
//
// Endpoints are those of RabbitMQ 3.10 to 4.3; a comment says which series lacks one. Their fields are
// documented at https://www.rabbitmq.com/docs/http-api-reference and
// https://www.rabbitmq.com/docs/prometheus.
package rabbitmq
