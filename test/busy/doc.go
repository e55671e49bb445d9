// Package busy checks that Warren neither harms nor accuses a cluster that is busy and healthy. It fills a
// cluster with what real applications create, and then operates it with the warren command.
package busy
