package doctor

import (
	"encoding/json"
	"slices"
	"time"

	"warren/internal/plan"
	"warren/operate/cluster"
	"warren/topology"
)

// Status is what state a cluster is in, at one moment, from outside and as each of its nodes sees it.
type Status struct {
	Time time.Time `json:"time"`
	// Nodes are those that the stack should have, in its order.
	Nodes []NodeStatus `json:"nodes"`
	// Queues are the cluster's, exclusive ones left out, sorted by vhost and name. QueuesError says why they
	// are not known.
	Queues      Queues `json:"queues"`
	QueuesError string `json:"queuesError,omitempty"`
	// Publishers are those of all queues.
	Publishers Publishers `json:"publishers"`
	// ConnectionMax is how many connections a node accepts; 0 if that is not known.
	ConnectionMax int `json:"connectionMax"`

	// LoadBalancer is the first load balancer, LoadBalancers are all.
	LoadBalancer  LoadBalancerStatus   `json:"loadBalancer"`
	LoadBalancers []LoadBalancerStatus `json:"loadBalancers,omitempty"`
	// Deployed reports that Pulumi has made the cluster.
	Deployed bool `json:"-"`
	// Sidecars are keepalived and the monitoring, if the stack has them.
	Sidecars []SidecarStatus `json:"helpers"`
	// Certificates are those that nodes and load balancers present; none without TLS.
	Certificates []CertificateStatus `json:"certificates,omitempty"`
	// Series is the RabbitMQ series, and Username the administrator, that the stack's outputs name.
	Series   string `json:"series"`
	Username string `json:"-"`

	// DisabledFeatures are the features of Warren that have failed the self-test with the nodes' image.
	DisabledFeatures []topology.FeatureFailure `json:"disabledFeatures,omitempty"`

	// Spread is where connections through the load balancer land, if that was tried.
	Spread *Spread `json:"spread,omitempty"`

	// state is the cluster as the observer has it, and the planner takes it.
	state plan.State
}

// NodeStatus is the state of one node.
type NodeStatus struct {
	topology.NodeOutput

	// State is the container's: "running", "paused", "exited", "missing", ...
	State string `json:"state"`
	// VolumeMissing reports that the node has neither a container nor a volume, so that its data are lost.
	VolumeMissing bool `json:"volumeMissing,omitempty"`
	// DataMissing reports that the node refuses to start, because its data directory does not have its data.
	DataMissing bool `json:"dataMissing,omitempty"`
	// Runtime reports whether the Erlang virtual machine accepts connections from other nodes. It does so while
	// the application is stopped, too.
	Runtime bool `json:"runtime"`
	// AMQP reports whether the node listens for AMQP clients.
	AMQP bool `json:"amqp"`
	// Error says why the node's management API gave no answer; the fields below are then not known.
	Error string `json:"error,omitempty"`
	// WithoutQueues reports that RabbitMQ runs, and that the node's agent has seen its replicas end.
	WithoutQueues bool `json:"withoutQueues,omitempty"`
	// Refuses reports that it answered, and refuses the credentials of the stack's outputs.
	Refuses bool `json:"refuses,omitempty"`

	Version       string `json:"version,omitempty"`
	ErlangVersion string `json:"erlangVersion,omitempty"`
	// ClusterID is the permanent ID of the cluster that the node is in, empty if it is not known.
	ClusterID string `json:"clusterId,omitempty"`
	// ActualType is the type the node has, where Type is the one it should have.
	ActualType topology.NodeType `json:"actualType,omitempty"`
	// Members are the nodes (Erlang names) that this node counts as members of its cluster, and Running those
	// of them that it sees running, itself included.
	Members []string `json:"members,omitempty"`
	Running []string `json:"running,omitempty"`
	// Partitions are the nodes that this node has recorded a partition from (series before 4.3).
	Partitions []string `json:"partitions,omitempty"`
	// FeatureFlags are those enabled.
	FeatureFlags []string `json:"-"`
	// CookieDigest is a digest of the Erlang cookie, for comparison within this one status. It is empty if the
	// cookie cannot be read.
	CookieDigest string `json:"-"`
	// unprobed reports that the engine did not run a command in the container in time. Nothing is known of the
	// cookie then.
	unprobed bool

	// Drained reports whether the node is in maintenance mode. It then serves nobody, not even its management
	// API; its peers know.
	Drained     bool `json:"drained"`
	MemoryAlarm bool `json:"memoryAlarm"`
	DiskAlarm   bool `json:"diskAlarm"`
	// Memory and disk are in bytes, the limits those at which alarms are raised.
	MemoryUsed    int64         `json:"memoryUsed"`
	MemoryLimit   int64         `json:"memoryLimit"`
	DiskFree      int64         `json:"diskFree"`
	DiskFreeLimit int64         `json:"diskFreeLimit"`
	Uptime        time.Duration `json:"uptime"` // in nanoseconds in JSON
	// Descriptors are open files and sockets, Processes those of Erlang.
	Descriptors Usage `json:"descriptors"`
	Processes   Usage `json:"processes"`
	// Connections are of AMQP clients. Leaders counts the queues led here, Replicas those with a replica here.
	Connections int `json:"connections"`
	Leaders     int `json:"leaders"`
	Replicas    int `json:"replicas"`
}

// Answers reports whether the node's management API answered.
func (n NodeStatus) Answers() bool { return n.Error == "" }

// silent reports whether it gave no answer at all, not even a refusal.
func (n NodeStatus) silent() bool { return !n.Answers() && !n.Refuses }

// Sees reports whether the node sees another one running.
func (n NodeStatus) Sees(other NodeStatus) bool { return slices.Contains(n.Running, other.NodeName) }

// LoadBalancerStatus is the state of a load balancer.
type LoadBalancerStatus struct {
	topology.LoadBalancerOutput
	// State is the container's.
	State string `json:"state"`
	// Error says why the statistics could not be read.
	Error   string           `json:"error,omitempty"`
	Servers []cluster.Server `json:"servers"`
	// Connections are those of all its ports.
	Connections Usage `json:"connections"`
}

// stateRunning is the state of a container that runs.
const stateRunning = "running"

// Describe says in a word or two how a node is, and whether it serves clients as it should.
func (n NodeStatus) Describe() (state string, serves bool) {
	switch {
	case n.DataMissing:
		return "disk missing", false
	case n.State != stateRunning:
		return n.State, false
	case n.WithoutQueues:
		return "without queues", false
	case n.Drained:
		return "drained", false
	case n.MemoryAlarm:
		return "memory alarm", false
	case n.DiskAlarm:
		return "disk alarm", false
	case n.Answers() && n.AMQP:
		return "serving", true
	case n.Answers():
		return "takes no clients", false
	case n.Refuses:
		return "refuses login", false
	case n.AMQP:
		return "does not answer", false
	case n.Runtime:
		return "app down", false
	}
	return "starting", false
}

// Queues are queues of the cluster's state.
type Queues []plan.Queue

// MarshalJSON writes the queues as `warren status --json` has them: with lists of nodes, and with -1 for a
// number that is not known.
func (queues Queues) MarshalJSON() ([]byte, error) {
	type row struct {
		plan.QueueID
		Type       plan.QueueType          `json:"type"`
		Durable    bool                    `json:"durable"`
		AutoDelete bool                    `json:"autoDelete,omitempty"`
		State      string                  `json:"state"`
		Leader     plan.NodeName           `json:"leader"`
		Members    []plan.NodeName         `json:"members"`
		Online     []plan.NodeName         `json:"online"`
		NonVoters  []plan.NodeName         `json:"nonVoters,omitempty"`
		Behind     map[plan.NodeName]int64 `json:"behind,omitempty"`
		Elects     bool                    `json:"elects,omitempty"`
		GroupSize  int                     `json:"groupSize"`
		Messages   int                     `json:"messages"`
		Consumers  int                     `json:"consumers"`
	}
	var rows []row
	for i := range queues {
		q := &queues[i]
		r := row{
			QueueID: q.QueueID, Type: q.Type, Durable: q.Durable, AutoDelete: q.AutoDelete, State: q.Status,
			Leader: q.Leader, Members: homes(q), Online: q.Online(), NonVoters: q.NonVoters(), Elects: q.NewTerm,
			Behind: map[plan.NodeName]int64{}, GroupSize: q.GroupSize(),
			Messages: q.Messages.Or(-1), Consumers: q.Consumers.Or(-1),
		}
		for _, replica := range q.Replicas {
			if replica.Lag > 0 {
				r.Behind[replica.Node] = replica.Lag
			}
		}
		if !q.Replicated() { // its one node is its leader, also while it is down
			r.GroupSize, r.Online = len(r.Members), r.Online[:min(len(r.Online), 1)]
			if len(r.Members) > 0 {
				r.Leader = r.Members[0]
			}
		}
		rows = append(rows, r)
	}
	return json.Marshal(rows)
}

// homes returns the nodes that a queue lives on. Mirrors of a classic queue do not count.
func homes(q *plan.Queue) []plan.NodeName {
	members := q.Members()
	if !q.Replicated() && len(members) > 1 {
		return members[:1]
	}
	return members
}

// QueueName names a queue for people; the default vhost goes without saying.
func QueueName(id plan.QueueID) string {
	if id.VHost == "/" {
		return id.Name
	}
	return id.VHost + " " + id.Name
}
