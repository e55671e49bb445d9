package preflight

import (
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
)

// D16: what another state made is not touched.
func TestWhatAnotherStateMadeIsRefused(t *testing.T) {
	const mine, other = "0123", "4567"
	deployed := LastDeployment{Deployed: true, Owner: mine,
		Nodes: []string{"rabbit1"}}
	begun := LastDeployment{}
	for name, tc := range map[string]struct {
		last    LastDeployment
		owner   string // on the volumes and containers
		refused string
	}{
		"another clone's":                       {begun, other, "rabbit1"},
		"another clone's, of the same name":     {deployed, other, "rabbit1"},
		"of nobody's, before a deployment":      {begun, "", "rabbit1"},
		"the stack's own":                       {deployed, mine, ""},
		"the stack's own, restored by hand":     {deployed, "", ""},
		"the stack's own, of a killed first up": {begun, mine, ""},
	} {
		t.Run(name, func(t *testing.T) {
			containers := enginetest.Nodes("healthy", "healthy", "healthy")
			labels := map[string]string{}
			if tc.owner != "" {
				labels[topology.LabelOwner] = tc.owner
				for _, c := range containers {
					c.Labels[topology.LabelOwner] = tc.owner
				}
			}
			docker := &enginetest.Fake{Volumes: 3, VolumeLabels: labels, Containers: containers}
			found, err := Observe(t.Context(), docker.Group(), three(t), tc.last)
			require.NoError(t, err)
			problems := found.Problems(three(t), Desired(three(t), "", mine))
			if tc.refused == "" {
				assert.Empty(t, problems)
				return
			}
			require.Len(t, problems, 1)
			assert.Contains(t, problems[0], tc.refused)
			assert.Contains(t, problems[0], "another state")
		})
	}
}

func TestANetworkOfAnotherStateIsRefused(t *testing.T) {
	docker := &enginetest.Fake{Networks: []network.Network{{
		Name: "warren-test", Labels: map[string]string{topology.LabelStack: "test", topology.LabelOwner: "4567"},
	}}}
	found, err := Observe(t.Context(), docker.Group(), three(t), LastDeployment{})
	require.NoError(t, err)
	problems := found.Problems(three(t), Desired(three(t), "", "0123"))
	require.Len(t, problems, 1)
	assert.Contains(t, problems[0], "network warren-test")
	assert.Empty(t, found.Problems(three(t), Desired(three(t), "", "4567")))
	assert.Empty(t, found.Problems(three(t), Desired(three(t), "", "")), "not known yet")
}

func TestWhatTheLastDeploymentLeft(t *testing.T) {
	assert.Equal(t, LastDeployment{}, ParseLastDeployment(nil), "a new stack, or a program that exports nothing")
	assert.Equal(t, LastDeployment{}, ParseLastDeployment(map[string]any{"amqpUrl": "x"}),
		"somebody else's program")
	last := ParseLastDeployment(map[string]any{
		"warrenVersion": "0.1.0", "owner": "0123",
		"nodes": []any{map[string]any{"name": "rabbit1", "nodeName": "rabbit@rabbit1"}},
	})
	assert.Equal(t, LastDeployment{
		Deployed: true, Version: "0.1.0", Owner: "0123", Nodes: []string{"rabbit1"},
	}, last)
}

func TestAnEngineWithoutTheNetworkIsRefused(t *testing.T) {
	const lost = "run `warren up --stack test --lost`"
	cluster := three(t)
	last := LastDeployment{Deployed: true}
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
	last := LastDeployment{Deployed: true}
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
		found, err := Observe(t.Context(), docker.Group(), cluster, LastDeployment{})
		require.NoError(t, err)
		return found
	}
	require.ErrorContains(t, look().CheckEngine(t.Context(), docker.Client(), cluster, "id"),
		"run `warren up --stack test --lost`")
	t.Setenv(topology.LostVariable, "1")
	assert.NotEmpty(t, look().NetworkRenewal("", cluster.NetworkName(), "0123"))
}
