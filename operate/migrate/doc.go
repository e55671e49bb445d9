// Package migrate moves the definitions and messages of another running cluster, called the old cluster,
// into a stack while messages keep flowing. It implements `warren migrate`.
//
// The old cluster is accessible only through its management API and AMQP, so messages are moved by shovels
// that run in the stack. Such a shovel is called a link, and a queue that has one is called linked. The
// parts of a link are described in links.go, and the rules for when a queue is linked are in decide.go.
//
// Every step of a migration observes both clusters, makes its decisions in a pure function, and then acts.
// The few facts that cannot be observed are stored in a RabbitMQ global parameter in the stack (see the
// type record), so any step can be killed and run again.
package migrate
