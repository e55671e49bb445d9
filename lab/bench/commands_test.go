package bench

import (
	"encoding/json"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/topology"
)

func TestTheDefinitionsHaveTheStatedNumberOfItems(t *testing.T) {
	text, err := json.Marshal(teamDefinitions{teams: 5}.sections())
	require.NoError(t, err)
	series, err := topology.ParseSeries("4.3")
	require.NoError(t, err)
	app, err := definitions.Parse(definitions.Target{Series: series}, definitions.Source{Name: "a", Text: text})
	require.NoError(t, err)
	assert.Len(t, app.Items, 5*itemsPerTeam)
}

func TestCommandsMissTheirLimitsAndTheirGrowth(t *testing.T) {
	benchmark := commands(Options{Scale: 1, Commands: []string{"declare"}})
	usual, large := commandSizes(1)
	result := Result{Metrics: benchmark.Metrics, targets: benchmark.Targets}
	result.add(declareComparison.sample(usual,
		timing{warren: execution{took: 5 * time.Second, peakBytes: 10 << 20}, plain: 5 * time.Second}))
	result.add(declareComparison.sample(large,
		timing{warren: execution{took: 51 * time.Second, peakBytes: 100 << 20}, plain: 40 * time.Second}))
	result.checkTargets()
	var statuses []Status
	for _, target := range result.Targets {
		statuses = append(statuses, target.Status)
	}
	assert.Equal(t, []Status{Met, Missed, Missed, Met}, statuses, "%v", result.Targets)
}

func TestPeakMemoryIncludesChildProcesses(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the memory is read from /proc")
	}
	// tail keeps its input in memory while it waits for the end of a line.
	const script = "{ head -c 50000000 /dev/zero; sleep 1; } | tail -n 1 | wc -c"
	e, err := installation{dir: t.TempDir()}.execute(t.Context(), "sh", "-c", script)
	require.NoError(t, err)
	require.NoError(t, e.expect("50000000", 1))
	assert.Greater(t, e.peakBytes, 50e6)
}
