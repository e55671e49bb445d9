//go:build cluster

package main_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/observe"
	"warren/internal/plan"
	"warren/test/testcluster"
	"warren/topology"
)

// TestANodeThatWasResetWaitsForItsCluster resets the first seed by hand. After a power failure it is the
// first node that is back.
func TestANodeThatWasResetWaitsForItsCluster(t *testing.T) {
	for _, image := range images {
		t.Run(image, func(t *testing.T) {
			r := testcluster.New(t, image, 3)
			observer := observe.New(r.Rabbit, r.Peers, r.Names())
			awaitCluster := func() (id string) {
				r.Await("one cluster of three", func(ctx context.Context) error {
					view := observer.Observe(ctx)
					id = view.ClusterID
					for _, n := range view.Nodes {
						status, err := r.Peers.Status(ctx, n.Name.Host())
						if err != nil || n.State != plan.Serving || status.Node.ClusterID != id {
							return fmt.Errorf("%s is %s, and has not noted the cluster", n.Name, n.State)
						}
					}
					return nil
				})
				return id
			}
			r.StartNodes()
			before := awaitCluster()

			first, second, third := r.Container("rabbit1"), r.Container("rabbit2"), r.Container("rabbit3")
			r.Docker("exec", "--user", "rabbitmq", "--env", "HOME="+topology.DataPath, first,
				"sh", "-c", "rabbitmqctl stop_app && rabbitmqctl reset")
			r.Docker("kill", first, second, third)
			r.Docker("start", first)
			r.Await("rabbit1 to say that it has no data", func(ctx context.Context) error {
				if n := observer.Observe(ctx).Nodes[0]; !n.Data.Is(false) {
					return fmt.Errorf("it is %s", n.State)
				}
				return nil
			})
			r.Docker("start", second, third)
			assert.Equal(t, before, awaitCluster())
			assert.Contains(t, r.Docker("logs", first), "this node was reset")
		})
	}
}
