package render_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/render"
	"warren/topology/stackconfig"
)

func TestTheSelfTestHasTheSettingsOfTheNodes(t *testing.T) {
	cluster, err := stackconfig.New("prod", topology.Config{
		MemoryLimit: "2GiB", RabbitMQConf: "default_queue_type = quorum", TLS: topology.TLSRequired,
		AdvancedConfig: map[string]string{"rabbit": "{consumer_timeout, 1000}"},
	})
	require.NoError(t, err)
	files := render.SelfTestFiles(cluster)
	conf := files[topology.RabbitMQConfPath]
	assert.Contains(t, conf, "deprecated_features.permit.transient_nonexcl_queues = true")
	assert.Contains(t, conf, "total_memory_available_override_value = 2147483648")
	assert.Contains(t, conf, "default_queue_type = quorum")
	assert.Contains(t, files[topology.AdvancedConfigPath], "{consumer_timeout, 1000}")
	assert.NotContains(t, conf, "rabbit@rabbit1", "the node has no peers")
	assert.NotContains(t, conf, "certfile", "the node has no certificate")
}

func TestANodeOnlyUsesAndAnnouncesWhatHasPassedTheSelfTest(t *testing.T) {
	cluster, err := stackconfig.New("prod", topology.Config{})
	require.NoError(t, err)
	var selfTest topology.SelfTest
	assert.Contains(t, render.AdvancedConfig(cluster, cluster.Nodes[0], selfTest), `<<"explicit">>`)
	assert.Empty(t, render.DisabledModules(selfTest))

	for _, feature := range []topology.Feature{
		topology.FeatureDefaultLimit, topology.FeatureLossCheck, topology.FeatureRepairs,
	} {
		selfTest.Fail(topology.FeatureFailure{Feature: feature})
	}
	assert.NotContains(t, render.AdvancedConfig(cluster, cluster.Nodes[0], selfTest), `<<"explicit">>`)
	assert.Equal(t, "warren_loss", render.DisabledModules(selfTest))
	assert.Contains(t, render.ErlangModules(cluster, selfTest), topology.ModuleReplicaGuard)
}
