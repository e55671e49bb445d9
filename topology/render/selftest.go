package render

import (
	"maps"

	"warren/topology"
)

// SelfTestNode is the host name of the temporary node on which the self-test runs.
const SelfTestNode = "selftest"

// selfTestOverrides follows the stack's own lines in the rabbitmq.conf of the self-test's node. If RabbitMQ
// exits, only the beginning of its log is reported, which must therefore show the cause. The node's data is
// in memory, where the stack's disk limit has no meaning.
const selfTestOverrides = "\nlog.console.level = error\nlog.file = false\ndisk_free_limit.absolute = 1\n"

// SelfTestFiles renders the files of the self-test's node, by path. That node has the settings of the
// stack's nodes, but no peers, certificates, plugins or users.
func SelfTestFiles(c *topology.Cluster) map[string]string {
	node := topology.Node{Name: SelfTestNode}
	alone := *c
	alone.Stack = SelfTestNode
	alone.Nodes, alone.Hosts = []topology.Node{node}, nil
	alone.TLS, alone.TLSClientAuthority = topology.TLSOff, ""
	alone.Plugins = nil
	alone.RabbitMQConf += selfTestOverrides

	files := map[string]string{
		topology.RabbitMQConfPath:   RabbitMQConf(&alone, node),
		topology.AdvancedConfigPath: AdvancedConfig(&alone, node, topology.SelfTest{}),
		topology.EnabledPluginsPath: "[].\n",
		topology.DefinitionsPath:    `{"vhosts": [{"name": "/"}]}`,
	}
	maps.Copy(files, c.Files)
	return files
}
