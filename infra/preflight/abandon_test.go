package preflight

import (
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/agent/plan"
	"warren/test/enginetest"
	"warren/topology"
)

// A formation that an interrupted deployment left at work may want other nodes than this one. One that has
// come to its end is left alone.
func TestAFormationAtWorkIsAbandonedAndReplaced(t *testing.T) {
	for status, test := range map[string]struct {
		killed     []string
		generation string
	}{
		"Up 2 minutes (health: starting)": {[]string{"formation-id"}, "4"},
		"Up 2 minutes (healthy)":          {nil, "3"},
		"Up 2 minutes (unhealthy)":        {[]string{"formation-id"}, "4"}, // it goes on, though it got no further
	} {
		cluster := three(t)
		docker := &enginetest.Fake{Volumes: 3, Containers: enginetest.Nodes("healthy", "healthy", "healthy")}
		docker.Containers = append(docker.Containers, container.Summary{
			ID: "formation-id", Names: []string{"/" + cluster.FormationContainerName()},
			State: container.StateRunning, Status: status,
			Labels: map[string]string{
				topology.LabelStack: enginetest.Stack, topology.LabelRole: topology.RoleFormation,
				topology.LabelGeneration: "3",
			},
		})
		found, err := Observe(t.Context(), docker.Group(), cluster, LastDeployment{})
		require.NoError(t, err)
		require.NoError(t, found.AbandonFormation(t.Context(), docker.Group(), cluster))
		assert.Equal(t, test.killed, docker.Killed, status)
		assert.Equal(t, test.generation, found.FormationGeneration(cluster), status)
	}
}

// A queue was declared while nodes were missing, or one node was left and went on alone.
func TestQueuesThatLackReplicasNeedANewFormation(t *testing.T) {
	cluster := three(t)
	found := &LiveState{Containers: map[Place]Container{
		{"", cluster.FormationContainerName()}: {ID: "formation-id", Generation: "3"},
	}}
	replicas := []plan.Replica{{Node: "rabbit@rabbit1"}, {Node: "rabbit@rabbit2"}, {Node: "rabbit@rabbit3"}}
	for _, test := range []struct {
		queue      plan.Queue
		generation string
	}{
		{plan.Queue{Type: plan.Quorum, Group: plan.Group{Replicas: replicas}}, "3"},
		{plan.Queue{Type: plan.Quorum, Group: plan.Group{Replicas: replicas[:1]}}, "4"},
		{plan.Queue{Type: plan.Stream, Wanted: 5, Group: plan.Group{Replicas: replicas}}, "3"}, // of three nodes
		{plan.Queue{Type: plan.Quorum, Wanted: 1, Group: plan.Group{Replicas: replicas[:1]}}, "3"},
		{plan.Queue{Type: plan.Classic, Group: plan.Group{Replicas: replicas[:1]}}, "3"},
	} {
		found.View.Queues = []plan.Queue{test.queue}
		assert.Equal(t, test.generation, found.FormationGeneration(cluster), "%+v", test.queue)
	}
}

// A scale-in was interrupted before the containers of the nodes that left were deleted. They have started
// once more and joined. The formation has to let them go again, before Pulumi deletes them.
func TestMembersThatAreNotWantedNeedANewFormation(t *testing.T) {
	cluster := three(t)
	docker := &enginetest.Fake{Volumes: 3, Containers: append(enginetest.Nodes("healthy", "healthy", "healthy"),
		container.Summary{
			ID: "formation-id", Names: []string{"/" + cluster.FormationContainerName()},
			State: container.StateRunning, Status: "Up 2 minutes (healthy)",
			Labels: map[string]string{
				topology.LabelStack: enginetest.Stack, topology.LabelRole: topology.RoleFormation,
				topology.LabelGeneration: "3",
			},
		})}
	found, err := Observe(t.Context(), docker.Group(), cluster, LastDeployment{})
	require.NoError(t, err)
	require.Equal(t, "3", found.FormationGeneration(cluster))
	found.View.Nodes = append(found.View.Nodes, plan.Node{Name: "rabbit@rabbit4", Member: plan.Known(true)})
	assert.Equal(t, "4", found.FormationGeneration(cluster))
}
