//go:build cluster

package cluster_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/observe"
	"warren/test/livetest"
	"warren/topology"
)

// The test observes queues of each type one by one and in bulk, and compares the results.
//
//cluster:shared
func TestBulkAndIndividualQueriesAgree(t *testing.T) {
	c := livetest.Open(t)
	// Names with shell syntax, leading dashes or non-ASCII characters must reach the bulk query intact.
	for name, queueType := range map[string]string{
		"it's $(one)": topology.QuorumQueue, "--two": topology.QuorumQueue, "東京": topology.StreamQueue,
		"classic": topology.ClassicQueue,
	} {
		livetest.DeclareQueue(t, c, name, map[string]any{"x-queue-type": queueType})
	}
	individual, err := c.Queues(t.Context(), c.Nodes()[0])
	require.NoError(t, err)
	original := observe.BulkQueryThreshold
	// With this threshold, even a few queues are observed in bulk.
	observe.BulkQueryThreshold = 1
	t.Cleanup(func() { observe.BulkQueryThreshold = original })
	bulk, err := c.Queues(t.Context(), c.Nodes()[0])
	require.NoError(t, err)
	assert.Equal(t, individual, bulk)
	for _, queue := range bulk {
		if queue.Replicated() {
			assert.Len(t, queue.Online(), 3, queue.Name)
			assert.Contains(t, queue.Online(), queue.Leader, queue.Name)
		}
	}
}
