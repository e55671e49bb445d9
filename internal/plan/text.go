package plan

import (
	"fmt"
	"strconv"
	"strings"

	"warren/internal/english"
	"warren/internal/terminal"
	"warren/topology"
)

// quoteIfNeeded returns a name for use in a message. The name is quoted unless it is a single plain word.
func quoteIfNeeded(name string) string {
	if terminal.IsShellWord(name) {
		return name
	}
	return strconv.Quote(name)
}

// String returns the name of the node, quoted if necessary.
func (n NodeName) String() string { return quoteIfNeeded(string(n)) }

// String describes the condition as a statement that is true once the condition holds.
func (c Condition) String() string {
	format, known := conditionTexts[c.Predicate]
	if !known {
		return string(c.Predicate)
	}
	return strings.NewReplacer("{node}", c.Node.String(), "{queue}", c.Queue.String()).Replace(format)
}

// conditionTexts contains the description of each predicate. Condition.String replaces the placeholders
// {node} and {queue}.
var conditionTexts = map[Predicate]string{
	IsServing:  "{node} serves clients",
	Reachable:  "other nodes can connect to the distribution port of {node}",
	IsRunning:  "RabbitMQ is running on {node}",
	NotRunning: "RabbitMQ is not running on {node}",
	Stopped:    "RabbitMQ is not running on {node}",
	PeersSeeStopped: "the other nodes see that {node} has stopped. " +
		"If they never do, that node is running on another host",
	Drained:      "{node} is in maintenance mode",
	NotStopping:  "{node} is not being stopped",
	DataKnown:    "it is known whether {node} has data",
	HasNoData:    "{node} has no data",
	QueuesListed: "all queues and the record of lost replicas can be read",
	IsMember:     "{node} is a member of the cluster",
	IsNotMember:  "{node} is not a member of the cluster",
	IsLeaving:    "{node} is not part of the stack",

	WithoutQueues:     "{node} is running without its queues",
	RaftNotRestarting: "RabbitMQ has finished restarting the Raft system of {node}",
	RestartSettled:    "the restarted replicas and virtual hosts on {node} have kept running for a while",
	RestartCannotHelp: "restarting the replica of {queue} on {node} has failed",

	ClusterHasMajority:   "a cluster is running with a majority of its members",
	KeepsMajority:        "every queue and the metadata store have a majority without {node}",
	KeepsBareMajority:    "every queue and the metadata store have a majority without {node}",
	ClusterKeepsMajority: "a majority of the members is running without {node}",
	QueueKeepsMajority:   "{queue} has a majority without its replica on {node}",
	QueuesKeepMajority:   "all queues have a majority without their replicas on {node}",
	QueuesSurviveDrain:   "all quorum queues have a majority while {node} is drained",
	QueueCanGrow:         "{queue} keeps its majority when a new replica is added",
	NoStaleVoter:         "no queue still lists a replica on {node}, which has lost its data",

	QueueNotElecting:       "{queue} has elected a leader",
	NoAlarm:                "a node that could take a replica of {queue} has no resource alarm",
	NoPendingPromotion:     "{queue} has a leader, and all its replicas are voters",
	ReplicaCaughtUp:        "the replica of {queue} on {node} has caught up and is a voter",
	ReplicaUnneeded:        "the replica of {queue} on {node} is lost, or its node is leaving",
	QueueKeepsReplicaCount: "{queue} has enough caught-up replicas without the one on {node}",

	NoDurableQueues:    "no durable queue exists only on {node}",
	NoReplicas:         "no queue has a replica on {node}",
	AloneWithoutQueues: "{node} is alone in a cluster without queues",

	DownOrOthersServe:   "all other members are serving, and their distribution ports are reachable",
	DownOrKeepsMajority: "every queue and the metadata store have a majority without {node}",

	NoDataElsewhere: "all other seeds report that they are empty, and no other node has data",
	NoStrayCluster: "the running cluster has more than one member, " +
		"or all nodes with data from another cluster are running",
	BootstrapAllowed:    "the stack had no data when the container of {node} was created",
	DataFromThisCluster: "the data of {node} comes from the running cluster",

	LostReplicasRecorded: "the cluster has recorded which replicas {node} must get back",
	LostReplicaRecorded:  "the cluster has recorded that {node} must get its replica of {queue} back",
	RecordStaysComplete: "{node} has restored every replica that is being cleared from the record of lost " +
		"replicas",

	SameVersion:        "all members run the same version",
	SeriesCompatible:   "the image can use the data of {node}",
	OwnedByStack:       "the volume of {node} was created from this stack's state",
	RemovedFromCluster: "the cluster has removed {node}, or the stack is being destroyed",
}

// String describes the action.
func (a Action) String() string {
	node := a.Node.String()
	switch a.Verb {
	case StartNode:
		return "start " + node
	case BootstrapCluster:
		return "start " + node + ", which may form a new cluster"
	case SetDataAside:
		return "set the data of " + node +
			" aside: the node was removed from its cluster, and joins as a new member"
	case StopNode:
		return "stop " + node
	case RestartNode:
		return "restart " + node
	case RestartProcesses:
		return "restart the stopped replicas and virtual hosts on " + node
	case TransferLeadership:
		return fmt.Sprintf("make %s the leader of %s instead of %s", a.Target, a.Queue, node)
	case DrainNode:
		return "drain " + node
	case ReviveNode:
		return "put " + node + " back into service"
	case StartApp:
		return "start RabbitMQ on " + node
	case StopApp:
		return "stop RabbitMQ on " + node
	case ResetNode:
		return "reset " + node
	case RecordLostReplicas:
		if len(a.Queues) == 0 {
			return "clear the record of " + node + "'s lost replicas"
		}
		return fmt.Sprintf("record that %s must get %d %s back", node, len(a.Queues),
			plural(len(a.Queues), "replica", "replicas"))
	case AddReplica:
		return fmt.Sprintf("add a replica of %s on %s", a.Queue, node)
	case RemoveReplica:
		return fmt.Sprintf("remove the replica of %s on %s", a.Queue, node)
	case ForgetNode:
		return "remove " + node + " from the cluster"
	case EnableFeatureFlags:
		return "enable the stable feature flags"
	case DeleteUser:
		return "delete user " + quoteIfNeeded(a.User) + ", which is no longer in the configuration"
	case ChangeNodes:
		return "change " + english.List(a.Nodes) + plural(len(a.Nodes), "", " together")
	case CancelReconcile:
		return "stop the reconcile job of a previous deployment"
	case ReconcileCluster:
		return "add and remove cluster members to match the stack"
	case DeleteNode:
		return "delete the container and the volume of " + node
	default:
		return string(a.Verb)
	}
}

// String returns the quoted names of the queue and its virtual host.
func (id QueueID) String() string {
	return fmt.Sprintf("%s in virtual host %s", strconv.Quote(id.Name), strconv.Quote(id.VHost))
}

// Host returns the part of the node's name after the "@", such as "rabbit1". This is not the machine that
// the node runs on. The node's container and volume are named after this part.
func (n NodeName) Host() string { return topology.HostOfNode(string(n)) }

// maxListed is the maximum number of queues that a message names. A refusal can affect every queue in the
// cluster.
const maxListed = 10

// QueueList formats the names of up to maxListed queues, followed by the number of omitted queues.
func QueueList(queues []QueueID) string {
	if len(queues) <= maxListed {
		return english.List(queues)
	}
	return strings.Join(english.Truncate(queues, maxListed), ", ")
}

// plural returns singular if n is 1, and pluralForm otherwise.
func plural(n int, singular, pluralForm string) string {
	if n == 1 {
		return singular
	}
	return pluralForm
}
