package maintenance

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/stackconfig"
)

func TestOnlyAlertsOfRedundantContainersAreSilenced(t *testing.T) {
	// patterns returns the matchers, as "label=pattern", that silence alerts while rabbit1 is stopped.
	patterns := func(hosts []topology.Host, hasClassicQueues bool) (all []string) {
		cluster, err := stackconfig.New("prod", topology.Config{
			Hosts: hosts, TLS: topology.TLSOff, Monitoring: topology.MonitoringConfig{Enabled: true},
		})
		require.NoError(t, err)
		outputs := cluster.Outputs(topology.Secrets{})
		for _, matcher := range alertsOfNode(outputs, outputs.Nodes[0], hasClassicQueues) {
			all = append(all, matcher.Label+"="+matcher.Pattern)
		}
		return all
	}
	// On a single host, no other load balancer or monitoring container could take over, so only the node's own
	// alerts are silenced.
	assert.Equal(t, []string{"node=rabbit1", "container=warren-prod-rabbit1"}, patterns(nil, false))
	// With three hosts, the alerts of the other containers on rabbit1's host are silenced too. RabbitMQQueueDown
	// is added because the node has classic queues.
	assert.Equal(t, []string{
		"node=rabbit1",
		"container=warren-prod-rabbit1|warren-prod-haproxy-h1|warren-prod-prometheus-h1|warren-prod-alertmanager-h1",
		"alertname=RabbitMQQueueDown",
	}, patterns([]topology.Host{
		{Name: "h1", Engine: "ssh://a", Address: "192.0.2.1"},
		{Name: "h2", Engine: "ssh://b", Address: "192.0.2.2"},
		{Name: "h3", Engine: "ssh://c", Address: "192.0.2.3"},
	}, true))
}
