package doctor

import (
	"fmt"
	"slices"
	"strings"

	"warren/internal/plan"
	"warren/operate/cluster"
	"warren/topology"
	"warren/topology/monitoring"
)

// nodeGone are the kinds of problem by which a node is of no use to the others.
var nodeGone = []Kind{
	"node-missing", "disk-missing", "node-down", "node-paused", "node-not-up", "app-stopped", NodeWithoutQueues,
	"node-drained", "cookie-mismatch", "partition", membershipDiffers,
}

// majorityRules come before all others, because nothing else can be repaired without a majority.
var majorityRules = []rule[struct{}]{
	{
		kind: "majority-lost",
		check: func(s *Status, _ struct{}) string {
			lost := s.nodeNames(func(n NodeStatus) bool { return n.VolumeMissing })
			// If no node is left, the stack most likely runs on another machine.
			return when(2*len(lost) >= len(s.Nodes) && len(lost) < len(s.Nodes),
				"the cluster has lost its majority: the containers and volumes of %s are gone", join(lost))
		},
		explain: func(e *Examination, _ struct{}) (string, []string) {
			var fix []string
			if e.Status.Nodes[0].DataDirectory != "" {
				fix = []string{
					"# if the nodes' data directories are intact, this is enough:", e.upCommand(), "# otherwise:",
				}
			}
			return "The remaining nodes cannot elect leaders, so quorum queues confirm and deliver nothing. `warren " +
					"up` cannot repair that. `warren recover` rebuilds the cluster from the data of the remaining " +
					"nodes. It first reports which messages may be lost, and asks for confirmation.",
				append(fix,
					"# do not delete the remaining nodes: they have the only copy of the messages",
					shell("warren", "recover", "--stack", e.Stack))
		},
	},
}

// featureRules report the features that the self-test has turned off.
var featureRules = []rule[topology.FeatureFailure]{
	{
		kind: "feature-disabled", warning: true,
		check: func(_ *Status, f topology.FeatureFailure) string {
			return "is turned off for this RabbitMQ image, so " + f.Feature.Consequence()
		},
		explain: func(e *Examination, f topology.FeatureFailure) (string, []string) {
			return "The feature needs an internal function of RabbitMQ that is missing from the nodes' image, or " +
					"behaves differently there. Warren's self-test has found: " + f.Reason,
				[]string{"# update Warren, or set warren:image to another release of RabbitMQ; then:", e.upCommand()}
		},
	},
}

// nodeRules say whether a node serves, from its container inwards.
var nodeRules = []rule[NodeStatus]{
	{
		kind: "node-missing", final: true,
		causes: []Kind{"majority-lost"},
		check: func(_ *Status, n NodeStatus) string {
			return when(n.State == cluster.StateMissing, "container %s does not exist", n.Container)
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			there := func(n NodeStatus) bool { return n.State != cluster.StateMissing }
			if !slices.ContainsFunc(e.Status.Nodes, there) {
				return "This machine has no container of any node. Most likely the stack runs on another machine.",
					[]string{"# run this on the machine of the stack. Only if this is the one:",
						shell("make", "up", "STACK="+e.Stack)}
			}
			return "The node's container is missing: somebody removed it, or a deployment did not finish. `warren " +
					"up` makes a new one. If the volume is still there, the node keeps its data.",
				[]string{e.upCommand()}
		},
	},
	{
		kind: "node-paused", final: true,
		causes: []Kind{LeftByFault},
		check: func(_ *Status, n NodeStatus) string {
			return when(n.State == "paused", "container %s is paused", n.Container)
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			return "The node's container is paused. Its connections stay open without an answer, so that clients " +
					"hang until they give up.",
				[]string{shell("docker", "unpause", n.Container)}
		},
	},
	{
		kind: "disk-missing", final: true,
		check: func(_ *Status, n NodeStatus) string {
			return when(n.DataMissing, "does not start, because the directory %s does not contain its data",
				n.DataDirectory)
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			return "The node's disk is probably not mounted. The node does not start with an empty directory, so it " +
					"remains a member and nothing is lost. Docker tries to start it again at least once a minute.",
				[]string{
					"# on the node's host, see which file system has the directory, and mount the right one:",
					shell("findmnt", "--target", n.DataDirectory),
					`# if the disk is lost for good: docs/day-two.md, "The data are lost or damaged"`,
				}
		},
	},
	{
		kind: "node-down", final: true,
		check: func(_ *Status, n NodeStatus) string {
			return when(n.State != stateRunning, "container %s is %s", n.Container, n.State)
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			means := monitoring.RunbookNodeDown
			if 2*len(e.Status.answering()) <= len(e.Status.Nodes) {
				means = "The node does not run, and no majority of the nodes answers. Without one, quorum queues " +
					"confirm and deliver nothing. Their messages stay on the volumes."
			}
			if n.State == "exited" {
				return means, []string{dockerLogs(n.Container), shell("warren", "start", n.Name, "--stack", e.Stack)}
			}
			return means, start(n.Container, n.State, n.Host)
		},
	},
	{
		// Such a node refuses every user, too.
		kind: NodeWithoutQueues, final: true,
		check: func(_ *Status, n NodeStatus) string {
			return when(n.WithoutQueues, "runs without its queues")
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			return "The node's replicas have stopped, usually because its disk was full or had errors. Their data " +
					"are still on the disk. The node confirms nothing, and may refuse every user, until it is restarted.",
				[]string{dockerLogs(n.Container), "# when the disk works and has space:",
					shell("docker", "restart", n.Container)}
		},
	},
	{
		kind: "management-refuses",
		check: func(s *Status, n NodeStatus) string {
			return when(n.Refuses,
				"the management API refuses user %q with the password of the stack's outputs", s.Username)
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			// Users are the cluster's, so that the same commands serve for all nodes that refuse.
			for _, node := range e.Status.Nodes {
				if node.Refuses {
					n = node
					break
				}
			}
			admin := e.Status.Username
			password := shell("pulumi", "stack", "output", "password", "--show-secrets", "--stack", e.Stack) + " | "
			return "The node refuses the administrator's name or password. Clients that use the stack's AMQP URLs " +
					"are refused too. Either somebody changed the user with rabbitmqctl, or a deployment with a new " +
					"password was refused or interrupted before it reached the node.",
				[]string{
					"# is the user there?",
					dockerExec(n, "rabbitmqctl", "list_users"),
					"# if its password was changed by mistake, give it the stack's again:",
					password + shell("docker", "exec", "-i", n.Container, "rabbitmqctl", "change_password", admin),
					"# if its password was changed on purpose, tell the stack (it asks for the password):",
					shell("pulumi", "config", "set", "--secret", "warren:adminPassword", "--stack", e.Stack),
					e.upCommand(),
					"# if the user is gone, make it again:",
					password + shell("docker", "exec", "-i", n.Container, "rabbitmqctl", "add_user", admin),
					dockerExec(n, "rabbitmqctl", "set_user_tags", admin, "administrator", topology.ManagedTag),
					dockerExec(n, "rabbitmqctl", "set_permissions", admin, ".*", ".*", ".*"),
				}
		},
	},
	{
		kind: "node-not-up", final: true,
		check: func(_ *Status, n NodeStatus) string {
			return when(n.silent() && !n.Runtime,
				"the container runs, but no Erlang node in it accepts connections: it is starting, or cannot start")
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			return "RabbitMQ has not started in this container yet. If it takes longer than two minutes, the log " +
					"says why.",
				[]string{dockerLogs(n.Container)}
		},
	},
	{
		kind: "app-stopped", final: true,
		check: func(_ *Status, n NodeStatus) string {
			return when(n.silent() && !n.AMQP && !n.Drained,
				"the Erlang node runs, but RabbitMQ on it does not: it is starting, stopped or waiting for its peers")
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			return "The Erlang VM runs, but RabbitMQ does not. It is still starting, it waits for other nodes, or " +
					"somebody stopped it with `rabbitmqctl stop_app`.",
				[]string{dockerLogs(n.Container), "# if it does not start by itself:",
					shell("docker", "restart", n.Container)}
		},
	},
	{
		kind: "management-silent", final: true,
		causes: append([]Kind{"certificate-refused"}, nodeGone...),
		check: func(_ *Status, n NodeStatus) string {
			return when(n.silent() && n.AMQP, "the management API gives no answer: %s", n.Error)
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			return "The node serves AMQP clients, but its management API does not answer in time. Either it still " +
					"waits for another node that is gone, or it is overloaded.",
				[]string{"# look again in a minute; if it lasts:", dockerExec(n, "rabbitmq-diagnostics", "check_running")}
		},
	},
	{
		kind: "amqp-silent",
		check: func(_ *Status, n NodeStatus) string {
			return when(!n.silent() && !n.AMQP, "RabbitMQ runs, but does not listen for AMQP clients")
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			return "RabbitMQ runs, but clients can't connect: its listeners are closed, or the port is not published.",
				[]string{dockerExec(n, "rabbitmq-diagnostics", "listeners"), shell("docker", "port", n.Container)}
		},
	},
	{
		kind: "node-drained",
		check: func(_ *Status, n NodeStatus) string {
			return when(n.Drained, "is drained for maintenance")
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			return "The node is in maintenance mode: it takes no clients and leads no queues. Somebody drained it, " +
					"or its restart was interrupted.",
				[]string{dockerExec(n, "rabbitmq-upgrade", "revive")}
		},
	},
	{
		kind: "wrong-type",
		check: func(_ *Status, n NodeStatus) string {
			return when(n.Answers() && n.ActualType != n.Type,
				"is a %s node and should be a %s node", n.ActualType, n.Type)
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			return "A disc node keeps the cluster's metadata on disk, a RAM node takes it from the disc nodes when " +
					"it starts. To change the type of a node, RabbitMQ deletes all that it has.",
				[]string{
					"# set nodeTypes to what the node is. Or list the nodes by name in warren:nodes, with a new one " +
						"instead of " + n.Name,
					e.upCommand(),
				}
		},
	},
	{
		kind: "memory-alarm",
		check: func(_ *Status, n NodeStatus) string {
			return when(n.MemoryAlarm,
				"uses %s of memory, the limit is %s: publishers are blocked in the whole cluster",
				Bytes(n.MemoryUsed), Bytes(n.MemoryLimit))
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			return monitoring.RunbookMemoryAlarm,
				[]string{
					dockerExec(n, "rabbitmq-diagnostics", "memory_breakdown", "--unit", "mb"),
					"# consume the queued messages; or raise the limit:",
					shell("pulumi", "config", "set", "warren:memoryHighWatermark", "0.7", "--stack", e.Stack), e.upCommand(),
				}
		},
	},
	{
		kind: "disk-alarm",
		check: func(_ *Status, n NodeStatus) string {
			return when(n.DiskAlarm,
				"has %s of free disk space, the minimum is %s: publishers are blocked in the whole cluster",
				Bytes(n.DiskFree), Bytes(n.DiskFreeLimit))
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			return monitoring.RunbookDiskAlarm,
				[]string{
					dockerExec(n, "df", "-h", topology.DataPath),
					"# free space on that host, but never by `docker system prune` or `docker volume prune`: they can",
					"# delete a node that is down, with its messages. If publishers can't wait, lower the limit until the",
					"# node restarts:",
					dockerExec(n, "rabbitmqctl", "set_disk_free_limit", "1GB"),
				}
		},
	},
	{
		// The problems of all nodes are explained in one piece, as the diagnosis Inconsistent.
		kind: membershipDiffers,
		check: func(s *Status, n NodeStatus) string {
			unknown := s.nodeNames(func(peer NodeStatus) bool { return !slices.Contains(n.Members, peer.NodeName) })
			return when(n.Answers() && len(unknown) > 0,
				"does not count %s as a member of its cluster", join(unknown))
		},
	},
	{
		kind:   "partition",
		causes: []Kind{"cookie-mismatch", membershipDiffers, LeftByFault},
		check: func(s *Status, n NodeStatus) string {
			unseen := s.nodeNames(func(peer NodeStatus) bool {
				return slices.Contains(n.Members, peer.NodeName) && !n.Sees(peer) && peer.Answers()
			})
			return when(len(unseen) > 0, "has no connection to %s", join(unseen))
		},
		explain: explainPartition,
	},
	{
		kind:   "partition",
		causes: []Kind{"cookie-mismatch", membershipDiffers, LeftByFault},
		check: func(_ *Status, n NodeStatus) string {
			return when(len(n.Partitions) > 0, "has recorded a partition from %s", join(n.Partitions))
		},
		explain: explainPartition,
	},
}

// explainPartition explains nodes that run and do not see each other.
func explainPartition(e *Examination, n NodeStatus) (string, []string) {
	if len(n.Partitions) > 0 {
		return "The network between nodes was cut, and both sides kept working (split brain). Now they differ, " +
				"and one side must give up its changes. With cluster_partition_handling = autoheal or pause_minority, " +
				"RabbitMQ does that by itself within a minute.",
			[]string{
				fmt.Sprintf("# if it lasts, choose the side to give up. A node that restarts takes over what the other "+
					"side has: %s loses the", n.Name),
				"# declarations that were made, and the messages that were published to classic queues, on its side " +
					"during the partition",
				shell("docker", "restart", n.Container),
			}
	}
	return monitoring.RunbookNodesSeparated,
		[]string{shell("docker", "network", "inspect", e.Network), dockerExec(n, "rabbitmqctl", "cluster_status")}
}

// uniformityRules compare what must be the same on all nodes.
var uniformityRules = []rule[NodeStatus]{
	{
		kind: "cookie-mismatch",
		check: func(s *Status, n NodeStatus) string {
			_, odd := s.oddOut(n, func(n NodeStatus) string { return n.CookieDigest })
			return when(odd, "its Erlang cookie is not that of the other nodes")
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			return "The node has another Erlang cookie than the stack. The other nodes refuse it now or after its " +
					"next restart, and log 'Invalid challenge reply'. A restart of the container gives it the stack's " +
					"cookie again.",
				restartOne(n)
		},
	},
	{
		kind: "version-mismatch",
		check: func(s *Status, n NodeStatus) string {
			common, odd := s.oddOut(n, func(n NodeStatus) string { return n.Version })
			return when(odd, "its RabbitMQ version is %s, but other nodes have %s", n.Version, common)
		},
		explain: explainVersionMismatch,
	},
	{
		kind: "version-mismatch",
		check: func(s *Status, n NodeStatus) string {
			common, odd := s.oddOut(n, func(n NodeStatus) string { return n.ErlangVersion })
			return when(odd, "its Erlang version is %s, but other nodes have %s", n.ErlangVersion, common)
		},
		explain: explainVersionMismatch,
	},
	{
		kind: "cookie-unreadable",
		check: func(_ *Status, n NodeStatus) string {
			return when(n.State == stateRunning && n.CookieDigest == "" && !n.unprobed,
				"its Erlang cookie cannot be read")
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			return "Without its Erlang cookie the node can't join the others, and rabbitmqctl can't talk to it. A " +
					"restart of the container writes the cookie again.",
				restartOne(n)
		},
	},
	{
		kind: "series-differs", warning: true,
		causes: []Kind{"version-mismatch"},
		check: func(s *Status, n NodeStatus) string {
			series, known := plan.SeriesOf(n.Version)
			return when(known && s.Series != "" && series.String() != s.Series,
				"runs RabbitMQ %s, but the stack's outputs say %s", n.Version, s.Series)
		},
		explain: func(e *Examination, _ NodeStatus) (string, []string) {
			return "The node runs another RabbitMQ series than the stack's outputs say. An upgrade was refused or " +
					"interrupted, or an image's tag now names another version. `warren up` completes the upgrade, or says " +
					"why it can't.",
				[]string{e.upCommand()}
		},
	},
	{
		kind: "feature-flag-mismatch",
		check: func(s *Status, n NodeStatus) string {
			lacks := without(s.commonFlags(), n.FeatureFlags)
			return when(len(n.FeatureFlags) > 0 && len(lacks) > 0,
				"lacks the feature flags %s, which others have enabled", join(lacks))
		},
		explain: explainFeatureFlags,
	},
	{
		kind: "feature-flag-mismatch",
		check: func(s *Status, n NodeStatus) string {
			adds := without(n.FeatureFlags, s.commonFlags())
			return when(len(adds) > 0, "has the feature flags %s enabled, which others lack", join(adds))
		},
		explain: explainFeatureFlags,
	},
}

func explainVersionMismatch(e *Examination, _ NodeStatus) (string, []string) {
	return "Nodes run different versions of RabbitMQ, which is meant for the time of an upgrade only. An " +
			"upgrade was interrupted, or an image's tag now names another version. `warren up` completes the upgrade.",
		[]string{e.upCommand()}
}

func explainFeatureFlags(_ *Examination, n NodeStatus) (string, []string) {
	return "A node without a feature flag that others have enabled can't stay in the cluster.",
		[]string{dockerExec(n, "rabbitmqctl", "enable_feature_flag", "all")}
}

// oddOut returns the value that most nodes have, and reports whether a node is known to have another. Nodes
// of which it is not known are left out; of several values, that of the node that comes first counts.
func (s *Status) oddOut(node NodeStatus, value func(NodeStatus) string) (common string, odd bool) {
	count := map[string]int{}
	for _, n := range s.Nodes {
		count[value(n)]++
	}
	for _, n := range s.Nodes {
		if v := value(n); v != "" && (common == "" || count[v] > count[common]) {
			common = v
		}
	}
	return common, value(node) != "" && value(node) != common
}

// commonFlags returns the feature flags that most nodes have enabled.
func (s *Status) commonFlags() []string {
	common, _ := s.oddOut(NodeStatus{}, func(n NodeStatus) string { return strings.Join(n.FeatureFlags, " ") })
	return strings.Fields(common)
}

// nodeNames returns the names of some nodes.
func (s *Status) nodeNames(keep func(NodeStatus) bool) []string {
	var names []string
	for _, n := range s.Nodes {
		if keep(n) {
			names = append(names, n.Name)
		}
	}
	return names
}

// restartOne restarts a node.
func restartOne(n NodeStatus) []string {
	return []string{
		"# one node at a time: `warren status` shows when it is back",
		shell("docker", "restart", n.Container),
	}
}
