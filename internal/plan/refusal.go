package plan

import (
	"fmt"
	"strings"

	"warren/internal/terminal"
	"warren/topology"
)

// Refusal says that something is not done, why, and what the operator can do about it. Text renders it.
type Refusal struct {
	Kind RefusalKind `json:"kind"`
	// Rule is the rule that would be broken.
	Rule Rule `json:"rule"`
	// Nodes and Queues are what it is about; of a node that can't leave, the first is that node, and others are
	// what it would take.
	Nodes  []NodeName `json:"nodes,omitempty"`
	Queues []QueueID  `json:"queues,omitempty"`
	// Survivors are, for each queue that has lost its majority, a running node whose replica can go on alone;
	// empty if there is none.
	Survivors []NodeName `json:"survivors,omitempty"`
	// From and To are what would change into what: a series, an owner.
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
	// Stack is the name of the stack.
	Stack string `json:"stack,omitempty"`
	// Ask is a node that answers, for the commands that are advised; empty if none does.
	Ask NodeName `json:"ask,omitempty"`
}

// RefusalKind is what is refused, or noticed.
type RefusalKind string

// The kinds.
const (
	// ClusterMinority: nodes can't leave a cluster of which most members do not run.
	ClusterMinority RefusalKind = "cluster-minority"
	// NobodyToAsk: nodes are to leave while no cluster with a majority runs.
	NobodyToAsk RefusalKind = "nobody-to-ask"
	// LastOfMnesia: one node would be left of a cluster with Mnesia.
	LastOfMnesia RefusalKind = "last-of-mnesia"
	// QueueMinorityLeaves: a node that leaves has a replica of a queue whose other replicas are mostly offline.
	QueueMinorityLeaves RefusalKind = "queue-minority-leaves"
	// QueueMinorityRejoins: a node that has lost its data is a voter of a queue whose other replicas are mostly
	// offline.
	QueueMinorityRejoins RefusalKind = "queue-minority-rejoins"
	// HalfDeletedLeaves: a node that leaves is named by a queue that is half deleted.
	HalfDeletedLeaves RefusalKind = "half-deleted-leaves"
	// DurableQueues: durable queues live on a node that leaves, and on no other.
	DurableQueues RefusalKind = "durable-queues"
	// DurableQueuesDown: the same of a node that does not run.
	DurableQueuesDown RefusalKind = "durable-queues-down"
	// OtherCluster: a node is in another cluster, with other members.
	OtherCluster RefusalKind = "other-cluster"
	// OwnQueues: a node is in a cluster of its own and has queues.
	OwnQueues RefusalKind = "own-queues"
	// FoundingOverData: most nodes have lost their data, and those that have some do not run.
	FoundingOverData RefusalKind = "founding-over-data"
	// NothingKept: no node that has the cluster's data would be kept.
	NothingKept RefusalKind = "nothing-kept"
	// TypeChange: a disc node would become a RAM node, or the reverse.
	TypeChange RefusalKind = "type-change"
	// RAMWithKhepri: RAM nodes are wanted in a cluster whose metadata store is Khepri.
	RAMWithKhepri RefusalKind = "ram-with-khepri"
	// CookieChange: the Erlang cookie would change.
	CookieChange RefusalKind = "cookie-change"
	// DistributionChange: nodes would talk to each other over TLS that do so in plain text, or the reverse.
	DistributionChange RefusalKind = "distribution-change"
	// ForeignStack: volumes were made from another state.
	ForeignStack RefusalKind = "foreign-stack"
	// Downgrade: the image is of an older series than the data.
	Downgrade RefusalKind = "downgrade"
	// UpgradeSkips: RabbitMQ supports no upgrade in one step.
	UpgradeSkips RefusalKind = "upgrade-skips"
	// FlagsDisabled: an upgrade wants feature flags that are not enabled.
	FlagsDisabled RefusalKind = "flags-disabled"
	// ChangeWhileUnreachable: nodes would be changed that the cluster can't do without while others are
	// unreachable.
	ChangeWhileUnreachable RefusalKind = "change-while-away"
	// DurableQueuesStay: durable queues live on a node that goes to another host, and on no other.
	DurableQueuesStay RefusalKind = "durable-queues-stay"
	// RunsElsewhere: a node serves, and no host of the stack has its container.
	RunsElsewhere RefusalKind = "runs-elsewhere"

	// HalfDeleted is a notice: a queue whose deletion was interrupted.
	HalfDeleted RefusalKind = "half-deleted"
	// ForeignData is a notice: a node that does not serve has data, and not those of the running cluster.
	ForeignData RefusalKind = "foreign-data"
	// ReplicaPostponed is a notice: a node gets a replica back only when other replicas of the queue are well.
	ReplicaPostponed RefusalKind = "replica-postponed"
	// QueueMinority is a notice: most replicas of a queue are offline.
	QueueMinority RefusalKind = "queue-minority"
)

// Text says what is refused, why, and what to do. It is plain text in one paragraph; nothing in it harms a
// terminal, and its commands can be pasted.
func (r Refusal) Text() string {
	render, known := texts[r.Kind]
	if !known {
		return fmt.Sprintf("%s: %s %s", r.Kind, list(r.Nodes), queueList(r.Queues))
	}
	return render(r)
}

// destroy is the command that destroys the stack. Without a name, it would destroy the one that is selected.
func (r Refusal) destroy() string { return "pulumi destroy --stack " + terminal.ShellQuote(r.Stack) }

// containers are the names of nodes' containers.
func (r Refusal) containers(nodes ...NodeName) []string {
	stack := &topology.Cluster{Stack: r.Stack}
	containers := make([]string, len(nodes))
	for i, n := range nodes {
		containers[i] = stack.ContainerName(topology.Node{Name: n.Host()})
	}
	return containers
}

// Each text says what is not done, why, and what to do.
var texts = map[RefusalKind]func(Refusal) string{
	ClusterMinority: func(r Refusal) string {
		return fmt.Sprintf("No node can leave the cluster now. Removing a node needs a running majority, but "+
			"%s %s not run. Start %s first.",
			list(r.Nodes), plural(len(r.Nodes), "does", "do"), plural(len(r.Nodes), "it", "them"))
	},
	NobodyToAsk: func(r Refusal) string {
		return fmt.Sprintf("%s can't leave: no majority of the cluster is running, so Warren can't check which "+
			"data only %s. Put %s back into warren:nodes and run `pulumi up`. Remove %s again when the cluster "+
			"runs.",
			list(r.Nodes), plural(len(r.Nodes), "this node has", "these nodes have"),
			plural(len(r.Nodes), "it", "them"), plural(len(r.Nodes), "it", "them"))
	},
	LastOfMnesia: func(r Refusal) string {
		return fmt.Sprintf("%s can't be the last node of this cluster: with the metadata store Mnesia, a node "+
			"pauses when its only peer stops, and then can't remove that peer from the cluster. Keep two nodes or "+
			"more, or upgrade to a series with Khepri first.",
			list(r.Nodes))
	},
	QueueMinorityLeaves: func(r Refusal) string {
		return fmt.Sprintf("%s can't leave: it has a replica of %s, and most other replicas are offline, so that "+
			"the messages can't be copied. Start the missing nodes (%s), or put this one back into warren:nodes.",
			r.first(), queueList(r.Queues), list(r.Nodes[1:]))
	},
	QueueMinorityRejoins: func(r Refusal) string {
		way := "Only its old volume can bring a majority back. If that is"
		if len(r.Nodes) > 1 {
			way = fmt.Sprintf("Start RabbitMQ on the missing nodes (%s). If their data are", list(r.Nodes[1:]))
		}
		return fmt.Sprintf("%s has lost its data and can't join again: it is a voter of %s, which has no majority "+
			"now. %s lost for good, %s", r.first(), queueList(r.Queues), way, r.salvage())
	},
	HalfDeletedLeaves: func(r Refusal) string {
		return fmt.Sprintf("%s can't leave: %s %s half deleted and %s no leader. If you meant to delete %s, "+
			"finish it:%s",
			list(r.Nodes), queueList(r.Queues), plural(len(r.Queues), "is", "are"), plural(len(r.Queues), "has",
				"have"), plural(len(r.Queues), "it", "them"), r.deletions())
	},
	DurableQueues: func(r Refusal) string {
		return fmt.Sprintf("%s can't leave: it alone has %s. Warren does not move or delete durable queues. Move "+
			"%s, or delete what nobody needs. These commands delete a queue only if it is empty and unused:%s",
			list(r.Nodes), queueList(r.Queues), plural(len(r.Queues), "it", "them"), r.deletions("--if-empty",
				"--if-unused"))
	},
	DurableQueuesDown: func(r Refusal) string {
		return fmt.Sprintf("%s can't leave: it alone has %s, and it is down, so that nobody can tell what is in "+
			"%s. Start it, or put it back into warren:nodes. Only if its data are lost for good, remove it from the "+
			"cluster together with %s: %s",
			list(r.Nodes), queueList(r.Queues), plural(len(r.Queues), "it", "them"),
			plural(len(r.Queues), "that queue", "those queues"), r.command("forget_cluster_node", string(r.first())))
	},
	ForeignData: func(r Refusal) string {
		return fmt.Sprintf("%s has data of another cluster than the one that runs. Warren leaves them alone, "+
			"because they may be the only copy. If that other cluster is complete, the node starts with it. To make "+
			"the node a member of this cluster instead, save its volume or make sure that nobody needs it. Then "+
			"remove its container and its volume, and run `pulumi up`.", list(r.Nodes))
	},
	OtherCluster: func(r Refusal) string {
		return fmt.Sprintf("%s is in another cluster, together with other nodes. Warren does not move it, "+
			"because that would delete its data. List the members of its cluster with %s, and decide which "+
			"cluster to keep.", list(r.Nodes), r.commandOn(r.first(), "cluster_status"))
	},
	OwnQueues: func(r Refusal) string {
		return fmt.Sprintf("%s is a cluster of its own and has queues. They would be lost if it joined the others "+
			"or was removed. List them with %s, and move or delete them first.", list(r.Nodes),
			r.commandOn(r.first(), "eval", "rabbit_amqqueue:list_names()."))
	},
	FoundingOverData: func(r Refusal) string {
		return fmt.Sprintf("Only %s %s data, and %s not serve. Without %s, the other nodes would found a new, "+
			"empty cluster. Bring the missing volumes back. If they are lost for good, run `warren recover "+
			"--stack %s`.",
			list(r.Nodes), plural(len(r.Nodes), "has", "have"), plural(len(r.Nodes), "does", "do"),
			plural(len(r.Nodes), "it", "them"), r.Stack)
	},
	NothingKept: func(r Refusal) string {
		return fmt.Sprintf("The stack would keep none of the nodes that have its data: %s. Keep at least one of "+
			"them in warren:nodes until the new nodes are members, and remove it in a later step. To delete "+
			"everything, run `%s`.", list(r.Nodes), r.destroy())
	},
	RAMWithKhepri: func(r Refusal) string {
		return fmt.Sprintf("The cluster keeps its metadata in Khepri, which has no RAM nodes: remove %s from "+
			"nodeTypes.", list(r.Nodes))
	},
	TypeChange: func(r Refusal) string {
		return fmt.Sprintf("The type of %s can't change: RabbitMQ would delete everything on %s. Set nodeTypes "+
			"back. Or list the nodes by name in warren:nodes, with a new node of the other type in place of %[2]s.",
			list(r.Nodes), plural(len(r.Nodes), "this node", "these nodes"))
	},
	DistributionChange: func(r Refusal) string {
		how := "in plain text"
		if r.To == topology.DistributionTLS {
			how = "over TLS"
		}
		//nolint:lll // the text is shown as it is written
		return fmt.Sprintf(`%s would talk to other nodes %s. Nodes with TLS can't talk to nodes without it, so
the nodes can't be changed one after the other. Either
- undo the change of warren:tls, warren:tlsInterNode or warren:hosts; or
- stop all nodes at once, and run pulumi up again, which starts them together. Messages are kept, and clients wait:
    docker stop %s`, list(r.Nodes), how, strings.Join(r.containers(r.Nodes...), " "))
	},
	CookieChange: func(r Refusal) string {
		containers := r.containers(r.Nodes...)
		//nolint:lll // the text is shown as it is written
		return fmt.Sprintf(`%s would get another Erlang cookie. Nodes with different cookies can't talk to each other, so the nodes can't
change one after the other. Either
- keep the nodes' cookie:
    docker cp %s:%s - | tar -xO | pulumi config set --secret warren:erlangCookie --stack %s
- or deploy from the clone or with the state that made the stack, which has the cookie; or
- change the cookie of all nodes at once: remove their containers, and run pulumi up. Their data stay on the volumes:
    docker stop %[5]s && docker rm %[5]s`,
			list(r.Nodes), containers[0], topology.CookiePath, r.Stack, strings.Join(containers, " "))
	},
	ForeignStack: func(r Refusal) string {
		return fmt.Sprintf("%s was made from another state of this stack (%s; this one is %s): by another clone, "+
			"with another backend, or before the state was lost. Nothing was touched. Deploy from there, import "+
			"that state here, or choose another name for this stack.", list(r.Nodes), printed(r.From), printed(r.To))
	},
	Downgrade: func(r Refusal) string {
		return fmt.Sprintf("RabbitMQ can't be downgraded: the data of %s are from series %s, and the image has "+
			"%s. Set warren:image to series %s or newer. To start again without the data, run `%s` first.",
			list(r.Nodes), r.From, r.To, r.From, r.destroy())
	},
	UpgradeSkips: func(r Refusal) string {
		return fmt.Sprintf("RabbitMQ can't be upgraded from %s to %s in one step. The data of %s are from %s: %s.",
			r.From, r.To, list(r.Nodes), r.From, r.path())
	},
	FlagsDisabled: func(r Refusal) string {
		return fmt.Sprintf("RabbitMQ %s starts only if all stable feature flags are enabled, and some are not. "+
			"Enable them first: run `pulumi up` with the image of %s, or %s.", r.To, r.From,
			r.command("enable_feature_flag", "all"))
	},
	ChangeWhileUnreachable: func(r Refusal) string {
		return fmt.Sprintf("%s would be restarted. While a host is down, the cluster can't "+
			"do without %s: a queue or the metadata store would have no majority, or no replica to spare. Start the "+
			"host, replace it in warren:hosts, or undo the change. Nothing was touched.",
			list(r.Nodes), plural(len(r.Nodes), "it", "any of them"))
	},
	DurableQueuesStay: func(r Refusal) string {
		return fmt.Sprintf("%s can't move to another host: it alone has %s, whose messages would be deleted with "+
			"the old container. Move %s, or delete what nobody needs. These commands delete a queue only if it is "+
			"empty and unused:%s",
			list(r.Nodes), queueList(r.Queues), plural(len(r.Queues), "it", "them"), r.deletions("--if-empty",
				"--if-unused"))
	},
	RunsElsewhere: func(r Refusal) string {
		return fmt.Sprintf("%s would be created, but a node with the same name still serves the cluster on a "+
			"host that is not in warren:hosts. Two nodes with the same name would lose messages. Switch that host "+
			"off, or put it back into warren:hosts, so that the node can leave.", list(r.Nodes))
	},
	HalfDeleted: func(r Refusal) string {
		return fmt.Sprintf("The deletion of %s was interrupted: the nodes run, but no replica does. The "+
			"deployment continues without waiting for the queue. If you meant to delete it, finish the "+
			"deletion:%s", queueList(r.Queues), r.deletions())
	},
	ReplicaPostponed: func(r Refusal) string {
		return fmt.Sprintf("%s gets its replica of %s back later, when the other replicas are healthy. The "+
			"cluster remembers that.",
			list(r.Nodes), queueList(r.Queues))
	},
	QueueMinority: func(r Refusal) string {
		return fmt.Sprintf("Most replicas of %s are offline (%s), so that it takes no messages and its replicas "+
			"can't be changed. The deployment does not wait for that.", queueList(r.Queues), list(r.Nodes))
	},
}

func (r Refusal) first() NodeName {
	if len(r.Nodes) == 0 {
		return ""
	}
	return r.Nodes[0]
}

// path says by which series an upgrade goes.
func (r Refusal) path() string {
	from, err := topology.ParseSeries(r.From)
	to, err2 := topology.ParseSeries(r.To)
	if err != nil || err2 != nil {
		return "upgrade to each series between them, one after the other"
	}
	path := from.UpgradePath(to)
	if path == nil {
		return "upgrade to each series between them, with a `pulumi up` for each"
	}
	var stops []string
	for _, s := range path {
		stops = append(stops, s.String())
	}
	return "set warren:image to " + strings.Join(stops, ", then ") + ", with a `pulumi up` for each"
}

// deletions are the commands that delete the queues.
func (r Refusal) deletions(options ...string) string {
	commands := make([]string, len(r.Queues))
	for i, q := range r.Queues {
		args := append([]string{"delete_queue", "--vhost", q.VHost}, options...)
		commands[i] = r.command(append(args, "--", q.Name)...) // what follows "--" is no option
	}
	return lines(commands)
}

// lines are commands, each on a line of its own, as many as one wants to read.
func lines(commands []string) string {
	more := ""
	if n := len(commands) - shown; n > 0 {
		commands, more = commands[:shown], fmt.Sprintf("\n  and %d more", n)
	}
	return "\n  " + strings.Join(commands, "\n  ") + more
}

// command is a command of rabbitmqctl on a node that answers.
func (r Refusal) command(args ...string) string { return r.commandOn(r.Ask, args...) }

func (r Refusal) commandOn(node NodeName, args ...string) string {
	words := []string{"rabbitmqctl"}
	if node != "" {
		words = []string{"docker", "exec", r.containers(node)[0], "rabbitmqctl"}
	}
	return terminal.ShellJoin(append(words, args...)...)
}

// salvage says what to do with queues that have lost most of their replicas for good.
func (r Refusal) salvage() string {
	gone, alone := Refusal{Ask: r.Ask, Stack: r.Stack}, []string(nil)
	for i, q := range r.Queues {
		if i >= len(r.Survivors) || r.Survivors[i] == "" {
			gone.Queues = append(gone.Queues, q)
			continue
		}
		alone = append(alone, r.commandOn(r.Survivors[i], "eval", fmt.Sprintf(
			"rabbit_quorum_queue:force_shrink_member_to_current_member(%s, %s).", binary(q.VHost), binary(q.Name))))
	}
	var steps []string
	if len(alone) > 0 {
		steps = append(steps, "let the replica that is left go on alone, without the messages that it had not "+
			"received yet, and add replicas when the node is back, as `warren doctor` says:"+lines(alone))
	}
	if len(gone.Queues) > 0 {
		steps = append(steps, "delete what can't be saved:"+gone.deletions())
	}
	return strings.Join(steps, "\nand ")
}

// binary writes a name as a binary of Erlang, byte by byte if need be.
func binary(name string) string {
	if terminal.IsShellWord(name) {
		return `<<"` + name + `">>`
	}
	return "<<" + strings.Trim(strings.ReplaceAll(fmt.Sprintf("%d", []byte(name)), " ", ","), "[]") + ">>"
}
