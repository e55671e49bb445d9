//go:build cluster

package daytwo

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/verify/checker"
	"warren/verify/traffic"
)

func TestInputsToFiveNodes(t *testing.T) {
	s := livestack.New(t, map[string]any{"warren:nodes": 5})
	c := open(t, s.MustUp())
	t.Run("a durable classic queue that is kept empty", func(t *testing.T) { classicKeptEmpty(t, s, c) })
	t.Run("a replica that does not grow back at once", func(t *testing.T) { replicaPostponed(t, s, c) })
	t.Run("a durable queue that comes late", func(t *testing.T) { classicComesLate(t, s, c) })
	t.Run("a queue on the nodes that leave", func(t *testing.T) { leaveWithMajority(t, s, c) })
	s.Destroy()
}

// classicKeptEmpty has a durable classic queue on a node that is to leave. Its consumer keeps it empty, and
// each of its messages is confirmed: it may have one at any moment.
func classicKeptEmpty(t *testing.T, s *livestack.Stack, c *cluster.Cluster) {
	queue := traffic.Queue{Name: "kept-empty", Type: "classic", Node: "rabbit@rabbit5"}
	require.NoError(t, queue.Declare(t.Context(), c))
	started := startTimes(t, c)
	for _, rate := range []float64{4, 100} {
		v, own := recorded(t, c, fmt.Sprintf("%v messages a second", rate), traffic.Config{
			Queue: queue.Name, Paths: []traffic.Path{{Name: "rabbit1", Endpoints: c.Outputs().AMQPURLs[:1]}},
			Rate: rate, Size: 64,
		}, func() {
			s.Configure(map[string]any{"warren:nodes": 3})
			_, err := s.Up(t.Context())
			require.ErrorContains(t, err, "rabbit@rabbit5 can't leave")
			assert.ErrorContains(t, err, queue.Name)
		})
		judge(t, v, rollGap+checker.Slack(own))
	}
	assert.Equal(t, started, startTimes(t, c), "nothing was touched")
	requireFiveInOutputs(t, s)
	servers, err := c.Servers(t.Context())
	require.NoError(t, err)
	assert.Contains(t, serverNames(servers), "rabbit5")
	healthy(t, c)
	require.NoError(t, queue.Delete(t.Context(), c))
	s.Configure(map[string]any{"warren:nodes": 5})
}

// classicComesLate declares a durable classic queue on a node that leaves, once the deployment has been
// admitted and the reconcile job is at work. It looks again before the point of no return, and the node
// stays.
func classicComesLate(t *testing.T, s *livestack.Stack, c *cluster.Cluster) {
	queue := traffic.Queue{Name: "comes-late", Type: "classic", Node: "rabbit@rabbit5"}
	declared := make(chan error, 1)
	works := s.ReconcileJobRuns(0)
	go func() {
		<-works
		declared <- queue.Declare(t.Context(), c)
	}()
	s.Configure(map[string]any{"warren:nodes": 3})
	_, err := s.Up(t.Context())
	require.NoError(t, <-declared)
	require.ErrorContains(t, err, "rabbit@rabbit5 can't leave")
	assert.ErrorContains(t, err, queue.Name)
	assert.True(t, c.Serves(t.Context(), c.Nodes()[4]), "it is back in service")
	requireFiveInOutputs(t, s)
	s.Configure(map[string]any{"warren:nodes": 5})
	s.MustUp()
	healthy(t, c)
	require.NoError(t, queue.Delete(t.Context(), c))
}

// requireFiveInOutputs: a refused scale-in has left the outputs as they were.
func requireFiveInOutputs(t *testing.T, s *livestack.Stack) {
	t.Helper()
	outputs, err := s.Pulumi.Outputs(t.Context())
	require.NoError(t, err)
	require.Len(t, outputs["nodes"].Value, 5)
}

// replicaPostponed replaces a node while RabbitMQ on another one is stopped, so that a queue of five can't
// get its replica back at once. It is not forgotten.
func replicaPostponed(t *testing.T, s *livestack.Stack, c *cluster.Cluster) {
	declare(t, c, "of-five", 3) // it asks for three: only what is remembered gives the others back
	place(t, s, c, "of-five", "rabbit@rabbit1", "rabbit@rabbit2", "rabbit@rabbit3", "rabbit@rabbit4",
		"rabbit@rabbit5")
	requireReplicas(t, c, 5, "of-five")
	s.Run("rabbit5", "rabbitmqctl", "stop_app")
	removeNode(t, c, c.Nodes()[1])
	_, err := s.Up(t.Context())
	t.Log("the deployment while rabbit5 is stopped:", err)
	s.Run("rabbit5", "rabbitmqctl", "start_app")
	s.MustUp()
	healthy(t, c)
	requireReplicas(t, c, 5, "of-five")
	require.NoError(t, traffic.Queue{Name: "of-five"}.Delete(t.Context(), c))
}

// leaveWithMajority scales in where a queue has two of its three replicas on nodes that leave, and much in
// it: new replicas have to vote before the old ones go.
func leaveWithMajority(t *testing.T, s *livestack.Stack, c *cluster.Cluster) {
	const name, messages, size = "moves", 400, 256 << 10
	declare(t, c, name, 3)
	place(t, s, c, name, "rabbit@rabbit3", "rabbit@rabbit4", "rabbit@rabbit5")
	publishMany(t, c, name, messages, size)
	small := c.Outputs()
	small.Nodes, small.AMQPURLs = small.Nodes[:3], small.AMQPURLs[:3]
	k, err := cluster.Open(small)
	require.NoError(t, err)
	defer k.Close()
	underTraffic(t, k, "a majority leaves", scaleGap, func() {
		s.Configure(map[string]any{"warren:nodes": 3})
		s.MustUp()
		requireReplicas(t, k, 3, name)
	})
	k = open(t, s.MustUp())
	requireMessages(t, k, name, messages)
	requireNoTrace(t, s, k, "rabbit4", "rabbit5")
}

// place moves the replicas of a queue to nodes, one after the other.
func place(t *testing.T, s *livestack.Stack, c *cluster.Cluster, queue string, nodes ...string) {
	t.Helper()
	wanted := map[string]bool{}
	for _, node := range nodes {
		wanted[node] = true
	}
	before, err := c.Queue(t.Context(), traffic.VHost, queue)
	require.NoError(t, err)
	for _, node := range nodes {
		if !strings.Contains(strings.Join(before.Members, " "), node) {
			s.Run("rabbit1", "rabbitmq-queues", "add_member", "--vhost", traffic.VHost, queue, node)
			require.NoError(t, wait.Within(t.Context(), patience, time.Second, "a new replica to vote",
				func(ctx context.Context) error {
					queues, err := c.Queues(ctx, c.Nodes()[0])
					for _, q := range queues {
						if err == nil && q.Name == queue && len(q.NonVoters())+len(q.Offline()) > 0 {
							err = fmt.Errorf("%v do not vote", q.NonVoters())
						}
					}
					return err
				}))
		}
	}
	for _, node := range before.Members {
		if !wanted[node] {
			s.Run("rabbit1", "rabbitmq-queues", "delete_member", "--vhost", traffic.VHost, queue, node)
		}
	}
}
