package plan

import (
	"fmt"
	"strconv"
	"strings"

	"warren/internal/terminal"
	"warren/topology"
)

// printed is a name in a text: as it is, or quoted if it is more than a word.
func printed(name string) string {
	if terminal.IsShellWord(name) {
		return name
	}
	return strconv.Quote(name)
}

// String prints the name of the node.
func (n NodeName) String() string { return printed(string(n)) }

// String says what the condition is, as what is waited for.
func (c Condition) String() string {
	format, known := conditionTexts[c.Predicate]
	if !known {
		return string(c.Predicate)
	}
	return strings.NewReplacer("{node}", c.Node.String(), "{queue}", c.Queue.String()).Replace(format)
}

var conditionTexts = map[Predicate]string{
	Serves:     "{node} serves clients",
	Reachable:  "other nodes can connect to the distribution port of {node}",
	Runs:       "RabbitMQ runs on {node}",
	NotRunning: "RabbitMQ does not run on {node}",
	Stopped:    "RabbitMQ does not run on {node}",
	PeersSeeStopped: "the other nodes see that {node} has stopped. " +
		"If they never do, another host runs that node",
	Drained:     "{node} is in maintenance mode",
	NotStopping: "{node} is not being stopped",
	DataKnown:   "it is known whether {node} has data",
	HasNoData:   "{node} has no data",
	Listed:      "all queues and the record of lost replicas can be read",
	IsMember:    "{node} is a member of the cluster",
	IsNoMember:  "{node} is no member of the cluster",
	Leaves:      "{node} is none of the stack's nodes",

	ClusterServes:        "a cluster runs, with most of its members",
	KeepsMajority:        "every queue and the metadata store have a majority without {node}",
	ClusterKeepsMajority: "most members run without {node}",
	QueueKeepsMajority:   "{queue} has a majority without its replica on {node}",
	QueuesKeepMajority:   "all queues have a majority without their replicas on {node}",
	QueueCanGrow:         "{queue} keeps its majority when a new replica is added",
	NoVoter:              "no queue counts on a replica on {node}, which has lost its data",

	QueueElected:     "{queue} has elected a leader",
	NoAlarm:          "a node that could take a replica of {queue} has no resource alarm",
	QueueSettled:     "{queue} has a leader, and all its replicas vote",
	ReplicaCaughtUp:  "the replica of {queue} on {node} has caught up and votes",
	ReplicaUnneeded:  "the replica of {queue} on {node} is lost, or its node leaves",
	QueueKeepsWanted: "{queue} has as many caught-up replicas as wanted without the one on {node}",
	QueuesKeepWanted: "all queues have as many caught-up replicas as wanted without those on {node}",

	NothingDurable: "no durable queue lives on {node} alone",
	NoReplicas:     "no queue has a replica on {node}",
	NothingOwn:     "{node} is alone in a cluster without queues",

	DownOrOthersServe:   "all other members serve, and their distribution ports can be reached",
	DownOrKeepsMajority: "every queue and the metadata store have a majority without {node}",

	NoDataElsewhere: "all other seeds say that they have no data, and no node has some",
	NoStrayCluster: "the running cluster has more than one member, " +
		"or all nodes with data of another cluster run",
	FoundingAllowed: "the stack had no data when the container of {node} was created",
	DataOfCluster:   "the data of {node} are those of a former member of the running cluster",

	ReplicasRemembered: "the cluster has recorded which replicas {node} must get back",
	ReplicaRemembered:  "the cluster has recorded that {node} must get its replica of {queue} back",
	NothingForgotten:   "{node} has back every replica that is about to leave the record",

	OneVersion: "all members run the same version",
	SeriesFits: "the image can take over the data of {node}",
	Owned:      "the volume of {node} was made from this stack's state",
	LetGo:      "the cluster has removed {node}, or the stack is being destroyed",
}

// String says what the action does.
func (a Action) String() string {
	node := a.Node.String()
	switch a.Verb {
	case StartNode:
		return "start " + node
	case FoundCluster:
		return "start " + node + ", which may found the cluster"
	case SetDataAside:
		return "set the data of " + node + " aside: its cluster has removed it, and it joins as a new member"
	case StopNode:
		return "stop " + node
	case RestartNode:
		return "restart " + node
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
	case RememberReplicas:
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
	case EnableFlags:
		return "enable the stable feature flags"
	case DeleteUser:
		return "delete user " + printed(a.User) + ", whom an earlier configuration named"
	case ChangeNodes:
		return "change " + list(a.Nodes) + plural(len(a.Nodes), "", " together")
	case CancelReconcile:
		return "end the reconcile job of an earlier deployment"
	case ReconcileCluster:
		return "add and remove cluster members to match the stack"
	case DeleteNode:
		return "delete the container and the volume of " + node
	default:
		return string(a.Verb)
	}
}

// String names the queue for a person.
func (id QueueID) String() string {
	return fmt.Sprintf("%s in virtual host %s", strconv.Quote(id.Name), strconv.Quote(id.VHost))
}

// Host is the host name in a node's name, by which containers and volumes are called.
func (n NodeName) Host() string { return topology.HostOfNode(string(n)) }

// list writes names as one reads them out.
func list[T any](items []T) string {
	words := stringsOf(items)
	if n := len(words); n > 1 {
		return strings.Join(words[:n-1], ", ") + " and " + words[n-1]
	}
	return strings.Join(words, "")
}

// shown bounds how many queues a text names. A refusal may be about all there are.
const shown = 10

// queueList writes the names of queues, as many as one wants to read.
func queueList(queues []QueueID) string {
	if len(queues) <= shown {
		return list(queues)
	}
	return fmt.Sprintf("%s and %d more", strings.Join(stringsOf(queues[:shown]), ", "), len(queues)-shown)
}

func stringsOf[T any](items []T) []string {
	words := make([]string, len(items))
	for i, item := range items {
		words[i] = fmt.Sprint(item)
	}
	return words
}

// plural chooses a form by a number.
func plural(n int, one, more string) string {
	if n == 1 {
		return one
	}
	return more
}
