//go:build cluster

package daytwo

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/topology"
	"warren/verify/traffic"
)

// TestALoadBalancerKeepsTheClientsOfABusyCluster checks that HAProxy does not mark a node as down just
// because the node has very many queues and is slow to report its metrics. HAProxy's health check must not
// depend on either.
//
//cluster:long
func TestALoadBalancerKeepsTheClientsOfABusyCluster(t *testing.T) {
	const (
		queues          = 20_000
		trafficDuration = time.Minute
	)
	s := livestack.New(t, map[string]any{"warren:memoryLimit": "2GiB", "warren:monitoring": true})
	c := openHealthy(t, s.MustUp())
	names := make([]string, queues)
	for i := range names {
		names[i] = fmt.Sprintf("many-%05d", i)
	}
	start := time.Now()
	importQueues(t, c, "classic", names)
	t.Logf("%d queues were declared in %.0f s", queues, time.Since(start).Seconds())
	start = time.Now()
	// Measure how long Warren's agent takes to observe the cluster, which is what its "look" command does.
	_, err := c.Run(t.Context(), c.Nodes()[0].Container, topology.AgentPath, "look")
	require.NoError(t, err)
	t.Logf("an agent observed the queues in %.1f s", time.Since(start).Seconds())

	start = time.Now()
	underTraffic(t, c, "many queues", maxScaleGap, func() {
		require.NoError(t, wait.Sleep(t.Context(), trafficDuration))
	})
	logScrapeCost(t, c)
	log, err := c.Logs(t.Context(), c.Outputs().LoadBalancer.Container, start, time.Now())
	require.NoError(t, err)
	assert.Empty(t, regexp.MustCompile(`Server \S+ is DOWN.*`).FindAllString(log, -1))
	s.Destroy()
}

// importQueues declares queues of a type, and spreads them evenly over the nodes.
func importQueues(t *testing.T, c *cluster.Cluster, queueType string, names []string) {
	t.Helper()
	before := countQueues(t, c)
	nodes := c.Nodes()
	for i, node := range nodes {
		var queues []rabbithole.QueueInfo
		for n := i; n < len(names); n += len(nodes) {
			queues = append(queues, rabbithole.QueueInfo{
				Name: names[n], Vhost: traffic.VHost, Durable: true,
				Arguments: map[string]any{"x-queue-type": queueType, "x-queue-leader-locator": "client-local"},
			})
		}
		api := c.Management(t.Context(), node)
		api.SetTimeout(10 * time.Minute)
		response, err := api.UploadDefinitions(&rabbithole.ExportedDefinitions{
			Queues: &queues, Policies: &[]rabbithole.PolicyDefinition{}, Exchanges: &[]rabbithole.ExchangeInfo{},
			Bindings: &[]rabbithole.BindingInfo{}, // RabbitMQ 4.3 rejects null.
		})
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
	}
	require.Equal(t, before+len(names), countQueues(t, c))
}

func countQueues(t *testing.T, c *cluster.Cluster) int {
	t.Helper()
	api := c.Management(t.Context(), c.Nodes()[0])
	// RabbitMQ reads all queues even for a single page, which can take longer than cluster.RequestTimeout.
	api.SetTimeout(settleTimeout)
	// Request a page with a single queue, because only the total count is needed.
	listed, err := api.PagedListQueuesWithParameters(map[string][]string{"page": {"1"}, "page_size": {"1"}})
	require.NoError(t, err)
	return listed.FilteredCount
}
