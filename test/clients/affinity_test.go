//go:build cluster

package clients_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	. "warren/clients"
	"warren/topology"
)

// With WithAffinity, producers move to the node that hosts their queue's leader, whether they started on
// another node or connect through the load balancer. They follow when the leader changes, and every message
// is confirmed in the meantime.
//
//cluster:shared
func TestAffinityFollowsTheLeader(t *testing.T) {
	outputs := readOutputs(t)
	engine := newEngine(t)
	queue := declareQueue(t, outputs.AMQPURL, nil)
	locate := leaderLocator(outputs, queue)
	options := []ProducerOption{WithConnectionName(queue), WithAffinity(locate)}
	// One producer connects through the load balancer, and one more starts on each node.
	producers := []*Producer{newTestProducer(t, []string{outputs.AMQPURL}, options...)}
	for i := range outputs.AMQPURLs {
		endpoints := slices.Concat(outputs.AMQPURLs[i:], outputs.AMQPURLs[:i])
		producers = append(producers, newTestProducer(t, endpoints, options...))
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var publishing errgroup.Group
	for _, p := range producers {
		publishing.Go(func() error {
			for ctx.Err() == nil {
				if err := p.Publish(context.Background(), Message{RoutingKey: queue}); err != nil {
					return err
				}
				time.Sleep(5 * time.Millisecond) // simulate a realistic publish rate
			}
			return nil
		})
	}
	// awaitAllOnLeader waits until the queue has a leader other than previous, and all producers are connected
	// to that node. A producer looks up the leader about every 30 s, and may need several attempts.
	awaitAllOnLeader := func(previous string) (leader string) {
		require.Eventually(t, func() bool {
			var err error
			leader, err = locate(ctx)
			// The node names are sorted, so all equal the leader if the first and the last do.
			nodes := connectedNodes(outputs, queue)
			return err == nil && leader != "" && leader != previous && len(nodes) == len(producers) &&
				nodes[0] == leader && nodes[len(nodes)-1] == leader
		}, 2*testTimeout, 20*time.Millisecond, "the producers did not all move to the leader's node")
		return leader
	}
	leader := awaitAllOnLeader("")
	var moves int64
	for _, p := range producers {
		moves += p.Stats().Moves
		require.Zero(t, p.Stats().Reconnects)
		require.Equal(t, p.Stats().Published, p.Stats().Accepted, "moving must not republish messages")
	}
	// At least the producers that started on a node other than the leader's must have moved.
	require.GreaterOrEqual(t, moves, int64(len(outputs.Nodes)-1))

	// Kill the leader's node to force a leader change.
	i := slices.IndexFunc(outputs.Nodes, func(n topology.NodeOutput) bool { return n.NodeName == leader })
	container := outputs.Nodes[i].Container
	engine.kill(container)
	func() {
		defer engine.start(container)
		awaitAllOnLeader(leader)
	}()
	stop()
	require.NoError(t, publishing.Wait())
	eventually(t, func() bool { return onlineReplicas(outputs, queue) == len(outputs.Nodes) },
		"the killed node did not come back")
}
