// Package install tests Warren as people get it: one binary, in a folder of their own, without Go.
package install
