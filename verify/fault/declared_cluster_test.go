//go:build cluster

package fault_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/clients"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/fault"
)

// TestQueuesThatWereJustDeclared kills all nodes at once, moments after a message was confirmed in each of
// some new queues. RabbitMQ may lose it: docs/storage.md says why. A queue that is older keeps everything.
func TestQueuesThatWereJustDeclared(t *testing.T) {
	const rounds, each, settled = 3, 4, 5 * time.Second
	ages := []time.Duration{settled, 2 * time.Second, time.Second, 500 * time.Millisecond, 0}
	c := livetest.Open(t)
	crash, err := fault.Find("all-nodes-killed")
	require.NoError(t, err)
	lost := map[time.Duration]int{}
	for round := range rounds {
		queues := map[string]time.Duration{}
		for i, age := range ages {
			for n := range each {
				name := fmt.Sprintf("just-declared-%d-%s-%d", round, age, n)
				livetest.Queue(t, c, name, map[string]any{topology.QueueTypeArgument: topology.QuorumQueue})
				publishOne(t, c, name)
				queues[name] = age
			}
			if i+1 < len(ages) {
				require.NoError(t, wait.Sleep(t.Context(), age-ages[i+1]))
			}
		}
		injection, err := crash.Inject(t.Context(), c, fault.Target{})
		require.NoError(t, err)
		require.NoError(t, injection.Heal(t.Context()))
		for name, age := range queues {
			if !hasMessage(t, c, name) {
				lost[age]++
			}
			require.NoError(t, livetest.Ask(t.Context(), c, func(api *rabbithole.Client) (*http.Response, error) {
				return api.DeleteQueue("/", name)
			}))
		}
		livetest.Healthy(t, c)
	}
	for _, age := range ages {
		t.Logf("declared at least %v before the crash: %d of %d queues lost their message", age, lost[age],
			rounds*each)
	}
	assert.Zero(t, lost[settled])
}

func publishOne(t *testing.T, c *cluster.Cluster, queue string) {
	t.Helper()
	producer, err := clients.NewProducer(c.Outputs().AMQPURLs, clients.WithTLSConfig(c.TLS()))
	require.NoError(t, err)
	require.NoError(t, producer.Publish(t.Context(), clients.Message{RoutingKey: queue, Body: []byte("x")}))
	require.NoError(t, producer.Close(t.Context()))
}

// hasMessage consumes a message. What the management API counts may be older than the crash.
func hasMessage(t *testing.T, c *cluster.Cluster, queue string) bool {
	t.Helper()
	const timeout = 20 * time.Second
	ctx, stop := context.WithTimeout(t.Context(), timeout)
	defer stop()
	found := false
	consumer, err := clients.NewConsumer(c.Outputs().AMQPURLs, queue,
		func(context.Context, clients.Delivery) error {
			found = true
			stop()
			return nil
		}, clients.WithTLSConfig(c.TLS()))
	require.NoError(t, err)
	_ = consumer.Run(ctx) // it ends with ctx
	return found
}
