// Package live works with the definitions of a running cluster. It reads and exports them. It also
// validates the contents of definitions files on a temporary node and then declares them in the
// cluster, and it deletes definitions that are no longer in the files. Package definitions computes the
// differences between the files and the cluster.
package live
