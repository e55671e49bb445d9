package doctor

import (
	"fmt"
	"slices"
	"strings"

	"warren/internal/plan"
	"warren/topology/monitoring"
)

// classicRules apply to queues that are not replicated.
var classicRules = []rule[*plan.Queue]{
	{
		kind: "queue-down", skipsRemainingRules: true,
		causes: append([]Kind{"vhost-stopped"}, nodeUnavailableKinds...),
		check: func(s *Status, q *plan.Queue) string {
			for node, inside := range s.service.inspections {
				if slices.Contains(inside.Crashed, q.QueueID) {
					return "has crashed, and exists only on " + node
				}
			}
			return reportIf(q.Down(), "is %s, and exists only on %s%s", q.Status, joinNodeNames(hostingNodes(q)),
				s.blockedExchangesNote(q))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			fix := []string{"# Start the queue's node. If the node is already running, check its log to see why " +
				"the queue is down:"}
			for _, node := range e.Status.Nodes {
				if slices.Contains(hostingNodes(q), plan.NodeName(node.NodeName)) {
					fix = append(fix, dockerLogs(node.Container))
					if node.AMQP {
						fix = append(fix, e.restartAsLastResort(node)...)
					}
				}
			}
			if len(e.Status.service.blockedExchanges[q.QueueID]) == 0 {
				return monitoring.RunbookQueueDown, fix
			}
			explanation := monitoring.RunbookQueueDown + " RabbitMQ refuses (nacks) every publish that is routed " +
				"to the queue. The exchange's other queues still store the message, so each retry adds a copy to them."
			return explanation, append(fix, e.unbindCommands(q)...)
		},
	},
	{
		kind: QueueNotReplicated, isWarning: true,
		check: func(s *Status, q *plan.Queue) string {
			// Applications redeclare transient queues, such as reply queues, so those need no replicas.
			longLived := q.Durable && !q.AutoDelete && !q.Expires
			return reportIf(q.Type == plan.Classic && longLived && len(s.Nodes) > 1,
				"is a classic queue, so it exists only on %s", joinNodeNames(hostingNodes(q)))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			explanation := "A classic queue is stored on a single node. It is unavailable while that node is down, " +
				"and is lost if the node's disk fails. A quorum queue (x-queue-type=quorum) is replicated. The type of " +
				"an existing queue cannot be changed."
			return explanation, []string{
				"# To keep the messages, move them to a new quorum queue: see `warren move-queue --help`.",
				"# Otherwise, stop the queue's clients, then delete it with its bindings. This fails if it has " +
					"messages or consumers:",
				queueCommand(e.anyNode(), q.QueueID, "rabbitmqctl", "delete_queue",
					[]string{"--if-empty", "--if-unused"}),
				"# Then have the application declare it as a quorum queue. If it is in the stack's definitions " +
					"files, run:",
				shellCommand("warren", "declare", "--stack", e.Stack),
			}
		},
	},
}

// allReplicasStopped reports whether none of a queue's replicas is running, although all their nodes are.
func (s *Status) allReplicasStopped(q *plan.Queue) bool {
	return len(q.Replicas) > 0 && !slices.ContainsFunc(q.Replicas, func(r plan.Replica) bool {
		node, _ := s.state.Node(r.Node)
		return !r.Online.Is(false) || !node.Running()
	})
}

// replicaRules apply to quorum queues and streams.
var replicaRules = []rule[*plan.Queue]{
	{
		// Deleting a queue is only suggested if every node has shown that it has no data of the queue.
		kind: "queue-half-deleted", skipsRemainingRules: true,
		check: func(s *Status, q *plan.Queue) string {
			mayHaveData := func(n NodeStatus) bool {
				return !slices.Contains(s.service.inspections[n.Name].Deleted, q.QueueID)
			}
			return reportIf(s.allReplicasStopped(q) && !slices.ContainsFunc(s.Nodes, mayHaveData),
				"is half deleted: its nodes (%s) are running, but none has its data", joinNodeNames(q.Members()))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			explanation := "The queue exists, but no node has a replica or any files of it. Most likely, its " +
				"deletion was interrupted. The queue accepts no messages, but it does not block anything else."
			return explanation, []string{
				"# This deletes the queue and its bindings. It can then be declared again:",
				queueCommand(e.anyNode(), q.QueueID, "rabbitmqctl", "delete_queue", nil),
			}
		},
	},
	{
		kind: "queue-stopped", skipsRemainingRules: true,
		causes: []Kind{RaftSystemStopped},
		check: func(s *Status, q *plan.Queue) string {
			return reportIf(s.allReplicasStopped(q), "its nodes (%s) are running, but none of its replicas is%s",
				joinNodeNames(q.Members()), s.replicaNotes(q))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			explanation := "The queue neither accepts nor delivers messages. Do not delete it: crashed " +
				"replicas keep their messages on disk, and bring them back when they are restarted."
			return explanation, e.restartReplicasCommands(q)
		},
	},
	{
		kind:   "queue-without-leader",
		causes: append([]Kind{"process-hung"}, nodeUnavailableKinds...),
		check: func(_ *Status, q *plan.Queue) string {
			return reportIf(!q.HasLeader(),
				"has no leader with a majority (replicas on %s; online: %s)", joinNodeNames(q.Members()),
				joinNodeNames(q.Online()))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			return monitoring.RunbookQueueWithoutLeader, e.restartReplicasCommands(q)
		},
	},
	{
		kind:   "replica-offline",
		causes: nodeUnavailableKinds,
		check: func(s *Status, q *plan.Queue) string {
			offline := q.Offline()
			if len(offline) == 0 {
				return ""
			}
			var starved []string
			for _, n := range s.stoppedReplicaNodes(q) {
				starved = append(starved, n.Name)
			}
			return "its replicas on " + joinNodeNames(offline) + " are offline" +
				reportIf(len(starved) > 0, ", so its consumers on %s receive nothing", joinNodeNames(starved)) +
				s.replicaNotes(q)
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			return monitoring.RunbookReplicaOffline, e.restartReplicasCommands(q)
		},
	},
	{
		kind: "replica-not-voting", isWarning: true,
		check: func(_ *Status, q *plan.Queue) string {
			nonVoters := q.NonVoters()
			return reportIf(len(nonVoters) > 0, "its replicas on %s are not voters yet", joinNodeNames(nonVoters))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			explanation := "A new replica only counts towards the majority once it has caught up. Until then, do " +
				"not stop or remove the nodes that host the queue's other replicas."
			return explanation,
				[]string{"# Check again in a minute. If the problem persists:", e.replicaStatusCommand(q)}
		},
	},
	{
		kind: "replica-behind", isWarning: true,
		check: func(_ *Status, q *plan.Queue) string {
			var lags []string
			for _, r := range q.Replicas {
				if r.Lag > 0 {
					lags = append(lags, fmt.Sprintf("%s is %d log entries behind", r.Node.Host(), r.Lag))
				}
			}
			return reportIf(len(lags) > 0,
				"its replicas have not caught up: %s", strings.Join(lags, ", "))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			explanation := "A replica is missing messages that the others have. It was offline, or its node or " +
				"network is slow. Until it has caught up, do not stop the nodes that host the queue's other replicas."
			return explanation, []string{
				"# Check again in a minute. If the lag is not shrinking, the node is overloaded or its disk is slow:",
				e.replicaStatusCommand(q),
			}
		},
	},
	{
		kind: "queue-under-replicated",
		check: func(s *Status, q *plan.Queue) string {
			actual := len(q.Replicas)
			missing := q.MissingReplicas(len(s.Nodes))
			return reportIf(missing > 0, "has %d of %d replicas, on %s", actual, actual+missing,
				joinNodeNames(q.Members()))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			fix := []string{e.replicaStatusCommand(q)}
			members := q.Members()
			for range q.MissingReplicas(len(e.Status.Nodes)) {
				node := e.Status.desired().EmptiestZoneFirst(members)[0]
				members = append(members, node)
				fix = append(fix, e.addReplicaCommand(q.QueueID, q.Type, string(node)))
			}
			return monitoring.RunbookQueueUnderReplicated +
					" The commands below add the missing replicas. Each replica takes effect once it has caught up.",
				fix
		},
	},
	crowdedZoneRule,
	{
		kind: "delay-queue-expires", isWarning: true,
		check: func(_ *Status, q *plan.Queue) string {
			return reportIf(q.Type == plan.Quorum && q.Expires && q.HasTTLOrDeadLetter,
				"is a quorum queue that can expire while it contains delayed messages")
		},
		explain: func(e *Examination, _ *plan.Queue) (string, []string) {
			explanation := "Frameworks such as Symfony Messenger and Laravel declare a delay queue with x-expires " +
				"before each publish. That renews the expiry of a classic queue, but a quorum queue still expires. " +
				"RabbitMQ then deletes the queue with the messages that are waiting in it, and does not dead-letter " +
				"them."
			return explanation, []string{
				"# Have the application declare the queue as a classic queue, or without an expiry. If the virtual host",
				"# has default_queue_type: quorum, change that to classic in the definitions file and deploy:",
				e.upCommand(),
			}
		},
	},
}
