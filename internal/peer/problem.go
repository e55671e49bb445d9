package peer

// ProblemKind is a kind of failure that an agent can repair. It is the label "kind" of the repair metrics.
type ProblemKind string

// These are the kinds of problems. The last three are repaired by restarting the node.
const (
	// ReplicaStopped means that a replica of a quorum queue, of the metadata store or of the stream
	// coordinator is not running. A replica that has data is restarted, and a replica without data is rebuilt.
	ReplicaStopped ProblemKind = "replica-stopped"
	// VHostStopped means that a virtual host is not running on the node, which therefore refuses its clients.
	VHostStopped ProblemKind = "vhost-stopped"
	// StaleMaintenanceFlag means that the node is marked as under maintenance, although it is not drained.
	StaleMaintenanceFlag ProblemKind = "stale-maintenance-flag"
	// RaftSystemStopped means that the node is running without its quorum queues or its metadata store.
	RaftSystemStopped ProblemKind = "raft-system-stopped"
	// VMFrozen means that the node's Erlang VM does not respond to anything.
	VMFrozen ProblemKind = "vm-frozen"
	// BootStalled means that RabbitMQ is booting, and makes no progress.
	BootStalled ProblemKind = "boot-stalled"
)

// ProblemKinds returns all kinds of problems.
func ProblemKinds() []ProblemKind {
	return []ProblemKind{
		ReplicaStopped, VHostStopped, StaleMaintenanceFlag, RaftSystemStopped, VMFrozen, BootStalled,
	}
}

// ObstacleRepairsOff means that warren:autoRepair is false. The doctor has to tell this obstacle from all
// others, because it does not apply to a person.
const ObstacleRepairsOff = "automatic repairs are turned off"

// MaxProblems is the largest number of problems that a status lists.
const MaxProblems = 20

// Problem is a failure that an agent currently sees on its node. The agent is about to repair it, unless
// Obstacle is set.
type Problem struct {
	Kind ProblemKind `json:"kind"`
	// VHost is the stopped virtual host, or the virtual host of the queue whose replica has stopped.
	VHost string `json:"vhost,omitempty"`
	// Name is the queue whose replica has stopped. If VHost is empty, it is the name of another Raft group,
	// such as rabbitmq_metadata.
	Name string `json:"name,omitempty"`
	// Detail is the reason why the last repair failed, or the place where a stalled boot is waiting.
	Detail string `json:"detail,omitempty"`
	// Attempts is the number of repairs of this problem within the last hour.
	Attempts int `json:"attempts,omitempty"`
	// Obstacle explains why the agent does not repair the problem, such as [ObstacleRepairsOff].
	Obstacle string `json:"obstacle,omitempty"`
	// Exhausted is true if the obstacle is that the attempts have used up the repair budget.
	Exhausted bool `json:"exhausted,omitempty"`
	// WouldDiscard is true if the obstacle is that the repair may discard messages, which an operator can
	// accept.
	WouldDiscard bool `json:"overLimit,omitempty"`
}

// Impairment describes the clients that a running node cannot serve. The zero value means that there are
// none.
type Impairment struct {
	// Limit names a limit that makes the node refuse all new clients, such as "connection_max".
	Limit string `json:"limit,omitempty"`
	// MetadataStopped is true if the node's replica of the metadata store has stopped, which also affects all
	// new clients.
	MetadataStopped bool `json:"metadataStopped,omitempty"`
	// StoppedVHosts is the number of virtual hosts whose clients the node refuses.
	StoppedVHosts int `json:"stoppedVhosts,omitempty"`
	// StoppedReplicas is the number of stopped replicas. Their consumers on this node receive nothing.
	StoppedReplicas int `json:"stoppedReplicas,omitempty"`
}

// AffectsAllClients reports whether the node can serve no new client, whichever queues that client uses.
func (i Impairment) AffectsAllClients() bool { return i.Limit != "" || i.MetadataStopped }

// Hazards contains the facts that decide whether it is safe to restart a node or to rebuild its replicas.
// Unlike the list of problems, it is complete, and does not depend on warren:autoRepair.
type Hazards struct {
	// WithoutData lists the quorum queues that have a member on the node, for which the node had no data
	// when it last inspected them. These members stay stopped until they are rebuilt.
	WithoutData []Queue `json:"withoutData,omitempty"`
	// CrashLooping lists the quorum queues whose replica keeps crashing while it reads its log.
	CrashLooping []Queue `json:"crashLooping,omitempty"`
	// DiskError explains why the disk is not fit for a repair. It is only checked while the node has a problem.
	DiskError string `json:"diskError,omitempty"`
	// Starved is true if the node has run out of file descriptors, Erlang processes or Erlang ports.
	Starved bool `json:"starved,omitempty"`
	// RaftRestarting is true while RabbitMQ itself is restarting a stopped Raft system.
	RaftRestarting bool `json:"raftRestarting,omitempty"`
	// MetadataStopped is true if the Raft system of the metadata store has stopped.
	MetadataStopped bool `json:"metadataStopped,omitempty"`
	// OnlyMetadataStopped is true if a Raft system has stopped, but the node's quorum queues are still running.
	OnlyMetadataStopped bool `json:"onlyMetadataStopped,omitempty"`
}

// Queue identifies a queue.
type Queue struct {
	VHost string `json:"vhost"`
	Name  string `json:"name"`
}
