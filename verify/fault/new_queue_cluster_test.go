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

// This test kills all nodes at once, moments after a message was confirmed in each of several new queues.
// RabbitMQ may lose the message in a very new queue (see livetest.SyncRaDirectory), but an older queue must
// keep it.
//
//cluster:long
//cluster:shared
func TestQueuesThatWereJustDeclared(t *testing.T) {
	const (
		rounds       = 3
		queuesPerAge = 4
		// safeAge is the age at which a queue must keep its message. Losses in younger queues are only logged.
		safeAge = 5 * time.Second
	)
	// ages lists how long before the crash the queues are declared, oldest first.
	ages := []time.Duration{safeAge, 2 * time.Second, time.Second, 500 * time.Millisecond, 0}
	c := livetest.Open(t)
	crash, err := fault.Find("all-nodes-killed")
	require.NoError(t, err)
	lost := map[time.Duration]int{}
	for round := range rounds {
		ageByQueue := map[string]time.Duration{}
		for i, age := range ages {
			for n := range queuesPerAge {
				name := fmt.Sprintf("just-declared-%d-%s-%d", round, age, n)
				livetest.DeclareQueue(t, c, name, map[string]any{topology.QueueTypeArgument: topology.QuorumQueue})
				publishOne(t, c, name)
				ageByQueue[name] = age
			}
			if i+1 < len(ages) {
				require.NoError(t, wait.Sleep(t.Context(), age-ages[i+1]))
			}
		}
		injection, err := crash.Inject(t.Context(), c, fault.Target{})
		require.NoError(t, err)
		require.NoError(t, injection.Heal(t.Context()))
		// Wait only for the nodes. A damaged queue would keep the cluster from being healthy.
		for _, node := range c.Nodes() {
			require.NoError(t, c.AwaitServing(t.Context(), node))
		}
		for name, age := range ageByQueue {
			if !hasMessage(t, c, name) {
				lost[age]++
			}
			require.NoError(t, livetest.CallAPI(t.Context(), c, func(api *rabbithole.Client) (*http.Response, error) {
				return api.DeleteQueue("/", name)
			}))
		}
		livetest.WaitHealthy(t, c)
	}
	for _, age := range ages {
		t.Logf("declared at least %v before the crash: %d of %d queues lost their message", age, lost[age],
			rounds*queuesPerAge)
	}
	assert.Zero(t, lost[safeAge])
}

func publishOne(t *testing.T, c *cluster.Cluster, queue string) {
	t.Helper()
	producer, err := clients.NewProducer(c.Outputs().AMQPURLs, clients.WithTLSConfig(c.TLS()))
	require.NoError(t, err)
	require.NoError(t, producer.Publish(t.Context(), clients.Message{RoutingKey: queue, Body: []byte("x")}))
	require.NoError(t, producer.Close(t.Context()))
}

// hasMessage reports whether a message can be consumed from a queue. It does not use the management API,
// whose message count may date from before the crash.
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
	_ = consumer.Run(ctx) // Run returns when ctx is done.
	return found
}
