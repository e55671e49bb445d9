// Package rabbitmq is Warren's client for RabbitMQ. It uses a node's management API and metrics, and falls
// back to RabbitMQ's command-line tools where those are not enough. The agents use it inside a stack's
// network, and the warren command uses it through the published ports. The package only makes calls, and
// leaves all decisions to its callers.
//
// It uses the rabbit-hole library where possible. That library cannot manage the replicas of a quorum
// queue. It also cannot list queues without statistics or with selected columns, which is essential with
// thousands of queues.
//
// The package supports RabbitMQ 3.10 to 4.3. If an endpoint is missing from a release series, the method's
// comment says so. The fields are documented at https://www.rabbitmq.com/docs/http-api-reference and
// https://www.rabbitmq.com/docs/prometheus.
package rabbitmq
