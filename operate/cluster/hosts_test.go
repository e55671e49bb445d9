package cluster

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/stackconfig"
)

func TestHostsOfMonitoringContainers(t *testing.T) {
	stack, err := stackconfig.New("test", topology.Config{
		Hosts: []topology.Host{
			{Name: "h1", Engine: "ssh://a", Address: "192.0.2.1"},
			{Name: "h2", Engine: "ssh://b", Address: "192.0.2.2"},
			{Name: "h3", Engine: "ssh://c", Address: "192.0.2.3"},
		},
		Monitoring: topology.MonitoringConfig{Enabled: true},
	})
	require.NoError(t, err)
	hosts := hostsByContainer(stack.Outputs(topology.Secrets{}))
	// A monitor is a Prometheus together with its Alertmanager. Two of the three hosts run one.
	require.Len(t, stack.Monitors(), 2)
	for _, monitor := range stack.Monitors() {
		assert.Equal(t, monitor.Host, hosts[monitor.ContainerName(topology.PrometheusHost)])
		assert.Equal(t, monitor.Host, hosts[monitor.ContainerName(topology.AlertmanagerHost)])
	}
	// The stack has no Grafana, so its container name is empty.
	assert.NotContains(t, hosts, "", "an empty container name must not be mapped to a host")
}
