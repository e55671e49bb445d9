//go:build cluster

package fault_test

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/fault"
	"warren/verify/report"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// This test runs every disk fault, or the faults in the comma-separated list WARREN_TEST_FAULTS. It needs
// traffic, because these faults only take effect when a node uses its disk. It has a stack of its own,
// because it needs the agents' repair budget, and uses it up.
//
//cluster:long
func TestFaultyDisksUnderTraffic(t *testing.T) {
	c := livetest.Connect(t, livestack.New(t, nil).MustUp())
	env := scenario.StackEnv{
		Cluster: c,
		Queue:   traffic.Queue{Type: "quorum"},
		Traffic: traffic.Config{Paths: traffic.Paths(c.Outputs()), Rate: 100, Size: 256},
	}
	suite := scenario.Suite{
		Runner: scenario.Runner{Cluster: c, Env: env, Limits: scenario.DefaultLimits()},
		Dir:    filepath.Join(cmp.Or(os.Getenv("WARREN_TEST_REPORT"), t.TempDir()), t.Name()),
		// The current time is the random seed. env.Sweep deletes the queues that earlier scenarios left behind.
		Run: scenario.NewRun(env, uint64(time.Now().Unix())), Before: env.Sweep,
		Done: func(s report.Scenario) {
			t.Logf("%s: %s%s\n%s", s.Name, s.Status(), s.Summary(), strings.Join(s.Injected, "\n"))
		},
	}
	faults := fault.Storage()
	if names := os.Getenv("WARREN_TEST_FAULTS"); names != "" && names != "all" {
		var err error
		faults, err = scenario.Select(faults, strings.Split(names, ","))
		require.NoError(t, err)
	}
	// WithCalibration adds a first scenario that measures the speed of the machine. A hold time of 0 keeps
	// each fault in effect for its default duration.
	scenarios := scenario.WithCalibration(scenario.OnePerFault(faults, 0), topology.QuorumQueue)
	run, err := suite.RunAll(t.Context(), slices.Values(scenarios))
	require.NoError(t, err)
	for _, s := range run.Scenarios {
		t.Run(s.Name, func(t *testing.T) {
			if s.Skipped != "" {
				t.Skip(s.Skipped)
			}
			assert.Equal(t, report.Passed, s.Status(), "%v", s.Failures())
		})
	}
}
