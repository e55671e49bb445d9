//go:build cluster

// Package livetest gives tests a running cluster that they may break, and ways to ask it. It is apart from
// package livestack, which deploys, because it imports the packages whose own tests need that one.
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

// Patience is how long a cluster may take to recover from anything, on a machine that runs other tests at the
// same time.
const Patience = 6 * time.Minute

// Open opens the cluster whose outputs the file named by WARREN_TEST_OUTPUTS holds, and waits until it is
// healthy. When the test ends, all faults are healed.
func Open(t *testing.T) *cluster.Cluster {
	t.Helper()
	file := os.Getenv(livestack.OutputsVariable)
	if file == "" {
		t.Fatal(livestack.OutputsVariable + " is not set: it must name a file with the outputs of a stack that " +
			"may be broken, as `pulumi stack output --json --show-secrets` prints them")
	}
	outputs, err := cluster.ReadOutputs(file)
	require.NoError(t, err)
	c := Connect(t, outputs)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), Patience)
		defer cancel()
		assert.NoError(t, fault.HealAll(ctx, c))
		assert.NoError(t, doctor.WaitHealthy(ctx, c))
	})
	Healthy(t, c)
	return c
}

// Connect opens the cluster of a test's own stack for the time of the test.
func Connect(t *testing.T, outputs topology.Outputs) *cluster.Cluster {
	t.Helper()
	c, err := cluster.Open(outputs)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close()) })
	return c
}

// Lowest counts again and again until the returned function is called, which returns the lowest number. A
// count that fails is left out.
func Lowest(t *testing.T, count func(context.Context) (int, error)) func() int {
	t.Helper()
	const interval = 200 * time.Millisecond
	ctx, stop := context.WithCancel(t.Context())
	answer := make(chan int, 1)
	go func() {
		low := math.MaxInt
		for ended := false; !ended; ended = wait.Sleep(ctx, interval) != nil {
			if n, err := count(ctx); err == nil {
				low = min(low, n)
			}
		}
		answer <- low
	}()
	return func() int { stop(); return <-answer }
}

// Healthy waits until nothing is wrong with the cluster that matters.
func Healthy(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	HealthyWithin(t, c, Patience)
}

// HealthyWithin is Healthy that gives up when the same is wrong for stall.
func HealthyWithin(t *testing.T, c *cluster.Cluster, stall time.Duration) {
	t.Helper()
	require.NoError(t, doctor.WaitRecovered(t.Context(), c, stall))
}

// Diagnoses are what the doctor finds now.
func Diagnoses(t *testing.T, c *cluster.Cluster) []doctor.Diagnosis {
	t.Helper()
	examination, err := doctor.Examine(t.Context(), c, fault.Leftovers)
	require.NoError(t, err)
	return doctor.Diagnose(examination)
}

// Queue declares a queue for the time of the test.
func Queue(t *testing.T, c *cluster.Cluster, name string, arguments map[string]any) fault.Target {
	t.Helper()
	require.NoError(t, Ask(t.Context(), c, func(api *rabbithole.Client) (*http.Response, error) {
		return api.DeclareQueue("/", name, rabbithole.QueueSettings{Durable: true, Arguments: arguments})
	}))
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		assert.NoError(t, Ask(ctx, c, func(api *rabbithole.Client) (*http.Response, error) {
			return api.DeleteQueue("/", name)
		}))
	})
	return fault.Target{VHost: "/", Queue: name}
}

// QuorumQueue declares a queue with three replicas for the time of the test.
func QuorumQueue(t *testing.T, c *cluster.Cluster) fault.Target {
	t.Helper()
	return Queue(t, c, "warren-test", map[string]any{topology.QueueTypeArgument: topology.QuorumQueue,
		"x-quorum-initial-group-size": 3})
}

// Ask sends a request to a node that answers it.
func Ask(
	ctx context.Context, c *cluster.Cluster, request func(*rabbithole.Client) (*http.Response, error),
) error {
	return c.AskAny(ctx, func(api *rabbithole.Client) error {
		response, err := request(api)
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
}
