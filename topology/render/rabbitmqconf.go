package render

import (
	"slices"
	"strings"

	"warren/topology"
)

// RabbitMQConf renders rabbitmq.conf of a node. It holds no secret.
func RabbitMQConf(c *topology.Cluster, n topology.Node) string {
	return render("rabbitmq.conf.tmpl", rabbitmqConfData{Cluster: c, detection: detectionOf(c), node: n})
}

// rabbitmqConfData is what the template of rabbitmq.conf needs.
type rabbitmqConfData struct {
	*topology.Cluster
	detection
	node topology.Node
}

// Peers are the nodes that peer discovery looks for: the seeds, and the node itself, which it requires.
func (d rabbitmqConfData) Peers() []topology.Node {
	if slices.Contains(d.Seeds(), d.node) {
		return d.Seeds()
	}
	return append(slices.Clone(d.Seeds()), d.node)
}

// IsRAMNode reports whether the node joins its cluster as a RAM node.
func (d rabbitmqConfData) IsRAMNode() bool { return d.node.Type == topology.RAM }

// HasRAMNodes reports whether some node of the cluster is a RAM node.
func (d rabbitmqConfData) HasRAMNodes() bool { return len(d.NodesOfType(topology.RAM)) > 0 }

// StreamAddress is where clients reach the node's streams; nil if they can't.
func (d rabbitmqConfData) StreamAddress() *topology.Address { return d.Cluster.StreamAddress(d.node) }

// requiredPlugins are enabled on every node: the management interface, and the metrics HAProxy's checks read.
var requiredPlugins = []string{"rabbitmq_management", "rabbitmq_prometheus"}

// EnabledPlugins renders the file enabled_plugins, an Erlang list of atoms.
func EnabledPlugins(c *topology.Cluster) string {
	plugins := slices.Concat(requiredPlugins, c.Plugins)
	if c.TLSClientAuthority != "" {
		plugins = append(plugins, "rabbitmq_auth_mechanism_ssl")
	}
	slices.Sort(plugins)
	return "[" + strings.Join(slices.Compact(plugins), ",") + "].\n"
}
