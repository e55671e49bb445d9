// Package backup tests, on real clusters, the commands that save, restore and move a stack's messages and
// its state.
package backup
