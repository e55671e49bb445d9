package plan

import (
	"slices"

	"warren/topology"
)

// State is a snapshot of a cluster. It also includes the stack's nodes that are not members of the cluster.
//
// If the stack's nodes are split across several clusters, the state describes the cluster chosen by
// [MainCluster].
//
// The JSON form is not shown to users. A deployment reads it from the running agents, which can be of an
// earlier version, so renaming a key would hide a fact from the safety checks.
type State struct {
	// ClusterID is the permanent ID of the cluster. It is empty if no node is running as a member of a
	// cluster.
	ClusterID string `json:"clusterId"`
	// Nodes lists the stack's nodes in their configured order, followed by any other members of the cluster.
	Nodes []Node `json:"nodes"`
	// Metadata describes the metadata store, which contains the queue definitions, users and policies.
	Metadata Metadata `json:"metadata"`
	// Queues lists the queues and streams of all virtual hosts. It may be incomplete if QueuesKnown is false.
	Queues []Queue `json:"queues"`
	// QueuesKnown is false if some virtual hosts could not be listed. In that case, Queues cannot be used to
	// prove that an action loses no data.
	QueuesKnown bool `json:"queuesKnown"`
	// Flags lists the cluster's feature flags.
	Flags []FeatureFlag `json:"flags"`
	// Users lists the cluster's users. It is empty if they could not be listed.
	Users []User `json:"users"`
	// LostReplicas is the cluster's record of the replicas that nodes have lost and that must be restored.
	LostReplicas []LostReplicas `json:"lost"`
	// LostReplicasKnown is false if the record of lost replicas could not be read.
	LostReplicasKnown bool `json:"lostKnown"`
}

// Node returns the observed state of a node. If the node is not in the state, only its name is set and
// found is false.
func (s *State) Node(name NodeName) (node Node, found bool) {
	for i := range s.Nodes {
		if s.Nodes[i].Name == name {
			return s.Nodes[i], true
		}
	}
	return Node{Name: name}, false
}

// Electing reports whether any queue is electing a leader.
func (s *State) Electing() bool {
	return slices.ContainsFunc(s.Queues, func(q Queue) bool { return q.Electing })
}

// CopyProgress returns the sum of the log positions of the replicas that are catching up. It only counts
// the queues that are named in waiting, the conditions that the planner is waiting for. The sum has no
// meaning by itself, but it keeps changing as long as the replicas make progress.
func (s *State) CopyProgress(waiting []Condition) int64 {
	awaited := map[QueueID]bool{}
	for _, c := range waiting {
		awaited[c.Queue] = true
	}
	copied := int64(0)
	for i := range s.Queues {
		if !awaited[s.Queues[i].QueueID] {
			continue
		}
		for _, r := range s.Queues[i].Replicas {
			if r.Online.Is(true) && r.CaughtUp.Is(false) {
				copied += r.LogPosition
			}
		}
	}
	return copied
}

// NodeName is the Erlang name of a node, such as "rabbit@rabbit1".
type NodeName string

// NodeState is the run state of a node.
type NodeState string

// These are the states of a node.
const (
	// StateUnknown means that the node's state could not be determined.
	StateUnknown NodeState = ""
	// Serving means that the node itself reports that RabbitMQ is running and accepting clients.
	Serving NodeState = "serving"
	// Maintenance means that RabbitMQ is running, but the node is draining or drained and accepts no clients.
	Maintenance NodeState = "maintenance"
	// Starting means that the Erlang VM is running and RabbitMQ is booting.
	Starting NodeState = "starting"
	// AppStopped means that the Erlang VM is running but RabbitMQ is not, as after `rabbitmqctl stop_app`.
	AppStopped NodeState = "app-stopped"
	// Down means that the node does not respond, and that no running member lists it as running.
	Down NodeState = "down"
)

// Node is the observed state of a node that belongs to the stack or to the cluster.
type Node struct {
	Name  NodeName  `json:"name"`
	State NodeState `json:"state"`
	// Member reports whether the observed cluster lists the node as a member, whether or not it is running.
	Member Maybe[bool] `json:"member"`
	// ClusterID is the ID of the node's cluster. For a stopped node, it is the ID recorded with its data. A
	// known but empty ID means that the node is in no cluster, for example because it has no data.
	ClusterID Maybe[string] `json:"clusterId"`
	// Alone is true if the node reports that it is the only member of its cluster.
	Alone Maybe[bool] `json:"alone"`
	// QueueCount is the number of queues that a running node reports for its own cluster. It is only needed
	// for a node that is alone.
	QueueCount Maybe[int] `json:"ownQueues"`
	// Type is the node's type as recorded in the cluster.
	Type Maybe[topology.NodeType] `json:"type"`
	// Version is the RabbitMQ version that the node is running or that last wrote its data, such as "4.3.6".
	Version Maybe[string] `json:"version"`
	// HasData reports whether the node's volume contains RabbitMQ data. It is false if the volume does not
	// exist.
	HasData Maybe[bool] `json:"data"`
	// Stopping is true if the node has been asked to stop. Its own agent drains it, and no other agent may
	// revive it.
	Stopping bool `json:"stopping"`
	// Unreachable is true if RabbitMQ is running on the node, but the observer cannot connect to its
	// distribution port. The node may still be a member through connections that it opened itself, but a
	// restarting peer cannot connect to it.
	Unreachable bool `json:"unreachable,omitempty"`
	// QueuesStopped is true if RabbitMQ is running, but one of its Raft systems has stopped. Only a restart of
	// the node brings its replicas back.
	QueuesStopped bool `json:"queuesStopped,omitempty"`
	// MetadataStopped is true if the Raft system of the metadata store is among those that have stopped.
	MetadataStopped bool `json:"metadataStopped,omitempty"`
	// OnlyMetadataStopped is true if the node's quorum queues are running in spite of QueuesStopped.
	OnlyMetadataStopped bool `json:"onlyMetadataStopped,omitempty"`
	// RaftRestarting is true while RabbitMQ itself is restarting the stopped Raft system.
	RaftRestarting bool `json:"raftRestarting,omitempty"`
	// DiskError is the reason why the node's agent considers the disk unfit for a repair.
	DiskError string `json:"diskError,omitempty"`
	// Starved is true if the node has run out of file descriptors, Erlang processes or Erlang ports.
	Starved bool `json:"starved,omitempty"`
	// WithoutData lists the quorum queues whose replica on the node has no data. These replicas stay stopped
	// until they are rebuilt.
	WithoutData []QueueID `json:"withoutData,omitempty"`
	// CrashLooping lists the quorum queues whose replica on the node keeps crashing while it reads its log.
	CrashLooping []QueueID `json:"crashLooping,omitempty"`
	// Frozen is true if the node's agent has found the Erlang VM frozen, and is not going to restart it.
	Frozen bool `json:"frozen,omitempty"`
	// StoppedServices describes the node's stopped virtual hosts, and its stopped replicas of the metadata
	// store and the stream coordinator.
	StoppedServices []string `json:"stoppedServices,omitempty"`
	// RestartAttempts counts the current job's [RestartProcesses] actions for the node. RestartSettling is true
	// if the last attempt is too recent to judge its outcome.
	RestartAttempts int  `json:"-"`
	RestartSettling bool `json:"-"`
	// Alarms lists the resource alarms in effect on the node: "memory" or "disk".
	Alarms []string `json:"alarms,omitempty"`
	// FreeDisk is the number of free bytes on the disk that contains the node's data, or 0 if it is unknown.
	FreeDisk int64 `json:"freeDisk,omitempty"`

	// The remaining fields come from Docker and Pulumi, so they are only known when a deployment observes the
	// cluster.

	// HasContainer reports whether the node has a container, whether or not it is running.
	HasContainer Maybe[bool] `json:"container"`
	// Deployed reports whether the node was part of the stack after the last successful deployment.
	Deployed Maybe[bool] `json:"deployed"`
	// StackHadData reports whether any node of the stack had data when this node's container was created. If
	// none had, and this node has no data, then it has not completed its first start, as opposed to having
	// lost its data.
	StackHadData Maybe[bool] `json:"hadData"`
	// Cookie is the fingerprint of the Erlang cookie in the node's container.
	Cookie Maybe[string] `json:"cookie"`
	// Distribution records whether the node in the container uses TLS to communicate with other nodes (Erlang
	// distribution). It is topology.DistributionTLS or topology.DistributionPlain.
	Distribution Maybe[string] `json:"distribution"`
	// Owner identifies the Pulumi state that created the node's volume. A known but empty owner means that the
	// volume was created before owners were recorded.
	Owner Maybe[string] `json:"owner"`
}

// Running reports whether RabbitMQ is running on the node, either serving or in maintenance mode.
func (n Node) Running() bool { return n.State == Serving || n.State == Maintenance }

// Serves reports whether the node accepts clients, and its Raft systems are running.
func (n Node) Serves() bool { return n.State == Serving && !n.QueuesStopped }

// Unresponsive reports whether the node has failed in a way that can keep it from listing its queues.
func (n Node) Unresponsive() bool { return !n.Running() || n.MetadataStopped }

// LacksResources reports whether even an intact replica may be unable to start on the node.
func (n Node) LacksResources() bool { return n.Starved || n.DiskError != "" }

// stopped reports whether RabbitMQ is known to be neither running nor booting on the node.
func (n Node) stopped() bool { return n.State == AppStopped || n.State == Down }

// Metadata describes a cluster's metadata store.
type Metadata struct {
	// Store is "khepri" or "mnesia", or empty if it is unknown.
	Store Store `json:"store"`
	// Group is Khepri's Raft group. With Mnesia it has no replicas.
	Group Group `json:"group"`
}

// Store is a metadata store.
type Store string

// These are the metadata stores. Mnesia was removed in RabbitMQ 4.3.
const (
	Khepri Store = "khepri"
	Mnesia Store = "mnesia"
)

// Group is the set of replicas of a quorum queue, a stream or Khepri. Streams do not use Raft, but are
// treated like Raft groups.
type Group struct {
	// Leader is the node of the leader. It is empty if there is no leader or the leader is unknown.
	Leader   NodeName  `json:"leader"`
	Replicas []Replica `json:"replicas"`
}

// Replica is one member of a group.
type Replica struct {
	Node NodeName `json:"node"`
	// Online reports whether the replica's process is running and participating in the group.
	Online Maybe[bool] `json:"online"`
	// Voter is false for a new replica that has not been promoted yet, and so does not count towards a
	// majority. All replicas of a stream are voters.
	Voter Maybe[bool] `json:"voter"`
	// CaughtUp reports whether the replica has every entry that was committed when it was observed, apart from
	// entries still in flight.
	CaughtUp Maybe[bool] `json:"caughtUp"`
	// LogPosition is the index or offset up to which the replica has stored the log on disk.
	LogPosition int64 `json:"stored,omitempty"`
	// Lag is the number of committed log entries that an online replica of a quorum queue is missing.
	Lag int64 `json:"lag,omitempty"`
	// ReceivingSnapshot is true while the replica copies a snapshot, during which LogPosition does not advance.
	ReceivingSnapshot bool `json:"receivingSnapshot,omitempty"`
	// Lost is true if the replica has been missing for some time, even though its node is serving and
	// has finished recovering its queues. A replica that is slow or could not be queried is not lost.
	Lost bool `json:"lost"`
	// RestartFailed is true if the replica is stopped although the current job has restarted it repeatedly.
	RestartFailed bool `json:"-"`
}

// Available reports whether the replica is known to be an online, caught-up voter, and so counts towards a
// majority.
func (r Replica) Available() bool {
	return r.Online.Is(true) && r.Voter.Is(true) && r.CaughtUp.Is(true)
}

// QueueType is a type of queue.
type QueueType string

// These are the known queue types. Any other type is treated as a classic queue.
const (
	Classic QueueType = topology.ClassicQueue
	Quorum  QueueType = topology.QuorumQueue
	Stream  QueueType = topology.StreamQueue
)

// QueueID identifies a queue.
type QueueID struct {
	VHost string `json:"vhost"`
	Name  string `json:"name"`
}

// Queue is a queue or stream.
type Queue struct {
	QueueID
	Type       QueueType `json:"type"`
	Durable    bool      `json:"durable"`
	Exclusive  bool      `json:"exclusive"`
	AutoDelete bool      `json:"autoDelete,omitempty"`
	// Expires is true if RabbitMQ deletes the queue after it has been unused for some time.
	Expires bool `json:"expires,omitempty"`
	// HasTTLOrDeadLetter is true if the queue has a message TTL or a dead-letter exchange, as a delay queue
	// does.
	HasTTLOrDeadLetter bool `json:"delays,omitempty"`
	// Status is the state reported by the management API, such as "running" or "minority". It is only for
	// display.
	Status string `json:"status,omitempty"`
	// Messages is the queue's message count. It is only known when the warren command observes the cluster.
	Messages Maybe[int] `json:"messages,omitzero"`
	// Unacknowledged is how many of the messages are held by consumers, and Consumers is the number of
	// consumers. Only `warren status` fills them in.
	Unacknowledged Maybe[int] `json:"unacknowledged,omitzero"`
	Consumers      Maybe[int] `json:"consumers,omitzero"`
	// RequestedReplicas is the number of replicas requested by a policy or an argument, or 0 if there is no
	// such request.
	RequestedReplicas int `json:"wanted"`
	// Electing is true if the queue has no leader but is about to elect one. Until then, the state of its
	// replicas is temporary and should not be relied on.
	Electing bool `json:"electing,omitempty"`
	// NewTerm is true if a quorum queue started an election while its replicas were being queried.
	NewTerm bool `json:"newTerm,omitempty"`
	// Group contains the replicas. A classic queue has one replica, plus any mirrors in RabbitMQ 3.x. For a
	// mirror, CaughtUp reports whether it is synchronised.
	Group
}

// FeatureFlag is a feature flag.
type FeatureFlag struct {
	Name    string `json:"name"`
	Enabled bool   `json:"enabled"`
	// Stable is false for experimental flags, which Warren never enables.
	Stable bool `json:"stable"`
}

// User is a user of the cluster.
type User struct {
	Name string   `json:"name"`
	Tags []string `json:"tags"`
}

// LostReplicas lists the queues that had a replica on a node before the node lost its data.
type LostReplicas struct {
	Node   NodeName  `json:"node"`
	Queues []QueueID `json:"queues"`
}
