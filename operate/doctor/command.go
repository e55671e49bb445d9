package doctor

import (
	"fmt"
	"slices"
	"strings"

	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/terminal"
	"warren/operate/cluster"
	"warren/topology"
)

// shellCommand quotes words and joins them into a bash command line. A NUL byte cannot be passed as an
// argument, so if a word contains one, the result is a shell comment that explains this.
func shellCommand(words ...string) string {
	for _, word := range words {
		if strings.ContainsRune(word, 0) {
			return "# A command line cannot contain a NUL byte. Use the management UI for " +
				terminal.ShellQuote(word)
		}
	}
	return terminal.ShellJoin(words...)
}

// dockerExec returns a command line that runs a command in a node's container.
func dockerExec(node NodeStatus, words ...string) string {
	return shellCommand(append([]string{"docker", "exec", node.Container}, words...)...)
}

// queueCommand returns a command line that runs a RabbitMQ CLI command on a queue, in a node's container.
// The options precede the queue name, and args follow it. The queue name comes after "--", so that it is
// never mistaken for an option.
func queueCommand(
	node NodeStatus, queue plan.QueueID, tool, command string, options []string, args ...string,
) string {
	words := append([]string{tool, command, "--vhost", queue.VHost}, options...)
	words = append(words, "--", queue.Name)
	words = append(words, args...)
	return dockerExec(node, words...)
}

// withEngineOptions rewrites each docker command so that it addresses the Docker engine that runs the
// container named in the command.
func (e *Examination) withEngineOptions(commands []string) []string {
	const docker = "docker "
	rewritten := make([]string, len(commands))
	for i, command := range commands {
		rewritten[i] = command
		before, arguments, found := strings.Cut(command, docker)
		// The docker command starts the line or follows a pipe.
		isDockerCommand := found && (before == "" || strings.HasSuffix(before, "| "))
		if !isDockerCommand {
			continue
		}
		// Find the word that names a container on another engine.
		for _, word := range strings.Fields(arguments) {
			if options := e.EngineOptions[word]; len(options) > 0 {
				rewritten[i] = before + docker + terminal.ShellJoin(options...) + " " + arguments
				break
			}
		}
	}
	return rewritten
}

// dockerLogs returns a command line that prints the end of a container's log.
func dockerLogs(container string) string {
	return shellCommand("docker", "logs", "--tail", "50", container)
}

// startContainerCommands returns the steps to start a container, or to recover its host if the host is
// unreachable.
func startContainerCommands(container, state, host string) []string {
	if state == cluster.StateUnreachable {
		return []string{
			"# Start host " + host + ". If the host is running, start its Docker engine.",
			`# If the host is permanently lost, replace it: see docs/hosts.md#replace-a-host`,
			"# If half or more of the hosts are permanently lost, run `warren recover`.",
		}
	}
	return []string{dockerLogs(container), shellCommand("docker", "start", container)}
}

// upCommand returns the command line that deploys the stack.
func (e *Examination) upCommand() string { return shellCommand("warren", "up", "--stack", e.Stack) }

// doctorCommand returns the command line that runs the doctor again.
func (e *Examination) doctorCommand() string {
	return shellCommand("warren", "doctor", "--stack", e.Stack)
}

// replicaStatusCommand returns a command line that shows the state of a queue's replicas.
func (e *Examination) replicaStatusCommand(q *plan.Queue) string {
	if q.Type == plan.Stream {
		return queueCommand(e.anyNode(), q.QueueID, "rabbitmq-streams", "stream_status", nil)
	}
	return queueCommand(e.anyNode(), q.QueueID, "rabbitmq-queues", "quorum_status", nil)
}

// addReplicaCommand returns a command line that adds a replica of a queue on the node with the given Erlang
// node name.
func (e *Examination) addReplicaCommand(
	queue plan.QueueID, queueType plan.QueueType, nodeName string,
) string {
	if queueType == plan.Stream {
		return queueCommand(e.anyNode(), queue, "rabbitmq-streams", "add_replica", nil, nodeName)
	}
	return queueCommand(e.anyNode(), queue, "rabbitmq-queues", "add_member", nil, nodeName)
}

// removeReplicaCommand returns a command line that removes a queue's replica on a node.
func (e *Examination) removeReplicaCommand(q *plan.Queue, node plan.NodeName) string {
	if q.Type == plan.Stream {
		return queueCommand(e.anyNode(), q.QueueID, "rabbitmq-streams", "delete_replica", nil, string(node))
	}
	return queueCommand(e.anyNode(), q.QueueID, "rabbitmq-queues", "delete_member", nil, string(node))
}

// anyNode returns a node to run commands on, preferring a node that responds.
func (e *Examination) anyNode() NodeStatus { return e.peerOf("") }

// peerOf returns any node except the one with the given Erlang node name, preferring a node that responds.
func (e *Examination) peerOf(nodeName string) NodeStatus {
	var other NodeStatus
	for _, node := range e.Status.Nodes {
		if node.NodeName != nodeName && (other.Name == "" || node.Responds() && !other.Responds()) {
			other = node
		}
	}
	return other
}

// evalCommand returns a command line that evaluates an Erlang expression on a node. The expression must not
// contain any name that a client has chosen.
func evalCommand(node NodeStatus, expression string) string {
	return dockerExec(node, "rabbitmqctl", "eval", expression)
}

// restartStoppedCommands returns the steps that restart the stopped replicas and virtual hosts of a node.
// Unlike `rabbitmqctl restart_vhost`, node_repair never replaces a replica that has no data with an empty
// voter, and never starts a replica of an earlier queue with the same name.
func (e *Examination) restartStoppedCommands(n NodeStatus) []string {
	if e.Status.isDisabled(topology.FeatureRepairs) {
		return e.restartAsLastResort(n) // The node does not have the module.
	}
	return []string{
		"# Restart what has stopped. Replicas keep their messages. In a stopped virtual host, classic queues",
		"# come back without their transient messages, and without any messages over their length limit:",
		evalCommand(n, "node_repair:restart_stopped(null)."),
	}
}

// restartVHostCommands returns the steps that bring back a stopped virtual host.
func (e *Examination) restartVHostCommands(n NodeStatus, vhost string) []string {
	deploy := []string{
		"# Resolve what the agent or the log reports. A deployment then rebuilds the replicas that have no",
		"# data, and starts the virtual host:",
		dockerLogs(n.Container), e.upCommand(),
	}
	if p, _ := n.agentProblem(peer.VHostStopped, plan.QueueID{VHost: vhost}); isObstructed(p) {
		return deploy
	}
	return append(e.restartStoppedCommands(n), deploy...)
}

// restartAsLastResort returns the steps to restart a node that may still be serving some clients. The steps
// for several nodes are safe to paste together, because `warren stop` refuses to stop a second node, and
// because the command without that check is only shown in a comment.
func (e *Examination) restartAsLastResort(n NodeStatus) []string {
	s := &e.Status
	fix := []string{
		"# If the problem persists, restart the node. Its classic queues lose their transient messages.",
		"# If a process hangs, stopping the node can take three minutes.",
	}
	for _, p := range n.agentReport().Problems {
		if isObstructed(p) && !p.Exhausted {
			return append(fix, doNotRestart(n, p.Obstacle))
		}
	}
	down := s.nodeNames(func(other NodeStatus) bool {
		return other.Name != n.Name && (!other.AMQP || other.RaftSystemStopped)
	})
	if len(down) > 0 {
		return append(fix, doNotRestart(n, joinNodeNames(down)+" must be serving clients first"))
	}
	// `warren stop` needs the list of queues, and a response from each classic queue of the node.
	queueHangs := slices.ContainsFunc(s.service.inspections[n.Name].Processes, hungProcess.isClassicQueue)
	if n.Responds() && s.QueuesError == "" && !queueHangs {
		return append(fix, e.stopAndStartCommand(n))
	}
	// The shutdown of such a node hangs too, and Docker would wait for three minutes.
	restart := e.withEngineOptions([]string{shellCommand("docker", "restart", n.Container, "-t", "30")})[0]
	return append(fix,
		"# `warren stop` cannot check a node in this state, so messages over a classic queue's length limit",
		"# are lost too. Restart only one node, wait until it has booted, and run the doctor again:",
		"#   "+restart)
}

// stopAndStartCommand returns the command line that restarts a node with the checks of `warren stop`.
func (e *Examination) stopAndStartCommand(n NodeStatus) string {
	target := n.Name
	if len(e.Status.Nodes) == 1 {
		target = "--all"
	}
	return shellCommand("warren", "stop", target, "--stack", e.Stack) + " && " +
		shellCommand("warren", "start", target, "--stack", e.Stack)
}

// deployToStartCommands returns the steps that start the replicas of a node that is out of service.
func (e *Examination) deployToStartCommands(n NodeStatus) []string {
	return []string{
		"# A deployment puts the node back into service. If you cannot deploy, restart the node:",
		"#   " + e.stopAndStartCommand(n),
		e.upCommand(),
	}
}

// doNotRestart returns a comment that warns against a restart. The reason is quoted, because it can contain
// the name of a queue.
func doNotRestart(n NodeStatus, reason string) string {
	return fmt.Sprintf("# Do not restart %s yet: %q. Resolve that, and run the doctor again.", n.Name, reason)
}

// stoppedReplicaNodes returns the nodes that accept clients although their replica of a queue is offline.
func (s *Status) stoppedReplicaNodes(q *plan.Queue) []NodeStatus {
	return slices.DeleteFunc(slices.Clone(s.Nodes), func(n NodeStatus) bool {
		return !n.AMQP || !n.Responds() || n.Drained || !slices.Contains(q.Offline(), plan.NodeName(n.NodeName))
	})
}

// restartReplicasCommands returns the steps that bring back a queue's replicas, the least disruptive first.
func (e *Examination) restartReplicasCommands(q *plan.Queue) []string {
	if fix := e.lostReplicaCommands(q); fix != nil {
		return fix
	}
	nodes := e.Status.stoppedReplicaNodes(q)
	if len(nodes) == 0 {
		return []string{
			"# Start the nodes that host its replicas. If they are already running, inspect the replicas:",
			e.replicaStatusCommand(q),
		}
	}
	fix := []string{"# Restart the stopped replicas. This deletes nothing:"}
	switch {
	case q.Type == plan.Quorum:
		fix = nil
		for _, n := range nodes {
			fix = append(fix, difference(e.restartStoppedCommands(n), fix)...)
		}
	case e.Status.Series == "3.10": // This series has no command that restarts a stream.
		fix = e.restartAsLastResort(nodes[0])
	default:
		fix = append(fix, queueCommand(nodes[0], q.QueueID, "rabbitmq-streams", "restart_stream", nil),
			"# If RabbitMQ does not find the stream, see docs/troubleshooting.md#a-stream-is-listed-but-not-found")
	}
	return append(fix, e.replicaStatusCommand(q),
		"# If a replica stops again, the log shows why. A deployment rebuilds it from a healthy majority:",
		dockerLogs(nodes[0].Container), e.upCommand())
}
