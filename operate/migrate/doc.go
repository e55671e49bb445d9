// Package migrate moves the definitions and messages of another running cluster, the old cluster, into a
// stack while messages keep flowing. It implements `warren migrate`.
//
// The old cluster is reached only through its management API and AMQP, so messages are moved by shovels that
// run in the stack. A queue that has such a shovel is linked. links.go describes what a link consists of, and
// decide.go decides when a queue gets one.
//
// Every step observes both clusters, decides in a pure function and then acts. The little that cannot be
// observed is kept in a record in the stack, so any step can be killed and run again.
package migrate
