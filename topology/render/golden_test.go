package render_test

import (
	"encoding/base64"
	"flag"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/render"
	"warren/topology/stackconfig"
)

var update = flag.Bool("update", false, "regenerate the golden files")

// variants lists the clusters whose rendered files are stored in testdata, in one directory each.
var variants = []struct {
	name   string
	config topology.Config
}{
	{"series-3.10", topology.Config{Image: "warren/rabbitmq:3.10"}},
	{"series-3.13", topology.Config{Image: "rabbitmq:3.13-management"}},
	{"series-4.0", topology.Config{Image: "warren/rabbitmq:4.0"}},
	{"series-4.3", topology.Config{Image: "warren/rabbitmq:4.3"}},
	{"series-4.4", topology.Config{}},
	{"tutorial", topology.Config{
		Image:             "warren/rabbitmq:3.10",
		NodeTypes:         map[string]topology.NodeType{"rabbit2": topology.RAM},
		PartitionHandling: "autoheal",
	}},
	{"ram-4.0", topology.Config{
		Image: "warren/rabbitmq:4.0",
		Nodes: topology.NodesConfig{List: []topology.Node{{Name: "a"}, {Name: "b"},
			{Name: "c", Type: topology.RAM}}},
	}},
	{"five-nodes", topology.Config{
		Nodes: topology.NodesConfig{Count: 5},
		Ports: topology.PortsConfig{
			AMQP: 5772, Management: 15772, LoadBalancerAMQP: 5771, LoadBalancerManagement: 15771, Stats: 8504,
		},
		Plugins: []string{"rabbitmq_shovel", "rabbitmq_stream"},
	}},
	{"limited", topology.Config{
		MemoryLimit:         "768MiB",
		MemoryHighWatermark: 0.5,
		DiskFreeLimit:       "512MB",
		HeartbeatSeconds:    10,
		ConnectionMax:       1000,
		LogLevel:            "warning",
		FailureDetection:    topology.DetectRelaxed,
		Username:            "operator",
		RabbitMQConf:        "# Twice the default.\ncollect_statistics_interval = 10000\n",
		AdvancedConfig: map[string]string{
			"rabbit": "{channel_operation_timeout, 20000}, {delegate_count, 8} % as many as cores\n",
			"kernel": "{shell_history, disabled}", "rabbitmq_shovel": "{note, \"no shovels\"}",
		},
	}},
	{"many-connections", topology.Config{MemoryLimit: "16GiB", ConnectionMax: 100_000}},
	{"stock-detection", topology.Config{FailureDetection: topology.DetectStock}},
	{"tls-required", topology.Config{TLS: topology.TLSRequired, TLSNames: []string{"rabbit.example.com"}}},
	{"tls-optional", topology.Config{
		TLS: topology.TLSOptional, Image: "warren/rabbitmq:3.10",
		Plugins: []string{"rabbitmq_mqtt", "rabbitmq_stomp", "rabbitmq_stream"},
	}},
	{"tls-clients", topology.Config{TLS: topology.TLSRequired, TLSClientAuthority: clientAuthority}},
	{"tls-inter-node", topology.Config{TLS: topology.TLSRequired, TLSInterNode: true}},
	{"tls-inter-node-3.10", topology.Config{
		TLS: topology.TLSOptional, TLSInterNode: true, Image: "warren/rabbitmq:3.10",
	}},
	{"tls-hosts", topology.Config{TLS: topology.TLSOptional, Hosts: sampleHosts("a", "b", "c")}},
	{"tls-required-hosts", topology.Config{
		TLS: topology.TLSRequired, Hosts: sampleHosts("a", "b", "c"), VirtualAddress: "192.0.2.99",
	}},
	{"three-hosts", topology.Config{Hosts: sampleHosts("a", "b", "c"), TLS: topology.TLSOff}},
	{"virtual-address", topology.Config{Hosts: sampleHosts("a", "b", "c"), VirtualAddress: "192.0.2.99",
		TLS: topology.TLSOff}},
}

// clientAuthority is a CA certificate. Its content does not appear in any rendered file.
const clientAuthority = `-----BEGIN CERTIFICATE-----
MIIBkjCCATmgAwIBAgIUC6We/M9nN1c+MpN+OQI7T5xM0EAwCgYIKoZIzj0EAwIw
HjEcMBoGA1UEAwwTQ2xpZW50cyBvZiB0aGUgdGVzdDAgFw0yNjExMjYxNTMyMjNa
GA8yMTI2MTEwMjE1MzIyM1owHjEcMBoGA1UEAwwTQ2xpZW50cyBvZiB0aGUgdGVz
dDBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABE3wmEI4wH3MsvhHQdJmLKHuYPN1
BFStiG1747yOCDO4IFOUOo3wUqdaMuPUsIRcXLLo3J+GbyAxC3rAWVSSCfejUzBR
MB0GA1UdDgQWBBSdVjZFKl7kzbwlEPpHcY1yypjm2zAfBgNVHSMEGDAWgBSdVjZF
Kl7kzbwlEPpHcY1yypjm2zAPBgNVHRMBAf8EBTADAQH/MAoGCCqGSM49BAMCA0cA
MEQCIGyYJ9D+78YpaXl8AmdyMqfToisz6aWb8CV3j7MpdAulAiAFxx8nIhwZ3hI4
PYulkchnB6lB+WLq6+Ncspm4XWXw4w==
-----END CERTIFICATE-----
`

// renderAll returns all rendered files of a cluster, by the name of their golden file.
func renderAll(t *testing.T, c *topology.Cluster) map[string]string {
	t.Helper()
	definitions, err := render.Definitions(sampleSecrets)
	require.NoError(t, err)
	administrator, err := render.Administrator(c, sampleSecrets)
	require.NoError(t, err)
	files := map[string]string{
		"rabbitmq.conf":    render.RabbitMQConf(c, c.Nodes[0]),
		"advanced.config":  render.AdvancedConfig(c, c.Nodes[0], topology.SelfTest{}),
		"enabled_plugins":  render.EnabledPlugins(c),
		"erlang-args":      render.ErlangArgs(c) + "\n",
		"haproxy.cfg":      render.HAProxyConf(c.Balancers()[0], sampleSecrets),
		"definitions.json": definitions, "administrator.json": administrator,
	}
	if c.TLSInterNode {
		files["inter_node_tls.config"] = render.InterNodeOptions()
	}
	// For a node that is not a seed, also render its own rabbitmq.conf.
	if last := c.Nodes[len(c.Nodes)-1]; !slices.Contains(c.Seeds(), last) {
		files["rabbitmq.conf-"+last.Name] = render.RabbitMQConf(c, last)
	}
	if c.VirtualAddress != "" {
		files["keepalived.conf"] = render.KeepalivedConf(c.Balancers()[0])
	}
	for _, b := range c.Balancers()[1:] {
		files["haproxy.cfg-"+b.Host] = render.HAProxyConf(b, sampleSecrets)
	}
	return files
}

func TestRenderedFilesAreTheGoldenOnes(t *testing.T) {
	for _, v := range variants {
		t.Run(v.name, func(t *testing.T) {
			cluster, err := stackconfig.New("test", v.config)
			require.NoError(t, err)
			for name, text := range renderAll(t, cluster) {
				path := filepath.Join("testdata", v.name, name)
				if *update {
					require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
					require.NoError(t, os.WriteFile(path, []byte(text), 0o644))
				}
				want, err := os.ReadFile(path)
				require.NoError(t, err, "run go test ./topology/render -update to write it")
				assert.Equal(t, string(want), text,
					"%s: run go test ./topology/render -update if the change is intended", path)
			}
		})
	}
}

// A RAM node must have its type when it joins, because RabbitMQ can change the type later only by deleting
// the node's data.
func TestRAMNodeJoinsAsRAMNode(t *testing.T) {
	c := &topology.Cluster{Series: topology.Series{Major: 3, Minor: 10}}
	for nodeType, wantRAM := range map[topology.NodeType]bool{topology.RAM: true, topology.Disc: false} {
		node := topology.Node{Name: "a", Type: nodeType}
		c.Nodes = []topology.Node{node}
		assert.Equal(t, wantRAM,
			strings.Contains(render.RabbitMQConf(c, node), "cluster_formation.node_type = ram"))
	}
}

// Rendering the same configuration must always give the same files. The test repeats the comparison because
// Go iterates over maps in random order.
func TestRenderingIsStable(t *testing.T) {
	types := map[string]topology.NodeType{"rabbit1": topology.Disc, "rabbit2": topology.Disc,
		"rabbit3": topology.Disc}
	first, err := stackconfig.New("test", topology.Config{NodeTypes: types})
	require.NoError(t, err)
	for range 10 {
		second, err := stackconfig.New("test", topology.Config{NodeTypes: maps.Clone(types)})
		require.NoError(t, err)
		assert.Equal(t, renderAll(t, first), renderAll(t, second), "unstable output would replace the nodes")
	}
}

// No file may contain a secret, except that haproxy.cfg contains the password of the statistics page.
func TestFilesContainNoUnnecessarySecrets(t *testing.T) {
	cluster, err := stackconfig.New("test", topology.Config{})
	require.NoError(t, err)
	for name, text := range renderAll(t, cluster) {
		secrets := []string{sampleSecrets.AdminPassword, sampleSecrets.ErlangCookie,
			sampleSecrets.AgentPassword()}
		if name != "haproxy.cfg" {
			secrets = append(secrets, sampleSecrets.StatsPassword)
		}
		for _, secret := range secrets {
			assert.NotContains(t, text, secret, name)
			assert.NotContains(t, text, base64.StdEncoding.EncodeToString([]byte(secret)), name)
		}
	}
}
