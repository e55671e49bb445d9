package doctor

import (
	"strings"

	"warren/internal/plan"
	"warren/internal/terminal"
	"warren/operate/cluster"
)

// shell is a command line of bash that runs a command with these words as they are.
func shell(words ...string) string {
	for _, word := range words {
		if strings.ContainsRune(word, 0) {
			return "# no command line can hold a name with a NUL byte: use the management interface for " +
				terminal.ShellQuote(word)
		}
	}
	return terminal.ShellJoin(words...)
}

// dockerExec is a command line that runs a command in a node's container.
func dockerExec(node NodeStatus, words ...string) string {
	return shell(append([]string{"docker", "exec", node.Container}, words...)...)
}

// queueCommand is a command line that runs a command of one of RabbitMQ's tools about a queue in a node's
// container. What follows "--" is no option, whatever a queue is called.
func queueCommand(
	node NodeStatus, queue plan.QueueID, tool, command string, options []string, more ...string,
) string {
	words := append([]string{tool, command, "--vhost", queue.VHost}, options...)
	return dockerExec(node, append(append(words, "--", queue.Name), more...)...)
}

// onHosts has commands for Docker ask the engine that has the container.
func (e *Examination) onHosts(commands []string) []string {
	const docker = "docker "
	there := make([]string, len(commands))
	for i, command := range commands {
		there[i] = command
		before, arguments, found := strings.Cut(command, docker)
		if !found || before != "" && !strings.HasSuffix(before, "| ") { // a pipe may lead into a container
			continue
		}
		for _, word := range strings.Fields(arguments) {
			if options := e.EngineOptions[word]; len(options) > 0 {
				there[i] = before + docker + terminal.ShellJoin(options...) + " " + arguments
				break
			}
		}
	}
	return there
}

// dockerLogs are the last lines that a container wrote.
func dockerLogs(container string) string { return shell("docker", "logs", "--tail", "50", container) }

// start starts a container, or the host that it is on if that is off.
func start(container, state, host string) []string {
	if state == cluster.StateUnreachable {
		return []string{"# start host " + host + ", or its Docker engine if the host runs",
			`# if the host is lost for good, replace it: docs/hosts.md, "Replace a host"`,
			"# if half of the hosts or more are lost for good: warren recover"}
	}
	return []string{dockerLogs(container), shell("docker", "start", container)}
}

// upCommand deploys the stack.
func (e *Examination) upCommand() string { return shell("warren", "up", "--stack", e.Stack) }

// doctorCommand asks the doctor again.
func (e *Examination) doctorCommand() string { return shell("warren", "doctor", "--stack", e.Stack) }

// replicaStatus shows the replicas of a queue.
func (e *Examination) replicaStatus(q *plan.Queue) string {
	if q.Type == plan.Stream {
		return queueCommand(e.anyNode(), q.QueueID, "rabbitmq-streams", "stream_status", nil)
	}
	return queueCommand(e.anyNode(), q.QueueID, "rabbitmq-queues", "quorum_status", nil)
}

// addReplica adds a replica of a queue on a node.
func (e *Examination) addReplica(queue plan.QueueID, queueType plan.QueueType, on string) string {
	if queueType == plan.Stream {
		return queueCommand(e.anyNode(), queue, "rabbitmq-streams", "add_replica", nil, on)
	}
	return queueCommand(e.anyNode(), queue, "rabbitmq-queues", "add_member", nil, on)
}

// perform is a command that does an action of the planner, for a cluster that has no agents; empty if there
// is none.
func (e *Examination) perform(a plan.Action) string {
	node := string(a.Node)
	remote := func(tool string, words ...string) string {
		return dockerExec(e.peerOf(node), append([]string{tool, "-n", node}, words...)...)
	}
	switch a.Verb {
	case plan.DrainNode:
		return remote("rabbitmq-upgrade", "drain")
	case plan.ReviveNode:
		return remote("rabbitmq-upgrade", "revive")
	case plan.StopApp:
		return remote("rabbitmqctl", "stop_app")
	case plan.StartApp:
		return remote("rabbitmqctl", "start_app")
	case plan.ForgetNode:
		return dockerExec(e.peerOf(node), "rabbitmqctl", "forget_cluster_node", node)
	case plan.AddReplica:
		return e.addReplica(a.Queue, a.QueueType, node)
	case plan.RemoveReplica:
		if a.QueueType == plan.Stream {
			return queueCommand(e.peerOf(node), a.Queue, "rabbitmq-streams", "delete_replica", nil, node)
		}
		return queueCommand(e.peerOf(node), a.Queue, "rabbitmq-queues", "delete_member", nil, node)
	default:
		return ""
	}
}

// anyNode returns a node that answers, if there is one.
func (e *Examination) anyNode() NodeStatus { return e.peerOf("") }

// peerOf returns a node other than the one with an Erlang name that answers, if there is one.
func (e *Examination) peerOf(nodeName string) NodeStatus {
	var peer NodeStatus
	for _, node := range e.Status.Nodes {
		if node.NodeName != nodeName && (peer.Name == "" || node.Answers() && !peer.Answers()) {
			peer = node
		}
	}
	return peer
}
