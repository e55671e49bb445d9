//go:build cluster

package daytwo

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/prometheus"
	"warren/test/livestack"
	"warren/topology"
)

// manyQueues are, by names of longName letters and more, more than fit into one argument of a command (128
// KiB).
const manyQueues, longName = 1000, 140

// TestManyQueues rolls a cluster with a thousand quorum queues with long names, and replaces the volume of a
// node: every queue gets its replica back.
func TestManyQueues(t *testing.T) {
	s := livestack.New(t, map[string]any{
		"warren:memoryLimit": "1GiB", "warren:monitoring": map[string]any{"queues": []string{".*-0001"}},
	})
	c := open(t, s.MustUp())
	names := make([]string, manyQueues)
	for i := range names {
		names[i] = fmt.Sprintf("%s-%04d", strings.Repeat("long-name.", longName/10), i)
	}
	start := time.Now()
	importQueues(t, c, topology.QuorumQueue, names)
	t.Logf("%d queues were declared in %.0f s", manyQueues, time.Since(start).Seconds())
	start = time.Now()
	_, err := c.Run(t.Context(), c.Nodes()[0].Container, topology.AgentPath, "look")
	require.NoError(t, err)
	t.Logf("an agent looks at them in %.1f s", time.Since(start).Seconds())
	logReadings(t, c)

	underTraffic(t, c, "many queues roll", scaleGap, func() {
		s.Configure(map[string]any{"warren:heartbeatSeconds": 30})
		requireUp(t, s, 7)
	})
	healthy(t, c)
	requireReplicas(t, c, 3, names...)

	underTraffic(t, c, "many queues are replaced", scaleGap, func() {
		start := time.Now()
		removeNode(t, c, c.Nodes()[1])
		s.MustUp()
		t.Logf("the node was back after %.0f s", time.Since(start).Seconds())
	})
	requireReplicas(t, c, 3, names...)
	healthy(t, c)
	s.Destroy()
}

// logReadings logs what Prometheus' readings of each kind cost.
func logReadings(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	require.NoError(t, wait.Sleep(t.Context(), time.Minute)) // until all have been read with the queues
	client, err := prometheus.Of(c.Outputs())
	require.NoError(t, err)
	for _, metric := range []string{"scrape_samples_scraped", "scrape_duration_seconds"} {
		series, err := client.Query(t.Context(), "max by (job) (max_over_time("+metric+"[45s]))")
		require.NoError(t, err)
		assert.NotEmpty(t, series, metric)
		for _, one := range series {
			t.Logf("%s of %s: %g at most", metric, one.Metric["job"], one.Value)
		}
	}
}
