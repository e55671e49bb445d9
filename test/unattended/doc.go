// Package unattended tests the features that keep a cluster safe when no operator is watching. They are
// alerting that keeps working when a host is lost, storing data on dedicated disks, maintenance, and
// scheduled tasks. The tests must run as root, because they mount disks.
package unattended
