package stackconfig

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

func TestDefaults(t *testing.T) {
	c, err := Parse("dev", nil)
	require.NoError(t, err)
	assert.Empty(t, Warnings(c))
	assert.Equal(t, []topology.Node{
		{Name: "rabbit1", Type: topology.Disc, AMQPPort: 5673, ManagementPort: 15673},
		{Name: "rabbit2", Type: topology.Disc, AMQPPort: 5674, ManagementPort: 15674},
		{Name: "rabbit3", Type: topology.Disc, AMQPPort: 5675, ManagementPort: 15675},
	}, c.Nodes)
	assert.Equal(t, topology.OfficialHAProxyImage, c.HAProxyImage)
	assert.Equal(t, 5672, c.Ports.LoadBalancerAMQP)
	assert.Equal(t, 15672, c.Ports.LoadBalancerManagement)
	assert.Equal(t, 8404, c.Ports.Stats)
	assert.Equal(t, "127.0.0.1", c.BindAddress)
	assert.Equal(t, 0.6, c.MemoryHighWatermark)
	assert.Equal(t, int64(2_000_000_000), c.DiskFreeLimit.Bytes())
	assert.Equal(t, int64(1<<30), c.MemoryLimit.Bytes())
	assert.Equal(t, 60, c.HeartbeatSeconds)
	assert.Equal(t, 3200, c.ConnectionMax)
	assert.Equal(t, topology.DetectFast, c.FailureDetection)
	assert.Equal(t, topology.Series{Major: 4, Minor: 4}, c.Series)
}

func TestPartitionHandlingDefaultsToAutohealWhereSupported(t *testing.T) {
	for image, want := range map[string]topology.PartitionHandling{
		"rabbitmq:3.12-management": topology.PartitionAutoheal, "rabbitmq:4.2": topology.PartitionAutoheal,
		"rabbitmq:4.3": "",
	} {
		c, err := New("dev", topology.Config{Image: image})
		require.NoError(t, err)
		assert.Equal(t, want, c.PartitionHandling, image)
	}
}

// rawSettings is a configuration in the form in which Pulumi stores it.
type rawSettings = map[string]string

// withThirdNodeNamed returns a configuration with three nodes, the last of which has the given name.
func withThirdNodeNamed(name string) rawSettings {
	return rawSettings{"nodes": fmt.Sprintf(`[{"name":"a"},{"name":"b"},{"name":%q}]`, name)}
}

// invalidConfigs lists configurations with exactly one mistake. In each case, key is the setting that the
// problem must be reported for, and want is a part of the problem's message.
var invalidConfigs = map[string]struct {
	raw  rawSettings
	key  string
	want string
}{
	"no nodes":            {rawSettings{"nodes": "0"}, "nodes", "specifies 0 nodes"},
	"empty list of nodes": {rawSettings{"nodes": "[]"}, "nodes", "specifies 0 nodes"},
	"negative nodes":      {rawSettings{"nodes": "-3"}, "nodes", "specifies -3 nodes"},
	"one node":            {rawSettings{"nodes": "1"}, "nodes", "specifies 1 node, but"},
	"two nodes":           {rawSettings{"nodes": "2"}, "nodes", "loses its majority when a node fails"},
	"too many nodes":      {rawSettings{"nodes": "17"}, "nodes", "specifies 17 nodes"},
	"absurdly many nodes": {rawSettings{"nodes": "1000000000"}, "nodes", "specifies 1000000000 nodes"},
	"nodes as a word":     {rawSettings{"nodes": "three"}, "nodes", "use a number of nodes, or a list"},
	"nodes as a map":      {rawSettings{"nodes": `{"rabbit1":{}}`}, "nodes", "use a number of nodes, or a list"},
	"node of the wrong type": {rawSettings{"nodes": `[{"name":"a"},{"name":"b"},"c"]`}, "nodes[2]",
		"use a map with the keys amqpPort, host, managementPort, name, type"},
	"unknown key of a node": {
		rawSettings{"nodes": `[{"name":"a"},{"name":"b"},{"nam":"c"}]`}, "nodes[2].nam",
		`did you mean "name"?`,
	},
	"port of a node as text": {
		rawSettings{"nodes": `[{"name":"a"},{"name":"b"},{"name":"c","amqpPort":"x"}]`}, "nodes[2].amqpPort",
		"whole number",
	},
	"same name twice": {
		rawSettings{"nodes": `[{"name":"a"},{"name":"b"},{"name":"a"}]`}, "nodes[2].name",
		`is "a", the same as in nodes[0]`,
	},
	"invalid host name": {
		rawSettings{"nodes": `[{"name":"a"},{"name":"b"},{"name":"Rabbit_3"}]`}, "nodes[2].name",
		"not a valid host name",
	},
	"no name": {rawSettings{"nodes": `[{"name":"a"},{"name":"b"},{}]`}, "nodes[2].name", "not a valid host name"},
	"unknown type": {
		rawSettings{"nodes": `[{"name":"a"},{"name":"b"},{"name":"c","type":"disk"}]`}, "nodes[2].type",
		"one of disc, ram",
	},
	"unknown type by name": {rawSettings{"nodeTypes": `{"rabbit1":"disk"}`}, "nodes[0].type", `is "disk"`},
	"type of unknown node": {
		rawSettings{"nodeTypes": `{"rabbit9":"disc"}`}, "nodeTypes",
		`unknown node "rabbit9"`,
	},
	"conflicting types": {
		rawSettings{
			"image": "rabbitmq:3.13", "nodeTypes": `{"a":"ram"}`,
			"nodes": `[{"name":"a","type":"disc"},{"name":"b"},{"name":"c"}]`,
		}, "nodeTypes",
		"set the type in only one place",
	},
	"node types as list": {rawSettings{"nodeTypes": `["ram"]`}, "nodeTypes", "use a map"},
	"RAM node on Khepri": {
		rawSettings{"nodeTypes": `{"rabbit2":"ram"}`}, "nodeTypes",
		"new RabbitMQ 4.4 clusters do not support RAM nodes",
	},
	"RAM node on 4.2": {
		rawSettings{"image": "rabbitmq:4.2", "nodeTypes": `{"rabbit2":"ram"}`}, "nodeTypes",
		"new RabbitMQ 4.2 clusters do not support RAM nodes",
	},
	"one disc node": {
		rawSettings{"image": "rabbitmq:3.10", "nodeTypes": `{"rabbit1":"ram","rabbit2":"ram"}`}, "nodeTypes",
		"leaves 1 disc node among the first 3 nodes",
	},
	"ports too high": {
		rawSettings{"ports": `{"management":65534}`}, "ports",
		"management of rabbit3 port 65536",
	},
	"negative port": {rawSettings{"ports": `{"stats":-1}`}, "ports", "statistics of the load balancer port -1"},
	"load balancer on node's port": {
		rawSettings{"ports": `{"loadBalancerAmqp":5674}`}, "ports",
		"port 5674 to AMQP of rabbit2 and to AMQP of the load balancer",
	},
	"ranges that overlap": {
		rawSettings{"ports": `{"amqp":7000,"management":7002}`}, "ports",
		"port 7002 to management of rabbit1 and to AMQP of rabbit3",
	},
	"MQTT on STOMP's port": {
		rawSettings{"plugins": `["rabbitmq_mqtt","rabbitmq_stomp"]`, "ports": `{"mqtt":7000,"stomp":7003}`}, "ports",
		"port 7003 to MQTT of rabbit3 and to STOMP of the load balancer",
	},
	"port as text": {rawSettings{"ports": `{"amqp":"high"}`}, "ports.amqp", "whole number"},
	"unknown port": {rawSettings{"ports": `{"managemnt":1}`}, "ports.managemnt",
		`did you mean "management"?`},
	"logs in XML":          {rawSettings{"logFormat": "xml"}, "logFormat", "one of text, json"},
	"no logs":              {rawSettings{"logDriver": "none"}, "logDriver", "a driver that keeps logs"},
	"log options as text":  {rawSettings{"logOptions": "max-size=1m"}, "logOptions", "use a map"},
	"monitoring as a word": {rawSettings{"monitoring": "yes"}, "monitoring", "use true, false, or a map"},
	"monitoring as a list": {rawSettings{"monitoring": `["on"]`}, "monitoring", "use true, false, or a map"},
	"unknown monitoring key": {rawSettings{"monitoring": `{"retentoin":"1d"}`}, "monitoring.retentoin",
		`did you mean "retention"?`},
	"retention without a unit": {rawSettings{"monitoring": `{"retention":"15"}`}, "monitoring.retention",
		"use a number followed by h, d, w or y"},
	"retention size too small": {rawSettings{"monitoring": `{"retentionSize":"1MB"}`}, "monitoring.retentionSize",
		"use at least 64MiB"},
	"too little memory for Prometheus": {rawSettings{"monitoring": `{"memoryLimit":"64MiB"}`}, "monitoring.memoryLimit",
		"use at least 128MiB"},
	"invalid Prometheus image": {rawSettings{"monitoring": `{"prometheusImage":"A B"}`}, "monitoring.prometheusImage",
		"not a valid image reference"},
	"a backlog without a duration": {rawSettings{"monitoring": `{"backlogs":[{"queues":"a","messages":1}]}`},
		"monitoring.backlogs[0].for", "how long"},
	"a backlog without a limit": {rawSettings{"monitoring": `{"backlogs":[{"queues":"a","for":"1m"}]}`},
		"monitoring.backlogs[0].messages", "a number of messages"},
	"a rule file twice": {rawSettings{"monitoring": `{"ruleFiles":["a.yml","a.yml"]}`}, "monitoring.ruleFiles[1]",
		"each file once"},
	"a relative data directory": {rawSettings{"dataDirectory": "data"}, "dataDirectory", "absolute"},
	"empty queue pattern":       {rawSettings{"monitoring": `{"queues":[""]}`}, "monitoring.queues[0]", "use a queue name"},
	"a broken pattern": {rawSettings{"monitoring": `{"queues":["a","("]}`}, "monitoring.queues[1]",
		"use a queue name"},
	"target without a port": {rawSettings{"monitoring": `{"targets":["orders:9100","orders"]}`}, "monitoring.targets[1]",
		"use a host and port"},
	"target with port 0": {rawSettings{"monitoring": `{"targets":["orders:0"]}`}, "monitoring.targets[0]",
		"use a host and port"},
	"target with a path": {rawSettings{"monitoring": `{"targets":["orders/metrics:9100"]}`}, "monitoring.targets[0]",
		"use a host and port"},
	// Warren adds ten bytes to anchor the pattern. With 1,991 bytes of its own, the pattern is then one byte
	// longer than RabbitMQ's limit of 2,000.
	"too many queues": {rawSettings{"monitoring": `{"queues":["` + strings.Repeat("q", 1_991) + `"]}`},
		"monitoring.queues", "use fewer"},
	"remote as a name": {rawSettings{"monitoring": `{"remote":"prometheus"}`}, "monitoring.remote", "use the URL"},
	"remote with secret": {rawSettings{"monitoring": `{"remote":"http://u:p@h"}`}, "monitoring.remote",
		"without credentials"},
	"remote with a local setting": {rawSettings{"monitoring": `{"remote":"http://h","retention":"1d"}`}, "monitoring.retention",
		"remove one of the two settings"},
	"Grafana on Prometheus' port": {
		rawSettings{"monitoring": `{"grafanaImage":"g"}`, "ports": `{"grafana":9090}`}, "ports",
		"port 9090 to Prometheus and to Grafana",
	},
	"Prometheus on a node's port": {
		rawSettings{"monitoring": "true", "ports": `{"prometheus":15673}`}, "ports",
		"port 15673 to management of rabbit1 and to Prometheus",
	},
	"node called prometheus": {
		rawSettings{"nodes": `[{"name":"a"},{"name":"prometheus"},{"name":"c"}]`}, "nodes[1].name",
		"the name of Prometheus",
	},
	"ports as a number": {rawSettings{"ports": `5672`}, "ports", "use a map with the keys alertmanager, amqp"},
	"unknown plugin": {
		rawSettings{"plugins": `["rabbitmq_shovl"]`}, "plugins",
		`did you mean "rabbitmq_shovel"?`,
	},
	"plugin of later series": {
		rawSettings{"image": "rabbitmq:3.13", "plugins": `["rabbitmq_shovel_prometheus"]`}, "plugins",
		"3.13 does not include",
	},
	"plugin without an archive": {
		rawSettings{"plugins": `["our_plugin"]`, "pluginFiles": `["our_plugins-1.ez"]`}, "plugins",
		`did you mean "our_plugins"?`,
	},
	"file that is not a plugin archive": {rawSettings{"pluginFiles": `["our_plugin.zip"]`}, "pluginFiles", "use the path"},
	"plugins as text":                   {rawSettings{"plugins": `rabbitmq_shovel`}, "plugins", "use a list"},
	"unknown strategy": {
		rawSettings{"image": "rabbitmq:3.13", "partitionHandling": "pause-minority"}, "partitionHandling",
		`did you mean "pause_minority"?`,
	},
	"unknown strategy on 4.3": {
		rawSettings{"partitionHandling": "heal"}, "partitionHandling",
		"one of ignore, pause_minority, autoheal",
	},
	"unknown detection": {
		rawSettings{"failureDetection": "quick"}, "failureDetection",
		"one of fast, relaxed, stock",
	},
	"bad image": {rawSettings{"image": "Rabbit MQ"}, "image", "not a valid image reference"},
	"bad HAProxy image": {rawSettings{"haproxyImage": "haproxy:"}, "haproxyImage",
		"not a valid image reference"},
	"tag without series": {rawSettings{"image": "rabbitmq:management"}, "image", "set warren:series"},
	"no tag":             {rawSettings{"image": "rabbitmq"}, "image", "set warren:series"},
	"bad series":         {rawSettings{"series": "4"}, "series", `use a RabbitMQ series in quotes, such as "4.4"`},
	"series contradicts the tag": {
		rawSettings{"image": "rabbitmq:4.0", "series": "4.3"}, "series",
		"the tag of rabbitmq:4.0 indicates 4.0",
	},
	"series too old":       {rawSettings{"image": "rabbitmq:3.8"}, "series", "use RabbitMQ 3.10 or later"},
	"size without number":  {rawSettings{"memoryLimit": "GB"}, "memoryLimit", `is "GB"`},
	"size of unknown unit": {rawSettings{"diskFreeLimit": "2 gigs"}, "diskFreeLimit", "such as 2GB or 512MiB"},
	"too little memory":    {rawSettings{"memoryLimit": "64MiB"}, "memoryLimit", "use at least 320MiB"},
	"watermark above 1":    {rawSettings{"memoryHighWatermark": "60"}, "memoryHighWatermark", "from 0.01 to 1"},
	"negative watermark": {rawSettings{"memoryHighWatermark": "-0.1"}, "memoryHighWatermark",
		"from 0.01 to 1"},
	"watermark not a number": {
		rawSettings{"memoryHighWatermark": "NaN"}, "memoryHighWatermark",
		"from 0.01 to 1",
	},
	"tiny watermark": {
		rawSettings{"memoryHighWatermark": "0.00001"}, "memoryHighWatermark",
		"is 1e-05, at which publishers would always be blocked",
	},
	"watermark of zero": {
		rawSettings{"memoryHighWatermark": "0"}, "memoryHighWatermark",
		"is 0: use a positive number, or remove the setting",
	},
	"watermark below idle memory use": {
		rawSettings{"memoryHighWatermark": "0.1"}, "memoryHighWatermark",
		"102 MiB of warren:memoryLimit",
	},
	"watermark without a limit": {
		rawSettings{"memoryLimit": "none"}, "memoryHighWatermark",
		"3 nodes could use 180 % of the machine's memory: use 0.25 or less",
	},
	"disk limit without a unit": {
		rawSettings{"diskFreeLimit": "2"}, "diskFreeLimit",
		"less than RabbitMQ's default of 50 MB",
	},
	"disk limit with an exponent": {rawSettings{"diskFreeLimit": "2e9"}, "diskFreeLimit",
		"such as 2GB or 512MiB"},
	"no connections": {rawSettings{"connectionMax": "0"}, "connectionMax",
		"remove the setting to use the default"},
	"no heartbeat": {rawSettings{"heartbeatSeconds": "0"}, "heartbeatSeconds",
		"or remove the setting"},
	"port zero": {rawSettings{"ports": `{"amqp":0}`}, "ports.amqp", "remove the setting to use the default"},
	"watermark as text": {rawSettings{"memoryHighWatermark": "high"}, "memoryHighWatermark",
		"use a number"},
	"host name to bind to": {rawSettings{"bindAddress": "localhost"}, "bindAddress", "use an IP address"},
	"zone in address": {rawSettings{"bindAddress": "fe80::1%eth0"}, "bindAddress",
		"use an IP address"},
	"heartbeat too long":   {rawSettings{"heartbeatSeconds": "70000"}, "heartbeatSeconds", "1 to 65535"},
	"heartbeat as text":    {rawSettings{"heartbeatSeconds": "60s"}, "heartbeatSeconds", "whole number"},
	"negative connections": {rawSettings{"connectionMax": "-1"}, "connectionMax", "is -1"},
	"hardly any connections": {
		rawSettings{"connectionMax": "15"}, "connectionMax",
		"too few for Warren's own clients",
	},
	// 520192 is the largest number of connections that fits into the kernel's limit on open files.
	"more open files than the kernel allows": {
		rawSettings{"connectionMax": "520193"}, "connectionMax",
		"from 16 to 520192",
	},
	"the load balancer's name": {
		withThirdNodeNamed("haproxy"), "nodes[2].name",
		"the name of the load balancer",
	},
	"the config job's name": {
		withThirdNodeNamed("haproxy-config"), "nodes[2].name",
		"installs HAProxy's configuration",
	},
	"the reconcile job's name": {withThirdNodeNamed("reconcile"), "nodes[2].name",
		"the name of the reconcile job"},
	"the loopback interface": {
		withThirdNodeNamed("localhost"), "nodes[2].name",
		"the name of the machine itself",
	},
	"a name of /etc/hosts": {withThirdNodeNamed("ip6-allnodes"), "nodes[2].name", "multicast"},
	"a join job's name": {
		withThirdNodeNamed("a-join"), "nodes[2].name",
		"-join is reserved for join jobs",
	},
	"a volume's name":         {withThirdNodeNamed("x-data"), "nodes[2].name", "-data is reserved for volumes"},
	"a server of haproxy.cfg": {withThirdNodeNamed("a-minority"), "nodes[2].name", "servers in haproxy.cfg"},
	// A host name has at most 63 characters, and the name of the node's join job adds "-join".
	"a name too long for a job": {
		withThirdNodeNamed(strings.Repeat("x", 59)), "nodes[2].name",
		"use at most 58 characters",
	},
	"a name that ends with a dash": {withThirdNodeNamed("rabbit-"), "nodes[2].name", "not a valid host name"},
	"unknown log level":            {rawSettings{"logLevel": "warn"}, "logLevel", `did you mean "warning"?`},
	"guest":                        {rawSettings{"username": "guest"}, "username", "use another name"},
	"the agent's user name": {
		rawSettings{"username": "warren-agent"}, "username",
		"reserved for Warren's agent",
	},
	"user name with a colon": {rawSettings{"username": "a:b"}, "username", "use letters"},
	"extra line without a value": {
		rawSettings{"rabbitmqConf": "# fine\nheartbeat"}, "rabbitmqConf",
		"on line 2: the line is not a setting",
	},
	"unknown key":                      {rawSettings{"imgae": "rabbitmq:4.3"}, "imgae", `did you mean "image"?`},
	"unknown key without a suggestion": {rawSettings{"frobnicate": "1"}, "frobnicate", "unknown key: remove it"},
}

func TestInvalidConfigsAreReported(t *testing.T) {
	for name, test := range invalidConfigs {
		t.Run(name, func(t *testing.T) {
			_, err := Parse("dev", test.raw)
			var problems topology.Problems
			require.ErrorAs(t, err, &problems)
			index := slices.IndexFunc(problems, func(p topology.Problem) bool { return p.Key == test.key })
			require.GreaterOrEqual(t, index, 0, "%v", err)
			assert.Contains(t, problems[index].String(), test.want)
			assert.NotEmpty(t, problems[index].Remedy)
			assert.Len(t, problems, 1, "one mistake must be reported as one problem: %v", err)
		})
	}
}

func TestAllMistakesAreReportedAtOnce(t *testing.T) {
	_, err := Parse("dev", rawSettings{
		"nodes": "2", "ports": `{"amqp":"x"}`, "plugins": `["x"]`, "image": "", "haproxyImage": "A",
		"bindAddress": "b", "typo": "1", "series": "x", "failureDetection": "f", "memoryLimit": "m",
		"diskFreeLimit": "d", "logLevel": "l", "username": "guest", "heartbeatSeconds": "h",
		"connectionMax": "c", "memoryHighWatermark": "w", "rabbitmqConf": "r",
		"nodeTypes": `{"n":"disc"}`, "partitionHandling": "p",
	})
	var problems topology.Problems
	require.ErrorAs(t, err, &problems)
	keys := map[string]bool{}
	for _, p := range problems {
		keys[rootKey(p.Key)] = true
	}
	assert.Equal(t, []string{
		"bindAddress", "connectionMax", "diskFreeLimit", "failureDetection", "haproxyImage",
		"heartbeatSeconds", "logLevel", "memoryHighWatermark", "memoryLimit", "nodeTypes", "nodes",
		"partitionHandling", "plugins", "ports", "rabbitmqConf", "series", "typo", "username",
	}, slices.Sorted(maps.Keys(keys)))
	assert.Contains(t, err.Error(), "the configuration has 18 mistakes:\n  - warren:")
}

// Each mistake in a setting is reported as a separate problem.
func TestAllProblemsOfOneSettingAreReported(t *testing.T) {
	_, err := Parse("dev", rawSettings{
		"nodes":        `[{"name":"haproxy"},{"name":"localhost"},{"name":"X","type":"big"}]`,
		"rabbitmqConf": "heartbeat = 1\n?\nlisteners.tcp = none",
		"plugins":      `["a","b"]`,
	})
	var problems topology.Problems
	require.ErrorAs(t, err, &problems)
	// There are four problems with the nodes, three with rabbitmqConf and two with the plugins.
	assert.Len(t, problems, 4+3+2, "%v", err)
}

func TestStackNames(t *testing.T) {
	for _, name := range []string{"dev", "staging-2", "a.b_c", "X"} {
		_, err := New(name, topology.Config{})
		assert.NoError(t, err, name)
	}
	for _, name := range []string{"", "-dev", "a/b", "a b", "ä"} {
		_, err := New(name, topology.Config{})
		assert.ErrorContains(t, err, "warren:stack has the invalid name", name)
	}
}

func TestWarnings(t *testing.T) {
	for name, c := range map[string]struct {
		config topology.Config
		want   string
	}{
		"even number": {topology.Config{Nodes: topology.NodesConfig{Count: 4}},
			"specifies 4 nodes, which tolerate no more failures than 3 nodes (1)"},
		"strategy without effect": {topology.Config{PartitionHandling: "autoheal"}, "no effect in RabbitMQ 4.4"},
		"RAM node": {topology.Config{Image: "rabbitmq:3.13",
			NodeTypes: map[string]topology.NodeType{"rabbit2": topology.RAM}},
			"rabbit2 is a RAM node"},
		"watermark near the limit": {topology.Config{MemoryHighWatermark: 0.9}, "may run out of memory"},
		"heartbeat too short":      {topology.Config{HeartbeatSeconds: 1}, "close healthy connections"},
		"more connections than memory": {topology.Config{ConnectionMax: 20_000},
			"only has memory for 10673 channels"},
	} {
		cluster, err := New("dev", c.config)
		require.NoError(t, err, name)
		require.Len(t, Warnings(cluster), 1, name)
		assert.Contains(t, Warnings(cluster)[0], c.want, name)
	}
}

func TestFilesThatWouldHaveNoEffectOrBreakWarrenAreRefused(t *testing.T) {
	for file, refused := range map[string]bool{
		"/etc/rabbitmq/ldap-ca.pem": false, "/etc/hosts": true, "/etc/resolv.conf": true,
		"/etc/rabbitmq/rabbitmq-env.conf": true, "ca.pem": true,
	} {
		_, err := New("dev", topology.Config{Files: map[string]string{file: "content"}})
		assert.Equal(t, refused, err != nil, file)
	}
}
