// Package unattended tests what keeps a cluster safe while nobody watches it: alerts that survive a host,
// data on disks of their own, maintenance, and the tasks that run on timers. The tests need root, to mount
// disks.
package unattended
