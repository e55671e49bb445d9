//go:build requirements

package verify

// This file is never compiled. Run compiles these programs for the fault images in the caller's module, so
// `go mod tidy` must keep their dependencies there.
import (
	_ "warren/verify/fault/faultydisk"
	_ "warren/verify/fault/netfault"
)
