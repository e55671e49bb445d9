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

// TestAFirstBootThatWasCutShort starts nodes that were killed while they booted for the first time. Their
// files are damaged, so that RabbitMQ can't boot with them, or hold nothing that others would have to wait
// for.
func TestAFirstBootThatWasCutShort(t *testing.T) {
	for _, image := range images {
		t.Run(image, func(t *testing.T) {
			r := testcluster.New(t, image, 3)
			for name, left := range map[string]string{
				"rabbit1": "/quorum/rabbit@rabbit1/names.dets", // a file that Erlang creates empty
				"rabbit2": "/coordination/rabbit@rabbit2/config",
				"rabbit3": "-feature_flags",
			} {
				file := fmt.Sprintf("%s/mnesia/%s%s", topology.DataPath, topology.NodeName(name), left)
				r.Docker("run", "--rm", "--volume", r.Container(name)+topology.VolumeSuffix+":"+topology.DataPath,
					"--entrypoint", "sh", image, "-c", `mkdir -p "$(dirname "$1")" && : > "$1"`, "sh", file)
			}
			r.StartNodes()
			for _, n := range r.Cluster.Nodes {
				r.StartJob(n.Name+"-join", r.Desired(plan.ScopeJoin, n.Name))
			}
			for _, n := range r.Cluster.Nodes {
				r.AwaitJob(n.Name + "-join")
			}
			var crashes int
			_, err := fmt.Sscan(r.Docker("inspect", "--format", "{{.RestartCount}}", r.Container("rabbit1")), &crashes)
			require.NoError(t, err)
			assert.LessOrEqual(t, crashes, 1, "once, to find out that the files are damaged")
		})
	}
}
