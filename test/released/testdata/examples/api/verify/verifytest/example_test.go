package verifytest_test

import (
	"testing"

	"warren/verify"
	"warren/verify/verifytest"
)

// This is the body of a test that runs the basic checks against the stack dev of the project in ../queue. The
// module examples/verify contains a complete test, which also deploys and destroys its stack.
func ExampleRun() {
	var t *testing.T // Use the parameter of your test function instead.

	outputs, err := verify.StackOutputs(t.Context(), "../queue", "dev")
	if err != nil {
		t.Fatal(err)
	}
	verifytest.Run(t, outputs, verify.Options{ReportDir: "report"})
}
