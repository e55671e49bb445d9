// Package live works with the definitions of a running cluster: it reads and exports them, declares an
// application, prunes what its files no longer have, and moves a queue's messages to another queue. Package
// definitions decides what differs.
package live
