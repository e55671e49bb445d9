package topology_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/stackconfig"
)

func TestPluginsPublishTheirProtocols(t *testing.T) {
	plugins := []string{"rabbitmq_shovel", "rabbitmq_stream_management", "rabbitmq_mqtt"}
	for _, test := range []struct {
		name   string
		config topology.Config
		// mqtt and stream are the expected ports of the three nodes for each protocol. With TLS, they are the TLS
		// ports, which are 100 higher. Nodes on different hosts all use the same port.
		mqtt, stream []int
		// published is the expected number of client ports that each node publishes: one each for AMQP,
		// management and the plugins' protocols, and twice as many if TLS is optional.
		published int
	}{
		{"no plugin", topology.Config{}, nil, nil, 2},
		{"plain text", topology.Config{Plugins: plugins}, []int{1884, 1885, 1886}, []int{5553, 5554, 5555}, 4},
		{"optional", topology.Config{Plugins: plugins, TLS: topology.TLSOptional}, []int{1984, 1985, 1986},
			[]int{5653, 5654, 5655}, 8},
		{"required", topology.Config{Plugins: plugins, TLS: topology.TLSRequired}, []int{1984, 1985, 1986},
			[]int{5653, 5654, 5655}, 4},
		{"hosts", topology.Config{Plugins: plugins, Hosts: sampleHosts("a", "b", "c"), TLS: topology.TLSOff},
			[]int{1884, 1884, 1884},
			[]int{5553, 5553, 5553}, 4},
	} {
		t.Run(test.name, func(t *testing.T) {
			c, err := stackconfig.New("dev", test.config)
			require.NoError(t, err)
			ports := c.Outputs(sampleSecrets).ProtocolPorts
			assert.Equal(t, test.mqtt, ports["mqtt"])
			assert.Equal(t, test.stream, ports["stream"])
			assert.NotContains(t, ports, "stomp")
			assert.Len(t, c.ClientPorts(c.Nodes[1]), test.published)
			if test.mqtt != nil {
				// The load balancer's port comes immediately before the first node's port.
				assert.Equal(t, test.mqtt[0]-1, c.Outputs(sampleSecrets).LoadBalancer.ProtocolPorts["mqtt"])
			}
		})
	}
}
