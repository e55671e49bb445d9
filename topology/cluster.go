package topology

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
