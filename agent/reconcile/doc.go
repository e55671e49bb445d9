package reconcile

// This file carries out the planner's actions. Each is one call: over HTTP where RabbitMQ has an endpoint,
// otherwise by a command-line tool. Every call can be repeated after an interruption. A call that succeeds
// proves nothing, so the caller looks at the cluster again.
