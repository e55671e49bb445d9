package render

import (
	"net/url"
	"slices"
	"strings"

	"warren/topology"
)

// RabbitMQConf renders a node's rabbitmq.conf. Warren does not put any secrets in this file.
func RabbitMQConf(c *topology.Cluster, n topology.Node) string {
	return render("rabbitmq.conf.tmpl", rabbitmqConfData{Cluster: c, detection: detectionOf(c), node: n})
}

// rabbitmqConfData is the data for the rabbitmq.conf template: the cluster, its timeouts for detecting
// failures, and the node that the file is for.
type rabbitmqConfData struct {
	*topology.Cluster
	detection
	node topology.Node
}

// Peers returns the nodes for peer discovery: the seeds and the node itself. RabbitMQ requires a node to
// appear in its own list.
func (d rabbitmqConfData) Peers() []topology.Node {
	if slices.Contains(d.Seeds(), d.node) {
		return d.Seeds()
	}
	return append(slices.Clone(d.Seeds()), d.node)
}

// IsRAMNode reports whether the node joins its cluster as a RAM node.
func (d rabbitmqConfData) IsRAMNode() bool { return d.node.Type == topology.RAM }

// HasRAMNodes reports whether the cluster contains a RAM node.
func (d rabbitmqConfData) HasRAMNodes() bool { return len(d.NodesOfType(topology.RAM)) > 0 }

// ZoneTag returns the zone of the node's host, or "" if the stack has no zones. It is escaped, because a zone
// can be any text, and characters such as # have a meaning in rabbitmq.conf.
func (d rabbitmqConfData) ZoneTag() string { return url.QueryEscape(d.Host(d.node.Host).Zone) }

// StreamAddress returns the address that the node advertises to stream clients, or nil if the stream plugin
// is not enabled.
func (d rabbitmqConfData) StreamAddress() *topology.Address { return d.Cluster.StreamAddress(d.node) }

// requiredPlugins are enabled on every node. They provide the management API and the metrics.
var requiredPlugins = []string{"rabbitmq_management", "rabbitmq_prometheus"}

// EnabledPlugins renders the file enabled_plugins, an Erlang list of atoms.
func EnabledPlugins(c *topology.Cluster) string {
	plugins := slices.Concat(requiredPlugins, c.Plugins)
	// Clients with a certificate from this CA log in without a password, which requires a plugin.
	if c.TLSClientAuthority != "" {
		plugins = append(plugins, "rabbitmq_auth_mechanism_ssl")
	}
	slices.Sort(plugins)
	return "[" + strings.Join(slices.Compact(plugins), ",") + "].\n"
}
