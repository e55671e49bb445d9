package doctor

import (
	"warren/internal/plan"
	"warren/topology"
	"warren/topology/monitoring"
)

// nodeWarnings warn of what is about to run out on a node.
var nodeWarnings = []rule[NodeStatus]{
	{
		// A node may lead a fifth and one more than its even share, which is larger while others are down.
		kind: "leaders-not-spread", warning: true,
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
			serving := max(1, len(s.nodeNames(func(n NodeStatus) bool { return !n.silent() && !n.Drained })))
			share := (queues + serving - 1) / serving
			return when(led > share+share/5+1,
				"leads %d of %d quorum queues; an even share is %d", led, queues, share)
		},
		explain: func(e *Examination, _ NodeStatus) (string, []string) {
			return monitoring.RunbookLeadersNotSpread,
				[]string{"# this also starts the nodes that are stopped:",
					shell("warren", "start", "--all", "--stack", e.Stack)}
		},
	},
	{
		// The watermark is a share of the container's limit, so it comes first.
		kind: "memory-low", warning: true,
		check: func(_ *Status, n NodeStatus) string {
			return when(!n.MemoryAlarm && Usage{n.MemoryUsed, n.MemoryLimit}.near(),
				"uses %s of memory, and blocks publishers at %s", Bytes(n.MemoryUsed), Bytes(n.MemoryLimit))
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			return "At its high watermark, a node blocks publishers in the whole cluster. At its container's limit, " +
					"it is killed. When another node fails, it needs more memory for that one's clients and queues.",
				[]string{
					dockerExec(n, "rabbitmq-diagnostics", "memory_breakdown", "--unit", "mb"),
					"# consume the queued messages; or raise warren:memoryLimit, and then:", e.upCommand(),
				}
		},
	},
	{
		kind: "disk-low", warning: true,
		check: func(_ *Status, n NodeStatus) string {
			return when(!n.DiskAlarm && n.DiskFree > 0 && n.DiskFree < 2*n.DiskFreeLimit,
				"has %s of free disk space, and blocks publishers at %s",
				Bytes(n.DiskFree), Bytes(n.DiskFreeLimit))
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			return "At its limit of free disk space, a node blocks publishers in the whole cluster.",
				[]string{
					dockerExec(n, "df", "-h", topology.DataPath),
					"# free space on that host, but never by `docker system prune` or `docker volume prune`: they can",
					"# delete a node that is down, with its messages",
				}
		},
	},
	{
		kind: "descriptors-low", warning: true,
		check: func(_ *Status, n NodeStatus) string {
			return n.Descriptors.warn("open files")
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			return "A node that can open no more files accepts no connections, and its queues fail.",
				[]string{
					dockerExec(n, "rabbitmq-diagnostics", "status"),
					"# close connections or delete queues; or raise warren:connectionMax, which raises the limit, and then:",
					e.upCommand(),
				}
		},
	},
	{
		kind: "processes-low", warning: true,
		check: func(_ *Status, n NodeStatus) string {
			return n.Processes.warn("Erlang processes")
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			return "A node that can start no more Erlang processes crashes. Every connection, channel and queue " +
					"takes some. Most likely a client opens channels and does not close them.",
				[]string{dockerExec(n, "rabbitmqctl", "list_connections", "user", "peer_host", "channels")}
		},
	},
	{
		kind: "connections-low", warning: true,
		check: func(s *Status, n NodeStatus) string {
			return Usage{int64(n.Connections), int64(s.ConnectionMax)}.warn("connections")
		},
		explain: explainConnectionsLow[NodeStatus],
	},
}

// clusterRules are about the cluster as a whole.
var clusterRules = []rule[struct{}]{
	{
		kind:   "queues-unknown",
		causes: append([]Kind{"management-refuses", "certificate-refused"}, nodeGone...),
		check: func(s *Status, _ struct{}) string {
			return when(s.QueuesError != "", "the queues are not known: %s", s.QueuesError)
		},
		explain: func(e *Examination, _ struct{}) (string, []string) {
			return "No node could list the queues.",
				[]string{"# fix the problems of the nodes first; then:", e.doctorCommand()}
		},
	},
	{
		kind: "elections-repeat",
		check: func(s *Status, _ struct{}) string {
			quorum, electing := 0, 0
			for _, q := range s.Queues {
				if q.Type == plan.Quorum {
					quorum++
				}
				if q.NewTerm {
					electing++
				}
			}
			// Replicas are asked twice, a moment apart. An election that is held once falls between in few queues.
			return when(electing >= max(10, quorum/20),
				"%d of %d quorum queues began an election within a moment", electing, quorum)
		},
		explain: func(e *Examination, _ struct{}) (string, []string) {
			return monitoring.RunbookElectionsRepeat, []string{
				"# if a node has just failed or stopped, look again in a minute:", e.doctorCommand(),
				"# if it lasts, give the nodes more processors or faster disks, or pause " +
					"publishers. This shows the load:",
				shell("docker", "stats", "--no-stream", e.anyNode().Container),
			}
		},
	},
	{
		kind:   "nothing-confirmed",
		causes: []Kind{"queue-without-leader", "elections-repeat", "memory-alarm", "disk-alarm"},
		check: func(s *Status, _ struct{}) string {
			p := s.Publishers
			return when(p.Unconfirmed > 0 && 2*p.Unconfirmed >= p.Active,
				"%d of %d publishing channels get no confirms", p.Unconfirmed, p.Active)
		},
		explain: func(e *Examination, _ struct{}) (string, []string) {
			return monitoring.RunbookNothingConfirmed, []string{
				"# if a node has just failed or stopped, look again in a minute:", e.doctorCommand(),
				"# if it lasts, look for a queue that is full:",
				shell("warren", "status", "--queues", "--stack", e.Stack),
				"# or for nodes that are overloaded:", shell("docker", "stats", "--no-stream", e.anyNode().Container),
			}
		},
	},
	{
		kind: "connections-low", warning: true,
		check: func(s *Status, _ struct{}) string {
			u := Usage{Limit: int64((len(s.Nodes) - 1) * s.ConnectionMax)}
			for _, n := range s.Nodes {
				u.Used += int64(n.Connections)
			}
			return when(u.near(),
				"the cluster has %d connections, and accepts %d while one node is down", u.Used, u.Limit)
		},
		explain: explainConnectionsLow[struct{}],
	},
}

func explainConnectionsLow[T any](e *Examination, _ T) (string, []string) {
	return "At the limit, nodes refuse new clients, and the load balancer lets them wait. The clients of a " +
			"node that fails or restarts need room on the others.",
		[]string{
			"# look for a client that does not close its connections:",
			dockerExec(e.anyNode(), "rabbitmqctl", "list_connections", "user", "peer_host"),
			"# or raise warren:connectionMax. A load balancer also needs two open files for each connection, which",
			"# its Docker engine must grant. Then:", e.upCommand(),
		}
}

// Usage is how much of something is in use, and how much there is; 0 if that is not known.
type Usage struct {
	Used  int64 `json:"used"`
	Limit int64 `json:"limit"`
}

// near reports whether four fifths or more are in use.
func (u Usage) near() bool { return u.Limit > 0 && 5*u.Used >= 4*u.Limit }

// warn says how much of something is in use if that is near its limit.
func (u Usage) warn(what string) string {
	return when(u.near(), "has %d of at most %d %s", u.Used, u.Limit, what)
}
