// Package live works with the definitions of a running cluster. It reads and exports them, declares an
// application after a temporary node has validated it, and prunes what the application's files no longer
// contain. Package definitions decides what differs.
package live
