package plan

import (
	"fmt"
	"strings"

	"warren/internal/english"
	"warren/internal/terminal"
	"warren/topology"
)

// Survivor is a replica with which a queue that has lost its majority can continue.
type Survivor struct {
	// Node is the replica's node. It is empty if the queue has no such replica.
	Node NodeName `json:"node,omitempty"`
	// Type is the type of the queue, which determines the command that saves it.
	Type QueueType `json:"type"`
}

// Refusal explains why the planner does not make a change, and what the operator can do about it.
// [Refusal.Text] renders it.
type Refusal struct {
	Kind RefusalKind `json:"kind"`
	// Rule is the rule that would be broken.
	Rule Rule `json:"rule"`
	// Nodes and Queues list the affected nodes and queues. If a node cannot be removed, it comes first,
	// followed by the nodes that would have to be started.
	Nodes  []NodeName `json:"nodes,omitempty"`
	Queues []QueueID  `json:"queues,omitempty"`
	// Survivors is parallel to Queues. For each queue that has lost its majority, it describes the replica
	// with which the queue can continue.
	Survivors []Survivor `json:"survivors,omitempty"`
	// Services is a copy of [Node.StoppedServices].
	Services []string `json:"services,omitempty"`
	// Cause is a copy of [Node.DiskError].
	Cause string `json:"cause,omitempty"`
	// CatchUp describes the replicas of a [ReplicaBehind] notice.
	CatchUp CatchUp `json:"-"`
	// From and To are the old and new values of the refused change, such as a RabbitMQ release series or the
	// Pulumi state that owns a volume.
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
	// Stack is the value of [Desired.Stack].
	Stack string `json:"stack,omitempty"`
	// CommandNode is a serving node on which the suggested commands can be run. It is empty if no node is
	// serving.
	CommandNode NodeName `json:"ask,omitempty"`
}

// RefusalKind identifies the reason for a refusal or a notice. A notice is a Refusal value that only
// informs the operator, and does not stop the deployment.
type RefusalKind string

// These are the kinds of refusals and notices.
const (
	// ClusterMinority means that nodes cannot be removed, because a majority of the members is not running.
	ClusterMinority RefusalKind = "cluster-minority"
	// MembershipUnknown means that nodes would be removed while no cluster with a majority is running to
	// report its members.
	MembershipUnknown RefusalKind = "nobody-to-ask"
	// UnreadableVolume means that the volume of a node would be deleted, although the node is not a member and
	// has no container through which the volume could be read.
	UnreadableVolume RefusalKind = "unreadable-volume"
	// LastMnesiaNode means that a cluster that uses Mnesia would shrink to a single node.
	LastMnesiaNode RefusalKind = "last-of-mnesia"
	// QueueMinorityOnRemoval means that a leaving node has a replica of a queue that has no majority.
	QueueMinorityOnRemoval RefusalKind = "queue-minority-leaves"
	// QueueMinorityOnRejoin means that a node that has lost its data is a voter in a queue that has no
	// majority.
	QueueMinorityOnRejoin RefusalKind = "queue-minority-rejoins"
	// HalfDeletedOnRemoval means that a leaving node is a member of a half-deleted queue, which is a queue
	// whose deletion was interrupted.
	HalfDeletedOnRemoval RefusalKind = "half-deleted-leaves"
	// DurableQueuesOnRemoval means that a leaving node has the only copy of some durable queues.
	DurableQueuesOnRemoval RefusalKind = "durable-queues"
	// DurableQueuesOnDownNode is like DurableQueuesOnRemoval, for a node that is down.
	DurableQueuesOnDownNode RefusalKind = "durable-queues-down"
	// OtherCluster means that a node belongs to another cluster, and is not that cluster's only member.
	OtherCluster RefusalKind = "other-cluster"
	// StandaloneWithQueues means that a node is in a cluster of its own and has queues.
	StandaloneWithQueues RefusalKind = "own-queues"
	// BootstrapOverData means that a new, empty cluster would be formed although data of the old one exists:
	// most nodes have lost their data, and the nodes that still have data are not running.
	BootstrapOverData RefusalKind = "founding-over-data"
	// NoDataNodeKept means that every node with the cluster's data would be removed.
	NoDataNodeKept RefusalKind = "nothing-kept"
	// TypeChange means that a disc node would become a RAM node, or the reverse.
	TypeChange RefusalKind = "type-change"
	// RAMWithKhepri means that RAM nodes are configured for a cluster whose metadata store is Khepri.
	RAMWithKhepri RefusalKind = "ram-with-khepri"
	// CookieChange means that the Erlang cookie would change.
	CookieChange RefusalKind = "cookie-change"
	// DistributionChange means that inter-node TLS would be turned on or off.
	DistributionChange RefusalKind = "distribution-change"
	// ForeignStack means that the volumes were created from a different Pulumi state.
	ForeignStack RefusalKind = "foreign-stack"
	// Downgrade means that the container image has an older RabbitMQ release series than the one that wrote
	// the data.
	Downgrade RefusalKind = "downgrade"
	// UpgradeSkipsSeries means that RabbitMQ does not support the upgrade in a single step.
	UpgradeSkipsSeries RefusalKind = "upgrade-skips"
	// FlagsDisabled means that an upgrade requires feature flags that are not enabled.
	FlagsDisabled RefusalKind = "flags-disabled"
	// ChangeWhileUnreachable means that some hosts are unreachable, and that the change would restart nodes
	// that the cluster needs for a majority in the meantime.
	ChangeWhileUnreachable RefusalKind = "change-while-away"
	// RunsElsewhere means that a node is serving, but its container is not on any of the stack's hosts.
	RunsElsewhere RefusalKind = "runs-elsewhere"

	// HalfDeleted is a notice that no replica of a queue is running, as after an interrupted deletion.
	HalfDeleted RefusalKind = "half-deleted"
	// ForeignData is a notice that a node is not serving and has data from another cluster.
	ForeignData RefusalKind = "foreign-data"
	// ReplicaPostponed is a notice that a replica will only be restored once the queue's other replicas are
	// healthy.
	ReplicaPostponed RefusalKind = "replica-postponed"
	// QueueMinority is a notice that most replicas of a queue are offline.
	QueueMinority RefusalKind = "queue-minority"

	// NodeFrozen means that a node's Erlang VM does not respond. This kind and the kinds below describe damage;
	// see [FindDamage].
	NodeFrozen RefusalKind = "node-frozen"
	// NodeNotServing means that a node is not known to be a serving member.
	NodeNotServing RefusalKind = "node-not-serving"
	// RaftSystemStopped means that a node is running without its queues.
	RaftSystemStopped RefusalKind = "raft-system-stopped"
	// ServicesStopped means that a node has [Node.StoppedServices].
	ServicesStopped RefusalKind = "services-stopped"
	// QueuesUnknown means that the queues could not be listed.
	QueuesUnknown RefusalKind = "queues-unknown"
	// QueueRecovering means that a queue is electing a leader, or that the state of a replica is unknown.
	QueueRecovering RefusalKind = "queue-recovering"
	// QueueLeaderless means that a queue has no leader with a majority.
	QueueLeaderless RefusalKind = "queue-leaderless"
	// ReplicaOffline means that a queue works, but that a replica is stopped or has not been restored.
	ReplicaOffline RefusalKind = "replica-offline"
	// ReplicaBehind means that a replica is running, but lacks a part of its leader's log or is not a voter.
	ReplicaBehind RefusalKind = "replica-behind"
	// ClassicQueueDown means that a durable classic queue is not running.
	ClassicQueueDown RefusalKind = "classic-queue-down"
)

// Text returns a plain-text explanation of what was refused, why, and what to do. It is safe to print to a
// terminal, and its commands can be pasted into a shell.
func (r Refusal) Text() string {
	render, known := refusalTexts[r.Kind]
	if !known {
		return fmt.Sprintf("%s: %s %s", r.Kind, english.List(r.Nodes), QueueList(r.Queues))
	}
	return render(r)
}

// destroyCommand returns the command that destroys the stack. It names the stack, because Pulumi would
// otherwise destroy the currently selected one.
func (r Refusal) destroyCommand() string {
	return "pulumi destroy --stack " + terminal.ShellQuote(r.Stack)
}

// containers returns the container names of the given nodes.
func (r Refusal) containers(nodes ...NodeName) []string {
	stack := &topology.Cluster{Stack: r.Stack[strings.LastIndex(r.Stack, "/")+1:]}
	containers := make([]string, len(nodes))
	for i, n := range nodes {
		containers[i] = stack.ContainerName(topology.Node{Name: n.Host()})
	}
	return containers
}

// refusalTexts renders each kind of refusal. Every text explains what was not done, why, and what to do.
var refusalTexts = map[RefusalKind]func(Refusal) string{
	ClusterMinority: func(r Refusal) string {
		return fmt.Sprintf("No node can leave the cluster now. Removing a node requires a running majority, but "+
			"%s %s not running. Start %s first.",
			english.List(r.Nodes), plural(len(r.Nodes), "is", "are"), plural(len(r.Nodes), "it", "them"))
	},
	MembershipUnknown: func(r Refusal) string {
		return fmt.Sprintf("%s cannot leave the cluster: no majority is running, so Warren cannot check which "+
			"data exists only on %s. Put %[3]s back into warren:nodes and run `pulumi up`. Remove %[3]s again when "+
			"the cluster is running.",
			english.List(r.Nodes), plural(len(r.Nodes), "this node", "these nodes"),
			plural(len(r.Nodes), "it", "them"))
	},
	UnreadableVolume: func(r Refusal) string {
		return fmt.Sprintf("%s is not a member of the cluster and has no container, so Warren cannot check "+
			"whether its volume has the only copy of another cluster's data. Back up the volume, or make sure that "+
			"it is not needed. Then remove the volume, and run `pulumi up`.",
			english.List(r.Nodes))
	},
	LastMnesiaNode: func(r Refusal) string {
		return fmt.Sprintf("%s cannot be the last node of this cluster. With the Mnesia metadata store, a node "+
			"pauses when its only peer stops, and then cannot remove that peer from the cluster. Keep at least two "+
			"nodes, or upgrade to a series with Khepri first.",
			english.List(r.Nodes))
	},
	QueueMinorityOnRemoval: func(r Refusal) string {
		return fmt.Sprintf("%s cannot leave the cluster: it has a replica of %s, and most of the other replicas "+
			"are offline, so the messages cannot be copied. Start the missing nodes (%s), or put this node back "+
			"into warren:nodes.",
			r.firstNode(), QueueList(r.Queues), english.List(r.Nodes[1:]))
	},
	QueueMinorityOnRejoin: func(r Refusal) string {
		advice := "Only its old volume can restore the majority. If that volume is"
		if len(r.Nodes) > 1 {
			advice = fmt.Sprintf("Start RabbitMQ on the missing nodes (%s). If their data is",
				english.List(r.Nodes[1:]))
		}
		return fmt.Sprintf("%s has lost its data and cannot rejoin the cluster: it is a voter in %s, which "+
			"currently has no majority. If half of the nodes or more have lost their data, run `warren recover "+
			"--stack %s` and ignore the rest of this message.\n%s permanently lost, %s",
			r.firstNode(), QueueList(r.Queues), r.Stack, advice, r.salvageAdvice())
	},
	HalfDeletedOnRemoval: func(r Refusal) string {
		return fmt.Sprintf("%s cannot leave the cluster: no replica of %s is running. Put the node back into "+
			"warren:nodes and run `pulumi up`, which restarts crashed replicas. Only if you meant to delete the "+
			"messages, finish the deletion instead:%s",
			english.List(r.Nodes), QueueList(r.Queues), r.deleteCommands())
	},
	DurableQueuesOnRemoval: func(r Refusal) string {
		return fmt.Sprintf("%s cannot leave the cluster: it has the only copy of %s. Warren does not move or "+
			"delete durable queues. Move %s, or delete the queues that you do not need. These commands delete a "+
			"queue only if it is empty and unused:%s",
			english.List(r.Nodes), QueueList(r.Queues), plural(len(r.Queues), "it", "them"),
			r.deleteCommands("--if-empty", "--if-unused"))
	},
	DurableQueuesOnDownNode: func(r Refusal) string {
		return fmt.Sprintf("%s cannot leave the cluster: it has the only copy of %s, and it is down, so Warren "+
			"cannot check for messages. Start the node, or put it back into warren:nodes. Only if its data is "+
			"permanently lost, remove it from the cluster together with %s: %s",
			english.List(r.Nodes), QueueList(r.Queues),
			plural(len(r.Queues), "that queue", "those queues"),
			r.command("forget_cluster_node", string(r.firstNode())))
	},
	ForeignData: func(r Refusal) string {
		return fmt.Sprintf("%s has data from a different cluster than the running one. Warren does not touch "+
			"that data, because it may be the only copy. If the other cluster is complete, the node starts as part "+
			"of it. To make the node a member of this cluster instead, or to remove it from the stack, back up its "+
			"volume or make sure that it is not needed. Then remove its container and its volume, and run "+
			"`pulumi up`.",
			english.List(r.Nodes))
	},
	OtherCluster: func(r Refusal) string {
		return fmt.Sprintf("%s is in another cluster, together with other nodes. Warren does not move it, "+
			"because that would delete its data. List the members of its cluster with %s, and decide which "+
			"cluster to keep.", english.List(r.Nodes), r.commandOn(r.firstNode(), "cluster_status"))
	},
	StandaloneWithQueues: func(r Refusal) string {
		return fmt.Sprintf("%s is in a cluster of its own and has queues. They would be lost if it joined the "+
			"other nodes or was removed. List them with %s, and move or delete them first.",
			english.List(r.Nodes),
			r.commandOn(r.firstNode(), "eval", "rabbit_amqqueue:list_names()."))
	},
	BootstrapOverData: func(r Refusal) string {
		return fmt.Sprintf("Only %s %s data, and %s not serving. Without %s, the other nodes would form a new, "+
			"empty cluster. Bring the missing volumes back. If they are permanently lost, run `warren recover "+
			"--stack %s`.",
			english.List(r.Nodes), plural(len(r.Nodes), "has", "have"), plural(len(r.Nodes), "it is", "they are"),
			plural(len(r.Nodes), "it", "them"), r.Stack)
	},
	NoDataNodeKept: func(r Refusal) string {
		return fmt.Sprintf("The stack would keep none of the nodes that have its data: %s. Keep at least one of "+
			"them in warren:nodes until the new nodes are members, and remove it in a later step. To delete "+
			"everything, run `%s`.", english.List(r.Nodes), r.destroyCommand())
	},
	RAMWithKhepri: func(r Refusal) string {
		return fmt.Sprintf("The cluster uses Khepri, which has no RAM nodes. Remove %s from nodeTypes.",
			english.List(r.Nodes))
	},
	TypeChange: func(r Refusal) string {
		return fmt.Sprintf("The type of %s cannot change, because RabbitMQ would delete everything on %s. Undo "+
			"the change to nodeTypes. Alternatively, list the nodes by name in warren:nodes, with a new node of "+
			"the other type in place of %[2]s.",
			english.List(r.Nodes), plural(len(r.Nodes), "this node", "these nodes"))
	},
	DistributionChange: func(r Refusal) string {
		transport := "in plain text"
		if r.To == topology.DistributionTLS {
			transport = "over TLS"
		}
		//nolint:lll // The text is printed with these line breaks.
		return fmt.Sprintf(`%s would connect to other nodes %s. Nodes with TLS cannot connect to nodes without it,
so a rolling restart cannot apply this change. Either
  - undo the change to warren:tls, warren:tlsInterNode or warren:hosts; or
  - stop all nodes at once and run pulumi up again, which starts them together. Messages are kept, and clients have to wait:
    docker stop %s`, english.List(r.Nodes), transport, strings.Join(r.containers(r.Nodes...), " "))
	},
	CookieChange: func(r Refusal) string {
		containers := r.containers(r.Nodes...)
		//nolint:lll // The text is printed with these line breaks.
		return fmt.Sprintf(`%s would get another Erlang cookie. Nodes with different cookies cannot connect to each other,
so a rolling restart cannot apply this change. Either
- keep the current cookie:
    docker cp %s:%s - | tar -xO | pulumi config set --secret warren:erlangCookie --stack %s
- or deploy from the clone or with the state that created the stack, which contains the cookie; or
- change the cookie of all nodes at once: remove their containers, and run pulumi up. Their data stays on the volumes:
    docker stop %[5]s && docker rm %[5]s`,
			english.List(r.Nodes), containers[0], topology.CookiePath, r.Stack, strings.Join(containers, " "))
	},
	ForeignStack: func(r Refusal) string {
		return fmt.Sprintf("%s was created from another state of this stack (%s; this one is %s): by another "+
			"clone, with another backend, or before the state was lost. Nothing was changed. Deploy from that "+
			"state, get it back from a backup with `warren restore ARCHIVE --state`, or choose another name for "+
			"this stack.",
			english.List(r.Nodes), quoteIfNeeded(r.From), quoteIfNeeded(r.To))
	},
	Downgrade: func(r Refusal) string {
		return fmt.Sprintf("RabbitMQ cannot be downgraded: the data of %s is from series %s, and the image has "+
			"%s. Set warren:image to series %s or newer. To start again without the data, run `%s` first.",
			english.List(r.Nodes), r.From, r.To, r.From, r.destroyCommand())
	},
	UpgradeSkipsSeries: func(r Refusal) string {
		return fmt.Sprintf("RabbitMQ cannot be upgraded from %s to %s in one step. The data of %s is from %s: %s.",
			r.From, r.To, english.List(r.Nodes), r.From, r.upgradeSteps())
	},
	FlagsDisabled: func(r Refusal) string {
		return fmt.Sprintf("RabbitMQ %s starts only if all stable feature flags are enabled, and some are not. "+
			"To enable them, run `pulumi up` with the %s image, or run %s.",
			r.To, r.From,
			r.command("enable_feature_flag", "all"))
	},
	ChangeWhileUnreachable: func(r Refusal) string {
		return fmt.Sprintf("%s would be restarted. While a host is down, the cluster cannot do without %s: a "+
			"queue or the metadata store would have no majority, or no replica to spare. Start the host, replace "+
			"it in warren:hosts, or undo the change. Nothing was changed.",
			english.List(r.Nodes), plural(len(r.Nodes), "it", "any of them"))
	},
	RunsElsewhere: func(r Refusal) string {
		return fmt.Sprintf("%s would be created, but a node with the same name is still serving on a host that "+
			"is not in warren:hosts. Two nodes with the same name would lose messages. Switch that host off, or "+
			"put it back into warren:hosts so that the node can leave the cluster.",
			english.List(r.Nodes))
	},
	HalfDeleted: func(r Refusal) string {
		return fmt.Sprintf("No replica of %s is running, although the nodes are. Either the replicas have "+
			"crashed, or a deletion was interrupted. Warren keeps their files. Look for the cause with %s. "+
			"Only if you meant to delete the messages, finish the deletion:%s",
			QueueList(r.Queues), r.warren("logs"), r.deleteCommands())
	},
	ReplicaPostponed: func(r Refusal) string {
		return fmt.Sprintf("%s gets its replica of %s back later, when the other replicas are healthy. The "+
			"missing replica is recorded in the cluster.",
			english.List(r.Nodes), QueueList(r.Queues))
	},
	QueueMinority: func(r Refusal) string {
		return fmt.Sprintf("Most replicas of %s are offline (%s), so it accepts no messages and its replicas "+
			"cannot be changed. The deployment continues without waiting for the queue.",
			QueueList(r.Queues), english.List(r.Nodes))
	},
	NodeFrozen: func(r Refusal) string {
		return fmt.Sprintf("The Erlang VM of %s is frozen, and its agent does not restart it. Run %s to see "+
			"why, and whether a restart is safe.", english.List(r.Nodes), r.warren("doctor"))
	},
	NodeNotServing: func(r Refusal) string {
		return fmt.Sprintf("%s is not serving clients as a member of the cluster. Run %s to see why.",
			english.List(r.Nodes), r.warren("doctor"))
	},
	RaftSystemStopped: func(r Refusal) string {
		if r.Cause == "" {
			return fmt.Sprintf("%s is running without its queues. Run %s to see why.", english.List(r.Nodes),
				r.warren("doctor"))
		}
		return fmt.Sprintf("%s is running without its queues, and cannot be restarted because %s. Free some "+
			"space, or repair the disk.", english.List(r.Nodes), r.Cause)
	},
	ReplicaBehind: func(r Refusal) string {
		node := r.firstNode().Host()
		return fmt.Sprintf("A replica of %s is running on %s, but is not catching up or has not become a voter. "+
			"Check the disk and the network, and look for the cause with %s. If the replica is stuck, restart "+
			"its node, which keeps its data, with %s and %s.", QueueList(r.Queues), english.List(r.Nodes),
			r.warren("logs"), r.warren("stop "+node), r.warren("start "+node))
	},
	ServicesStopped: func(r Refusal) string {
		return fmt.Sprintf("On %s, %s %s not running. Look for the cause with %s, and fix it.",
			english.List(r.Nodes), english.List(r.Services), plural(len(r.Services), "is", "are"), r.warren("logs"))
	},
	QueuesUnknown: func(r Refusal) string {
		return fmt.Sprintf("No node could list the queues. Run %s to see why.", r.warren("doctor"))
	},
	QueueRecovering: func(r Refusal) string {
		return fmt.Sprintf("Some replicas of %s do not respond, or are still recovering. Wait for them, "+
			"or check with %s whether they keep crashing.", QueueList(r.Queues), r.warren("logs"))
	},
	QueueLeaderless: func(r Refusal) string {
		return fmt.Sprintf("There is no leader with a majority for %s. Warren rebuilds no replica without one, "+
			"because a stopped replica may have the only copy of a message. Run %s for the next steps.",
			QueueList(r.Queues), r.warren("doctor"))
	},
	ReplicaOffline: func(r Refusal) string {
		return fmt.Sprintf("No replica of %s is running on %s. Look for the cause with %s. The next deployment "+
			"tries the repair again.", QueueList(r.Queues), english.List(r.Nodes), r.warren("logs"))
	},
	ClassicQueueDown: func(r Refusal) string {
		return fmt.Sprintf("The classic %s %s %s not running. Restart the node, which recovers the persistent "+
			"messages: run %s and then %s.",
			plural(len(r.Queues), "queue", "queues"), QueueList(r.Queues), plural(len(r.Queues), "is", "are"),
			r.warren("stop "+r.firstNode().Host()), r.warren("start "+r.firstNode().Host()))
	},
}

func (r Refusal) firstNode() NodeName {
	if len(r.Nodes) == 0 {
		return ""
	}
	return r.Nodes[0]
}

// upgradeSteps describes the series that an upgrade has to go through.
func (r Refusal) upgradeSteps() string {
	from, fromErr := topology.ParseSeries(r.From)
	to, toErr := topology.ParseSeries(r.To)
	if fromErr != nil || toErr != nil {
		return "upgrade to each series between them, one at a time"
	}
	path := from.UpgradePath(to)
	if path == nil {
		return "upgrade to each series between them, with a `pulumi up` for each"
	}
	var steps []string
	for _, s := range path {
		steps = append(steps, s.String())
	}
	return "set warren:image to " + strings.Join(steps, ", then ") + ", with a `pulumi up` for each"
}

// deleteCommands returns the commands that delete the queues.
func (r Refusal) deleteCommands(options ...string) string {
	commands := make([]string, len(r.Queues))
	for i, q := range r.Queues {
		args := append([]string{"delete_queue", "--vhost", q.VHost}, options...)
		commands[i] = r.command(append(args, "--", q.Name)...) // "--" ends the options.
	}
	return commandLines(commands)
}

// commandLines formats commands on separate, indented lines. It shows at most maxListed commands, and
// counts the rest.
func commandLines(commands []string) string {
	return "\n  " + strings.Join(english.Truncate(commands, maxListed), "\n  ")
}

// command returns a rabbitmqctl command line that runs on a serving node.
func (r Refusal) command(args ...string) string { return r.commandOn(r.CommandNode, args...) }

// commandOn returns a command line that runs rabbitmqctl in a node's container. If node is empty, it
// returns a plain rabbitmqctl command line.
func (r Refusal) commandOn(node NodeName, args ...string) string {
	return r.toolOn(node, "rabbitmqctl", args...)
}

// toolOn is like commandOn for any of RabbitMQ's command-line tools.
func (r Refusal) toolOn(node NodeName, tool string, args ...string) string {
	words := []string{tool}
	if node != "" {
		words = []string{"docker", "exec", r.containers(node)[0], tool}
	}
	return terminal.ShellJoin(append(words, args...)...)
}

// salvageAdvice explains how to recover queues that have permanently lost most of their replicas. The text
// starts in mid-sentence, because it continues the text of a refusal.
func (r Refusal) salvageAdvice() string {
	unsalvageable := Refusal{CommandNode: r.CommandNode, Stack: r.Stack}
	var salvageCommands []string
	for i, q := range r.Queues {
		switch {
		case i >= len(r.Survivors) || r.Survivors[i].Node == "":
			unsalvageable.Queues = append(unsalvageable.Queues, q)
		case r.Survivors[i].Type == Stream:
			// The stream coordinator changes a stream's members, so this does not need the stream's majority.
			salvageCommands = append(salvageCommands, r.toolOn(r.CommandNode, "rabbitmq-streams", "delete_replica",
				"--vhost", q.VHost, "--", q.Name, string(r.firstNode())))
		default:
			salvageCommands = append(salvageCommands, r.commandOn(r.Survivors[i].Node, "eval", ContinueAlone(q)))
		}
	}
	var steps []string
	if len(salvageCommands) > 0 {
		steps = append(steps, "force the remaining replica to continue alone, which loses the messages that it "+
			"had not received yet. When the node is back, add replicas as `warren doctor` "+
			"suggests:"+commandLines(salvageCommands))
	}
	if len(unsalvageable.Queues) > 0 {
		steps = append(steps, "delete the queues that Warren has no way to save, which also deletes their "+
			"messages:"+unsalvageable.deleteCommands())
	}
	return strings.Join(steps, "\nand ")
}

// ContinueAlone returns the Erlang expression that makes a node's replica of a quorum queue its only replica.
func ContinueAlone(q QueueID) string {
	return fmt.Sprintf("rabbit_quorum_queue:force_shrink_member_to_current_member(%s, %s).",
		erlangBinary(q.VHost), erlangBinary(q.Name))
}

// erlangBinary formats a name as an Erlang binary. A name with special characters is written as a list of
// bytes.
func erlangBinary(name string) string {
	if terminal.IsShellWord(name) {
		return `<<"` + name + `">>`
	}
	return "<<" + strings.Trim(strings.ReplaceAll(fmt.Sprintf("%d", []byte(name)), " ", ","), "[]") + ">>"
}
