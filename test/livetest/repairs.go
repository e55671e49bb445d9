//go:build cluster

package livetest

import (
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
)

// AgentReport returns what a node's agent reports about its node.
func AgentReport(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (peer.Node, error) {
	// Each connection is a process in the node's container, so it must not stay open after the request.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	agent := peer.NewClient(func(_ context.Context, _, address string) (net.Conn, error) {
		conn, err := c.DockerOf(node.Container).Dial(ctx, node.Container, address)
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { _ = conn.Close() })
		return conn, nil
	})
	status, err := agent.Status(ctx, "127.0.0.1")
	if err != nil {
		return peer.Node{}, err
	}
	if status.Node == nil {
		return peer.Node{}, fmt.Errorf("the agent of %s does not describe its node yet", node.Name)
	}
	return *status.Node, nil
}

// Repairs returns the number of repairs of each kind that a node's agent has attempted since the node's
// volume was created.
func Repairs(t *testing.T, c *cluster.Cluster, node topology.NodeOutput) map[peer.ProblemKind]int {
	t.Helper()
	var report peer.Node
	// A single request can time out on a busy machine.
	require.NoError(t, wait.Within(t.Context(), time.Minute, time.Second, "the agent of "+node.Name,
		func(ctx context.Context) (err error) {
			report, err = AgentReport(ctx, c, node)
			return err
		}))
	return report.Repairs
}

// AssertNoRepairs asserts that none of the cluster's current nodes has ever attempted a repair.
func AssertNoRepairs(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	for _, node := range c.Nodes() {
		for kind, count := range Repairs(t, c, node) {
			assert.Zero(t, count, "repairs of the kind %s on %s", kind, node.Name)
		}
	}
}
