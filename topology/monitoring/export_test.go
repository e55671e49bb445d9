package monitoring

import (
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/stackconfig"
)

//cluster:short
func TestExternalPrometheusAcceptsTheScrapeFile(t *testing.T) {
	tool, dir := promtool(t), t.TempDir()
	require.NoError(t, os.Chmod(dir, 0o755))
	for name, text := range map[string]string{
		"scrape.yml":     ScrapeFile(testStack(t), "ca.pem"),
		"prometheus.yml": "global:\n  scrape_interval: 30s\nscrape_config_files: [scrape.yml]\n",
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	output, err := tool(dir, "check", "config", "prometheus.yml")
	require.NoErrorf(t, err, "%s", output)
}

func TestExternalPrometheusScrapesHostAddresses(t *testing.T) {
	cluster, err := stackconfig.New("test", topology.Config{Hosts: threeHosts, TLS: topology.TLSOff})
	require.NoError(t, err)
	text := ScrapeFile(FromExternal(cluster.Outputs(topology.Secrets{})), "ca.pem")
	// Port 15692 serves the metrics of each of the three nodes, and port 8405 those of HAProxy.
	assert.Equal(t, 3, strings.Count(text, ":15692"))
	assert.Contains(t, text, "192.0.2.1:15692")
	assert.Contains(t, text, "192.0.2.2:8405")
	assert.NotContains(t, text, "rabbit1:15692")
}

// A Prometheus that is attached to the networks of two stacks sees two nodes with each name, so the
// addresses must include the network name.
func TestExternalTargetsIncludeTheNetworkName(t *testing.T) {
	cluster, err := stackconfig.New("test", monitoredConfig)
	require.NoError(t, err)
	outputs := cluster.Outputs(topology.Secrets{})
	s := FromExternal(outputs)
	for _, target := range slices.Concat(s.Nodes, s.Balancers, s.Agents) {
		host, _, err := net.SplitHostPort(target.Address)
		require.NoError(t, err)
		assert.Equal(t, target.Name+".warren-test", host)
	}
	// FromExternal is the view of a Prometheus outside the stack, and FromOutputs that of the stack's own.
	assert.Equal(t, "rabbit1:15692", FromOutputs(outputs).Nodes[0].Address,
		"the stack's own Prometheus is on only one network")
}

// An external Prometheus may monitor several stacks and have other jobs, so job names must include the
// stack.
func TestExternalPrometheusKeepsStacksApart(t *testing.T) {
	config := monitoredConfig
	config.Monitoring = topology.MonitoringConfig{
		Enabled: true, Remote: "http://prometheus.example.com:9090", Queues: []string{"orders"},
	}
	cluster, err := stackconfig.New("test", config)
	require.NoError(t, err)
	assert.False(t, cluster.HasPrometheus(), "the stack must not run its own Prometheus")
	s := FromOutputs(cluster.Outputs(topology.Secrets{}))
	scrapes := ScrapeFile(s, "ca.pem")
	for _, job := range []string{"rabbitmq", "haproxy", "warren", "rabbitmq-queues"} {
		assert.Contains(t, scrapes, "job_name: warren-test-"+job+"\n")
	}
	// The three jobs are rabbitmq, haproxy and warren.
	assert.Equal(t, 3, strings.Count(scrapes, "scrape_interval: 5s"),
		"the jobs must override the global scrape interval")
	assert.Contains(t, scrapes, "scrape_interval: 15s", "the per-queue job has a longer interval")
	text := RuleFile(s.Name, Rules(s))
	for _, d := range Dashboards(s) {
		text += Grafana(s, d)
	}
	// Every job name in the rules and dashboards must have the stack's prefix.
	assert.NotContains(t, text, `job="rabbitmq`)
	assert.NotContains(t, text, `job="haproxy`)
	assert.NotContains(t, text, `job="warren"`)
	assert.NotContains(t, text, `job="prometheus`)
	assert.Contains(t, text, "stack: test\n")
}

func TestGrafanaQueriesTheStacksPrometheus(t *testing.T) {
	config := monitoredConfig
	config.Monitoring.GrafanaImage, config.TLS = "grafana/grafana:12.2.0", topology.TLSRequired
	cluster, err := stackconfig.New("test", config)
	require.NoError(t, err)
	s := FromOutputs(cluster.Outputs(topology.Secrets{}))
	files := GrafanaFiles(s)
	dataSourceFile := files["/etc/grafana/provisioning/datasources/warren.yaml"]
	assert.Contains(t, dataSourceFile, "url: https://prometheus:9090")
	assert.Contains(t, dataSourceFile, "basicAuthPassword: $GF_SECURITY_ADMIN_PASSWORD\n")
	assert.Contains(t, dataSourceFile, "tlsCACert: $__file{"+AuthorityPath+"}")
	dashboardProviderFile := files["/etc/grafana/provisioning/dashboards/warren.yaml"]
	for _, d := range Dashboards(s) {
		path := grafanaDashboardsDir + "/" + d.Name + ".json"
		require.Contains(t, files, path)
		assert.Contains(t, files[path], `"uid": "warren"`, "the dashboard must not prompt for a data source")
		assert.NotContains(t, files[path], "__inputs")
	}
	assert.Contains(t, dashboardProviderFile, "path: "+grafanaDashboardsDir)
	env := GrafanaEnvironment(cluster, s)
	assert.Contains(t, env, "https://127.0.0.1:3000")
	assert.Contains(t, env, "GF_SECURITY_ADMIN_PASSWORD__FILE", "docker inspect must not show the password")
}
