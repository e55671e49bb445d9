// Package release says which version of Warren this is.
package release

import (
	"fmt"

	"golang.org/x/mod/semver"
)

// Version is this build's, without a "v". `make release` reads it here.
var Version = "0.1.0"

// Check returns an error if a stack was deployed by a newer version than this one, which may not understand
// it. deployed is empty for a stack that was not deployed.
func Check(stack, deployed string) error {
	if semver.Compare("v"+deployed, "v"+Version) <= 0 {
		return nil
	}
	return fmt.Errorf("stack %s was deployed by Warren %s, and this is %s. Nothing was changed: install %[2]s "+
		"or later", stack, deployed, Version)
}
