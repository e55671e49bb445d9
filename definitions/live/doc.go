// Package live works with the definitions of a running cluster. It reads and exports them, declares the
// contents of definitions files after validating them on a separate, short-lived node, and prunes
// definitions that are no longer in the files. Package definitions computes the differences.
package live
