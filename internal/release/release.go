// Package release says which version of Warren this is.
package release

// Version is this release. `make release` reads it from this line.
var Version = "0.1.0"
