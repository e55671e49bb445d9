package preflight

import (
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
)

func TestResourcesOfAnotherStateAreRefused(t *testing.T) {
	// An owner is the ID of a Pulumi state. Every Docker object that is deployed from that state has the ID as
	// a label.
	const thisOwner, otherOwner = "0123", "4567"
	deployed := LastDeployment{Deployed: true, Owner: thisOwner, Nodes: []string{"rabbit1"}}
	notDeployed := LastDeployment{}
	for name, tc := range map[string]struct {
		last LastDeployment
		// owner is the label on the volumes and containers.
		owner string
		// refused is the node that the refusal must name. It is empty if the deployment is allowed.
		refused string
	}{
		"another owner, new stack":            {notDeployed, otherOwner, "rabbit1"},
		"another owner, deployed stack":       {deployed, otherOwner, "rabbit1"},
		"no owner, new stack":                 {notDeployed, "", "rabbit1"},
		"same owner":                          {deployed, thisOwner, ""},
		"no owner, restored manually":         {deployed, "", ""},
		"same owner, killed first deployment": {notDeployed, thisOwner, ""},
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
			docker := &enginetest.Fake{VolumeCount: 3, VolumeLabels: labels, Containers: containers}
			live, err := Observe(t.Context(), docker.Group(), enginetest.ThreeNodeCluster(t), tc.last)
			require.NoError(t, err)
			// The empty argument is the Erlang cookie, which does not matter here.
			problems := live.Problems(enginetest.ThreeNodeCluster(t),
				Desired(enginetest.ThreeNodeCluster(t), "", thisOwner))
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
	// The network has the owner 4567. The owner passed to Desired below is that of the deployment.
	docker := &enginetest.Fake{Networks: []network.Network{{
		Name: "warren-test", Labels: map[string]string{topology.LabelStack: "test", topology.LabelOwner: "4567"},
	}}}
	live, err := Observe(t.Context(), docker.Group(), enginetest.ThreeNodeCluster(t), LastDeployment{})
	require.NoError(t, err)
	problems := live.Problems(enginetest.ThreeNodeCluster(t),
		Desired(enginetest.ThreeNodeCluster(t), "", "0123"))
	require.Len(t, problems, 1)
	assert.Contains(t, problems[0], "network warren-test")
	assert.Empty(t, live.Problems(enginetest.ThreeNodeCluster(t),
		Desired(enginetest.ThreeNodeCluster(t), "", "4567")))
	assert.Empty(t, live.Problems(enginetest.ThreeNodeCluster(t),
		Desired(enginetest.ThreeNodeCluster(t), "", "")),
		"the owner is not known yet")
}

func TestParseLastDeployment(t *testing.T) {
	assert.Equal(t, LastDeployment{}, ParseLastDeployment(nil), "a new stack, or a program that exports nothing")
	assert.Equal(t, LastDeployment{}, ParseLastDeployment(map[string]any{"amqpUrl": "x"}),
		"the outputs of an unrelated program")
	last := ParseLastDeployment(map[string]any{
		"warrenVersion": "0.1.0", "owner": "0123",
		"nodes": []any{map[string]any{"name": "rabbit1", "nodeName": "rabbit@rabbit1"}},
	})
	assert.Equal(t, LastDeployment{
		Deployed: true, Version: "0.1.0", Owner: "0123", Nodes: []string{"rabbit1"}, TLS: topology.TLSOff,
	}, last)
}

func TestAnEngineWithoutTheNetworkIsRefused(t *testing.T) {
	const lostAdvice = "run `warren up --stack test --lost`"
	cluster := enginetest.ThreeNodeCluster(t)
	last := LastDeployment{Deployed: true}
	// check runs CheckEngine with "id" as the ID that Pulumi's state has for the network. The fake engine has
	// that network unless PulumiUsesOtherEngine is set.
	check := func(docker *enginetest.Fake) error {
		live, err := Observe(t.Context(), docker.Group(), cluster, last)
		require.NoError(t, err)
		return live.CheckEngine(t.Context(), docker.Client(), cluster, "id")
	}
	require.NoError(t, check(&enginetest.Fake{}))
	require.ErrorContains(t, check(&enginetest.Fake{PulumiUsesOtherEngine: true}), lostAdvice)

	err := check(&enginetest.Fake{PulumiUsesOtherEngine: true, VolumeCount: 1})
	require.ErrorContains(t, err, "run this command there")
	assert.NotContains(t, err.Error(), lostAdvice, "a volume still exists")
	t.Setenv(topology.LostVariable, "1")
	assert.NotContains(t, check(&enginetest.Fake{PulumiUsesOtherEngine: true}).Error(), lostAdvice,
		"the loss has already been confirmed")
}

// A first deployment may have been interrupted after it created the network, and someone may then have
// removed the network.
func TestALossAfterAnInterruptedFirstDeploymentCanBeConfirmed(t *testing.T) {
	cluster := enginetest.ThreeNodeCluster(t)
	docker := &enginetest.Fake{PulumiUsesOtherEngine: true}
	observe := func() *LiveState {
		live, err := Observe(t.Context(), docker.Group(), cluster, LastDeployment{})
		require.NoError(t, err)
		return live
	}
	require.ErrorContains(t, observe().CheckEngine(t.Context(), docker.Client(), cluster, "id"),
		"run `warren up --stack test --lost`")
	t.Setenv(topology.LostVariable, "1")
	assert.NotEmpty(t, observe().NetworkRenewal("", cluster.NetworkName()))
}
