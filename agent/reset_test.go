//go:build cluster

package main_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/test/testcluster"
	"warren/topology"
)

// TestANodeThatWasResetWaitsForItsCluster resets rabbit1 manually, simulates a power failure, and starts
// rabbit1 before the other nodes. rabbit1 is now empty and is the first seed, so it might take this for the
// stack's first start and form a new cluster. It must not: it has to wait for the other nodes and rejoin
// the original cluster.
//
//cluster:long
func TestANodeThatWasResetWaitsForItsCluster(t *testing.T) {
	for _, image := range images {
		t.Run(image, func(t *testing.T) {
			cluster := testcluster.New(t, image, 3)
			observer := observe.New(cluster.Rabbit, cluster.Peers, cluster.Names())
			// awaitCluster waits until all nodes are serving in the same cluster, and returns the ID of that
			// cluster.
			awaitCluster := func() (id string) {
				cluster.Await("one cluster of three", func(ctx context.Context) error {
					state := observer.Observe(ctx)
					id = state.ClusterID
					for _, n := range state.Nodes {
						status, err := cluster.Peers.Status(ctx, n.Name.Host())
						if err != nil || n.State != plan.Serving || status.Node.ClusterID != id {
							return fmt.Errorf("%s is %s, and has not recorded its cluster", n.Name, n.State)
						}
					}
					return nil
				})
				return id
			}
			cluster.StartNodes()
			originalClusterID := awaitCluster()

			usesMnesia := observer.Observe(t.Context()).Metadata.Store == plan.Mnesia

			first, second, third := cluster.Container("rabbit1"), cluster.Container("rabbit2"),
				cluster.Container("rabbit3")
			cluster.Docker("exec", "--user", "rabbitmq", "--env", "HOME="+topology.DataPath, first,
				"sh", "-c", "rabbitmqctl stop_app && rabbitmqctl reset")
			if usesMnesia {
				syncMnesiaLog(t, cluster, "rabbit2", "rabbit3")
			}
			cluster.Docker("kill", first, second, third)
			cluster.Docker("start", first)
			cluster.Await("rabbit1 to report that it has no data", func(ctx context.Context) error {
				if n := observer.Observe(ctx).Nodes[0]; !n.HasData.Is(false) {
					return fmt.Errorf("it is %s", n.State)
				}
				return nil
			})
			cluster.Docker("start", second, third)
			assert.Equal(t, originalClusterID, awaitCluster())
			assert.Contains(t, cluster.Docker("logs", first), "this node was reset")
		})
	}
}

// syncMnesiaLog writes Mnesia's transaction log to disk on the given nodes. Mnesia buffers this log, and
// nodes that are killed immediately after a member has left can fail to boot. See "Nodes keep waiting for
// Mnesia tables" in docs/troubleshooting.md.
func syncMnesiaLog(t *testing.T, cluster *testcluster.Cluster, hosts ...string) {
	t.Helper()
	for _, host := range hosts {
		_, err := cluster.Run(t.Context(), rabbitmq.Command{
			Tool: rabbitmq.CTL, Node: topology.NodeName(host), Args: []string{"eval", "ok = mnesia:sync_log()."},
		})
		require.NoError(t, err)
	}
}
