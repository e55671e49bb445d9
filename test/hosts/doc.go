// Package hosts tests stacks that span several hosts. The hosts are simulated on this machine by package
// lab/hosts, which requires root.
package hosts
