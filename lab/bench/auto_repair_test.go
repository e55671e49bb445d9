package bench

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/verify/checker"
	"warren/verify/report"
)

func TestOnlyTheClusterWithoutRepairsMayMissTheLimit(t *testing.T) {
	var repaired, broken repairRun
	repaired.Outages = []report.Outage{{Duration: 8 * time.Second, Limit: 30 * time.Second}}
	broken.Outages = []report.Outage{{Duration: 31 * time.Second, Limit: 30 * time.Second, Failure: "refused"}}
	broken.Verdict.Violations = []checker.Violation{{Kind: checker.NotRepaired, Text: "Too late."}}

	sample, err := summarizeRepair(repaired, broken)
	require.NoError(t, err)
	result := Result{Metrics: autoRepairs().Metrics}
	result.add(sample)
	assert.Equal(t, [][]string{
		{"repairs on", "8.00 s"}, {"repairs off", "not within 30.0 s"}, {"limit", "30.0 s"}, {"boot", noValue},
	}, result.Table()[1:5])

	_, err = summarizeRepair(broken, broken)
	require.EqualError(t, err, "repairs on: Too late.")

	broken.Verdict.Violations = []checker.Violation{{Kind: checker.Lost, Text: "A message was lost."}}
	_, err = summarizeRepair(repaired, broken)
	require.EqualError(t, err, "repairs off: A message was lost.")
}

func TestCPURatioIgnoresNodesAndMachineSpeed(t *testing.T) {
	// The nodes use 4 and 6 percent, repairs add a tenth, and the machine is half as fast in one window.
	values := summarizeCPU([][2]cpuPair{{{4.4, 6}, {6.6, 4}}, {{13.2, 8}, {4.4, 6}}})
	assert.InDelta(t, 1.1, values[cpuRatio.Name], 1e-6)
	assert.InDelta(t, 0, values[cpuRatioError.Name], 1e-6)

	values = summarizeCPU([][2]cpuPair{{{1.1, 1}, {1.1, 1}}, {{1, 1.1}, {1, 1.1}}})
	assert.InDelta(t, 0.095, values[cpuRatioError.Name], 0.001)
}
