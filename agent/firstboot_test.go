//go:build cluster

package main_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/test/testcluster"
	"warren/topology"
)

// TestInterruptedFirstBoot simulates nodes that were killed during their first boot, by putting an empty
// leftover file on each volume. The cluster must still form, even though RabbitMQ may be unable to boot
// with such a file. A node with the file must not be mistaken for a node with data, or the other nodes
// would wait for it.
//
//cluster:long
func TestInterruptedFirstBoot(t *testing.T) {
	for _, image := range images {
		t.Run(image, func(t *testing.T) {
			cluster := testcluster.New(t, image, 3)
			// Each leftover is appended to the path of the node's data directory. The feature flags file is next to
			// that directory rather than inside it, so its entry has no leading slash.
			for name, leftover := range map[string]string{
				"rabbit1": "/quorum/rabbit@rabbit1/names.dets", // Erlang first creates this as an empty file.
				"rabbit2": "/coordination/rabbit@rabbit2/config",
				"rabbit3": "-feature_flags",
			} {
				file := fmt.Sprintf("%s/mnesia/%s%s", topology.DataPath, topology.NodeName(name), leftover)
				cluster.Docker("run", "--rm", "--volume",
					cluster.Container(name)+topology.VolumeSuffix+":"+topology.DataPath,
					"--entrypoint", "sh", image, "-c", `mkdir -p "$(dirname "$1")" && : > "$1"`, "sh", file)
			}
			cluster.StartNodes()
			for _, n := range cluster.Cluster.Nodes {
				cluster.StartJob(n.Name+"-join", cluster.Desired(plan.ScopeJoin, n.Name))
			}
			for _, n := range cluster.Cluster.Nodes {
				cluster.AwaitJob(n.Name + "-join")
			}
			var crashes int
			_, err := fmt.Sscan(cluster.Docker("inspect", "--format", "{{.RestartCount}}",
				cluster.Container("rabbit1")), &crashes)
			require.NoError(t, err)
			assert.LessOrEqual(t, crashes, 1, "the node may crash once, to detect the damaged files")
		})
	}
}
