package doctor

import (
	"fmt"
	"slices"
	"strings"

	"warren/internal/english"
	"warren/internal/observe"
	"warren/internal/peer"
	"warren/internal/plan"
)

// crashLoopRestarts is the number of restarts from which a container counts as crashing repeatedly.
const crashLoopRestarts = 3

// agentProblem returns a problem that the node's agent reports. subject is zero for a problem of the whole
// node.
func (n NodeStatus) agentProblem(kind peer.ProblemKind, subject plan.QueueID) (peer.Problem, bool) {
	for _, p := range n.agentReport().Problems {
		matches := subject == plan.QueueID{} || subject == plan.QueueID{VHost: p.VHost, Name: p.Name}
		if p.Kind == kind && matches {
			return p, true
		}
	}
	return peer.Problem{}, false
}

// agentReport returns what the agent knows about its node, or the zero value if it did not respond.
func (n NodeStatus) agentReport() peer.Node {
	if n.Agent == nil || n.Agent.Node == nil {
		return peer.Node{}
	}
	return *n.Agent.Node
}

// repairNote returns a clause that says what the agent does about a problem, to be appended to a finding. It
// returns "" if the agent does not report the problem.
func (n NodeStatus) repairNote(kind peer.ProblemKind, subject plan.QueueID) string {
	p, reported := n.agentProblem(kind, subject)
	if !reported {
		return ""
	}
	note := "; the agent of " + n.Name + " is about to repair this"
	if p.Obstacle != "" {
		note = "; the agent of " + n.Name + " does not repair this: " + p.Obstacle
	}
	return note + reportIf(p.Attempts > 0, " (%s in the last hour)", english.Plural(p.Attempts, "attempt")) +
		reportIf(p.Detail != "", "; it reports: %s", p.Detail)
}

// waitNote returns a clause that says what the agent is waiting for, if anything.
func (n NodeStatus) waitNote() string {
	if n.Agent == nil || n.Agent.Reason == "" {
		return ""
	}
	return fmt.Sprintf("; its agent is %s: %s", n.Agent.Phase, n.Agent.Reason)
}

// replicaNotes returns the repair notes for the replicas of a queue.
func (s *Status) replicaNotes(q *plan.Queue) string {
	var notes strings.Builder
	for _, n := range s.Nodes {
		notes.WriteString(n.repairNote(peer.ReplicaStopped, q.QueueID))
	}
	return notes.String()
}

// reportedByAgent returns a check for a problem of a whole node that only its agent can detect.
func reportedByAgent(kind peer.ProblemKind, description string) func(*Status, NodeStatus) string {
	return func(_ *Status, n NodeStatus) string {
		note := n.repairNote(kind, plan.QueueID{})
		return reportIf(note != "", "%s%s", description, note)
	}
}

// isObstructed reports whether the agent has a reason not to repair a problem that also applies to a person.
func isObstructed(p peer.Problem) bool {
	return p.Obstacle != "" && p.Obstacle != peer.ObstacleRepairsOff
}

// restartWithoutQueuesCommands returns the steps that bring back a node whose Raft system has stopped.
func (e *Examination) restartWithoutQueuesCommands(n NodeStatus) []string {
	if p, _ := n.agentProblem(peer.RaftSystemStopped, plan.QueueID{}); p.WouldDiscard {
		return []string{
			"# The agent restarts the node by itself once that would discard no messages. If you cannot wait for",
			"# their consumers, this command DELETES the messages that the agent reports:",
			e.upCommand() + " --" + observe.AcceptLossFlag,
		}
	}
	return []string{
		dockerLogs(n.Container),
		"# Resolve what the agent reports, and make sure that the disk works and has free space. If the",
		"# agent does not restart the node then, a deployment does so, after checking that this is safe:",
		e.upCommand(),
	}
}

func explainStuckNode(e *Examination, n NodeStatus) (string, []string) {
	explanation := "The node serves nobody, and is unlikely to recover without a restart. Its data is still " +
		"on its disk. The agent logs diagnostics before it restarts a node."
	for _, kind := range []peer.ProblemKind{peer.VMFrozen, peer.BootStalled} {
		if p, _ := n.agentProblem(kind, plan.QueueID{}); isObstructed(p) {
			return explanation, []string{
				dockerLogs(n.Container), doNotRestart(n, p.Obstacle),
				"# If that is not possible, see docs/troubleshooting.md#a-node-cannot-be-restarted-safely",
			}
		}
	}
	return explanation, []string{
		dockerLogs(n.Container),
		"# Start any other nodes that are down. If the agent does not restart this node, do so yourself. Its",
		"# classic queues lose their transient messages, and any messages over their length limit:",
		shellCommand("docker", "restart", "-t", "10", n.Container),
	}
}

// lackedResource returns the limit at which the node leaves new clients waiting, if it has reached one. The
// limits at which RabbitMQ tells clients the reason are covered by clientRules.
func (s *Status) lackedResource(n NodeStatus) string {
	// The agent misses a lack of file descriptors if one happens to be free when it checks.
	failed := slices.ContainsFunc(s.service.failures,
		func(f clientFailure) bool { return f.endpoint == n.Name })
	if failed && slices.Contains(s.service.outOfDescriptors, n.Name) {
		return "file descriptors"
	}
	name := n.agentReport().Impairment.Limit
	return reportIf(nodeLimits[name] == nil, "%s", name)
}

func explainFullNode(e *Examination, n NodeStatus) (string, []string) {
	fix := []string{"# Fix or restart the application with the most connections. Most likely, it has a leak."}
	switch e.Status.lackedResource(n) {
	case "ranch_connection_max":
		fix = append(fix, "# This makes room for more connections until the node restarts:",
			evalCommand(n, "[ranch:set_max_connections(L, Max + 1000) || {L, #{protocol := rabbit_connection_sup, "+
				"max_connections := Max}} <- maps:to_list(ranch:info()), is_integer(Max)]."))
	case "file descriptors":
		fix = append(fix, "# If the container allows more open files, this raises the node's limit to match:",
			shellCommand("docker", "exec", "-u", "rabbitmq", n.Container, "bash", "-c",
				"for p in $(pidof beam.smp); do prlimit --pid $p --nofile=$(ulimit -Hn):; done"))
	}
	return "New connections to this node wait without an error, or are dropped.", append(fix,
		"# If you cannot reach the application, close its connections in the management UI. That requeues its",
		"# unacknowledged messages, and deletes its exclusive and auto-delete queues. Then check again:",
		e.doctorCommand())
}

// crashes reports whether the node has recently run out of memory or exited repeatedly.
func (n NodeStatus) crashes() bool {
	return n.Crash.OutOfMemory || n.Crash.Restarts >= crashLoopRestarts
}

func (n NodeStatus) describeCrash() string {
	return reportIf(n.Crash.OutOfMemory, "ran out of memory and was killed by the kernel; ") +
		"Docker has restarted it " + english.Plural(n.Crash.Restarts, "time") +
		reportIf(n.ContainerMemory > 0, "; its container may use %s of memory", english.Bytes(n.ContainerMemory)) +
		"; before its last exit, it logged: " + n.Crash.Reason
}

func explainCrash(e *Examination, n NodeStatus) (string, []string) {
	explanation := "The node exits without being asked to, and disconnects its clients each time. Its data " +
		"is still on its disk. Restarting it again does not remove the cause. If RabbitMQ was killed without " +
		"logging an error, its container or its host has most likely run out of memory."
	fix := []string{dockerLogs(n.Container)}
	if n.ContainerMemory > 0 {
		memory := max(2*n.ContainerMemory, 1<<30)
		fix = append(fix, "# If it lacks memory and its host has enough, give the container more at once:",
			shellCommand("docker", "update", "--memory", formatInt(memory), "--memory-swap", formatInt(memory),
				n.Container))
	}
	return explanation, append(fix,
		"# Correct what the log reports, or raise warren:memoryLimit. Then deploy:", e.upCommand())
}

// agentRules report the problems of parts of a node. The replicas of queues are covered by replicaRules.
var agentRules = []rule[onNode[peer.Problem]]{
	{
		kind: "vhost-stopped",
		check: func(_ *Status, p onNode[peer.Problem]) string {
			return reportIf(p.item.Kind == peer.VHostStopped, "the virtual host %q has stopped%s", p.item.VHost,
				p.node.repairNote(p.item.Kind, plan.QueueID{VHost: p.item.VHost, Name: p.item.Name}))
		},
		explain: func(e *Examination, p onNode[peer.Problem]) (string, []string) {
			explanation := "The node refuses the clients of this virtual host, and its classic queues there are " +
				"down."
			return explanation, e.restartVHostCommands(p.node, p.item.VHost)
		},
	},
	{
		kind:   "system-replica-stopped",
		causes: []Kind{RaftSystemStopped},
		check: func(_ *Status, p onNode[peer.Problem]) string {
			return reportIf(p.item.Kind == peer.ReplicaStopped && p.item.VHost == "",
				"its replica of %s has stopped%s", raftGroup{Name: p.item.Name},
				p.node.repairNote(p.item.Kind, plan.QueueID{Name: p.item.Name}))
		},
		explain: func(e *Examination, p onNode[peer.Problem]) (string, []string) {
			explanation := "A node needs the metadata store to declare anything and to learn of new queues, " +
				"bindings and users. It needs the stream coordinator to serve the clients of streams."
			return explanation, append(e.restartStoppedCommands(p.node), e.restartAsLastResort(p.node)...)
		},
	},
}
