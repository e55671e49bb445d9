package main

import (
	"testing"

	"golang.org/x/tools/go/analysis/analysistest"
)

// The analyzer must report exactly the violations that the "want" comments in the test package "example"
// describe.
func TestViolationsAreReported(t *testing.T) {
	analysistest.Run(t, analysistest.TestData(), analyzer, "example")
}
