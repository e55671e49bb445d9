// Package definitions says what an application needs of a cluster: virtual hosts, users and their
// permissions, policies, limits, exchanges, queues, bindings, federation upstreams and shovels.
//
// An application is written in the vocabulary of RabbitMQ's own definitions, in YAML or as RabbitMQ exports
// it in JSON. [Parse] reads such files and reports every mistake in them at once, with its line. [FromExport]
// reads what a cluster has, [Diff] compares the two, and [Render] writes a file. [Import] makes the
// definitions of another cluster fit. All this is pure; package definitions/live asks clusters and changes
// them.
package definitions
