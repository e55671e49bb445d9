// Package definitions describes the resources that an application needs in a cluster: virtual hosts, users,
// permissions, policies, limits, exchanges, queues, bindings, federation upstreams and shovels.
//
// A definitions file uses RabbitMQ's own definitions format, either in YAML or in the JSON that RabbitMQ
// exports. [Parse] reads such files and reports all of their errors at once, with line numbers.
// [FromExport] reads the definitions that a cluster exports, [Diff] compares the definitions in the files
// with those of the cluster, and [Render] produces the text of a file. [Import] adapts the definitions of
// another cluster to a stack.
//
// This package performs no I/O. Package definitions/live queries and changes running clusters.
package definitions
