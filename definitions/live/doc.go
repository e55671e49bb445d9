// Package live declares applications in a running cluster: it reads what the cluster has, compares it
// with the application's files, and changes what differs. Package definitions decides what to do.
package live
