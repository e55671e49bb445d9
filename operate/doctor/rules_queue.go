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
		causes: nodeUnavailableKinds,
		check: func(_ *Status, q *plan.Queue) string {
			return reportIf(q.Down(), "is %s, and exists only on %s", q.Status, joinNodeNames(hostingNodes(q)))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			fix := []string{"# Start the queue's node. If the node is already running, check its log to see why " +
				"the queue is down:"}
			for _, node := range e.Status.Nodes {
				if slices.Contains(hostingNodes(q), plan.NodeName(node.NodeName)) {
					fix = append(fix, dockerLogs(node.Container))
				}
			}
			return monitoring.RunbookQueueDown, fix
		},
	},
	{
		kind: NotReplicated, isWarning: true,
		check: func(s *Status, q *plan.Queue) string {
			// Applications redeclare transient queues, such as reply queues, so those need no replicas.
			longLived := q.Durable && !q.AutoDelete && !q.Expires
			return reportIf(q.Type == plan.Classic && longLived && len(s.Nodes) > 1,
				"is a classic queue, so it exists only on %s", joinNodeNames(hostingNodes(q)))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			explanation := "A classic queue is stored on a single node. It is unavailable while that node is down, " +
				"and " +
				"is lost if the node's disk fails. A quorum queue (x-queue-type=quorum) is replicated. The type of an " +
				"existing queue cannot be changed."
			return explanation, []string{
				"# To keep the messages, move them to a new quorum queue: see `warren move-queue --help`.",
				"# Otherwise, stop the queue's clients, then delete it with its bindings. This fails if it has " +
					"messages or " +
					"consumers:",
				queueCommand(e.anyNode(), q.QueueID, "rabbitmqctl", "delete_queue",
					[]string{"--if-empty", "--if-unused"}),
				"# Then have the application declare it as a quorum queue. If it is in the stack's definitions " +
					"files, run:",
				shellCommand("warren", "declare", "--stack", e.Stack),
			}
		},
	},
}

// replicaRules apply to quorum queues and streams.
var replicaRules = []rule[*plan.Queue]{
	{
		// A queue is half deleted if none of its replicas is running although their nodes are. Deleting it
		// discards any data that the replicas still have on disk. The fix warns about this, because the replicas
		// may have stopped for a reason other than a deletion.
		kind: "queue-half-deleted", skipsRemainingRules: true,
		check: func(s *Status, q *plan.Queue) string {
			return reportIf(len(q.Replicas) > 0 && s.state.HalfDeleted(q),
				"is half deleted: its nodes (%s) are running, but none of its replicas is", joinNodeNames(q.Members()))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			explanation := "The queue exists, but none of its replicas is running even though their nodes are. Most " +
				"likely a deletion of the queue was interrupted, and its messages are gone. The queue accepts no " +
				"messages, but it does not block anything else."
			return explanation, []string{
				"# If nobody deleted the queue, do not delete it now, because its messages may still be on disk.",
				"# The log may show why its replicas are not running:",
				dockerLogs(e.anyNode().Container),
				"# If the queue was meant to be deleted, this completes the deletion and discards any remaining " +
					"messages:",
				queueCommand(e.anyNode(), q.QueueID, "rabbitmqctl", "delete_queue", nil),
			}
		},
	},
	{
		kind:   "queue-without-leader",
		causes: nodeUnavailableKinds,
		check: func(_ *Status, q *plan.Queue) string {
			return reportIf(!q.HasLeader(),
				"has no leader with a majority (replicas on %s; online: %s)", joinNodeNames(q.Members()),
				joinNodeNames(q.Online()))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			return monitoring.RunbookQueueNoLeader,
				[]string{"# Start the nodes that host its replicas. If they are already running, inspect the replicas:",
					e.replicaStatusCommand(q)}
		},
	},
	{
		kind:   "replica-offline",
		causes: nodeUnavailableKinds,
		check: func(_ *Status, q *plan.Queue) string {
			offline := q.Offline()
			return reportIf(len(offline) > 0, "its replicas on %s are offline", joinNodeNames(offline))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			fix := []string{"# Start the nodes that host its replicas. If they are already running, inspect the " +
				"replicas:", e.replicaStatusCommand(q)}
			for _, node := range e.Status.Nodes {
				if slices.Contains(q.Offline(), plan.NodeName(node.NodeName)) && node.Responds() {
					fix = append(fix,
						"# If "+node.Name+" has been running for minutes without its replica, restart it and deploy:",
						shellCommand("docker", "restart", node.Container), e.upCommand())
				}
			}
			return monitoring.RunbookReplicaOffline, fix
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
				"not " +
				"stop or remove the nodes that host the queue's other replicas."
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
				"network " +
				"is slow. Until it has caught up, do not stop the nodes that host the queue's other replicas."
			return explanation, []string{
				"# Check again in a minute. If the lag is not shrinking, the node is overloaded or its disk is slow:",
				e.replicaStatusCommand(q),
			}
		},
	},
	{
		kind: "too-few-replicas",
		check: func(s *Status, q *plan.Queue) string {
			actual := len(q.Replicas)
			missing := q.MissingReplicas(len(s.Nodes))
			return reportIf(missing > 0, "has %d of %d replicas, on %s", actual, actual+missing,
				joinNodeNames(q.Members()))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			fix := []string{e.replicaStatusCommand(q)}
			missing := q.MissingReplicas(len(e.Status.Nodes))
			for _, node := range e.Status.Nodes {
				if missing > 0 && !q.HasReplicaOn(plan.NodeName(node.NodeName)) {
					fix = append(fix, e.addReplicaCommand(q.QueueID, q.Type, node.NodeName))
					missing--
				}
			}
			return monitoring.RunbookTooFewReplicas +
					" The commands below add the missing replicas. Each replica takes effect once it has caught up.",
				fix
		},
	},
	{
		kind: "delay-queue-expires", isWarning: true,
		check: func(_ *Status, q *plan.Queue) string {
			return reportIf(q.Type == plan.Quorum && q.Expires && q.HasTTLOrDeadLetter,
				"is a quorum queue that can expire while it contains delayed messages")
		},
		explain: func(e *Examination, _ *plan.Queue) (string, []string) {
			explanation := "Frameworks such as Symfony Messenger and Laravel declare a delay queue with x-expires " +
				"before " +
				"each publish. That renews the expiry of a classic queue, but a quorum queue still expires. RabbitMQ " +
				"then deletes the queue with the messages that are waiting in it, and does not dead-letter them."
			return explanation, []string{
				"# Have the application declare the queue as a classic queue, or without an expiry. If the virtual host",
				"# has default_queue_type: quorum, change that to classic in the definitions file and deploy:",
				e.upCommand(),
			}
		},
	},
}
