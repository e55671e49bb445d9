package doctor

import (
	"fmt"
	"slices"
	"strings"

	"warren/internal/plan"
	"warren/topology/monitoring"
)

// classicRules are for queues that live on one node.
var classicRules = []rule[*plan.Queue]{
	{
		kind: "queue-down", final: true,
		causes: nodeGone,
		check: func(_ *Status, q *plan.Queue) string {
			return when(q.Down(), "is %s; it lives on %s alone", q.Status, join(homes(q)))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			fix := []string{"# start its node; if it runs, its log says why the queue does not:"}
			for _, node := range e.Status.Nodes {
				if slices.Contains(homes(q), plan.NodeName(node.NodeName)) {
					fix = append(fix, dockerLogs(node.Container))
				}
			}
			return monitoring.RunbookQueueDown, fix
		},
	},
	{
		kind: NotReplicated, warning: true,
		check: func(s *Status, q *plan.Queue) string {
			lasts := q.Durable && !q.AutoDelete && !q.Expires // programs declare the others again, as reply queues
			return when(q.Type == plan.Classic && lasts && len(s.Nodes) > 1,
				"a classic queue, which lives on %s alone", join(homes(q)))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			return "A classic queue lives on one node. It is unavailable while that node is down, and lost with its " +
					"disk. A quorum queue (x-queue-type=quorum) has replicas. The type of an " +
					"existing queue can't be changed.",
				[]string{
					"# stop its clients, then delete the queue and its bindings. This refuses if there are messages or " +
						"consumers:",
					queueCommand(e.anyNode(), q.QueueID, "rabbitmqctl", "delete_queue",
						[]string{"--if-empty", "--if-unused"}),
					"# then let the application declare it as a quorum queue; for the queues of the " +
						"stack's own application:",
					shell("warren", "declare", "--stack", e.Stack),
				}
		},
	},
}

// replicaRules are for quorum queues and streams.
var replicaRules = []rule[*plan.Queue]{
	{
		// Deleting such a queue loses what its replicas have on disk, if they have anything: that they do not run
		// may have another cause.
		kind: "queue-half-deleted", final: true,
		check: func(s *Status, q *plan.Queue) string {
			return when(len(q.Replicas) > 0 && s.state.HalfDeleted(q),
				"is half deleted: its nodes run (%s), but none of its replicas does", join(q.Members()))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			return "The queue exists, but none of its replicas runs, although their nodes do. Most likely somebody " +
					"deleted it, the deletion was interrupted, and its messages are gone. The queue takes no messages. It " +
					"does not hold up anything else.",
				[]string{
					"# if nobody deleted it, do not delete it now: its messages may still be on disk. This log may say",
					"# why its replicas do not run:",
					dockerLogs(e.anyNode().Container),
					"# if somebody meant to delete it, this finishes the deletion, with all that is left of its messages:",
					queueCommand(e.anyNode(), q.QueueID, "rabbitmqctl", "delete_queue", nil),
				}
		},
	},
	{
		kind:   "queue-without-leader",
		causes: nodeGone,
		check: func(_ *Status, q *plan.Queue) string {
			return when(!q.HasLeader(),
				"has no leader with a majority (replicas on %s; online: %s)", join(q.Members()), join(q.Online()))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			return monitoring.RunbookQueueNoLeader,
				[]string{"# start the nodes of its replicas; if they run:", e.replicaStatus(q)}
		},
	},
	{
		kind:   "replica-offline",
		causes: nodeGone,
		check: func(_ *Status, q *plan.Queue) string {
			offline := q.Offline()
			return when(len(offline) > 0, "its replicas on %s are offline", join(offline))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			fix := []string{"# start the nodes of its replicas; if they run:", e.replicaStatus(q)}
			for _, node := range e.Status.Nodes {
				if slices.Contains(q.Offline(), plan.NodeName(node.NodeName)) && node.Answers() {
					fix = append(fix, "# if "+node.Name+" has run for minutes without its replica, restart it, "+
						"and deploy:",
						shell("docker", "restart", node.Container), e.upCommand())
				}
			}
			return monitoring.RunbookReplicaOffline, fix
		},
	},
	{
		kind: "replica-not-voting", warning: true,
		check: func(_ *Status, q *plan.Queue) string {
			nonVoters := q.NonVoters()
			return when(len(nonVoters) > 0, "its replicas on %s do not vote yet", join(nonVoters))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			return "A new replica counts for the majority only when it has caught up. Until then, do not stop or " +
					"remove nodes with the queue's other replicas.",
				[]string{"# look again in a minute; if it lasts:", e.replicaStatus(q)}
		},
	},
	{
		kind: "replica-behind", warning: true,
		check: func(_ *Status, q *plan.Queue) string {
			var lags []string
			for _, r := range q.Replicas {
				if r.Lag > 0 {
					lags = append(lags, fmt.Sprintf("%s lacks %d", r.Node.Host(), r.Lag))
				}
			}
			return when(len(lags) > 0,
				"its replicas have not caught up: %s of the log's entries", strings.Join(lags, ", "))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			return "A replica lacks messages that the others have: it was offline, or its node or network is slow. " +
					"Until it has caught up, do not stop nodes with the queue's other replicas.",
				[]string{
					"# look again in a minute; if the number does not fall, its node is overloaded or its disk is slow:",
					e.replicaStatus(q),
				}
		},
	},
	{
		kind: "too-few-replicas",
		check: func(s *Status, q *plan.Queue) string {
			has, missing := len(q.Replicas), q.MissingReplicas(len(s.Nodes))
			return when(missing > 0, "has %d of %d replicas, on %s", has, has+missing, join(q.Members()))
		},
		explain: func(e *Examination, q *plan.Queue) (string, []string) {
			fix := []string{e.replicaStatus(q)}
			lacks := q.MissingReplicas(len(e.Status.Nodes))
			for _, node := range e.Status.Nodes {
				if lacks > 0 && !q.Has(plan.NodeName(node.NodeName)) {
					fix = append(fix, e.addReplica(q.QueueID, q.Type, node.NodeName))
					lacks--
				}
			}
			return monitoring.RunbookTooFewReplicas + " The commands add what is missing, and each takes effect " +
					"once the new replica has caught up.",
				fix
		},
	},
	{
		kind: "delay-queue-expires", warning: true,
		check: func(_ *Status, q *plan.Queue) string {
			return when(q.Type == plan.Quorum && q.Expires && q.Delays,
				"is a quorum queue that can expire with delayed messages in it")
		},
		explain: func(e *Examination, _ *plan.Queue) (string, []string) {
			return "Frameworks such as Symfony Messenger and Laravel declare a delay queue with x-expires before " +
					"each publish. That renews the expiry of a classic queue, but a quorum queue still expires. RabbitMQ " +
					"then deletes the queue with the messages that are waiting in it, and does not dead-letter them.",
				[]string{
					"# let the application declare the queue as classic, or without an expiry. If the virtual host has",
					"# default_queue_type: quorum, set that to classic in the application's file, and then:", e.upCommand(),
				}
		},
	},
}
