//go:build cluster

package repair

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
	"warren/internal/rabbitmq/erlang"
	"warren/operate/cluster"
	"warren/operate/prometheus"
	"warren/test/livetest"
	"warren/topology"
)

// TestACorruptedReplicaIsKeptUntilUpRebuildsIt corrupts a follower's replica, so that restarting it cannot
// help.
//
//cluster:long
func TestACorruptedReplicaIsKeptUntilUpRebuildsIt(t *testing.T) {
	const (
		queue = "corrupted"
		// budget is the number of attempts that an agent makes in an hour. They take about 90 seconds.
		budget        = 5
		budgetTimeout = 5 * time.Minute
	)
	s, c := deploy(t, map[string]any{"warren:monitoring": true})
	node := c.Nodes()[1]
	fillQueue(t, c, queue)
	livetest.WaitHealthy(t, c)
	segment, corruptedBody := corruptSegment(t, c, node)
	requireExhaustedBudget := func() {
		t.Helper()
		awaitReport(t, c, node, budgetTimeout, "the agent to give up", func(report peer.Node) bool {
			return slices.ContainsFunc(report.Problems, func(p peer.Problem) bool {
				return p.Kind == peer.ReplicaStopped && p.Name == queue && p.Exhausted
			})
		})
		awaitBudgetAlerts(t, c, node, 1)
		assert.Equal(t, budget, livetest.Repairs(t, c, node)[peer.ReplicaStopped])
		_, err := c.Run(t.Context(), node.Container, "grep", "-qaF", corruptedBody, segment)
		require.NoError(t, err, "the corrupted file must be kept")
	}

	t.Log("the agent uses up its budget, keeps the files, and raises an alert")
	started := startTimes(t, c)
	crashReplica(t, c, node, queue)
	requireExhaustedBudget()
	assert.Equal(t, started, startTimes(t, c), "no container may be restarted")

	t.Log("a restart of the container does not renew the budget")
	require.NoError(t, c.Kill(t.Context(), node.Container))
	restarted := time.Now()
	require.NoError(t, c.Start(t.Context(), node.Container))
	requireExhaustedBudget()
	log, err := c.Logs(t.Context(), node.Container, restarted, time.Now())
	require.NoError(t, err)
	assert.Empty(t, repairLogLine.FindAllString(log, -1))

	t.Log("warren up rebuilds the replica")
	s.WarrenUp()
	assert.Equal(t, "true", eval(t, c, node, "is_pid(whereis('%2F_"+queue+"'))."))
	requireAllMessages(t, c, node, queue)
	livetest.WaitHealthy(t, c)
	awaitBudgetAlerts(t, c, node, 0)
}

// repairLogLine matches the line that an agent logs for each repair.
var repairLogLine = regexp.MustCompile(`msg="?repairing.*`)

// corruptSegment changes a byte of one of fillQueue's messages in a segment file of a node. It returns the
// file's path and the changed body. Ra verifies the checksums when it replays the log, so the replica crashes
// every time that it is started.
func corruptSegment(t *testing.T, c *cluster.Cluster, node topology.NodeOutput) (path, corruptedBody string) {
	t.Helper()
	original := body(messageCount / 2)
	// Messages only move to a segment file when the write-ahead log is rolled over.
	require.NoError(t, c.Call(t.Context(), node, erlang.Fault("roll_over_wal", nil), nil))
	var match string
	await(t, timeout, "a segment file", func(ctx context.Context) (err error) {
		match, err = c.Run(ctx, node.Container, "grep", "--recursive", "--include=*.segment", "--text",
			"--byte-offset", "--only-matching", original, topology.DataPath)
		return err
	})
	fields := strings.Split(match, ":")
	require.Len(t, fields, 3, "expected one match with a path, an offset and the body")
	path, offset := fields[0], fields[1]
	run(t, c, node, "sh", "-c", `printf X | dd of="$0" bs=1 seek="$1" conv=notrunc,fsync`, path, offset)
	return path, "X" + original[1:]
}

// awaitBudgetAlerts waits until the given number of RabbitMQRepairBudgetExhausted alerts are firing for a
// node.
func awaitBudgetAlerts(t *testing.T, c *cluster.Cluster, node topology.NodeOutput, want int) {
	t.Helper()
	client, err := prometheus.NewClient(c.Outputs())
	require.NoError(t, err)
	query := fmt.Sprintf(`ALERTS{alertname="RabbitMQRepairBudgetExhausted",alertstate="firing",agent=%q}`, node.Name)
	await(t, timeout, fmt.Sprintf("%d alerts", want), func(ctx context.Context) error {
		alerts, err := client.Query(ctx, query)
		if err != nil {
			return err
		}
		if len(alerts) != want {
			return fmt.Errorf("%d alerts are firing", len(alerts))
		}
		return nil
	})
}
