//go:build cluster

package scenario

import (
	"cmp"
	"context"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/livetest"
	"warren/verify/fault"
	"warren/verify/report"
)

// This test runs faults for which the outage may only last a limited time, with each node restricted first
// to half a CPU and then to a quarter. It checks that the allowed outages scale with the measured speed,
// and that a container that a fault has throttled gets its previous CPU quota back. WARREN_TEST_FAULTS
// selects other faults, as a comma-separated list or "all". Running all of them takes hours.
//
//cluster:long
//cluster:shared
func TestSlowMachines(t *testing.T) {
	c := livetest.Open(t)
	faults := fault.Standard()
	wanted := cmp.Or(os.Getenv("WARREN_TEST_FAULTS"), "leader-killed,leader-stopped,leader-cpu-throttled")
	if wanted != "all" {
		var err error
		faults, err = Select(fault.All(), strings.Split(wanted, ","))
		require.NoError(t, err)
	}
	// period is Docker's CPU period in microseconds. A quota of one period equals one CPU.
	const period = 100_000
	setCPUQuota := func(ctx context.Context, quota int64) {
		for _, node := range c.Nodes() {
			_, err := c.DockerOf(node.Container).ContainerUpdate(ctx, node.Container, client.ContainerUpdateOptions{
				Resources: &container.Resources{CPUPeriod: period, CPUQuota: quota},
			})
			require.NoError(t, err)
		}
	}
	// A quota of -1 removes the CPU limit.
	t.Cleanup(func() { setCPUQuota(context.Background(), -1) })
	for _, quota := range []int64{period / 2, period / 4} {
		setCPUQuota(t.Context(), quota)
		// The environment sets up the queue and the traffic for each scenario.
		env := newStackEnv(c)
		suite := Suite{
			Runner: Runner{Cluster: c, Env: env, Limits: busyMachineLimits()}, Run: NewRun(env, 0), Dir: t.TempDir(),
			Before: env.Sweep,
			Done:   func(s report.Scenario) { t.Logf("%s: %s%s", s.Name, s.Status(), s.Summary()) },
		}
		run, err := suite.RunAll(t.Context(), slices.Values(WithCalibration(OnePerFault(faults, 0), "quorum")))
		require.NoError(t, err)
		t.Log(run.SpeedNote())
		assert.Equal(t, report.Passed, run.Status())
		assert.NotZero(t, run.Speed)
		for _, node := range c.Nodes() {
			inspected, err := c.Inspect(t.Context(), node.Container)
			require.NoError(t, err)
			assert.Equal(t, quota, inspected.HostConfig.CPUQuota, node.Name)
		}
	}
}
