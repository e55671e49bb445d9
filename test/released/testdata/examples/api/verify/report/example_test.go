package report_test

import (
	"fmt"

	"warren/verify/report"
)

// Print why a verification has failed. A real report comes from verify.Run.
func ExampleRun() {
	run := report.Run{Scenarios: []report.Scenario{
		{Name: "follower-stopped"},
		{Name: "leader-killed", Error: "the cluster did not recover"},
	}}
	fmt.Printf("%d of %d scenarios passed\n", run.Count(report.Passed), len(run.Scenarios))
	for _, scenario := range run.Scenarios {
		for _, failure := range scenario.Failures() {
			fmt.Printf("%s: %s\n", scenario.Name, failure)
		}
	}
	// Output:
	// 1 of 2 scenarios passed
	// leader-killed: the cluster did not recover
}
