package preflight

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

func TestPluginsAreReadInTheFormThatRabbitMQWrites(t *testing.T) {
	assert.Equal(t, []string{"rabbitmq_amqp1_0", "Ours"}, pluginsIn("[rabbitmq_amqp1_0,\n 'Ours'].\n"))
	assert.Empty(t, pluginsIn("[].\n"))
}

func TestTheRefusalNamesThePluginsAndWhatUsesThem(t *testing.T) {
	node := topology.Node{Name: "rabbit1"}
	require.NoError(t, pluginsInUse(node, nil))

	var uses []pluginUse
	require.NoError(t, json.Unmarshal([]byte(`[
		{"plugin": "a", "kind": "exchange", "count": 5, "examples": [{"vhost": "/", "name": "x\ny"}]},
		{"plugin": "a", "kind": "policy", "count": 1, "examples": [{"vhost": "/", "name": "p"}]},
		{"plugin": "b", "kind": "connection", "count": 1, "examples": [{"vhost": "iot", "name": "sensor"}]}
	]`), &uses))
	uses[2].node = "rabbit3"
	err := pluginsInUse(node, uses)
	assert.ErrorContains(t, err, `rabbit1 was not restarted, because it would lose plugins that are in use:
  - a is used by 5 exchanges: "x\ny" in virtual host "/" and 4 more
  - a is used by 1 policy: "p" in virtual host "/"
  - b is used by 1 connection to rabbit3: user "sensor" in virtual host "iot"
`)
	assert.ErrorContains(t, err, "so add a and b there")
	assert.ErrorContains(t, err, "`rabbitmq-plugins disable a b`")
}
