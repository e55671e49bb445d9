// Package peer lets the agents of a stack's nodes report their state, to each other and to jobs. Each answers
// on topology.AgentPort. An answer takes the same short time whatever the node holds, and has no secret.
package peer

import "time"

// Phase is how far an agent is with its task.
type Phase string

// The phases.
const (
	// Preparing: the agent settles what has to be settled before RabbitMQ starts.
	Preparing Phase = "preparing"
	// Running: the agent has started RabbitMQ.
	Running Phase = "running"
	// Stopping: the node was told to stop.
	Stopping Phase = "stopping"
)

// Status is what an agent says.
type Status struct {
	Phase Phase `json:"phase"`
	// Since is when the phase began.
	Since time.Time `json:"since"`
	// Reason says what is waited for.
	Reason string `json:"reason,omitempty"`
	// Node is what the agent knows of its node.
	Node *Node `json:"node,omitempty"`
}

// Node is what the agent of a node knows of it.
type Node struct {
	Name string `json:"name"`
	// Data tells whether the node's volume holds the data of a node.
	Data bool `json:"data"`
	// ClusterID and Version are the cluster that the data are of, and the RabbitMQ version that wrote them
	// last; empty if there are none.
	ClusterID string `json:"clusterId,omitempty"`
	Version   string `json:"version,omitempty"`
	// Booting tells that RabbitMQ was started and has not come up since.
	Booting bool `json:"booting,omitempty"`
	// WithoutQueues tells that RabbitMQ runs, and that its replicas of queues have ended. Only a restart of the
	// node brings them back.
	WithoutQueues bool `json:"withoutQueues,omitempty"`
}
