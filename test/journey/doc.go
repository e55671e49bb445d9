// Package journey contains the one test on a real cluster that `make test` runs. The test follows a stack
// from its deployment to its deletion with the warren command, and needs nothing that `make up` does not
// need.
package journey
