// Package backup tests, on real clusters, the commands that save, restore, move and upgrade a stack
// with its messages and its state.
package backup
