package preflight

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/test/enginetest"
)

// After a host has been replaced, the agents on the other hosts still use the address of the lost host.
// Only the agent of the new node, rabbit3, sees that this node is serving.
func TestAgentsAreQueriedUntilOneSeesEveryNode(t *testing.T) {
	stale := enginetest.AgentView(t, "rabbit@rabbit3")
	current := enginetest.AgentView(t)
	docker := &enginetest.Fake{
		Containers: enginetest.Nodes("healthy", "healthy", "healthy"),
		Run:        enginetest.Prints(stale, stale, current),
	}
	cluster := enginetest.ThreeNodeCluster(t)
	live, err := Observe(t.Context(), docker.Group(), cluster, LastDeployment{})
	require.NoError(t, err)
	assert.Equal(t, plan.Serving, live.Node(cluster.Nodes[2]).State)
	assert.Len(t, docker.Execs, 3)
}

// The agent of rabbit1 is queried first. It is cut off from the other nodes, and reports both as down. The
// second agent only reports rabbit1 as down. The second view must be used, because it has more running
// nodes.
func TestTheViewOfTheMajorityIsUsed(t *testing.T) {
	nodes := enginetest.Nodes("healthy", "healthy", "healthy")
	docker := &enginetest.Fake{
		VolumeCount: 3, Containers: nodes,
		Run: enginetest.Prints(enginetest.AgentView(t, "rabbit@rabbit2", "rabbit@rabbit3"),
			enginetest.AgentView(t, "rabbit@rabbit1")),
	}
	assert.Equal(t, [][]string{{"rabbit1"}, {"rabbit2"}, {"rabbit3"}},
		orderOf(t, docker, enginetest.ThreeNodeCluster(t)))
}

// Only a node's own agent shows which peers its host can reach, for example through a firewall. The agent
// of the node that is restarted next is therefore queried first.
func TestTheAgentOfTheNextNodeIsQueriedFirst(t *testing.T) {
	assert.Equal(t, "rabbit2-id", runningNodeContainers(enginetest.HealthyNodes(), "rabbit2")[0].ID)
}
