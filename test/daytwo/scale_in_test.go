//go:build cluster

package daytwo

import (
	"bytes"
	"context"
	"fmt"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/auto/optup"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/traffic"
)

//cluster:long
func TestEdgeCasesOnFiveNodes(t *testing.T) {
	s := livestack.New(t, map[string]any{"warren:nodes": 5})
	c := openHealthy(t, s.MustUp())
	t.Run("a scale-in that skips the reconcile job", func(t *testing.T) { testSkippedReconcileJob(t, s, c) })
	t.Run("a durable classic queue that is kept empty", func(t *testing.T) { testEmptyClassicQueue(t, s, c) })
	t.Run("a replica that cannot be restored immediately", func(t *testing.T) { testPostponedReplica(t, s, c) })
	t.Run("a durable queue that is declared during the scale-in",
		func(t *testing.T) { testLateClassicQueue(t, s, c) })
	t.Run("a queue with a majority on the removed nodes",
		func(t *testing.T) { testMajorityOnRemovedNodes(t, s, c) })
	s.Destroy()
}

// testSkippedReconcileJob tells Pulumi to delete the volume of a node without running the job that moves the
// node's replicas. The job is not even in the state, so Pulumi never learns its ID.
func testSkippedReconcileJob(t *testing.T, s *livestack.Stack, c *cluster.Cluster) {
	before := s.NodeIDs()
	s.Remove("reconcile")
	_, err := s.Pulumi.Refresh(t.Context())
	require.NoError(t, err)
	s.Configure(map[string]any{"warren:nodes": 4})
	_, err = s.Pulumi.Up(t.Context(), optup.Exclude([]string{"**Container::reconcile"}), optup.ContinueOnError())
	require.ErrorContains(t, err, "the data of rabbit5 was not deleted")
	require.Equal(t, before, s.NodeIDs())
	s.Configure(map[string]any{"warren:nodes": 5})
	s.MustUp()
	requireHealthy(t, c)
}

// testEmptyClassicQueue puts a durable classic queue on a node that is to be removed. A consumer keeps the
// queue empty, but the queue may contain a confirmed message at any moment, so the scale-in must be
// refused.
func testEmptyClassicQueue(t *testing.T, s *livestack.Stack, c *cluster.Cluster) {
	queue := traffic.Queue{Name: "kept-empty", Type: "classic", Node: "rabbit@rabbit5"}
	require.NoError(t, queue.Declare(t.Context(), c))
	started := startTimes(t, c)
	for _, rate := range []float64{4, 100} {
		result, usualGap := recordTraffic(t, c, fmt.Sprintf("%v messages a second", rate), traffic.Config{
			Queue: queue.Name, Paths: []traffic.Path{{Name: "rabbit1", Endpoints: c.Outputs().AMQPURLs[:1]}},
			Rate: rate, Size: 64,
		}, func() {
			s.Configure(map[string]any{"warren:nodes": 3})
			_, err := s.Up(t.Context())
			require.ErrorContains(t, err, "rabbit@rabbit5 cannot leave the cluster")
			assert.ErrorContains(t, err, queue.Name)
		})
		assertNoViolations(t, result, maxRestartGap+checker.Slack(usualGap))
	}
	assert.Equal(t, started, startTimes(t, c), "no node was restarted")
	requireFiveNodesInOutputs(t, s)
	servers, err := c.Servers(t.Context())
	require.NoError(t, err)
	assert.Contains(t, serverNames(servers), "rabbit5")
	requireHealthy(t, c)
	require.NoError(t, queue.Delete(t.Context(), c))
	s.Configure(map[string]any{"warren:nodes": 5})
}

// testLateClassicQueue declares a durable classic queue on a node that is being removed, after the
// preflight checks have passed and the reconcile job, which removes nodes from the cluster, has started.
// The job must check again before its first irreversible step, and keep the node.
func testLateClassicQueue(t *testing.T, s *livestack.Stack, c *cluster.Cluster) {
	queue := traffic.Queue{Name: "comes-late", Type: "classic", Node: "rabbit@rabbit5"}
	declared := make(chan error, 1)
	jobStarted := s.AfterReconcileStarts(0)
	go func() {
		<-jobStarted
		declared <- queue.Declare(t.Context(), c)
	}()
	s.Configure(map[string]any{"warren:nodes": 3})
	_, err := s.Up(t.Context())
	select {
	case <-jobStarted:
		require.NoError(t, <-declared)
	default:
		require.Fail(t, "the deployment ended before its reconcile job started", "%v", err)
	}
	require.ErrorContains(t, err, "rabbit@rabbit5 cannot leave the cluster")
	assert.ErrorContains(t, err, queue.Name)
	assert.True(t, c.Serves(t.Context(), c.Nodes()[4]), "the node is back in service")
	requireFiveNodesInOutputs(t, s)
	s.Configure(map[string]any{"warren:nodes": 5})
	s.MustUp()
	requireHealthy(t, c)
	require.NoError(t, queue.Delete(t.Context(), c))
}

// requireFiveNodesInOutputs requires that the stack outputs still list five nodes after a refused scale-in.
func requireFiveNodesInOutputs(t *testing.T, s *livestack.Stack) {
	t.Helper()
	outputs, err := s.Pulumi.Outputs(t.Context())
	require.NoError(t, err)
	require.Len(t, outputs["nodes"].Value, 5)
}

// testPostponedReplica replaces rabbit2 with an empty node while RabbitMQ is stopped on rabbit5, so that a
// queue with five replicas cannot get its replica on rabbit2 back immediately. A later deployment must
// still restore that replica.
func testPostponedReplica(t *testing.T, s *livestack.Stack, c *cluster.Cluster) {
	// Declare the queue with three replicas, and then grow it to five. A deployment therefore cannot derive
	// the fifth replica from the initial group size, and has to use Warren's record of lost replicas.
	declareQuorumQueue(t, c, "of-five", 3)
	moveReplicas(t, s, c, "of-five", "rabbit@rabbit1", "rabbit@rabbit2", "rabbit@rabbit3", "rabbit@rabbit4",
		"rabbit@rabbit5")
	requireReplicas(t, c, 5, "of-five")
	s.Run("rabbit5", "rabbitmqctl", "stop_app")
	removeNode(t, c, c.Nodes()[1])
	_, err := s.Up(t.Context())
	t.Log("the deployment while rabbit5 is stopped:", err)
	s.Run("rabbit5", "rabbitmqctl", "start_app")
	s.MustUp()
	requireHealthy(t, c)
	requireReplicas(t, c, 5, "of-five")
	require.NoError(t, traffic.Queue{Name: "of-five"}.Delete(t.Context(), c))
}

// testMajorityOnRemovedNodes scales in while a large queue has two of its three replicas on the nodes that
// are removed. The new replicas must become voters before the old ones are removed.
func testMajorityOnRemovedNodes(t *testing.T, s *livestack.Stack, c *cluster.Cluster) {
	const (
		name     = "moves"
		messages = 400
		size     = 256 << 10
	)
	declareQuorumQueue(t, c, name, 3)
	moveReplicas(t, s, c, name, "rabbit@rabbit3", "rabbit@rabbit4", "rabbit@rabbit5")
	publishMany(t, c, name, messages, size)
	// Open a second cluster.Cluster that knows only the three nodes that stay, so that the traffic avoids the
	// other two.
	remainingOutputs := c.Outputs()
	remainingOutputs.Nodes = remainingOutputs.Nodes[:3]
	remainingOutputs.AMQPURLs = remainingOutputs.AMQPURLs[:3]
	remaining, err := cluster.Open(remainingOutputs)
	require.NoError(t, err)
	defer remaining.Close()
	underTraffic(t, remaining, "a majority leaves", maxScaleGap, func() {
		s.Configure(map[string]any{"warren:nodes": 3})
		s.MustUp()
		requireReplicas(t, remaining, 3, name)
	})
	scaledIn := openHealthy(t, s.Outputs())
	requireMessages(t, scaledIn, name, messages)
	requireNoTrace(t, s, scaledIn, "rabbit4", "rabbit5")
}

// An operator drains the nodes that are to be removed. Each of them then counts as being about to stop, which
// must not keep the scale-in from stopping the other node.
//
//cluster:long
func TestAScaleInRemovesNodesThatWereDrained(t *testing.T) {
	s := livestack.New(t, map[string]any{"warren:nodes": 5})
	c := openHealthy(t, s.MustUp())
	declareQuorumQueue(t, c, "kept", 5)
	publish(t, c, "kept")
	s.Run("rabbit4", "rabbitmq-upgrade", "drain")
	s.Run("rabbit5", "rabbitmq-upgrade", "drain")

	s.Configure(map[string]any{"warren:nodes": 3})
	scaledIn := openHealthy(t, s.MustUp())
	requireMessages(t, scaledIn, "kept", 1)
	requireNoTrace(t, s, scaledIn, "rabbit4", "rabbit5")
}

// Two stopped nodes are no longer members. The cluster has removed rabbit5, whose data is therefore not
// needed. rabbit4 has formed a cluster of its own, and has the only copy of that cluster's data.
//
//cluster:long
func TestAScaleInKeepsTheDataOfAnotherCluster(t *testing.T) {
	s := livestack.New(t, map[string]any{"warren:nodes": 5})
	c := openHealthy(t, s.MustUp())
	standalone := c.Nodes()[3]
	readOrigin := func(ctx context.Context) ([]byte, error) {
		return c.Docker().ReadFile(ctx, standalone.Container, path.Join(topology.DataPath, topology.IdentityFile))
	}
	stopNode(t, c, 4)
	s.Run("rabbit1", "rabbitmqctl", "forget_cluster_node", "rabbit@rabbit5")
	oldOrigin, err := readOrigin(t.Context())
	require.NoError(t, err)
	s.Run(standalone.Name, "rabbitmqctl", "stop_app")
	s.Run(standalone.Name, "rabbitmqctl", "reset")
	// Peer discovery would make the node join its old cluster again.
	s.Run(standalone.Name, "sed", "-i", "/^cluster_formation/d", topology.RabbitMQConfPath)
	s.Run(standalone.Name, "rabbitmqctl", "eval", `application:unset_env(rabbit, cluster_nodes).`)
	s.Run(standalone.Name, "rabbitmqctl", "start_app")
	require.NoError(t, wait.Within(t.Context(), settleTimeout, time.Second, "a record of the new cluster",
		func(ctx context.Context) error {
			origin, err := readOrigin(ctx)
			if err == nil && bytes.Equal(origin, oldOrigin) {
				return fmt.Errorf("the record is still %s", origin)
			}
			return err
		}))
	stopNode(t, c, 3)

	s.Configure(map[string]any{"warren:nodes": 3})
	_, err = s.Up(t.Context())
	require.ErrorContains(t, err, "rabbit@rabbit4 has data from a different cluster")
	assert.NotContains(t, err.Error(), "rabbit@rabbit5 has data")
	_, err = readOrigin(t.Context())
	require.NoError(t, err, "rabbit4 must keep its data")

	require.NoError(t, c.Docker().Remove(t.Context(), standalone.Container))
	_, err = s.Up(t.Context())
	require.ErrorContains(t, err, "rabbit@rabbit4 is not a member of the cluster and has no container")

	removeNode(t, c, standalone) // This is what the refusals advise.
	requireNoTrace(t, s, openHealthy(t, s.MustUp()), "rabbit4", "rabbit5")
}

// moveReplicas moves the replicas of a queue to the given nodes, one at a time.
func moveReplicas(t *testing.T, s *livestack.Stack, c *cluster.Cluster, queue string, nodes ...string) {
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
			require.NoError(t, wait.Within(t.Context(), settleTimeout, time.Second, "a new replica to vote",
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
