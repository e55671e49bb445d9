package plan

import (
	"slices"

	"warren/topology"
)

// Scope selects which kind of decision [Plan] makes.
type Scope string

// Each scope has its own loop that observes, plans and acts.
const (
	// ScopeStart decides how RabbitMQ starts in the container of the node that [Desired.Self] names. Its last
	// action is [StartNode] or [BootstrapCluster].
	ScopeStart Scope = "start"
	// ScopeStop decides how the node [Desired.Self] stops after a stop request. Its last action is [StopNode].
	ScopeStop Scope = "stop"
	// ScopeJoin makes the node Self a healthy member of the cluster.
	ScopeJoin Scope = "join"
	// ScopeReconcile makes the cluster's members match the stack's nodes, and gives queues their replicas.
	ScopeReconcile Scope = "reconcile"
	// ScopeRepair restarts or rebuilds the stopped replicas of all serving nodes, and changes nothing else.
	ScopeRepair Scope = "repair"
	// ScopeDeployment decides how the stack's containers and volumes are changed. Its actions give the order
	// of the rolling restart, which the Pulumi program turns into dependencies between the containers.
	ScopeDeployment Scope = "deployment"
)

// Desired describes the state that the operator has asked for.
type Desired struct {
	// Scope selects the kind of decision to make.
	Scope Scope `json:"scope"`
	// Self is the node being started, stopped or joined.
	Self NodeName `json:"self,omitempty"`
	// Nodes lists the stack's nodes in their configured order.
	Nodes []DesiredNode `json:"nodes"`
	// Destroy is true if the operator is explicitly destroying the stack and all its data. With
	// [ScopeDeployment], only the simulated cluster in test/model sets it, because `pulumi destroy` does not
	// run the Pulumi program and so never calls the planner.
	Destroy bool `json:"destroy,omitempty"`
	// HasBooted is true if RabbitMQ has finished booting in the container. It applies to [ScopeStop].
	HasBooted bool `json:"cameUp,omitempty"`
	// DrainOnly skips the leadership transfers before a stop. RabbitMQ's drain then stops the leaders, and
	// their followers elect new ones. It applies to [ScopeStop], so a scale-in always transfers the leaders.
	DrainOnly bool `json:"drainOnly,omitempty"`
	// StackHadData is true if the stack had data when the node's container was created. Such a node never
	// forms a new cluster. It applies to [ScopeStart]. See [Action.MayBootstrap].
	StackHadData bool `json:"hadData,omitempty"`
	// Users lists the users in the stack's configuration. The reconcile job deletes any other users that
	// Warren has created. If the list is empty, no users are deleted.
	Users []string `json:"users,omitempty"`
	// LoadBalancers maps the name of each load balancer to the address at which the node reaches it. It is
	// used for the node's metrics, and is empty in a stack without TLS.
	LoadBalancers map[string]string `json:"balancers,omitempty"`
	// VirtualAddress is the AMQP endpoint on the virtual IP address that moves between the load balancers'
	// hosts. It is used for the node's metrics, and is empty if the stack has no virtual address.
	VirtualAddress string `json:"virtualAddress,omitempty"`
	// DeadlinePassed is true if a stopping node cannot wait any longer, because the Docker engine would kill
	// it.
	DeadlinePassed bool `json:"outOfTime,omitempty"`
	// AcceptLoss is true if the operator accepts that a restart discards messages; see [Loss].
	AcceptLoss bool `json:"acceptLoss,omitempty"`
	// Stack is the name of the stack for suggested commands. It may start with an organization and a slash.
	Stack string `json:"stack,omitempty"`
	// Address is the address at which other hosts reach the host of the node Self. The join job sends it to
	// the other nodes, in case the node has moved. It is empty if there is only one host.
	Address string `json:"address,omitempty"`

	// The remaining fields apply to deployments. Series also applies to [ScopeStart].

	// Series is the RabbitMQ release series, such as 4.3, of the container image that the stack is configured
	// to run.
	Series topology.Series `json:"series"`
	// Distribution specifies whether the Erlang distribution, over which the nodes communicate with each
	// other, uses TLS. It is topology.DistributionTLS or topology.DistributionPlain.
	Distribution string `json:"distribution,omitempty"`
	// Cookie is the fingerprint of the desired Erlang cookie.
	Cookie string `json:"cookie,omitempty"`
	// Owner identifies the Pulumi state that the stack is deployed from. If it is empty, a different owner
	// does not cause a refusal.
	Owner string `json:"owner,omitempty"`
	// Unreachable lists the nodes on hosts whose Docker engine does not respond.
	Unreachable []NodeName `json:"away,omitempty"`
	// ChangedNodes lists the nodes whose containers would be replaced. It is only needed while some nodes are
	// unreachable.
	ChangedNodes []NodeName `json:"changes,omitempty"`
	// MovedNodes lists the nodes that move to another host. Their data stays on the old host and is deleted.
	MovedNodes []NodeName `json:"moves,omitempty"`
}

// DesiredNode is one of the stack's nodes.
type DesiredNode struct {
	Name NodeName `json:"name"`
	// Type specifies whether the node is a disc node or a RAM node.
	Type topology.NodeType `json:"type"`
	// Seed is true if the node is a seed: one of the nodes that new nodes contact to find the cluster, and
	// that may form a new cluster.
	Seed bool `json:"seed"`
	// Zone is the zone of the node's host, if the hosts have zones. It guides the placement of replicas.
	Zone string `json:"zone,omitempty"`
}

// Contains reports whether a node is part of the stack.
func (d Desired) Contains(node NodeName) bool {
	return slices.ContainsFunc(d.Nodes, func(n DesiredNode) bool { return n.Name == node })
}

// Names returns the names of the stack's nodes.
func (d Desired) Names() []NodeName {
	names := make([]NodeName, len(d.Nodes))
	for i, n := range d.Nodes {
		names[i] = n.Name
	}
	return names
}
