package plan

import (
	"slices"

	"warren/topology"
)

// Scope is what is decided about.
type Scope string

// The scopes. Each has a loop that observes, plans and acts.
const (
	// ScopeStart: the node Self has a container and RabbitMQ is about to be started in it. Done with [StartNode]
	// or [FoundCluster].
	ScopeStart Scope = "start"
	// ScopeStop: the node Self was told to stop. Done with [StopNode].
	ScopeStop Scope = "stop"
	// ScopeJoin: the node Self is to be a member in good order.
	ScopeJoin Scope = "join"
	// ScopeReconcile: the cluster is to consist of the stack's nodes, and its queues are to have their replicas.
	ScopeReconcile Scope = "reconcile"
	// ScopeDeployment: the stack's containers and volumes are about to be changed. Its actions are the order of
	// a roll, in which the Pulumi program lets its containers depend on each other.
	ScopeDeployment Scope = "deployment"
)

// Desired is what the operator wishes.
type Desired struct {
	Scope Scope `json:"scope"`
	// Self is the node that a start, a stop or a join job is about.
	Self NodeName `json:"self,omitempty"`
	// Nodes are the stack's nodes, in its order.
	Nodes []DesiredNode `json:"nodes"`
	// Destroy says that the operator destroys this stack, explicitly and with everything in it. Of a deployment,
	// only the model says that: `pulumi destroy` does not run the program, so that no planner is asked.
	Destroy bool `json:"destroy,omitempty"`
	// CameUp says, of a stop, that RabbitMQ has come up in the container.
	CameUp bool `json:"cameUp,omitempty"`
	// DrainOnly says, of a stop, that leaders are not transferred first. RabbitMQ's drain stops them, and their
	// followers elect others.
	DrainOnly bool `json:"drainOnly,omitempty"`
	// HadData says, of a start, that the stack had data when the node's container was created, so that the node
	// never founds a cluster. See [Action.MayFound].
	HadData bool `json:"hadData,omitempty"`
	// Users are, for a reconcile job, the users that the stack's configuration names. Others that Warren created
	// go. If it is empty, no user goes.
	Users []string `json:"users,omitempty"`
	// Balancers are, for a node's metrics, the load balancers' names and where it reaches them. There are none
	// in a stack without TLS.
	Balancers map[string]string `json:"balancers,omitempty"`
	// VirtualAddress is, for a node's metrics, where AMQP clients find the address that one of the load
	// balancers' hosts has at any time; empty if there is none.
	VirtualAddress string `json:"virtualAddress,omitempty"`
	// OutOfTime says, of a stop, that there is no time left to wait: the engine kills what has not stopped.
	OutOfTime bool `json:"outOfTime,omitempty"`
	// Stack is the stack's name, which is in the names of its containers.
	Stack string `json:"stack,omitempty"`
	// Address is, for a join job, where other hosts reach the node's host; empty if there is one host.
	Address string `json:"address,omitempty"`

	// What follows is for a deployment, and Series for a start as well.

	// Series is the RabbitMQ series of the stack's image.
	Series topology.Series `json:"series"`
	// Distribution is how the nodes are to talk to each other: a value of topology.LabelDistribution.
	Distribution string `json:"distribution,omitempty"`
	// Cookie is the fingerprint of the Erlang cookie that the nodes are to have.
	Cookie string `json:"cookie,omitempty"`
	// Owner identifies the state that the stack is deployed from. If it is empty, nothing is refused for it.
	Owner string `json:"owner,omitempty"`
	// Unreachable are the nodes on hosts whose engines do not answer.
	Unreachable []NodeName `json:"away,omitempty"`
	// Changes are the nodes whose containers would be replaced. It is needed while nodes are unreachable.
	Changes []NodeName `json:"changes,omitempty"`
	// Moves are the nodes that go to another host. Their data stay behind and are deleted.
	Moves []NodeName `json:"moves,omitempty"`
}

// DesiredNode is one of the stack's nodes.
type DesiredNode struct {
	Name NodeName          `json:"name"`
	Type topology.NodeType `json:"type"`
	// Seed: the node may found the cluster, together with the other seeds.
	Seed bool `json:"seed"`
}

// Has reports whether a node is one of the stack's.
func (d Desired) Has(node NodeName) bool {
	return slices.ContainsFunc(d.Nodes, func(n DesiredNode) bool { return n.Name == node })
}

// Names are the nodes' names.
func (d Desired) Names() []NodeName {
	names := make([]NodeName, len(d.Nodes))
	for i, n := range d.Nodes {
		names[i] = n.Name
	}
	return names
}
