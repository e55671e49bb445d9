package doctor

import (
	"fmt"
	"slices"
	"strings"

	"warren/internal/english"
	"warren/internal/peer"
	"warren/internal/plan"
	"warren/operate/cluster"
	"warren/topology"
	"warren/topology/monitoring"
)

// nodeUnavailableKinds are the kinds of problem that make a node unavailable to its peers.
var nodeUnavailableKinds = []Kind{
	"node-missing", "disk-missing", "node-down", "node-paused", "node-not-started", "app-stopped",
	RaftSystemStopped, "node-drained", "cookie-mismatch", "network-partition", MembershipMismatch,
	"crash-loop", "vm-frozen", "boot-stalled",
}

// majorityRules run before all other rules, because nothing else can be repaired without a majority.
var majorityRules = []rule[struct{}]{
	{
		kind: "majority-lost",
		check: func(s *Status, _ struct{}) string {
			lost := s.nodeNames(func(n NodeStatus) bool { return n.VolumeMissing })
			// Report the problem if at least half of the nodes have lost their volumes, but not if all have. In that
			// case, the stack most likely runs on another machine.
			return reportIf(2*len(lost) >= len(s.Nodes) && len(lost) < len(s.Nodes),
				"the cluster has lost its majority: the containers and volumes of %s are gone", joinNodeNames(lost))
		},
		explain: func(e *Examination, _ struct{}) (string, []string) {
			var fix []string
			if e.Status.Nodes[0].DataDirectory != "" {
				fix = []string{
					"# If the nodes' data directories are intact, a deployment is enough:", e.upCommand(), "# Otherwise:",
				}
			}
			explanation := "The remaining nodes cannot elect leaders, so quorum queues cannot confirm or deliver " +
				"messages. `warren up` cannot repair this. `warren recover` rebuilds the cluster from the data on the " +
				"remaining nodes. It first reports which messages may be lost, and asks for confirmation."
			return explanation, append(fix,
				"# Do not delete the remaining nodes. They have the only copy of the messages.",
				shellCommand("warren", "recover", "--stack", e.Stack))
		},
	},
}

// featureRules report the features of Warren that were disabled because they failed the self-test. The
// self-test checks whether the RabbitMQ internals that Warren uses work in the nodes' image.
var featureRules = []rule[topology.FeatureFailure]{
	{
		kind: "feature-disabled", isWarning: true,
		check: func(_ *Status, f topology.FeatureFailure) string {
			return "is disabled for this RabbitMQ image, so " + f.Feature.Consequence()
		},
		explain: func(e *Examination, f topology.FeatureFailure) (string, []string) {
			explanation := "The feature relies on an internal RabbitMQ function that is missing from the nodes' " +
				"image or " +
				"behaves differently there. Warren's self-test reported: " + f.Reason
			return explanation, []string{
				"# Update Warren, or set warren:image to a newer RabbitMQ release. Then deploy:",
				e.upCommand(),
			}
		},
	},
}

// nodeRules check each node layer by layer, from its container to its cluster membership.
var nodeRules = []rule[NodeStatus]{
	{
		kind: "node-missing", skipsRemainingRules: true,
		causes: []Kind{"majority-lost"},
		check: func(_ *Status, n NodeStatus) string {
			return reportIf(n.State == cluster.StateMissing, "container %s does not exist", n.Container)
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			hasContainer := func(n NodeStatus) bool { return n.State != cluster.StateMissing }
			if !slices.ContainsFunc(e.Status.Nodes, hasContainer) {
				explanation := "None of the nodes has a container on this machine. The stack most likely runs on " +
					"another machine."
				return explanation, []string{
					"# Run warren on the machine that hosts the stack. Deploy only if this is the right machine:",
					e.upCommand(),
				}
			}
			explanation := "The node's container was removed, or a deployment did not finish. `warren up` creates a " +
				"new container. If the node's volume still exists, the node keeps its data."
			return explanation, []string{e.upCommand()}
		},
	},
	{
		kind: "node-paused", skipsRemainingRules: true,
		causes: []Kind{LeftoverFault},
		check: func(_ *Status, n NodeStatus) string {
			return reportIf(n.State == "paused", "container %s is paused", n.Container)
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			explanation := "The node's container is paused. Its connections stay open but get no response, so " +
				"clients hang until they time out."
			return explanation, []string{shellCommand("docker", "unpause", n.Container)}
		},
	},
	{
		kind: "disk-missing", skipsRemainingRules: true,
		check: func(_ *Status, n NodeStatus) string {
			return reportIf(n.DataMissing, "does not start, because the directory %s does not contain its data",
				n.DataDirectory)
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			explanation := "The node's disk is probably not mounted. The node refuses to start with an empty " +
				"directory, so it remains a cluster member and nothing is lost. Docker retries the start at least once " +
				"a minute."
			return explanation, []string{
				"# On the node's host, check which file system contains the directory, and mount the correct one:",
				shellCommand("findmnt", "--target", n.DataDirectory),
				`# If the disk is permanently lost, see docs/day-two.md#replace-a-nodes-data`,
			}
		},
	},
	{
		kind: "crash-loop", skipsRemainingRules: true,
		check: func(_ *Status, n NodeStatus) string {
			return reportIf(n.crashes() && !n.AMQP && !n.Drained, "%s%s", n.describeCrash(),
				n.repairNote(peer.BootStalled, plan.QueueID{}))
		},
		explain: explainCrash,
	},
	{
		kind: "node-down", skipsRemainingRules: true,
		check: func(_ *Status, n NodeStatus) string {
			return reportIf(n.State != stateRunning, "container %s is %s", n.Container, n.State)
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			explanation := monitoring.RunbookNodeDown
			if 2*len(e.Status.respondingNodes()) <= len(e.Status.Nodes) {
				explanation = "The node is down, and too few nodes respond to form a majority. Without a majority, " +
					"quorum queues cannot confirm or deliver messages. The messages remain on the nodes' volumes."
			}
			if n.State != cluster.StateUnreachable {
				return explanation, []string{
					dockerLogs(n.Container),
					shellCommand("warren", "start", n.Name, "--stack", e.Stack),
				}
			}
			return explanation, startContainerCommands(n.Container, n.State, n.Host)
		},
	},
	{
		kind: "vm-frozen", skipsRemainingRules: true,
		check:   reportedByAgent(peer.VMFrozen, "its Erlang VM is frozen"),
		explain: explainStuckNode,
	},
	{
		kind: "boot-stalled", skipsRemainingRules: true,
		check:   reportedByAgent(peer.BootStalled, "its boot makes no progress"),
		explain: explainStuckNode,
	},
	{
		// This rule must precede management-login-failed, because a node in this state also rejects every login.
		kind: RaftSystemStopped, skipsRemainingRules: true,
		check: func(_ *Status, n NodeStatus) string {
			note := n.repairNote(peer.RaftSystemStopped, plan.QueueID{})
			return reportIf(n.RaftSystemStopped || note != "", "is running without its queues%s", note)
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			explanation := "The node's queue replicas have stopped, usually because its disk was full or had " +
				"errors. Their data is still on the disk. Until the node is restarted, it cannot confirm messages and " +
				"may reject every login."
			return explanation, e.restartWithoutQueuesCommands(n)
		},
	},
	{
		kind: "node-limit-reached",
		check: func(s *Status, n NodeStatus) string {
			return reportIf(s.lackedResource(n) != "", "has reached a limit (%s), and accepts no more clients%s",
				s.lackedResource(n), s.topUsersOn(n))
		},
		explain: explainFullNode,
	},
	{
		kind: "management-login-failed",
		check: func(s *Status, n NodeStatus) string {
			return reportIf(n.LoginRejected,
				"the management API rejects user %q with the password from the stack outputs", s.Username)
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			// Users are shared by the whole cluster, so the fix must run only once. Naming the first affected node
			// makes the commands identical in the diagnoses of all nodes.
			for _, node := range e.Status.Nodes {
				if node.LoginRejected {
					n = node
					break
				}
			}
			admin := e.Status.Username
			pipePassword := shellCommand("warren", "output", "password", "--stack", e.Stack) + " | "
			explanation := "The node rejects the administrator's username or password, so Warren's commands " +
				"cannot use it. Either the user was changed with rabbitmqctl, or a deployment " +
				"with a new password was refused or interrupted before it reached the node."
			return explanation, []string{
				"# Check whether the user exists:",
				dockerExec(n, "rabbitmqctl", "list_users"),
				"# If the password was changed by mistake, reset it to the stack's password:",
				pipePassword + shellCommand("docker", "exec", "-i", n.Container, "rabbitmqctl", "change_password", admin),
				"# If the password was changed on purpose, store it in the stack (you are prompted for it), and deploy:",
				shellCommand("warren", "pulumi", "config", "set", "--secret", "warren:adminPassword", "--stack",
					e.Stack),
				e.upCommand(),
				"# If the user was deleted, recreate it:",
				pipePassword + shellCommand("docker", "exec", "-i", n.Container, "rabbitmqctl", "add_user", admin),
				dockerExec(n, "rabbitmqctl", "set_user_tags", admin, "administrator", topology.ManagedTag),
				dockerExec(n, "rabbitmqctl", "set_permissions", admin, ".*", ".*", ".*"),
			}
		},
	},
	{
		kind: "node-not-started", skipsRemainingRules: true,
		check: func(_ *Status, n NodeStatus) string {
			return reportIf(n.unresponsive() && !n.VMListening,
				"the container is running, but the Erlang VM does not accept connections: it is starting or "+
					"cannot start%s", n.waitNote())
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			explanation := "RabbitMQ has not started in this container yet. If it takes longer than two minutes, " +
				"check the log for the reason."
			return explanation, []string{dockerLogs(n.Container)}
		},
	},
	{
		kind: "app-stopped", skipsRemainingRules: true,
		check: func(_ *Status, n NodeStatus) string {
			return reportIf(n.unresponsive() && !n.AMQP && !n.Drained,
				"the Erlang VM is running, but RabbitMQ is not: it is starting, stopped or waiting for its peers%s",
				n.waitNote())
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			explanation := "The Erlang VM is running, but RabbitMQ is not. It is still starting, is waiting for " +
				"other nodes, or was stopped with `rabbitmqctl stop_app`."
			if n.agentReport().Booting {
				return explanation, []string{
					"# The node is still booting. Start any other nodes that are down, and check again in a minute:",
					dockerLogs(n.Container),
				}
			}
			return explanation, append([]string{
				dockerLogs(n.Container),
				"# If someone has only suspended the node's listeners, this is enough:",
				dockerExec(n, "rabbitmqctl", "resume_listeners"),
			}, e.deployToStartCommands(n)...)
		},
	},
	{
		kind: "management-unresponsive", skipsRemainingRules: true,
		causes: append([]Kind{"certificate-invalid", "node-limit-reached"}, nodeUnavailableKinds...),
		check: func(_ *Status, n NodeStatus) string {
			return reportIf(n.unresponsive() && n.AMQP, "the management API does not respond: %s", n.Error)
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			explanation := "The node accepts AMQP clients, but its management API does not respond in time. The " +
				"node is either overloaded or still waiting for a peer that is down."
			return explanation, append([]string{
				"# Check again in a minute. If the problem persists:",
				dockerExec(n, "rabbitmq-diagnostics", "check_running"),
			}, e.restartAsLastResort(n)...)
		},
	},
	{
		kind: "amqp-listener-down",
		check: func(_ *Status, n NodeStatus) string {
			return reportIf(!n.unresponsive() && !n.AMQP, "RabbitMQ is running, but does not listen for AMQP clients")
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			explanation := "RabbitMQ is running, but clients cannot connect. Its listeners are closed, or the port " +
				"is not published."
			return explanation, []string{
				dockerExec(n, "rabbitmq-diagnostics", "listeners"),
				dockerExec(n, "rabbitmqctl", "resume_listeners"),
				shellCommand("docker", "port", n.Container),
			}
		},
	},
	{
		kind: "node-drained",
		check: func(_ *Status, n NodeStatus) string {
			note := n.repairNote(peer.StaleMaintenanceFlag, plan.QueueID{})
			return reportIf(n.Drained || note != "", "is in maintenance mode%s", note)
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			explanation := "A node in maintenance mode accepts no clients and leads no queues. Either it was " +
				"drained by hand, or a restart was interrupted."
			return explanation, e.deployToStartCommands(n)
		},
	},
	{
		kind: "node-impaired",
		causes: []Kind{"client-check-failed", "vhost-stopped", "system-replica-stopped", "replica-offline",
			"queue-stopped", "queue-half-deleted", "node-limit-reached"},
		check: func(_ *Status, n NodeStatus) string {
			i := n.agentReport().Impairment
			return reportIf(i != peer.Impairment{}, "cannot serve all clients%s%s%s",
				reportIf(i.Limit != "", "; it has reached %s", i.Limit),
				reportIf(i.StoppedVHosts > 0, "; stopped virtual hosts: %d", i.StoppedVHosts),
				reportIf(i.StoppedReplicas > 0, "; stopped replicas: %d", i.StoppedReplicas))
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			return "The load balancer sends new clients to other nodes, as long as enough of them are unimpaired.",
				[]string{dockerLogs(n.Container), "# Raise any limit that was reached. Then deploy:", e.upCommand()}
		},
	},
	{
		kind: "node-type-mismatch", isWarning: true,
		check: func(_ *Status, n NodeStatus) string {
			return reportIf(n.Responds() && n.ActualType != n.Type,
				"is a %s node but should be a %s node", n.ActualType, n.Type)
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			explanation := "A disc node stores the cluster's metadata on disk, while a RAM node loads it from the " +
				"disc nodes at startup. To change the type of a node, RabbitMQ has to delete all of the node's data."
			return explanation, []string{
				"# Either set nodeTypes to the node's actual type, or list the nodes by name in warren:nodes",
				"# with a new node in place of " + n.Name + ". Then deploy:",
				e.upCommand(),
			}
		},
	},
	{
		kind: "memory-alarm",
		check: func(s *Status, n NodeStatus) string {
			return reportIf(n.MemoryAlarm,
				"uses %s of memory and the limit is %s, so publishers are blocked in the whole cluster%s",
				english.Bytes(n.MemoryUsed), english.Bytes(n.MemoryWatermark), s.topMemory(n))
		},
		explain: func(e *Examination, n NodeStatus) (string, []string) {
			return monitoring.RunbookMemoryAlarm, append(memoryRelief(n),
				dockerExec(n, "rabbitmq-diagnostics", "memory_breakdown", "--unit", "mb"),
				"# Consume the queued messages, or raise warren:memoryLimit and deploy:", e.upCommand())
		},
	},
	{
		kind: "disk-alarm",
		check: func(s *Status, n NodeStatus) string {
			return reportIf(n.DiskAlarm,
				"has %s of free disk space and the minimum is %s, so publishers are blocked in the whole cluster%s",
				english.Bytes(n.DiskFree), english.Bytes(n.DiskFreeLimit), s.topDisk(n))
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			return monitoring.RunbookDiskAlarm, append(diskRelief(n),
				dockerExec(n, "df", "-h", topology.DataPath),
				"# Free up space on the node's host. Do not use `docker system prune` or `docker volume prune`:",
				"# they can delete a stopped node together with its messages.",
				"# A queue frees space when it is consumed. A stream only does so through its retention policy.")
		},
	},
	{
		// This rule has no explain function, because its problems are not explained one by one.
		// diagnoseMembership combines them into one diagnosis for each disputed node.
		kind: MembershipMismatch,
		check: func(s *Status, n NodeStatus) string {
			unknown := s.nodeNames(func(peer NodeStatus) bool { return !slices.Contains(n.Members, peer.NodeName) })
			return reportIf(n.Responds() && len(unknown) > 0,
				"does not count %s as a member of its cluster", joinNodeNames(unknown))
		},
	},
	{
		kind:   "network-partition",
		causes: []Kind{"cookie-mismatch", MembershipMismatch, LeftoverFault},
		check: func(s *Status, n NodeStatus) string {
			unseen := s.nodeNames(func(peer NodeStatus) bool {
				return slices.Contains(n.Members, peer.NodeName) && !n.Sees(peer) && peer.Responds()
			})
			return reportIf(len(unseen) > 0, "has no connection to %s", joinNodeNames(unseen))
		},
		explain: explainPartition,
	},
	{
		kind:   "network-partition",
		causes: []Kind{"cookie-mismatch", MembershipMismatch, LeftoverFault},
		check: func(_ *Status, n NodeStatus) string {
			return reportIf(len(n.Partitions) > 0, "has recorded a partition from %s", joinNodeNames(n.Partitions))
		},
		explain: explainPartition,
	},
}

// explainPartition explains why running nodes cannot reach each other.
func explainPartition(e *Examination, n NodeStatus) (string, []string) {
	if len(n.Partitions) > 0 {
		explanation := "The network between the nodes was cut, and both sides kept running (split brain). Their " +
			"state has diverged, so one side must discard its changes. With cluster_partition_handling = autoheal " +
			"or pause_minority, RabbitMQ does this automatically within a minute."
		return explanation, []string{
			"# If the partition persists, choose which side to discard. A restarted node adopts the other " +
				"side's state.",
			fmt.Sprintf("# Declarations and classic queue messages from the side of %s during the partition are "+
				"lost:", n.Name),
			shellCommand("docker", "restart", n.Container),
		}
	}
	return monitoring.RunbookNetworkPartition,
		[]string{shellCommand("docker", "network", "inspect", e.Network),
			dockerExec(n, "rabbitmqctl", "cluster_status")}
}

// uniformityRules detect nodes that differ in something that must be the same on all nodes.
var uniformityRules = []rule[NodeStatus]{
	{
		kind: "cookie-mismatch",
		check: func(s *Status, n NodeStatus) string {
			_, differs := s.compareWithPeers(n, func(n NodeStatus) string { return n.CookieDigest })
			return reportIf(differs, "its Erlang cookie differs from the cookie of the other nodes")
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			explanation := "The node's Erlang cookie differs from the stack's. The other nodes reject its " +
				"connections, either now or after its next restart, and log 'Invalid challenge reply'. Restarting the " +
				"container restores the stack's cookie."
			return explanation, restoreCookieCommands(n)
		},
	},
	{
		kind: "version-mismatch", isWarning: true,
		check: func(s *Status, n NodeStatus) string {
			common, differs := s.compareWithPeers(n, func(n NodeStatus) string { return n.Version })
			return reportIf(differs, "its RabbitMQ version is %s, but other nodes have %s", n.Version, common)
		},
		explain: explainVersionMismatch,
	},
	{
		kind: "version-mismatch", isWarning: true,
		check: func(s *Status, n NodeStatus) string {
			common, differs := s.compareWithPeers(n, func(n NodeStatus) string { return n.ErlangVersion })
			return reportIf(differs, "its Erlang version is %s, but other nodes have %s", n.ErlangVersion, common)
		},
		explain: explainVersionMismatch,
	},
	{
		kind: "cookie-unreadable",
		check: func(_ *Status, n NodeStatus) string {
			return reportIf(n.State == stateRunning && n.CookieDigest == "" && !n.probeFailed,
				"its Erlang cookie cannot be read")
		},
		explain: func(_ *Examination, n NodeStatus) (string, []string) {
			explanation := "Without its Erlang cookie, the node cannot connect to its peers and rabbitmqctl cannot " +
				"connect to the node. Restarting the container writes the cookie again."
			return explanation, restoreCookieCommands(n)
		},
	},
	{
		kind: "series-mismatch", isWarning: true,
		causes: []Kind{"version-mismatch"},
		check: func(s *Status, n NodeStatus) string {
			series, known := plan.SeriesOf(n.Version)
			return reportIf(known && s.Series != "" && series.String() != s.Series,
				"runs RabbitMQ %s, but the stack outputs specify %s", n.Version, s.Series)
		},
		explain: func(e *Examination, _ NodeStatus) (string, []string) {
			explanation := "The node runs a different RabbitMQ release series than the stack outputs specify. " +
				"Either an upgrade was refused or interrupted, or an image tag now points to another version. `warren " +
				"up` completes the upgrade, or explains why it cannot."
			return explanation, []string{e.upCommand()}
		},
	},
	{
		kind: "feature-flag-mismatch", isWarning: true,
		check: func(s *Status, n NodeStatus) string {
			missing := difference(s.commonFlags(), n.FeatureFlags)
			// joinNodeNames is used here and in the next rule only to join the flags with commas.
			return reportIf(len(n.FeatureFlags) > 0 && len(missing) > 0,
				"is missing the feature flags %s, which other nodes have enabled", joinNodeNames(missing))
		},
		explain: explainFeatureFlags,
	},
	{
		kind: "feature-flag-mismatch", isWarning: true,
		check: func(s *Status, n NodeStatus) string {
			extra := difference(n.FeatureFlags, s.commonFlags())
			return reportIf(len(extra) > 0, "has the feature flags %s enabled, which other nodes do not",
				joinNodeNames(extra))
		},
		explain: explainFeatureFlags,
	},
}

func explainVersionMismatch(e *Examination, _ NodeStatus) (string, []string) {
	explanation := "The nodes run different versions, which should only happen during an upgrade. Either an " +
		"upgrade was interrupted, or an image tag now points to another version. `warren up` completes the upgrade."
	return explanation, []string{e.upCommand()}
}

func explainFeatureFlags(_ *Examination, n NodeStatus) (string, []string) {
	explanation := "A node cannot stay in the cluster without a feature flag that the other nodes have enabled."
	return explanation, []string{dockerExec(n, "rabbitmqctl", "enable_feature_flag", "all")}
}

// compareWithPeers returns the most common value among all nodes, and reports whether node has a different
// one. An empty value means unknown and is ignored. In a tie, the value of the earlier node wins.
func (s *Status) compareWithPeers(
	node NodeStatus, value func(NodeStatus) string,
) (common string, differs bool) {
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

// commonFlags returns the set of enabled feature flags that is most common among the nodes. Whole sets are
// compared, not individual flags.
func (s *Status) commonFlags() []string {
	common, _ := s.compareWithPeers(NodeStatus{},
		func(n NodeStatus) string { return strings.Join(n.FeatureFlags, " ") })
	return strings.Fields(common)
}

// nodeNames returns the names of the nodes for which keep returns true.
func (s *Status) nodeNames(keep func(NodeStatus) bool) []string {
	var names []string
	for _, n := range s.Nodes {
		if keep(n) {
			names = append(names, n.Name)
		}
	}
	return names
}

// restoreCookieCommands returns the steps to restart a node that lacks the stack's Erlang cookie. Without the
// cookie, `warren stop` cannot check the node.
func restoreCookieCommands(n NodeStatus) []string {
	return []string{
		"# Restart one node at a time. `warren status` shows when the node is back.",
		shellCommand("docker", "restart", n.Container),
	}
}
