package stackconfig

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/render"
)

func TestTheRoomForRecordsKeepsTheOperatorsParameterLimits(t *testing.T) {
	// effectiveTerm returns the setting as RabbitMQ reads it.
	effectiveTerm := func(config topology.Config) string {
		c, err := New("test", config)
		require.NoError(t, err)
		file := render.AdvancedConfig(c, c.Nodes[0], topology.SelfTest{})
		term, _, _ := strings.Cut(file[strings.LastIndex(file, "{runtime_parameters,"):], "\n")
		return strings.TrimSuffix(term, ",")
	}
	const room = "{runtime_parameters, [{global, [{max_value_size, 134217728}]}"
	assert.Equal(t, room+"]}", effectiveTerm(topology.Config{}))

	custom := map[string]string{"rabbit": "{delegate_count, 8}"}
	assert.Equal(t, room+`, {limits, [{<<"federation-upstream">>, 2}, {<<"shovel">>, 5}]}]}`,
		effectiveTerm(topology.Config{
			RabbitMQConf: "runtime_parameters.limits.shovel = 5 # enough\n" +
				"runtime_parameters.limits.federation-upstream = 2\n",
			AdvancedConfig: custom,
		}))
	assert.Equal(t, map[string]string{"rabbit": "{delegate_count, 8}"}, custom)
}

func TestTheRoomForRecordsCannotBeTakenAway(t *testing.T) {
	for _, config := range []topology.Config{
		{RabbitMQConf: "runtime_parameters.global.max_value_size = 1MB"},
		{AdvancedConfig: map[string]string{"rabbit": "{runtime_parameters, [{limits, []}]}"}},
	} {
		_, err := New("test", config)
		assert.ErrorContains(t, err, "Warren's records")
	}
}
