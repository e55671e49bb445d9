package preflight

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
)

// A first deployment records its outputs even if it fails before it has created a volume.
func TestAStackThatNeverHadVolumesHasNothingToLose(t *testing.T) {
	t.Setenv(topology.LostVariable, "")
	cluster := enginetest.ThreeNodeCluster(t)
	docker := new(enginetest.Fake).Group()
	live, err := Observe(t.Context(), docker, cluster,
		LastDeployment{Deployed: true, Nodes: []string{"rabbit1"}})
	require.NoError(t, err)
	require.NoError(t, live.LocateData(t.Context(), docker, cluster, ""))
	require.NoError(t, live.CheckData(cluster))
	live.Last.HadVolumes = true
	assert.ErrorContains(t, live.CheckData(cluster), "--lost")
}
