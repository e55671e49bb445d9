package preflight

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/tempnode"
	"warren/topology"
)

func failing(failures ...topology.FeatureFailure) topology.SelfTest {
	return topology.SelfTest{RabbitMQ: "4.9.0", Failures: failures}
}

func TestAStackOnlyLosesAProtectionWithConsent(t *testing.T) {
	lossCheck := topology.FeatureFailure{Feature: topology.FeatureLossCheck, Reason: "a field has moved"}
	guard := topology.FeatureFailure{Feature: topology.FeatureReplicaGuard}
	elections := topology.FeatureFailure{Feature: topology.FeaturePromptElection}
	c := &topology.Cluster{Config: topology.Config{Image: "next:4.9"}}

	require.NoError(t, checkFeatures(c, failing(), failing()))
	require.NoError(t, checkFeatures(c, failing(elections), failing()), "no message depends on that feature")
	require.NoError(t, checkFeatures(c, failing(guard), failing(guard)), "the stack already lacks the feature")

	err := checkFeatures(c, failing(lossCheck, elections), failing(guard))
	require.ErrorContains(t, err, `the feature "loss check" does not work`)
	require.ErrorContains(t, err, "a field has moved")
	require.ErrorContains(t, err, `warren:acceptLostFeatures: ["loss check"]`)

	c.AcceptLostFeatures = []topology.Feature{topology.FeatureLossCheck}
	require.NoError(t, checkFeatures(c, failing(lossCheck, elections), failing()))
	assert.ErrorContains(t, checkFeatures(c, failing(lossCheck, guard), failing()),
		`warren:acceptLostFeatures: ["loss check","replica guard"]`)
}

func TestASlowSelfTestDoesNotBlameTheImage(t *testing.T) {
	c := &topology.Cluster{Config: topology.Config{Image: "next:4.9"}}
	for _, feature := range []topology.Feature{topology.FeatureDeployment, topology.FeaturePromptElection} {
		err := checkFeatures(c, failing(topology.FeatureFailure{Feature: feature, RanOutOfTime: true}), failing())
		require.ErrorContains(t, err, "may be too busy", feature)
		assert.NotContains(t, err.Error(), "another warren:image")
	}

	fixture := newImageTest(t)
	fixture.Test = func(
		ctx context.Context, _ *engine.Client, _ tempnode.SelfTestOptions,
	) (topology.SelfTest, error) {
		<-ctx.Done()
		return topology.SelfTest{}, ctx.Err()
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), selfTestTimeout)
		defer cancel()
		_, err := fixture.run(ctx, []string{"new:4.3"})
		require.ErrorContains(t, err, "ran out of time")
		assert.NotContains(t, err.Error(), "another warren:image")
	})
}
