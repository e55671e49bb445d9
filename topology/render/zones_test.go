package render_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/render"
	"warren/topology/stackconfig"
)

// confsOf renders the rabbitmq.conf of each node, by the name of its host.
func confsOf(t *testing.T, series string, hosts []topology.Host) map[string]string {
	t.Helper()
	c, err := stackconfig.New("test", topology.Config{Image: "rabbitmq:" + series, Hosts: hosts})
	require.NoError(t, err)
	confs := map[string]string{}
	for _, n := range c.Nodes {
		confs[n.Host] = render.RabbitMQConf(c, n)
	}
	return confs
}

func TestEachNodeIsTaggedWithItsZone(t *testing.T) {
	confs := confsOf(t, "4.4.2", sampleHosts("eu-west-1a", "rack #1", "rack #2\nheartbeat = 0"))
	for host, tag := range map[string]string{
		"h1": "eu-west-1a", "h2": "rack+%231", "h3": "rack+%232%0Aheartbeat+%3D+0",
	} {
		assert.Contains(t, confs[host], "\nnode_tags.zone = "+tag+"\nquorum_queue.member_placement_tag = zone\n")
	}
}

func TestNodesAreOnlyTaggedIfRabbitMQCanUseTheZones(t *testing.T) {
	for name, confs := range map[string]map[string]string{
		"one machine":         confsOf(t, "4.4.2", nil),
		"hosts without zones": confsOf(t, "4.4.2", sampleHosts("", "", "")),
		"an older series":     confsOf(t, "4.3.9", sampleHosts("a", "b", "c")),
	} {
		require.NotEmpty(t, confs)
		for _, conf := range confs {
			assert.NotContains(t, conf, "zone", name)
		}
	}
}
