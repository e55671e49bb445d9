//go:build cluster

package daytwo

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/operate/prometheus"
	"warren/test/livestack"
	"warren/topology"
)

// These values are chosen so that the queue names together exceed the size limit for a single command-line
// argument (128 KiB). The test therefore fails if Warren passes all of them in one argument.
const (
	manyQueues = 1000
	// minNameLength is the minimum length of a queue name.
	minNameLength = 140
)

// TestManyQueues performs a rolling restart of a cluster that has a thousand quorum queues with long names.
// It then replaces the volume of a node, and checks that every queue gets its replica back.
//
// The cluster needs both cores. Next to another stack, one run of a command-line tool took more than a
// minute, and two of the three nodes stopped before their agents had transferred all leaders.
//
//cluster:long
//cluster:alone
func TestManyQueues(t *testing.T) {
	s := livestack.New(t, map[string]any{
		"warren:memoryLimit": "1GiB", "warren:monitoring": map[string]any{"queues": []string{".*-0001"}},
	})
	c := openHealthy(t, s.MustUp())
	names := make([]string, manyQueues)
	for i := range names {
		// "long-name." has 10 characters.
		names[i] = fmt.Sprintf("%s-%04d", strings.Repeat("long-name.", minNameLength/10), i)
	}
	start := time.Now()
	importQueues(t, c, topology.QuorumQueue, names)
	t.Logf("%d queues were declared in %.0f s", manyQueues, time.Since(start).Seconds())
	start = time.Now()
	// Measure how long Warren's agent takes to observe the cluster, which is what its "look" command does.
	_, err := c.Run(t.Context(), c.Nodes()[0].Container, topology.AgentPath, "look")
	require.NoError(t, err)
	t.Logf("an agent observed the queues in %.1f s", time.Since(start).Seconds())

	underTraffic(t, c, "many queues restart", maxScaleGap, func() {
		s.Configure(map[string]any{"warren:heartbeatSeconds": 30})
		// A rolling restart replaces seven resources: three nodes, their join jobs, and the node template.
		requireUpReplaces(t, s, 7)
	})
	requireHealthy(t, c)
	requireReplicas(t, c, 3, names...)
	logScrapeCost(t, c)

	underTraffic(t, c, "many queues are replaced", maxScaleGap, func() {
		start := time.Now()
		removeNode(t, c, c.Nodes()[1])
		s.MustUp()
		t.Logf("the node was back after %.0f s", time.Since(start).Seconds())
	})
	requireReplicas(t, c, 3, names...)
	requireHealthy(t, c)
	s.Destroy()
}

// logScrapeCost logs the number of samples and the duration of each Prometheus scrape job, over the last
// 45 seconds.
func logScrapeCost(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	client, err := prometheus.NewClient(c.Outputs())
	require.NoError(t, err)
	for _, metric := range []string{"scrape_samples_scraped", "scrape_duration_seconds"} {
		series, err := client.Query(t.Context(), "max by (job) (max_over_time("+metric+"[45s]))")
		require.NoError(t, err)
		assert.NotEmpty(t, series, metric)
		for _, sample := range series {
			t.Logf("%s of %s: %g at most", metric, sample.Metric["job"], sample.Value)
		}
	}
}
