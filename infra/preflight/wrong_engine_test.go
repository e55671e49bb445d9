package preflight

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
)

func TestAnEngineWithoutTheNetworkIsRefused(t *testing.T) {
	const lost = "run `make up STACK=test LOST=1`"
	cluster := three(t)
	last := LastDeployment{Known: true, Deployed: true, Network: cluster.NetworkName()}
	check := func(docker *enginetest.Fake) error {
		found, err := Observe(t.Context(), docker.Group(), cluster, last)
		require.NoError(t, err)
		return found.CheckEngine(t.Context(), docker.Client(), cluster, "id")
	}
	require.NoError(t, check(&enginetest.Fake{}))
	require.ErrorContains(t, check(&enginetest.Fake{Unused: true}), lost)

	err := check(&enginetest.Fake{Unused: true, Volumes: 1})
	require.ErrorContains(t, err, "run this there")
	assert.NotContains(t, err.Error(), lost, "not all is lost")
	t.Setenv(topology.LostVariable, "1")
	assert.NotContains(t, check(&enginetest.Fake{Unused: true}).Error(), lost, "that was said already")
}

// Pulumi keeps the network in its state, by which CheckEngine sees that the engine is another one. It is made
// again if somebody confirms the loss, or if the rest of the cluster shows that the engine is the right one.
// Another cluster of the same name shows nothing.
func TestTheNetworkIsRenewedWhereTheClusterIs(t *testing.T) {
	cluster := three(t)
	last := LastDeployment{Known: true, Deployed: true}
	renewal := func(docker *enginetest.Fake) string {
		found, err := Observe(t.Context(), docker.Group(), cluster, last)
		require.NoError(t, err)
		return found.NetworkRenewal("", cluster.NetworkName(), "0123")
	}
	volumeOf := func(owner string) *enginetest.Fake {
		return &enginetest.Fake{Volumes: 1, VolumeLabels: map[string]string{topology.LabelOwner: owner}}
	}
	assert.Empty(t, renewal(&enginetest.Fake{}))
	assert.Empty(t, renewal(volumeOf("4567")))
	assert.NotEmpty(t, renewal(volumeOf("0123")))
	t.Setenv(topology.LostVariable, "1")
	assert.NotEmpty(t, renewal(&enginetest.Fake{}))
}

// A first deployment may have been interrupted when it had made the network, which somebody then removed.
func TestALossAfterAnInterruptedFirstDeploymentCanBeConfirmed(t *testing.T) {
	cluster, docker := three(t), &enginetest.Fake{Unused: true}
	look := func() *LiveState {
		found, err := Observe(t.Context(), docker.Group(), cluster, LastDeployment{Known: true})
		require.NoError(t, err)
		return found
	}
	require.ErrorContains(t, look().CheckEngine(t.Context(), docker.Client(), cluster, "id"),
		"run `make up STACK=test LOST=1`")
	t.Setenv(topology.LostVariable, "1")
	assert.NotEmpty(t, look().NetworkRenewal("", cluster.NetworkName(), "0123"))
}
