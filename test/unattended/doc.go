// Package unattended tests the features that keep a cluster safe when no operator is watching: alerts that
// survive the loss of a host, data on dedicated disks, maintenance, and scheduled tasks. The tests must run
// as root, because they mount disks.
package unattended
