// Package topology describes a RabbitMQ cluster: its nodes with their names, types and ports, and the
// paths, labels and stack outputs that Warren's programs share. It performs no I/O, and does not depend on
// Docker or Pulumi.
//
// Package stackconfig builds a [Cluster] from a stack's configuration, and package render generates its
// configuration files. The packages under infra turn a Cluster into Pulumi resources. Everything that runs
// after `pulumi up` reads the stack's [Outputs].
//
// [Config], [Secrets] and [Outputs], the types and constants for their fields, and [OfficialImage] are part
// of Warren's supported API (see docs/compatibility.md). The rest of this package may change in any release.
package topology

import (
	"cmp"
	"path"
	"slices"
	"strings"
)

// Cluster is the validated description of a stack's cluster, as built by package stackconfig. All rendered
// files and provisioned resources are derived from it.
type Cluster struct {
	// Config contains the settings, with all defaults filled in.
	Config

	// Stack is the name of the Pulumi stack.
	Stack string
	// Organization is the stack's organization in Pulumi Cloud. It is empty with a self-managed backend.
	Organization string
	// Series, Nodes and PluginFiles are the resolved values of the Config fields with the same names.
	Series      Series
	Nodes       []Node
	PluginFiles []PluginFile
	// Protected prevents the stack from being destroyed, and faults from being injected into it.
	Protected bool
	// AutoRepair is the resolved value of the Config field with the same name.
	AutoRepair bool
	// LoadBalancerHosts lists the hosts that run a load balancer. If the stack runs on a single Docker engine,
	// it contains one empty name.
	LoadBalancerHosts []string
	// MonitoringHosts lists the hosts that run a [Monitor]. It applies only if the stack has its own
	// Prometheus, rather than an external one.
	MonitoringHosts []string
}

// PluginFile is a plugin archive on the machine that runs Pulumi.
type PluginFile struct {
	// Path is either absolute or relative to the project directory.
	Path string
	// Hash is the hash of the file's content. When it changes, the node containers are replaced.
	Hash string
}

// Node is one node of a cluster.
type Node struct {
	// Name is the node's DNS name inside the stack's network, such as "rabbit1". It is unrelated to Host.
	Name string   `json:"name"`
	Type NodeType `json:"type,omitempty"`
	// AMQPPort and ManagementPort are published on the host.
	AMQPPort       int `json:"amqpPort,omitempty"`
	ManagementPort int `json:"managementPort,omitempty"`
	// Host is the name of the node's host. It is empty if the stack runs on a single Docker engine.
	Host string `json:"host,omitempty"`
}

// NodeName returns the Erlang node name, such as "rabbit@rabbit1".
func (n Node) NodeName() string { return NodeName(n.Name) }

// NodesOfType returns the names of the nodes of the given type.
func (c *Cluster) NodesOfType(t NodeType) []string {
	var names []string
	for _, n := range c.Nodes {
		if n.Type == t {
			names = append(names, n.Name)
		}
	}
	return names
}

// SeedCount is the number of seed nodes.
const SeedCount = 3

// Seeds returns the first SeedCount nodes of the cluster, which a new node contacts to find the cluster.
// The configuration files list only the seeds, so adding or removing any other node does not change the
// files of the remaining nodes.
func (c *Cluster) Seeds() []Node { return c.Nodes[:min(SeedCount, len(c.Nodes))] }

// Host describes a machine with its own Docker engine that runs part of a stack.
type Host struct {
	// Name identifies the host within the stack.
	Name string `json:"name"`
	// Engine is the address of the host's Docker engine: unix:///path, tcp://address:port or
	// ssh://user@address.
	Engine string `json:"engine"`
	// Address is the IP address that clients and the other hosts use to reach this host.
	Address string `json:"address"`
	// Zone is the host's failure domain, such as its rack. It must be set either for all hosts or for none.
	Zone string `json:"zone,omitempty"`
	// CertPath is a directory on the machine that runs Pulumi. It contains ca.pem, cert.pem and key.pem for a
	// tcp:// engine that requires TLS.
	CertPath string `json:"certPath,omitempty"`
	// SSHOptions are passed to the ssh command for an ssh:// engine, such as ["-i", "/path/to/key"].
	SSHOptions []string `json:"sshOptions,omitempty"`
	// DataDirectory overrides Config.DataDirectory on this host.
	DataDirectory string `json:"dataDirectory,omitempty"`
}

// UsesSSH reports whether the host's engine is reached through SSH.
func (h Host) UsesSSH() bool { return strings.HasPrefix(h.Engine, "ssh://") }

// ProviderCertPath returns the certPath for the host's Docker provider, and whether to set it. Without one,
// the provider takes DOCKER_CERT_PATH, and then uses TLS even for an ssh:// address.
func (h Host) ProviderCertPath() (path string, isSet bool) {
	return h.CertPath, h.CertPath != "" || h.UsesSSH()
}

// InterHostPorts returns the ports of a node's container that must be reachable from the other hosts, and are
// therefore published. The ports for clients are not included.
func (c *Cluster) InterHostPorts() []int {
	metrics, _ := MetricsPorts(c.HasTLS())
	ports := []int{EPMDPort, DistributionPort, metrics, AgentPort}
	for port := FirstStreamPort; port <= LastStreamPort; port++ {
		ports = append(ports, port)
	}
	return ports
}

// HasHosts reports whether the stack runs on the hosts listed in its configuration, each with its own
// Docker engine. Otherwise the stack runs on the single engine that the environment selects.
func (c *Cluster) HasHosts() bool { return len(c.Hosts) > 0 }

// HostNames returns the names of the hosts. If the stack runs on a single Docker engine, it returns one
// empty name.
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

// Host returns the host with the given name, or the zero value if there is no such host.
func (c *Cluster) Host(name string) Host {
	i := slices.IndexFunc(c.Hosts, func(h Host) bool { return h.Name == name })
	if i < 0 {
		return Host{}
	}
	return c.Hosts[i]
}

// ReconcileJobHostName returns the name of the host that runs the reconcile job, the container that brings
// the running cluster in line with the configuration. It is the host of the first node.
func (c *Cluster) ReconcileJobHostName() string { return c.Nodes[0].Host }

// PublishAddress returns the address on which ports are published on the given host.
func (c *Cluster) PublishAddress(host string) string {
	return cmp.Or(c.Host(host).Address, c.BindAddress)
}

// RemoteNodeAddresses maps the name of each node that is not on the given host to the address of the node's
// host. Containers on the given host cannot resolve these names through Docker's DNS.
func (c *Cluster) RemoteNodeAddresses(host string) map[string]string {
	addresses := map[string]string{}
	for _, n := range c.Nodes {
		if n.Host != host {
			addresses[n.Name] = c.Host(n.Host).Address
		}
	}
	return addresses
}

// QualifiedStack returns the name of the stack as suggested commands must pass it to --stack. Without the
// organization, the name could select a different stack in the user's default organization.
func (c *Cluster) QualifiedStack() string { return path.Join(c.Organization, c.Stack) }
