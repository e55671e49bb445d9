// Package live works with the definitions of a running cluster. It reads and exports them, declares an
// application after the trial node has validated it, and prunes definitions that are no longer in the
// application's files. Package definitions computes the differences.
package live
