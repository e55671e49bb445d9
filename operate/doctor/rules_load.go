package doctor

import (
	"warren/internal/english"
	"warren/internal/plan"
	"warren/topology"
	"warren/topology/monitoring"
)

// nodeWarnings detect nodes that are overloaded or about to run out of a resource.
var nodeWarnings = []rule[NodeStatus]{
	{
		kind: "node-crashed", isWarning: true,
		check: func(s *Status, n NodeStatus) string {
			return reportIf(n.crashes() && n.AMQP, "%s%s", n.describeCrash(),
				reportIf(n.Crash.OutOfMemory, "%s", s.topMemory(n)))
		},
		explain: explainCrash,
	},
	{
		// A node may lead 20% more queues than its even share, plus one queue. The share is computed from the
		// nodes that are in service, so it is larger while other nodes are down or drained.
		kind: "leaders-unbalanced", isWarning: true,
		check: func(s *Status, n NodeStatus) string {
			queues, led := 0, 0
			for _, q := range s.Queues {
				if q.Type == plan.Quorum {
					queues++
					if string(q.Leader) == n.NodeName {
						led++
					}
				}
			}
			serving := max(1, len(s.nodeNames(func(n NodeStatus) bool { return !n.unresponsive() && !n.Drained })))
			share := (queues + serving - 1) / serving
			return reportIf(led > share+share/5+1,
				"leads %d of %d quorum queues; an even share is %d", led, queues, share)
		},
		explain: func(e *Examination, _ NodeStatus) (string, []string) {
			return monitoring.RunbookLeadersUnbalanced,
				[]string{"# This rebalances the leaders, and also starts any stopped nodes:",
					shellCommand("warren", "start", "--all", "--stack", e.Stack)}
		},
	},
	{
		// The watermark is a fraction of the container's memory limit, so the node reaches it first.
		kind: "memory-near-limit", isWarning: true,
		check: func(s *Status, n NodeStatus) string {
			return reportIf(!n.MemoryAlarm && Usage{n.MemoryUsed, n.MemoryWatermark}.nearLimit(),
				"uses %s of memory, and will block publishers at %s%s", english.Bytes(n.MemoryUsed),
				english.Bytes(n.MemoryWatermark), s.topMemory(n))
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			explanation := "When a node reaches its memory high watermark, it blocks publishers in the whole " +
				"cluster. When it reaches its container's memory limit, it is killed. If another node fails, this node " +
				"needs more memory to take over that node's clients and queues."
			return explanation, []string{
				dockerExec(n, "rabbitmq-diagnostics", "memory_breakdown", "--unit", "mb"),
				"# Consume the queued messages, or raise warren:memoryLimit and deploy:", e.upCommand(),
			}
		},
	},
	{
		kind: "disk-space-low", isWarning: true,
		check: func(s *Status, n NodeStatus) string {
			return reportIf(!n.DiskAlarm && n.shortOfDisk(),
				"has %s of free disk space, and will block publishers at %s%s",
				english.Bytes(n.DiskFree), english.Bytes(n.DiskFreeLimit), s.topDisk(n))
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			explanation := "When free disk space falls below the limit, the node blocks publishers in the whole " +
				"cluster."
			return explanation, []string{
				dockerExec(n, "df", "-h", topology.DataPath),
				"# Free up space on the node's host. Do not use `docker system prune` or `docker volume prune`:",
				"# they can delete a stopped node together with its messages.",
			}
		},
	},
	{
		kind: "file-descriptors-near-limit", isWarning: true,
		check: func(s *Status, n NodeStatus) string {
			return n.Descriptors.warnIfNearLimit("open files", s.topUsersOn(n))
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			explanation := "A node that runs out of file descriptors stops accepting connections, and its queues fail."
			return explanation, []string{
				dockerExec(n, "rabbitmq-diagnostics", "status"),
				"# Close unused connections. Or raise warren:connectionMax, which raises this limit, and " +
					"deploy:",
				e.upCommand(),
			}
		},
	},
	{
		kind: "erlang-processes-near-limit", isWarning: true,
		check: func(s *Status, n NodeStatus) string {
			return n.Processes.warnIfNearLimit("Erlang processes", s.topUsersOn(n))
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			explanation := "A node that runs out of Erlang processes crashes. Every connection, channel and queue " +
				"uses several. The most likely cause is a client that opens channels and never closes them."
			return explanation,
				[]string{dockerExec(n, "rabbitmqctl", "list_connections", "user", "peer_host", "channels")}
		},
	},
	{
		kind: "connections-near-limit", isWarning: true,
		check: func(s *Status, n NodeStatus) string {
			usage := Usage{int64(n.Connections), int64(s.ConnectionMax)}
			return usage.warnIfNearLimit("connections", s.topUsersOn(n))
		},
		explain: explainConnectionLimit[NodeStatus],
	},
}

// clusterRules apply to the cluster as a whole.
var clusterRules = []rule[struct{}]{
	{
		kind: "queue-listing-failed",
		causes: append([]Kind{"management-login-failed", "certificate-invalid", "process-hung"},
			nodeUnavailableKinds...),
		check: func(s *Status, _ struct{}) string {
			return reportIf(s.QueuesError != "", "the queues cannot be listed: %s", s.QueuesError)
		},
		explain: func(e *Examination, _ struct{}) (string, []string) {
			explanation := "No node could list the queues."
			return explanation, []string{"# Fix the node problems first, and then check again:", e.doctorCommand()}
		},
	},
	{
		kind: "frequent-leader-elections",
		check: func(s *Status, _ struct{}) string {
			quorumQueues, electing := 0, 0
			for _, q := range s.Queues {
				if q.Type == plan.Quorum {
					quorumQueues++
				}
				if q.NewTerm {
					electing++
				}
			}
			// The replicas are queried twice, a moment apart, and NewTerm means that an election started in between.
			// If each queue holds only one election, few of the elections fall into that moment. A count of at least
			// ten queues and 5% of all quorum queues therefore means that elections are repeating.
			return reportIf(electing >= max(10, quorumQueues/20),
				"%d of %d quorum queues started an election during this check", electing, quorumQueues)
		},
		explain: func(e *Examination, _ struct{}) (string, []string) {
			return monitoring.RunbookFrequentLeaderElections, []string{
				"# If a node has just failed or stopped, check again in a minute:", e.doctorCommand(),
				"# If the problem persists, give the nodes more CPUs or faster disks, or pause publishers. To see the " +
					"load:",
				shellCommand("docker", "stats", "--no-stream", e.anyNode().Container),
			}
		},
	},
	{
		kind: "connections-near-limit", isWarning: true,
		check: func(s *Status, _ struct{}) string {
			u := Usage{Limit: int64((len(s.Nodes) - 1) * s.ConnectionMax)}
			for _, n := range s.Nodes {
				u.Used += int64(n.Connections)
			}
			return reportIf(u.nearLimit(),
				"the cluster has %d connections, but can accept only %d while one node is down%s", u.Used, u.Limit,
				s.topUsers())
		},
		explain: explainConnectionLimit[struct{}],
	},
}

func explainConnectionLimit[T any](e *Examination, _ T) (string, []string) {
	explanation := "At the connection limit, nodes refuse new clients and the load balancer makes them wait. " +
		"When a node fails or restarts, the other nodes need spare capacity for its clients."
	return explanation, []string{
		"# Look for a client that does not close its connections:",
		dockerExec(e.anyNode(), "rabbitmqctl", "list_connections", "user", "peer_host"),
		"# Or raise warren:connectionMax and deploy. The load balancer needs two file descriptors per connection,",
		"# so its Docker engine must allow that many.",
		e.upCommand(),
	}
}

// Usage is the amount of a resource that is in use, and its limit. A value is 0 if it is unknown.
type Usage struct {
	Used  int64 `json:"used"`
	Limit int64 `json:"limit"`
}

// nearLimit reports whether at least 80% of the resource is in use.
func (u Usage) nearLimit() bool { return u.Limit > 0 && 5*u.Used >= 4*u.Limit }

// warnIfNearLimit describes the usage of the named resource if it is near its limit, and returns ""
// otherwise. byWhom is appended to the description.
func (u Usage) warnIfNearLimit(resource, byWhom string) string {
	return reportIf(u.nearLimit(), "uses %d of at most %d %s%s", u.Used, u.Limit, resource, byWhom)
}
