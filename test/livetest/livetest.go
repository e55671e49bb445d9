//go:build cluster

// Package livetest gives tests a running cluster that they may break, and helpers to query that cluster. It
// is separate from package livestack, which deploys stacks, to avoid an import cycle: livetest imports
// packages whose own tests import livestack.
package livetest

import (
	"context"
	"math"
	"net/http"
	"os"
	"testing"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/test/livestack"
	"warren/topology"
	"warren/verify/fault"
)

// RecoveryTimeout is how long a cluster may take to recover from any fault on a machine that is also
// running other tests.
const RecoveryTimeout = 6 * time.Minute

// Open opens the shared cluster, whose outputs are in the file named by WARREN_TEST_OUTPUTS, and waits
// until it is healthy. All faults are healed when the test ends.
func Open(t *testing.T) *cluster.Cluster {
	t.Helper()
	file := os.Getenv(livestack.OutputsVariable)
	if file == "" {
		t.Fatal(livestack.OutputsVariable + " is not set: it must name a file with the output of `pulumi stack " +
			"output --json --show-secrets` for a stack that the tests may break")
	}
	outputs, err := cluster.ReadOutputs(file)
	require.NoError(t, err)
	c := Connect(t, outputs)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), RecoveryTimeout)
		defer cancel()
		assert.NoError(t, fault.HealAll(ctx, c))
		assert.NoError(t, doctor.WaitHealthy(ctx, c))
	})
	WaitHealthy(t, c)
	return c
}

// Connect opens the cluster with the given outputs, and closes it when the test ends.
func Connect(t *testing.T, outputs topology.Outputs) *cluster.Cluster {
	t.Helper()
	c, err := cluster.Open(outputs)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close()) })
	return c
}

// TrackMinimum calls count repeatedly in the background. The returned function stops the polling and
// returns the lowest count. Calls that fail are ignored.
func TrackMinimum(t *testing.T, count func(context.Context) (int, error)) func() int {
	t.Helper()
	const interval = 200 * time.Millisecond
	ctx, stop := context.WithCancel(t.Context())
	result := make(chan int, 1)
	go func() {
		minimum := math.MaxInt
		for {
			if n, err := count(ctx); err == nil {
				minimum = min(minimum, n)
			}
			if err := wait.Sleep(ctx, interval); err != nil {
				result <- minimum
				return
			}
		}
	}()
	return func() int {
		stop()
		return <-result
	}
}

// WaitHealthy waits until doctor.Status.ClusterHealthy is true. The test fails if the cluster makes no
// progress for RecoveryTimeout.
func WaitHealthy(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	WaitHealthyWithin(t, c, RecoveryTimeout)
}

// WaitHealthyWithin is like [WaitHealthy] with a custom timeout. The timeout does not limit the total wait:
// the test fails only if the cluster's problems stay the same for that long.
func WaitHealthyWithin(t *testing.T, c *cluster.Cluster, stallTimeout time.Duration) {
	t.Helper()
	require.NoError(t, doctor.WaitRecovered(t.Context(), c, stallTimeout))
}

// NeedsFiveNodes reports whether a fault is only available in a cluster of at least five nodes.
func NeedsFiveNodes(f fault.Fault) bool {
	return f.Name == "majorities-ring" || f.Name == "minority-paused"
}

// Diagnoses returns the problems that `warren doctor` currently finds.
func Diagnoses(t *testing.T, c *cluster.Cluster) []doctor.Diagnosis {
	t.Helper()
	examination, err := doctor.Examine(t.Context(), c, fault.Leftovers)
	require.NoError(t, err)
	return doctor.Diagnose(examination)
}

// DeclareQueue declares a queue, and deletes it when the test ends. It returns the queue as a target for
// faults.
func DeclareQueue(t *testing.T, c *cluster.Cluster, name string, arguments map[string]any) fault.Target {
	t.Helper()
	require.NoError(t, CallAPI(t.Context(), c, func(api *rabbithole.Client) (*http.Response, error) {
		return api.DeclareQueue("/", name, rabbithole.QueueSettings{Durable: true, Arguments: arguments})
	}))
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		assert.NoError(t, CallAPI(ctx, c, func(api *rabbithole.Client) (*http.Response, error) {
			return api.DeleteQueue("/", name)
		}))
	})
	return fault.Target{VHost: "/", Queue: name}
}

// DeclareQuorumQueue declares a quorum queue with a replica on every node, and deletes it when the test
// ends.
func DeclareQuorumQueue(t *testing.T, c *cluster.Cluster) fault.Target {
	t.Helper()
	return DeclareQueue(t, c, "warren-test", map[string]any{topology.QueueTypeArgument: topology.QuorumQueue,
		"x-quorum-initial-group-size": len(c.Nodes())})
}

// SyncRaDirectory makes every node flush its list of queue replicas, which RabbitMQ's Raft library Ra calls
// its directory, to disk. By itself, RabbitMQ does this only half a second after a queue is declared. If a
// majority is killed before then, the queue's messages can be lost.
func SyncRaDirectory(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	for _, node := range c.Nodes() {
		_, err := c.Run(t.Context(), node.Container, "rabbitmqctl", "eval",
			"#{names := #{directory_rev := Names}} = ra_system:fetch(quorum_queues), ok = dets:sync(Names).")
		require.NoError(t, err)
	}
}

// CallAPI sends a management API request to any node that responds.
func CallAPI(
	ctx context.Context, c *cluster.Cluster, request func(*rabbithole.Client) (*http.Response, error),
) error {
	return c.QueryAnyNode(ctx, func(api *rabbithole.Client) error {
		response, err := request(api)
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
}
