//go:build cluster

package main_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/internal/testimage"
	"warren/test/testcluster"
)

// images contains one RabbitMQ image for each release series that the tests in this package run on.
var images = []string{testimage.Reference(), "warren/rabbitmq:4.0", "warren/rabbitmq:3.10"}

// TestAgentRunsACluster starts and stops a cluster of each RabbitMQ release series. It uses only the agent
// to do so, without Pulumi.
//
//cluster:long
func TestAgentRunsACluster(t *testing.T) {
	for _, image := range images {
		t.Run(image, func(t *testing.T) {
			cluster := testcluster.New(t, image, 3)
			start := time.Now()
			cluster.StartNodes()
			for _, n := range cluster.Cluster.Nodes {
				cluster.StartJob(n.Name+"-join", cluster.Desired(plan.ScopeJoin, n.Name))
			}
			for _, n := range cluster.Cluster.Nodes {
				cluster.AwaitJob(n.Name + "-join")
			}
			cluster.StartJob("reconcile", cluster.Desired(plan.ScopeReconcile, ""))
			cluster.AwaitJob("reconcile")
			t.Logf("first start: %.1f s", time.Since(start).Seconds())

			observer := observe.New(cluster.Rabbit, cluster.Peers, cluster.Names())
			state := observer.Observe(t.Context())
			require.Len(t, state.Nodes, 3)
			for _, n := range state.Nodes {
				assert.Equal(t, plan.Serving, n.State, n.Name)
				assert.True(t, n.Member.Is(true))
				assert.True(t, n.HasData.Is(true))
			}
			assert.True(t, state.QueuesKnown)
			assert.True(t, state.LostReplicasKnown)
			for _, scope := range []plan.Scope{plan.ScopeReconcile, plan.ScopeJoin} {
				decision := plan.Plan(state, cluster.Desired(scope, "rabbit2"))
				assert.Truef(t, decision.Done(), "%s: %+v", scope, decision)
			}

			t.Log("a stopped node drains, and can be started again")
			start = time.Now()
			cluster.Docker("stop", cluster.Container("rabbit1"))
			t.Logf("stopped: %.1f s", time.Since(start).Seconds())
			log := cluster.Docker("logs", cluster.Container("rabbit1"))
			assert.Contains(t, log, "drain rabbit@rabbit1")
			cluster.Docker("start", cluster.Container("rabbit1"))
			cluster.Await("rabbit1 to serve again", func(ctx context.Context) error {
				if s := observer.Observe(ctx).Nodes[0].State; s != plan.Serving {
					return fmt.Errorf("it is %s", s)
				}
				return nil
			})

			t.Log("nodes that are stopped together do not drain")
			start = time.Now()
			cluster.Docker("stop", cluster.Container("rabbit1"), cluster.Container("rabbit2"),
				cluster.Container("rabbit3"))
			t.Logf("all stopped: %.1f s", time.Since(start).Seconds())
			// Collect the logs of all nodes, because only the last node to get the signal is certain to see that the
			// others are stopping.
			var logs string
			for _, n := range cluster.Cluster.Nodes {
				logs += cluster.Docker("logs", cluster.Container(n.Name))
			}
			assert.Contains(t, logs, "all nodes stopping")

			t.Log("a fully stopped cluster starts again")
			for _, n := range cluster.Cluster.Nodes {
				cluster.Docker("start", cluster.Container(n.Name))
			}
			cluster.Await("all nodes to serve", func(ctx context.Context) error {
				for _, n := range observer.Observe(ctx).Nodes {
					if n.State != plan.Serving {
						return errors.New(string(n.Name) + " is " + string(n.State))
					}
				}
				return nil
			})
			text, err := json.Marshal(observer.Observe(t.Context()))
			require.NoError(t, err)
			t.Logf("%s", text)

			t.Log("a stream replica can be removed from a dead node")
			const seedNode, deadNode = "rabbit@rabbit1", "rabbit@rabbit3"
			_, err = cluster.Run(t.Context(),
				rabbitmq.Command{Tool: rabbitmq.CTL, Node: seedNode, Args: []string{"eval",
					`rabbit_amqqueue:declare(rabbit_misc:r(<<"/">>, queue, <<"s">>), true, false, ` +
						`[{<<"x-queue-type">>, longstr, <<"stream">>}], none, <<"test">>).`}})
			require.NoError(t, err)
			cluster.Docker("kill", cluster.Container("rabbit3"))
			stream := rabbitmq.QueueName{VHost: "/", Name: "s"}
			cluster.Await("the replica to be removed", func(ctx context.Context) error {
				// With add set to false, ChangeReplica removes the replica.
				return cluster.Rabbit.ChangeReplica(ctx, seedNode, stream, deadNode, false)
			})
			cluster.Await("two replicas", func(ctx context.Context) error {
				streams, err := cluster.Rabbit.Streams(ctx, seedNode)
				if n := len(streams[stream]); err == nil && n != 2 {
					err = fmt.Errorf("there are %d", n)
				}
				return err
			})
		})
	}
}
