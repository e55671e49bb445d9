// Package hosts tests stacks that are spread over several hosts. The hosts are those of a lab on this machine
// (lab/hosts), which needs root.
package hosts
