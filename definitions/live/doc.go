// Package live works with the definitions of a running cluster: it reads and exports them, declares an
// application after a throw-away node has judged it, and prunes what its files no longer have. It moves a
// queue's messages to another queue, and all of another cluster into a stack. Package definitions decides
// what differs.
package live
