//go:build cluster

package unattended

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/parallel"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

// TestTheWholeClusterStopsQuickly stops all nodes under traffic. It does so twenty times with `warren stop
// --all`, and ten times as a machine shutdown would, with the nodes receiving their signals at slightly
// different times.
//
//cluster:long
func TestTheWholeClusterStopsQuickly(t *testing.T) {
	s := livestack.New(t, nil)
	c := livetest.Connect(t, s.MustUp())
	livetest.WaitHealthy(t, c)
	fillClassicQueues(t, c)
	run := func(args ...string) {
		output, err := s.Warren(args...).CombinedOutput()
		require.NoErrorf(t, err, "%s", output)
	}
	// measure stops the cluster by calling stop and then starts it again, for the given number of rounds.
	// Every node must exit cleanly, and the slowest stop must take less than three times the median.
	measure := func(name string, rounds int, stop func(round int)) {
		var durations []time.Duration
		for round := range rounds {
			start := time.Now()
			stop(round)
			durations = append(durations, time.Since(start).Round(100*time.Millisecond))
			t.Logf("%s: %v", name, durations[round])
			for _, node := range c.Nodes() {
				condition, err := c.Condition(t.Context(), node.Container)
				require.NoError(t, err)
				require.EqualValues(t, "exited", condition.State)
				assert.Zero(t, condition.ExitCode, "%s must exit cleanly instead of being killed", node.Name)
			}
			run("start", "--all")
		}
		slices.Sort(durations)
		median := durations[rounds/2]
		longest := durations[rounds-1]
		t.Logf("%s: median %v, longest %v", name, median, longest)
		assert.Less(t, longest, 3*median, name)
	}
	// "stops" is the name of the queue that carries the traffic.
	underTraffic(t, c, "stops", func() {
		measure("warren stop --all", 20, func(int) { run("stop", "--all", "--yes") })
		measure("docker stop", 10, func(round int) {
			require.NoError(t, parallel.Each(c.Nodes(), func(node topology.NodeOutput) error {
				// Stagger the signals, by a longer interval in each round.
				time.Sleep(time.Duration(round*slices.Index(c.Nodes(), node)) * 50 * time.Millisecond)
				return c.DockerOn(node.Host).Stop(t.Context(), node.Container)
			}))
		})
		t.Log("stopping all nodes does not wait for a node that is already stopped")
		runWarren(t, s, "stop", "rabbit3", "--yes")
		runWarren(t, s, "stop", "--all", "--yes")
		log, err := c.Docker().Logs(t.Context(), c.Nodes()[0].Container, 1)
		require.NoError(t, err)
		// The last log line must report a stop that took less than 100 seconds.
		assert.Regexp(t, `stopped after=\d?\d(\.\d)?s`, log)
		requireRefused(t, s, "cannot serve without a majority", "start", "rabbit1")
		runWarren(t, s, "start", "--all")
	})
	requireClassicMessages(t, c, c.Nodes()...)
}
