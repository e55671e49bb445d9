// Package topology says what a RabbitMQ cluster is: its nodes, their names, types and ports, and the paths,
// labels and outputs that several programs rely on. It is pure: no network, no Docker, no Pulumi.
//
// Package stackconfig makes a Cluster from a stack's configuration, and package render the files for it.
// Package infra turns a Cluster into resources. Everything that runs after `pulumi up` reads the stack's
// Outputs.
package topology

import (
	"cmp"
	"slices"
)

// Cluster is a validated description of one stack's cluster, as package stackconfig makes it. Everything that
// is rendered or provisioned is derived from it.
type Cluster struct {
	// Config has the settings, with all defaults filled in.
	Config

	// Stack is the name of the Pulumi stack.
	Stack string
	// Series, Nodes and PluginFiles are what the settings of these names come to.
	Series      Series
	Nodes       []Node
	PluginFiles []PluginFile
	// Protected keeps the stack from being destroyed, and from being broken on purpose.
	Protected bool
	// LoadBalancerHosts are the names of the hosts with a load balancer: one empty name without hosts.
	LoadBalancerHosts []string
	// MonitoringHosts are the names of the hosts that have a [Monitor] if the stack has its own Prometheus.
	MonitoringHosts []string
}

// PluginFile is an archive with a plugin, on the machine that runs Pulumi.
type PluginFile struct {
	// Path is relative to the project's folder, unless it is absolute.
	Path string
	// Hash is that of the content. Another one replaces the containers of the nodes.
	Hash string
}

// Node is one node of a cluster.
type Node struct {
	// Name is the host name inside the stack's network, such as "rabbit1".
	Name string   `json:"name"`
	Type NodeType `json:"type,omitempty"`
	// AMQPPort and ManagementPort are published on the host.
	AMQPPort       int `json:"amqpPort,omitempty"`
	ManagementPort int `json:"managementPort,omitempty"`
	// Host is the name of the host that the node is on; empty if the stack runs on one engine.
	Host string `json:"host,omitempty"`
}

// NodeName is the node's Erlang name, such as "rabbit@rabbit1".
func (n Node) NodeName() string { return NodeName(n.Name) }

// NodesOfType are the names of the nodes of a type.
func (c *Cluster) NodesOfType(t NodeType) []string {
	var names []string
	for _, n := range c.Nodes {
		if n.Type == t {
			names = append(names, n.Name)
		}
	}
	return names
}

// SeedCount is how many nodes are seeds.
const SeedCount = 3

// Seeds are the first nodes of the cluster. A new node asks them which cluster to join. No file names the
// other nodes, so that adding or removing one changes no file of those that stay.
func (c *Cluster) Seeds() []Node { return c.Nodes[:min(SeedCount, len(c.Nodes))] }

// Host describes a host with a Docker engine of its own, on which parts of a stack run.
type Host struct {
	// Name tells hosts apart.
	Name string `json:"name"`
	// Engine is where its Docker engine answers: unix:///path, tcp://address:port or ssh://user@address.
	Engine string `json:"engine"`
	// Address is the IP address at which the other hosts and clients reach it.
	Address string `json:"address"`
	// Zone is what the host may fail together with, such as its rack. Either all hosts have one or none.
	Zone string `json:"zone,omitempty"`
	// CertPath is a folder with ca.pem, cert.pem and key.pem, for an engine at tcp:// that asks for TLS, on
	// the machine that runs Pulumi.
	CertPath string `json:"certPath,omitempty"`
	// SSHOptions are options of the command ssh for an engine at ssh://, such as ["-i", "/path/to/key"].
	SSHOptions []string `json:"sshOptions,omitempty"`
	// DataDirectory replaces Config.DataDirectory on this host.
	DataDirectory string `json:"dataDirectory,omitempty"`
}

// HostPorts are the ports of a node's container that are published on its host for the other hosts, in
// addition to those for clients.
func (c *Cluster) HostPorts() []int {
	metrics, _ := MetricsPorts(c.HasTLS())
	ports := []int{EPMDPort, DistributionPort, metrics, AgentPort}
	for port := FirstStreamPort; port <= LastStreamPort; port++ {
		ports = append(ports, port)
	}
	return ports
}

// HasHosts reports whether the stack runs on hosts that its configuration names, each with an engine of its
// own. Otherwise it runs on one engine, which the environment names.
func (c *Cluster) HasHosts() bool { return len(c.Hosts) > 0 }

// HostNames are the names of the hosts; one empty name if the stack runs on one engine.
func (c *Cluster) HostNames() []string {
	if !c.HasHosts() {
		return []string{""}
	}
	names := make([]string, len(c.Hosts))
	for i, h := range c.Hosts {
		names[i] = h.Name
	}
	return names
}

// Host returns the host of that name. It is the zero value for the empty name.
func (c *Cluster) Host(name string) Host {
	i := slices.IndexFunc(c.Hosts, func(h Host) bool { return h.Name == name })
	if i < 0 {
		return Host{}
	}
	return c.Hosts[i]
}

// ReconcileJobHostName is the name of the host that the reconcile job runs on: that of the first node.
func (c *Cluster) ReconcileJobHostName() string { return c.Nodes[0].Host }

// PublishAddress is the address that ports are published on at a host.
func (c *Cluster) PublishAddress(host string) string {
	return cmp.Or(c.Host(host).Address, c.BindAddress)
}

// ForeignNames are the host names that containers on a host can't look up, because they are on other hosts,
// with the addresses of these.
func (c *Cluster) ForeignNames(host string) map[string]string {
	names := map[string]string{}
	for _, n := range c.Nodes {
		if n.Host != host {
			names[n.Name] = c.Host(n.Host).Address
		}
	}
	return names
}
