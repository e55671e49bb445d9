// Package release contains the version of Warren.
package release

import (
	"fmt"

	"golang.org/x/mod/semver"
)

// Version is the version of this build, without a leading "v". `make release` reads it from this file.
var Version = "0.1.0"

// Check returns an error if a stack was deployed by a newer version of Warren, because the running version
// may not understand that stack. deployedVersion is empty if the stack has not been deployed.
func Check(stack, deployedVersion string) error {
	if semver.Compare("v"+deployedVersion, "v"+Version) <= 0 {
		return nil
	}
	return fmt.Errorf("stack %s was deployed by Warren %s, but this is version %s. Nothing was changed: "+
		"install %[2]s or later", stack, deployedVersion, Version)
}
