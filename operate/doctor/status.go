package doctor

import (
	"encoding/json"
	"slices"
	"time"

	"warren/internal/peer"
	"warren/internal/plan"
	"warren/operate/cluster"
	"warren/topology"
)

// Status is a snapshot of a cluster, both as seen from outside and as each of its nodes sees it.
type Status struct {
	// Time is when the observation started.
	Time time.Time `json:"time"`
	// Nodes lists the nodes that the stack should have, in the order of the stack outputs.
	Nodes []NodeStatus `json:"nodes"`
	// Queues lists all queues except exclusive ones, sorted by virtual host and name. If they could not be
	// listed, QueuesError contains the reason.
	Queues      Queues `json:"queues"`
	QueuesError string `json:"queuesError,omitempty"`
	// Dropped is nil unless the status comes from [Check] or [Examine].
	Dropped *Drops `json:"dropped,omitempty"`
	// ConnectionMax is the connection limit of each node, or 0 if it is unknown.
	ConnectionMax int `json:"connectionMax"`

	// LoadBalancer is the first element of LoadBalancers.
	LoadBalancer  LoadBalancerStatus   `json:"-"`
	LoadBalancers []LoadBalancerStatus `json:"loadBalancers,omitempty"`
	// Sidecars lists the keepalived and monitoring containers, if the stack has any.
	Sidecars []SidecarStatus `json:"sidecars"`
	// Certificates lists the certificates of the nodes and load balancers. It is empty without TLS.
	Certificates []CertificateStatus `json:"certificates,omitempty"`
	// Series is the RabbitMQ release series, and Username is the administrator. Both come from the stack
	// outputs.
	Series   string `json:"rabbitmqSeries"`
	Username string `json:"-"`

	// DisabledFeatures are the features of Warren that have failed the self-test with the nodes' image.
	DisabledFeatures []topology.FeatureFailure `json:"disabledFeatures,omitempty"`

	// Spread describes how the load balancer distributed test connections across the nodes. It is nil unless
	// [MeasureSpread] was used to measure that.
	Spread *Spread `json:"balancing,omitempty"`

	// state is the cluster as package observe reports it, in the form that the planner takes as its input.
	state plan.State
	// service is empty unless the status comes from [Check] or [Examine].
	service service
}

// NodeStatus is the state of one node.
type NodeStatus struct {
	topology.NodeOutput
	// Zone is the zone of the node's host, if the hosts have zones.
	Zone string `json:"zone,omitempty"`

	// State is the state of the container, such as "running", "paused", "exited" or "missing".
	State string `json:"state"`
	// VolumeMissing is true if the node has neither a container nor a volume, which means that its data is
	// lost.
	VolumeMissing bool `json:"volumeMissing,omitempty"`
	// DataMissing is true if the node refuses to start because its data directory does not contain its data.
	DataMissing bool `json:"dataMissing,omitempty"`
	// Crash is the zero value unless the container has crashed recently.
	Crash Crash `json:"crash,omitzero"`
	// ContainerMemory is the container's memory limit in bytes, or 0 if it has none.
	ContainerMemory int64 `json:"containerMemoryLimitBytes,omitempty"`
	// Agent is the status of the node's agent, or nil if the agent did not respond.
	Agent *peer.Status `json:"agent,omitempty"`
	// VMListening is true if the Erlang VM accepts connections from other nodes. The VM does so even while the
	// RabbitMQ application is stopped.
	VMListening bool `json:"vmListening"`
	// AMQP is true if the node listens for AMQP clients.
	AMQP bool `json:"amqpListening"`
	// Error is the reason why the request to the node's management API failed. If it is set, the fields that
	// come from that API are unknown.
	Error string `json:"error,omitempty"`
	// RaftSystemStopped is true if RabbitMQ is running, but the node's agent has detected that the queue
	// replicas have stopped.
	RaftSystemStopped bool `json:"raftSystemStopped,omitempty"`
	// LoginRejected is true if the management API rejected the credentials from the stack outputs.
	LoginRejected bool `json:"loginRejected,omitempty"`

	// Version is the RabbitMQ version that the node runs.
	Version       string `json:"version,omitempty"`
	ErlangVersion string `json:"erlangVersion,omitempty"`
	// ClusterID is the permanent ID of the node's cluster. It is empty if it is unknown.
	ClusterID string `json:"clusterId,omitempty"`
	// ActualType is the type that the node has, disc or RAM. The embedded NodeOutput.Type is the type that it
	// should have.
	ActualType topology.NodeType `json:"actualType,omitempty"`
	// Members lists the Erlang node names that this node counts as members of its cluster. Running lists the
	// members that it sees as running, including itself.
	Members []string `json:"members,omitempty"`
	Running []string `json:"running,omitempty"`
	// Partitions lists the nodes that this node reports being cut off from by a network partition. Only
	// release series before 4.3 report this.
	Partitions []string `json:"partitions,omitempty"`
	// FeatureFlags lists the enabled feature flags.
	FeatureFlags []string `json:"-"`
	// CookieDigest is a digest of the Erlang cookie. It can only be compared with other digests in the same
	// Status. It is empty if the cookie could not be read.
	CookieDigest string `json:"-"`
	// probeFailed is true if runProbe, which inspects the node from inside its container, has failed, for
	// example because the Docker engine was too busy. CookieDigest is unknown in that case.
	probeFailed bool
	// withholdsMessages is true if the node leads a quorum queue with messages that are neither ready nor
	// unacknowledged.
	withholdsMessages bool

	// Drained is true if the node is in maintenance mode. A drained node does not even serve its management
	// API, so this information comes from its peers.
	Drained     bool `json:"drained"`
	MemoryAlarm bool `json:"memoryAlarm"`
	DiskAlarm   bool `json:"diskAlarm"`
	// Memory and disk values are in bytes. RabbitMQ raises an alarm at MemoryWatermark and DiskFreeLimit.
	MemoryUsed      int64   `json:"memoryUsedBytes"`
	MemoryWatermark int64   `json:"memoryWatermarkBytes"`
	DiskFree        int64   `json:"diskFreeBytes"`
	DiskFreeLimit   int64   `json:"diskFreeLimitBytes"`
	UptimeSeconds   float64 `json:"uptimeSeconds"`
	// Descriptors counts open files and sockets. Processes counts Erlang processes.
	Descriptors Usage `json:"fileDescriptors"`
	Processes   Usage `json:"erlangProcesses"`
	// Connections counts the clients. Leaders counts the queues that this node leads, and Replicas counts the
	// queues that have a replica on it.
	Connections int `json:"connections"`
	Leaders     int `json:"leaders"`
	Replicas    int `json:"replicas"`
}

// Responds reports whether the request to the node's management API succeeded.
func (n NodeStatus) Responds() bool { return n.Error == "" }

// unresponsive reports whether the management API did not respond at all, not even by rejecting the login.
func (n NodeStatus) unresponsive() bool { return !n.Responds() && !n.LoginRejected }

// Sees reports whether the node sees other as running.
func (n NodeStatus) Sees(other NodeStatus) bool { return slices.Contains(n.Running, other.NodeName) }

// LoadBalancerStatus is the state of a load balancer.
type LoadBalancerStatus struct {
	topology.LoadBalancerOutput
	// State is the state of the container.
	State string `json:"state"`
	// Error is the reason why the statistics could not be read.
	Error string `json:"error,omitempty"`
	// Servers contains HAProxy's server entries. Each proxy in HAProxy's configuration has its own entry for
	// each node.
	Servers []cluster.Server `json:"servers"`
	// Connections counts the connections on all ports of the load balancer.
	Connections Usage `json:"connections"`
}

// stateRunning is the state of a running container.
const stateRunning = "running"

// Describe returns a short label for the node's state, and reports whether the node is serving clients
// normally.
func (n NodeStatus) Describe() (state string, serves bool) {
	switch {
	case n.DataMissing:
		return "disk missing", false
	case n.crashes() && !n.AMQP && !n.Drained:
		return "crashing", false
	case n.State != stateRunning:
		return n.State, false
	case n.RaftSystemStopped:
		return "without queues", false
	case n.Drained:
		return "drained", false
	case n.MemoryAlarm:
		return "memory alarm", false
	case n.DiskAlarm:
		return "disk alarm", false
	case n.Responds() && n.agentReport().Impairment != peer.Impairment{}:
		return "impaired", false
	case n.Responds() && n.AMQP:
		return "serving", true
	case n.Responds():
		return "not listening", false
	case n.LoginRejected:
		return "login rejected", false
	case n.AMQP:
		return "not responding", false
	case n.VMListening:
		return "app down", false
	}
	return "starting", false
}

// Queues is a list of queues with a custom JSON encoding.
type Queues []plan.Queue

// MarshalJSON encodes the queues in the format of `warren status --json`. Replicas become lists of node
// names, and an unknown number becomes -1.
func (queues Queues) MarshalJSON() ([]byte, error) {
	type row struct {
		plan.QueueID
		Type       plan.QueueType  `json:"type"`
		Durable    bool            `json:"durable"`
		AutoDelete bool            `json:"autoDelete,omitempty"`
		State      string          `json:"state"`
		Leader     plan.NodeName   `json:"leader"`
		Members    []plan.NodeName `json:"members"`
		Online     []plan.NodeName `json:"online"`
		NonVoters  []plan.NodeName `json:"nonVoters,omitempty"`
		// ReplicaLag maps the node of each lagging replica to the number of committed log entries that it lacks.
		ReplicaLag map[plan.NodeName]int64 `json:"replicaLag,omitempty"`
		// Electing is true if the queue started an election during the observation.
		Electing  bool `json:"electing,omitempty"`
		GroupSize int  `json:"groupSize"`
		Messages  int  `json:"messages"`
		Consumers int  `json:"consumers"`
		// Unacknowledged is included in Messages.
		Unacknowledged int `json:"unacknowledged"`
	}
	var rows []row
	for i := range queues {
		q := &queues[i]
		r := row{
			QueueID: q.QueueID, Type: q.Type, Durable: q.Durable, AutoDelete: q.AutoDelete, State: q.Status,
			Leader: q.Leader, Members: hostingNodes(q), Online: q.Online(), NonVoters: q.NonVoters(),
			Electing:   q.NewTerm,
			ReplicaLag: map[plan.NodeName]int64{}, GroupSize: q.GroupSize(),
			Messages: q.Messages.Or(-1), Consumers: q.Consumers.Or(-1), Unacknowledged: q.Unacknowledged.Or(-1),
		}
		for _, replica := range q.Replicas {
			if replica.Lag > 0 {
				r.ReplicaLag[replica.Node] = replica.Lag
			}
		}
		if !q.Replicated() {
			// The only node of a classic queue counts as its leader, even while that node is down.
			r.GroupSize = len(r.Members)
			r.Online = r.Online[:min(len(r.Online), 1)]
			if len(r.Members) > 0 {
				r.Leader = r.Members[0]
			}
		}
		rows = append(rows, r)
	}
	return json.Marshal(rows)
}

// hostingNodes returns the nodes that host a queue, ignoring the mirrors of a classic queue.
func hostingNodes(q *plan.Queue) []plan.NodeName {
	members := q.Members()
	if !q.Replicated() && len(members) > 1 {
		return members[:1]
	}
	return members
}

// QueueName returns the display name of a queue. It includes the virtual host unless that is "/".
func QueueName(id plan.QueueID) string {
	if id.VHost == "/" {
		return id.Name
	}
	return id.VHost + " " + id.Name
}
