package plan

import (
	"slices"

	"warren/topology"
)

// State is a cluster as it was observed at one moment, together with the stack's nodes that are not members
// of it.
//
// If the stack's nodes are in more than one cluster, the state is of the one that [MainCluster] names.
type State struct {
	// ClusterID is the permanent ID of the cluster; empty if no node runs as a member of one.
	ClusterID string `json:"clusterId"`
	// Nodes are the members of the cluster and all other nodes of the stack, each once, in the stack's order
	// first.
	Nodes []Node `json:"nodes"`
	// Metadata is the store of queues, users and policies.
	Metadata Metadata `json:"metadata"`
	// Queues are all queues and streams of all virtual hosts; see QueuesKnown.
	Queues []Queue `json:"queues"`
	// QueuesKnown is false if not all virtual hosts could be listed. Queues is then of no use to prove that
	// nothing is lost.
	QueuesKnown bool `json:"queuesKnown"`
	// Flags are the cluster's feature flags.
	Flags []FeatureFlag `json:"flags"`
	// Users are the cluster's users; none if they could not be listed.
	Users []User `json:"users"`
	// Lost are the replicas that nodes have lost and must get back, as the cluster itself remembers them.
	Lost []LostReplicas `json:"lost"`
	// LostKnown is false if what the cluster remembers could not be read.
	LostKnown bool `json:"lostKnown"`
}

// Node returns what was observed of a node. If it is not in the state, it is only its name, and found is
// false.
func (s *State) Node(name NodeName) (node Node, found bool) {
	for i := range s.Nodes {
		if s.Nodes[i].Name == name {
			return s.Nodes[i], true
		}
	}
	return Node{Name: name}, false
}

// Electing reports whether a queue elects a leader.
func (s *State) Electing() bool {
	return slices.ContainsFunc(s.Queues, func(q Queue) bool { return q.Electing })
}

// Copied adds up how far the replicas are that are being copied, of queues that are waited for. It changes as
// long as there is progress.
func (s *State) Copied(waiting []Condition) int64 {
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
				copied += r.Stored
			}
		}
	}
	return copied
}

// NodeName is the Erlang name of a node, such as "rabbit@rabbit1".
type NodeName string

// NodeState is what a node does.
type NodeState string

// The states of a node.
const (
	// StateUnknown is the state of a node about which nothing certain could be learned.
	StateUnknown NodeState = ""
	// Serving: RabbitMQ runs on the node, accepts clients, and the node itself says so.
	Serving NodeState = "serving"
	// Maintenance: RabbitMQ runs on the node, and the node is being drained or is drained, so that it accepts no
	// clients.
	Maintenance NodeState = "maintenance"
	// Starting: the Erlang VM runs and RabbitMQ boots in it.
	Starting NodeState = "starting"
	// AppStopped: the Erlang VM runs and RabbitMQ does not, as after `rabbitmqctl stop_app`.
	AppStopped NodeState = "app-stopped"
	// Down: the node does not answer, and no running member counts it among the running ones.
	Down NodeState = "down"
)

// Node is one node of the stack or of the cluster.
type Node struct {
	Name  NodeName  `json:"name"`
	State NodeState `json:"state"`
	// Member reports whether the cluster of the state counts the node among its members, running or not.
	Member Maybe[bool] `json:"member"`
	// ClusterID is the ID of the cluster that the node is in, or, of a node that does not run, was in last, as
	// its data say. Known and empty: it is in none, as an empty node.
	ClusterID Maybe[string] `json:"clusterId"`
	// Alone reports whether the node, by its own word, is the only member of the cluster it is in.
	Alone Maybe[bool] `json:"alone"`
	// OwnQueues is how many queues the cluster has that a running node is in, by its own word. It is needed of a
	// node that is alone.
	OwnQueues Maybe[int] `json:"ownQueues"`
	// Type is the node's type as the cluster has it.
	Type Maybe[topology.NodeType] `json:"type"`
	// Version is the RabbitMQ version that the node runs, or that wrote its data last, such as "4.3.6".
	Version Maybe[string] `json:"version"`
	// Data reports whether the node's volume holds the data of a node. A volume that does not exist holds none.
	Data Maybe[bool] `json:"data"`
	// Stopping tells that the node was told to stop: its own agent drains it. Nobody else is to revive it.
	Stopping bool `json:"stopping"`
	// Unreachable reports that RabbitMQ runs on the node, and that its distribution port takes no connection
	// from where it was observed. It may be a member all the same, by connections that it has opened itself.
	// But a peer that restarts can't join it.
	Unreachable bool `json:"unreachable,omitempty"`
	// Alarms are the resource alarms that are in effect on the node: "memory", "disk".
	Alarms []string `json:"alarms,omitempty"`

	// What follows is known to a deployment only.

	// Container reports whether the node has a container, running or not.
	Container Maybe[bool] `json:"container"`
	// Deployed reports whether the node was part of the stack after its last deployment that succeeded.
	Deployed Maybe[bool] `json:"deployed"`
	// HadData reports whether the stack had data when the node's container was created. A node without data
	// whose container was created when there were none has not come up yet.
	HadData Maybe[bool] `json:"hadData"`
	// Cookie is the fingerprint of the Erlang cookie that the node's container has.
	Cookie Maybe[string] `json:"cookie"`
	// Distribution is how the node in the container talks to other nodes: a value of
	// topology.LabelDistribution.
	Distribution Maybe[string] `json:"distribution"`
	// Owner identifies the deployment state that created the node's volume. Known and empty: created before
	// owners were recorded.
	Owner Maybe[string] `json:"owner"`
}

// Running reports whether RabbitMQ runs on the node, in service or not.
func (n Node) Running() bool { return n.State == Serving || n.State == Maintenance }

// Metadata is where a cluster keeps what it knows of itself.
type Metadata struct {
	// Store is "khepri" or "mnesia"; empty if unknown.
	Store Store `json:"store"`
	// Group is Khepri's Raft group. With Mnesia it has no replicas.
	Group Group `json:"group"`
}

// Store is a metadata store.
type Store string

// The metadata stores. Mnesia is gone since 4.3.
const (
	Khepri Store = "khepri"
	Mnesia Store = "mnesia"
)

// Group is a Raft group, or what is like one: the replicas of a quorum queue, of a stream or of Khepri.
type Group struct {
	// Leader is the node with the leader; empty if there is none or nobody knows.
	Leader   NodeName  `json:"leader"`
	Replicas []Replica `json:"replicas"`
}

// Replica is one member of a group.
type Replica struct {
	Node NodeName `json:"node"`
	// Online reports whether the replica's process runs and takes part in the group.
	Online Maybe[bool] `json:"online"`
	// Voter is false of a replica that was added and has not been promoted yet: it does not count for any
	// majority. All replicas of a stream are voters.
	Voter Maybe[bool] `json:"voter"`
	// CaughtUp reports whether the replica has everything that was committed when it was observed, but for what
	// is on its way.
	CaughtUp Maybe[bool] `json:"caughtUp"`
	// Stored is how much of the log the replica has on its disk, as an index or an offset.
	Stored int64 `json:"stored,omitempty"`
	// Lag is how many committed entries of its log an online replica of a quorum queue lacks.
	Lag int64 `json:"lag,omitempty"`
	// Lost tells that the replica is not there although its node serves and has finished to recover its queues:
	// its data are gone. Slow is not lost, and neither is what could not be asked.
	Lost bool `json:"lost"`
}

// Available reports whether the replica certainly counts: a majority may be made with it.
func (r Replica) Available() bool {
	return r.Online.Is(true) && r.Voter.Is(true) && r.CaughtUp.Is(true)
}

// QueueType is a type of queue.
type QueueType string

// The queue types. Of other ones nothing is known, so that they are treated as classic.
const (
	Classic QueueType = topology.ClassicQueue
	Quorum  QueueType = topology.QuorumQueue
	Stream  QueueType = topology.StreamQueue
)

// QueueID names a queue.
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
	// Expires reports that RabbitMQ deletes the queue when it was not used for a while.
	Expires bool `json:"expires,omitempty"`
	// Delays reports that the queue has a message TTL or a dead-letter exchange, as a delay queue does.
	Delays bool `json:"delays,omitempty"`
	// Status is the management API's word for what the queue does, for people: "running", "minority", ...
	Status string `json:"status,omitempty"`
	// Messages and Consumers are counted for operators only.
	Messages  Maybe[int] `json:"messages,omitzero"`
	Consumers Maybe[int] `json:"consumers,omitzero"`
	// Wanted is the number of replicas that a policy or argument asks for; 0 if none does.
	Wanted int `json:"wanted"`
	// Electing tells that the queue has no leader and is about to get one: what is seen of its replicas
	// meanwhile says nothing of how they will be.
	Electing bool `json:"electing,omitempty"`
	// NewTerm reports that a quorum queue began an election while its replicas were asked.
	NewTerm bool `json:"newTerm,omitempty"`
	// Group are the replicas. A classic queue has one, and the mirrors that 3.x may give it, of which CaughtUp
	// reports whether they are synchronised.
	Group
}

// FeatureFlag is a feature flag.
type FeatureFlag struct {
	Name    string `json:"name"`
	Enabled bool   `json:"enabled"`
	// Stable is false of experimental flags, which are left alone.
	Stable bool `json:"stable"`
}

// User is a user of the cluster.
type User struct {
	Name string   `json:"name"`
	Tags []string `json:"tags"`
}

// LostReplicas are the queues of which a node had a replica before its data were lost.
type LostReplicas struct {
	Node   NodeName  `json:"node"`
	Queues []QueueID `json:"queues"`
}
