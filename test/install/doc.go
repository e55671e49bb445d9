// Package install tests Warren as users install it: as a single binary that runs in their own project
// directory, without Go.
package install
