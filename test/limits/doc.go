// Package limits tests that the limits which Warren derives from the memory limit protect a cluster from its
// clients, without getting in their way.
package limits
