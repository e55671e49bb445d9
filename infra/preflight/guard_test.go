package preflight

import (
	"encoding/json"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/test/enginetest"
	"warren/topology"
)

func TestDataIsDisposableOnlyWithFreshProof(t *testing.T) {
	var view plan.State
	require.NoError(t, json.Unmarshal([]byte(agentView(t, "rabbit@rabbit3")), &view))
	view.Queues = []plan.Queue{{
		QueueID: plan.QueueID{VHost: "/", Name: "invoices"}, Type: plan.Classic, Durable: true,
		Group: plan.Group{Replicas: []plan.Replica{{Node: "rabbit@rabbit3"}}},
	}}
	withNewQueue, err := json.Marshal(view)
	require.NoError(t, err)

	for name, c := range map[string]struct {
		// view is what the agents report, and leaves is true if rabbit3 is no longer in the stack.
		view    string
		leaves  bool
		wantErr string
	}{
		"the node has stopped":     {view: agentView(t, "rabbit@rabbit3")},
		"the node is running":      {view: agentView(t), wantErr: "still running"},
		"the node was not removed": {view: agentView(t, "rabbit@rabbit3"), leaves: true, wantErr: "still a member"},
		"the node has a new queue": {view: string(withNewQueue), wantErr: "invoices"},
		"another node has failed":  {view: agentView(t, "rabbit@rabbit2", "rabbit@rabbit3"), wantErr: "majority"},
		"no agent responds":        {wantErr: "majority"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := threeNodeCluster(t)
				if c.leaves {
					cluster.Nodes = cluster.Nodes[:2]
				}
				docker := &enginetest.Fake{Containers: enginetest.Nodes("healthy"), Run: enginetest.Prints(c.view)}
				err := new(LiveState).AwaitDisposable(t.Context(), docker.Group(), cluster, "rabbit3")
				if c.wantErr == "" {
					assert.NoError(t, err)
					return
				}
				assert.ErrorContains(t, err, c.wantErr)
			})
		})
	}
}

// A first deployment records its outputs even if it fails before it has created a volume.
func TestAStackThatNeverHadVolumesHasNothingToLose(t *testing.T) {
	t.Setenv(topology.LostVariable, "")
	cluster := threeNodeCluster(t)
	docker := new(enginetest.Fake).Group()
	live, err := Observe(t.Context(), docker, cluster,
		LastDeployment{Deployed: true, Nodes: []string{"rabbit1"}})
	require.NoError(t, err)
	require.NoError(t, live.LocateData(t.Context(), docker, cluster, ""))
	require.NoError(t, live.CheckData(cluster))
	live.Last.HadVolumes = true
	assert.ErrorContains(t, live.CheckData(cluster), "--lost")
}
