package stackconfig

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/render"
)

func TestDecodeReadsEveryKey(t *testing.T) {
	// Decode does not validate the values, so most of them are arbitrary letters and numbers. The secrets at
	// the end are accepted, but are not part of topology.Config.
	config, problems := Decode(map[string]string{
		"nodes": `[{"name":"a","type":"disc","amqpPort":1,"managementPort":2}]`,
		"image": "i", "series": "4.3", "haproxyImage": "h",
		"ports":       `{"amqp":1,"management":2,"loadBalancerAmqp":3,"loadBalancerManagement":4,"stats":5,"prometheus":6,"alertmanager":7,"grafana":8,"mqtt":9,"stomp":10,"stream":11}`,
		"bindAddress": "b", "nodeTypes": `{"a":"ram"}`, "partitionHandling": "p", "failureDetection": "f",
		"memoryLimit": "m", "memoryHighWatermark": "0.4", "diskFreeLimit": "d", "heartbeatSeconds": "10",
		"connectionMax": "20", "logLevel": "l", "logFormat": "json", "logDriver": "d",
		"logOptions": `{"tag":"t"}`, "plugins": `["x","y"]`, "pluginFiles": `["z"]`,
		"rabbitmqConf": "r", "username": "u", "loadBalancers": "3",
		"monitoring":    `{"prometheusImage":"p","alertmanagerImage":"a","grafanaImage":"g","retention":"1d","retentionSize":"s","memoryLimit":"m","queues":["q"],"targets":["t"],"remote":"r"}`,
		"hosts":         `[{"name":"h","engine":"e","address":"a","zone":"z","certPath":"c","sshOptions":["o"]}]`,
		"adminPassword": "ignored", "statsPassword": "ignored", "erlangCookie": "ignored",
	})
	require.Empty(t, problems)
	assert.Equal(t, topology.Config{
		Nodes: topology.NodesConfig{
			List: []topology.Node{{Name: "a", Type: topology.Disc, AMQPPort: 1, ManagementPort: 2}},
		},
		Image: "i", Series: "4.3", HAProxyImage: "h",
		Ports: topology.PortsConfig{
			AMQP: 1, Management: 2, LoadBalancerAMQP: 3, LoadBalancerManagement: 4, Stats: 5, Prometheus: 6,
			Alertmanager: 7, Grafana: 8, MQTT: 9, STOMP: 10, Stream: 11,
		},
		BindAddress: "b", NodeTypes: map[string]topology.NodeType{"a": topology.RAM},
		PartitionHandling: "p", FailureDetection: "f", MemoryLimit: "m", MemoryHighWatermark: 0.4,
		DiskFreeLimit: "d", HeartbeatSeconds: 10, ConnectionMax: 20, LogLevel: "l",
		LogFormat: "json", LogDriver: "d", LogOptions: map[string]string{"tag": "t"},
		Plugins: []string{"x", "y"}, PluginFiles: []string{"z"}, RabbitMQConf: "r", Username: "u", LoadBalancers: 3,
		Monitoring: topology.MonitoringConfig{
			Enabled: true, PrometheusImage: "p", AlertmanagerImage: "a", GrafanaImage: "g",
			Retention: "1d", RetentionSize: "s",
			MemoryLimit: "m", Queues: []string{"q"}, Targets: []string{"t"}, Remote: "r",
		},
		Hosts: []topology.Host{{Name: "h", Engine: "e", Address: "a", Zone: "z", CertPath: "c",
			SSHOptions: []string{"o"}}},
	}, config)
}

// FuzzParse checks that any input results either in a cluster that can be rendered, or in problems that
// explain what to do.
func FuzzParse(f *testing.F) {
	for _, invalid := range invalidConfigs {
		for key, value := range invalid.raw {
			f.Add("dev", key, value)
		}
	}
	f.Fuzz(func(t *testing.T, stack, key, value string) {
		cluster, err := Parse(stack, map[string]string{key: value})
		if err == nil {
			render.HAProxyConf(cluster.Balancers()[0], sampleSecrets)
			render.RabbitMQConf(cluster, cluster.Nodes[0])
			cluster.Outputs(sampleSecrets)
			return
		}
		var problems topology.Problems
		if !errors.As(err, &problems) || len(problems) == 0 {
			t.Fatalf("the error is not a list of problems: %v", err)
		}
		for _, p := range problems {
			if p.Key == "" || p.Description == "" || p.Remedy == "" {
				t.Errorf("incomplete problem: %+v", p)
			}
		}
	})
}
