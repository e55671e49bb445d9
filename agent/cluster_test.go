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
	"warren/test/testcluster"
)

var images = []string{"warren/rabbitmq:4.3", "warren/rabbitmq:4.0", "warren/rabbitmq:3.10"}

// TestAgentRunsACluster starts a cluster by the agent alone, in every series, and stops it.
func TestAgentRunsACluster(t *testing.T) {
	for _, image := range images {
		t.Run(image, func(t *testing.T) {
			r := testcluster.New(t, image, 3)
			start := time.Now()
			r.StartNodes()
			for _, n := range r.Cluster.Nodes {
				r.StartJob(n.Name+"-join", r.Desired(plan.ScopeJoin, n.Name))
			}
			for _, n := range r.Cluster.Nodes {
				r.AwaitJob(n.Name + "-join")
			}
			r.StartJob("reconcile", r.Desired(plan.ScopeReconcile, ""))
			r.AwaitJob("reconcile")
			t.Logf("from nothing: %.1f s", time.Since(start).Seconds())

			observer := observe.New(r.Rabbit, r.Peers, r.Names())
			view := observer.Observe(t.Context())
			require.Len(t, view.Nodes, 3)
			for _, n := range view.Nodes {
				assert.Equal(t, plan.Serving, n.State, n.Name)
				assert.True(t, n.Member.Is(true))
				assert.True(t, n.Data.Is(true))
			}
			assert.True(t, view.QueuesKnown)
			assert.True(t, view.LostKnown)
			for _, scope := range []plan.Scope{plan.ScopeReconcile, plan.ScopeJoin} {
				decision := plan.Plan(view, r.Desired(scope, "rabbit2"))
				assert.Truef(t, decision.Done(), "%s: %+v", scope, decision)
			}

			t.Log("a node that is stopped drains, and starts again")
			start = time.Now()
			r.Docker("stop", r.Container("rabbit1"))
			t.Logf("stopped: %.1f s", time.Since(start).Seconds())
			log := r.Docker("logs", r.Container("rabbit1"))
			assert.Contains(t, log, "drain rabbit@rabbit1")
			r.Docker("start", r.Container("rabbit1"))
			r.Await("rabbit1 to serve again", func(ctx context.Context) error {
				if s := observer.Observe(ctx).Nodes[0].State; s != plan.Serving {
					return fmt.Errorf("it is %s", s)
				}
				return nil
			})

			t.Log("all go at once when all are told to stop")
			start = time.Now()
			r.Docker("stop", r.Container("rabbit1"), r.Container("rabbit2"), r.Container("rabbit3"))
			t.Logf("all stopped: %.1f s", time.Since(start).Seconds())
			var logs string // only the node that is told last is sure to find the others stopping
			for _, n := range r.Cluster.Nodes {
				logs += r.Docker("logs", r.Container(n.Name))
			}
			assert.Contains(t, logs, "all nodes stop")

			t.Log("a cluster of which all nodes are stopped starts together")
			for _, n := range r.Cluster.Nodes {
				r.Docker("start", r.Container(n.Name))
			}
			r.Await("all to serve", func(ctx context.Context) error {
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

			t.Log("a stream lets go of the replica on a node that is dead")
			const first, dead = "rabbit@rabbit1", "rabbit@rabbit3"
			_, err = r.Run(t.Context(), rabbitmq.Command{Tool: rabbitmq.CTL, Node: first, Args: []string{"eval",
				`rabbit_amqqueue:declare(rabbit_misc:r(<<"/">>, queue, <<"s">>), true, false, ` +
					`[{<<"x-queue-type">>, longstr, <<"stream">>}], none, <<"test">>).`}})
			require.NoError(t, err)
			r.Docker("kill", r.Container("rabbit3"))
			stream := rabbitmq.QueueName{VHost: "/", Name: "s"}
			r.Await("the stream to let go", func(ctx context.Context) error {
				return r.Rabbit.ChangeReplica(ctx, first, stream, dead, false)
			})
			r.Await("two replicas", func(ctx context.Context) error {
				streams, err := r.Rabbit.Streams(ctx, first)
				if n := len(streams[stream]); err == nil && n != 2 {
					err = fmt.Errorf("there are %d", n)
				}
				return err
			})
		})
	}
}
