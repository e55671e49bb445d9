package doctor

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"warren/internal/english"
	"warren/internal/plan"
)

// onNode is something that was found on a node.
type onNode[T any] struct {
	node NodeStatus
	item T
}

// applyOnNode is like applyRules for several items on one node.
func applyOnNode[T any](
	problems []Problem, s *Status, rules []rule[onNode[T]], n NodeStatus, items []T,
) []Problem {
	for _, item := range items {
		problems = applyRules(problems, s, rules, onNode[T]{n, item}, Problem{Subject: n.Name})
	}
	return problems
}

func problemOfQueue(id plan.QueueID) Problem { return Problem{Subject: QueueName(id), Queue: id} }

// serviceProblems returns the problems that the agents and the service checks have found.
func (s *Status) serviceProblems() (problems []Problem) {
	for _, n := range s.Nodes {
		inside := s.service.inspections[n.Name]
		problems = applyOnNode(problems, s, agentRules, n, n.agentReport().Problems)
		problems = applyOnNode(problems, s, processRules, n, inside.Processes)
		problems = applyOnNode(problems, s, groupRules, n, inside.Groups)
		problems = applyOnNode(problems, s, publisherRules, n, inside.Publishers)
		problems = applyOnNode(problems, s, inspectionRules, n, []inspection{inside})
		for _, q := range inside.Queues {
			problems = applyRules(problems, s, loadRules, q, problemOfQueue(q.QueueID))
		}
		for _, q := range inside.Stuck {
			problems = applyRules(problems, s, stuckRules, q, problemOfQueue(q.QueueID))
		}
		for _, c := range inside.Capped {
			problems = applyRules(problems, s, prefetchRules, c, problemOfQueue(c.QueueID))
		}
		for _, c := range inside.Starved {
			problems = applyRules(problems, s, deliveryRules, onNode[idleConsumer]{n, c},
				problemOfQueue(c.QueueID))
		}
	}
	problems = applyRules(problems, s, defaultLimitRules, s.service.deliveryLimits, Problem{})
	for _, f := range s.service.failures {
		problems = applyRules(problems, s, clientRules, f, Problem{Subject: f.endpoint})
	}
	for _, e := range s.service.loggedErrors {
		problems = applyRules(problems, s, logRules, e, Problem{})
	}
	problems = applyRules(problems, s, missingLogRules, s.service.withoutLogs, Problem{})
	for _, reason := range s.service.unchecked {
		problems = applyRules(problems, s, uncheckedRules, reason, Problem{})
	}
	return problems
}

// clientRules report every test connection that failed, whether or not another rule explains why.
var clientRules = []rule[clientFailure]{
	{
		// This is a warning, because the limit does what it was set for.
		kind: "limit-reached", isWarning: true, skipsRemainingRules: true,
		check: func(s *Status, f clientFailure) string {
			return reportIf(tenantLimit.MatchString(f.reason), "%s%s", f, s.topUsers())
		},
		explain: func(e *Examination, f clientFailure) (string, []string) {
			return "RabbitMQ refuses clients that would exceed a limit of their user or virtual host.", []string{
				"# Unless that is intended, look for an application with a leak, or raise the limit:",
				dockerExec(e.anyNode(), "rabbitmqctl", "list_vhost_limits", "--vhost", f.vhost),
				dockerExec(e.anyNode(), "rabbitmqctl", "list_user_limits", "--user", f.user),
			}
		},
	},
	{
		kind: "client-check-failed",
		causes: []Kind{
			"vhost-stopped", "vm-frozen", RaftSystemStopped, "management-login-failed", "process-hung",
			"certificate-invalid", "system-replica-stopped", "network-partition", "node-limit-reached",
		},
		isExplainedBy: explainsFailure,
		check: func(s *Status, f clientFailure) string {
			return f.String() + reportIf(f.reachedLimit(), "%s", s.topUsers())
		},
		explain: func(e *Examination, f clientFailure) (string, []string) {
			return "The doctor connected as an application does, and was not served.", e.clientFix(f)
		},
	},
}

func (f clientFailure) String() string {
	return fmt.Sprintf("user %q in virtual host %q %s", f.user, f.vhost, f.reason)
}

// mentions reports whether the reason for the failure contains any of the texts.
func (f clientFailure) mentions(texts ...string) bool {
	return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(f.reason, text) })
}

// tenantLimit matches RabbitMQ's reasons for refusing a client at a limit of its user or virtual host.
var tenantLimit = regexp.MustCompile(
	`(': |user )connection limit \(\d+\) is reached|maximum allowed user limit|queue limit in vhost '`)

// reachedLimit reports whether the reason for the failure is one of nodeLimits.
func (f clientFailure) reachedLimit() bool {
	for _, pattern := range nodeLimits {
		if pattern.MatchString(f.reason) {
			return true
		}
	}
	return false
}

// explainsFailure reports whether a problem concerns the node, user or virtual host of a failed test
// connection, and fits RabbitMQ's reason.
func explainsFailure(s *Status, f clientFailure, cause Problem) bool {
	isDirect := slices.ContainsFunc(s.Nodes, func(n NodeStatus) bool { return n.Name == f.endpoint })
	sameNode := !isDirect || cause.Subject == f.endpoint
	switch cause.Kind {
	case "vhost-stopped":
		return sameNode && f.mentions("' is down")
	case "management-login-failed":
		return sameNode && f.user == s.Username
	case "certificate-invalid":
		return f.mentions("tls", "x509")
	case RaftSystemStopped, "system-replica-stopped":
		return sameNode
	default:
		return sameNode && !f.reachedLimit() && !f.mentions("refused for user", "password", "ACCESS_REFUSED")
	}
}

// nodeLimits maps RabbitMQ's settings that can be raised at run time to the errors that they cause. Each
// pattern captures the value of the setting.
var nodeLimits = map[string]*regexp.Regexp{
	"connection_max":       regexp.MustCompile(`node connection limit \((\d+)\)`),
	"channel_max_per_node": regexp.MustCompile(`channels opened on node .* limit of \(?(\d+)`),
	"cluster_queue_limit":  regexp.MustCompile(`queue limit in cluster \((\d+)\)`),
}

// raised returns a limit that leaves room for more clients.
func raised(limit int64) int64 { return limit + max(100, limit/10) }

// clientFix returns the steps that RabbitMQ's reason for a failure suggests.
func (e *Examination) clientFix(f clientFailure) []string {
	nodes := slices.DeleteFunc(slices.Clone(e.Status.Nodes), func(n NodeStatus) bool { return !n.AMQP })
	i := slices.IndexFunc(nodes, func(n NodeStatus) bool { return n.Name == f.endpoint })
	if i >= 0 {
		nodes = nodes[i : i+1]
	}
	for setting, pattern := range nodeLimits {
		match := pattern.FindStringSubmatch(f.reason)
		if match == nil {
			continue
		}
		value, _ := strconv.ParseInt(match[1], 10, 64) // The pattern only matches digits.
		fix := []string{"# Fix the application that uses up the limit. This raises it until the node restarts:"}
		for _, n := range nodes {
			fix = append(fix,
				evalCommand(n, fmt.Sprintf("application:set_env(rabbit, %s, %d).", setting, raised(value))))
		}
		return append(fix,
			"# To keep a higher limit, set warren:connectionMax or warren:rabbitmqConf, and deploy.")
	}
	logs := shellCommand("warren", "logs", "--since", "5m", "--stack", e.Stack)
	switch {
	case f.mentions("' is down") && i >= 0:
		return e.restartVHostCommands(nodes[0], f.vhost)
	case f.mentions("' is down", "has blocked"):
		return []string{logs}
	case f.mentions("refused for user", "password", "ACCESS_REFUSED", "not found"):
		return []string{
			logs, dockerExec(e.anyNode(), "rabbitmqctl", "list_user_permissions", "--", f.user),
			"# If a user, password, permission or virtual host was changed by hand, this restores it:",
			shellCommand("warren", "declare", "--restore-users", "--stack", e.Stack),
		}
	case strings.HasPrefix(f.reason, "cannot connect"):
		return []string{"# Check the network and any firewall between this machine and that address:", logs}
	case i >= 0:
		return append([]string{"# Check the log:", logs}, e.restartAsLastResort(nodes[0])...)
	}
	return []string{"# Fix any problems of the nodes first. Then check the log and any firewall:", logs}
}

// waitsForAnother reports whether the process is only waiting for another process to respond or to stop.
func (p hungProcess) waitsForAnother() bool {
	waits := []string{"gen:do_call", "supervisor:shutdown", "supervisor:wait_dynamic_children"}
	return len(p.Stack) > 0 && slices.Contains(waits, p.Stack[0])
}

// writesToClient reports whether the process is waiting for a socket to accept more data, in any protocol.
func (p hungProcess) writesToClient() bool {
	isSocket := func(function string) bool {
		return strings.HasPrefix(function, "prim_inet:send") || strings.HasPrefix(function, "tls_sender:")
	}
	isWriter := p.Module == "rabbit_writer" || p.Module == "rabbit_amqp_writer"
	return isWriter || slices.ContainsFunc(p.Stack, isSocket)
}

func (p hungProcess) isClassicQueue() bool { return p.Queue.Name != "" && p.Module != "ra_server_proc" }

func (p hungProcess) String() string {
	name := cmp.Or(p.Name, p.Module)
	if p.Queue.Name != "" {
		name = "queue " + QueueName(p.Queue)
	}
	return fmt.Sprintf("the process %s (%s) does not respond, and has %s waiting%s", p.PID, name,
		english.Plural(p.Mailbox, "request"),
		reportIf(len(p.Stack) > 0, "; it is in %s", strings.Join(p.Stack, " < ")))
}

var processRules = []rule[onNode[hungProcess]]{
	{
		kind: "client-not-reading", isWarning: true, skipsRemainingRules: true,
		check: func(_ *Status, p onNode[hungProcess]) string {
			return reportIf(p.item.writesToClient() && !p.item.Suspended, "cannot send to a client: %s", p.item)
		},
		explain: func(_ *Examination, p onNode[hungProcess]) (string, []string) {
			explanation := "A consumer does not read its messages as fast as they arrive. If it uses automatic " +
				"acknowledgements, closing its connection loses the messages that are on their way."
			return explanation, []string{
				"# Find the connection with pending bytes, and give its consumers a prefetch limit:",
				dockerExec(p.node, "rabbitmqctl", "list_connections", "name", "user", "send_pend"),
			}
		},
	},
	{
		kind: "process-hung",
		check: func(_ *Status, p onNode[hungProcess]) string {
			return reportIf(!p.item.waitsForAnother(), "%s", p.item)
		},
		explain: explainHungProcess,
	},
	{
		// This is a warning, because the other process either has a finding of its own, or is waiting for a client.
		kind: "process-blocked-by-another", isWarning: true,
		causes: append([]Kind{"process-hung", "raft-stalled", "queue-without-leader"}, nodeUnavailableKinds...),
		check: func(_ *Status, p onNode[hungProcess]) string {
			return reportIf(p.item.waitsForAnother(), "%s", p.item)
		},
		explain: explainHungProcess,
	},
}

func explainHungProcess(e *Examination, p onNode[hungProcess]) (string, []string) {
	explanation := "A part of RabbitMQ has not responded for ten seconds. Clients that depend on it wait " +
		"without an error. It is stuck, or its node's CPU or disk is overloaded. Agents do not repair this."
	pid := fmt.Sprintf("list_to_pid(%q)", p.item.PID)
	fix := []string{"# Check whether the node is only overloaded:",
		shellCommand("docker", "stats", "--no-stream", p.node.Container)}
	switch {
	case p.item.Suspended:
		// The shared step keeps this one first if it is printed together with the steps for other processes.
		return explanation, append([]string{
			"# The process was suspended. Let it continue:", evalCommand(p.node, "sys:resume("+pid+")."),
		}, fix...)
	case p.item.isClassicQueue() && !p.item.waitsForAnother():
		fix = append(fix,
			"# End the queue's process, which RabbitMQ then restarts. Only a durable queue keeps its messages,",
			"# and only those that are persistent and within its length limit:",
			evalCommand(p.node, "exit("+pid+", kill)."))
	case p.item.Module == "ra_server_proc" || p.item.Module == "ra_log_wal":
		fix = append(fix, "# End the process. RabbitMQ restarts it from its files, with all confirmed messages:",
			evalCommand(p.node, "exit("+pid+", kill)."))
	case p.item.Module == "rabbit_channel" || p.item.Module == "rabbit_reader":
		fix = append(fix, closeConnectionWarning, evalCommand(p.node, "exit("+pid+", kill)."))
	}
	return explanation, append(fix, e.restartAsLastResort(p.node)...)
}

const closeConnectionWarning = "# This disconnects the client, and requeues its unacknowledged messages. " +
	"Its exclusive and auto-delete queues are deleted:"

func (g raftGroup) String() string {
	switch g.Name {
	case "":
		return "queue " + QueueName(g.Queue)
	case "rabbitmq_metadata":
		return "the metadata store"
	case "rabbit_stream_coordinator":
		return "the stream coordinator"
	}
	return g.Name
}

var groupRules = []rule[onNode[raftGroup]]{{
	kind: "raft-stalled",
	causes: append([]Kind{"process-hung", "process-missing", "system-replica-stopped", "queue-without-leader"},
		nodeUnavailableKinds...),
	check: func(_ *Status, g onNode[raftGroup]) string { return g.item.String() + " makes no progress" },
	explain: func(e *Examination, g onNode[raftGroup]) (string, []string) {
		explanation := "For ten seconds, the leader was unreachable or could not store anything on a majority " +
			"of the replicas. Clients wait for their confirms and declarations."
		return explanation, append([]string{
			"# Look for a stalled disk, or for a network problem between the nodes:", dockerLogs(g.node.Container),
		}, e.restartAsLastResort(g.node)...)
	},
}}

var inspectionRules = []rule[onNode[inspection]]{
	{
		kind:   "process-missing",
		causes: []Kind{RaftSystemStopped},
		check: func(_ *Status, i onNode[inspection]) string {
			return reportIf(len(i.item.Missing) > 0, "is running without %s", strings.Join(i.item.Missing, ", "))
		},
		explain: func(e *Examination, i onNode[inspection]) (string, []string) {
			return "An essential part of RabbitMQ has stopped, and RabbitMQ has not restarted it.",
				append([]string{dockerLogs(i.node.Container)}, e.restartAsLastResort(i.node)...)
		},
	},
	{
		kind:   "publishers-blocked",
		causes: []Kind{"memory-alarm", "disk-alarm"},
		check: func(_ *Status, i onNode[inspection]) string {
			blocked := map[string]int64{}
			for _, c := range i.item.Clients {
				blocked[c.User] = c.Blocked
			}
			users := largest("users with the most blocked connections", blocked, formatInt)
			return reportIf(users != "", "has blocked connections that publish%s", users)
		},
		explain: func(_ *Examination, i onNode[inspection]) (string, []string) {
			explanation := "A memory or disk alarm blocks publishers, and the consumers that share their connections."
			return explanation, []string{
				dockerExec(i.node, "rabbitmq-diagnostics", "alarms"),
				"# If there is no alarm, the connections have missed its end. This unblocks them, and loses nothing:",
				evalCommand(i.node, unblockConnections),
				"# If the problem persists, have the applications reconnect.",
			}
		},
	},
	{
		kind: "redelivery-loop", isWarning: true,
		check: func(_ *Status, i onNode[inspection]) string {
			return reportIf(len(i.item.Looping) > 0,
				"its consumers of %s receive messages again, and acknowledge none", plan.QueueList(i.item.Looping))
		},
		explain: func(*Examination, onNode[inspection]) (string, []string) {
			return "A consumer keeps requeuing messages that it cannot process, while other messages wait.",
				[]string{"# Stop the consumer. See docs/troubleshooting.md#a-queue-is-growing-or-keeps-redelivering"}
		},
	},
	{
		kind: "shovel-or-federation-down", isWarning: true,
		check: func(_ *Status, i onNode[inspection]) string {
			return reportIf(len(i.item.Links) > 0, "cannot run %s", strings.Join(i.item.Links, ", "))
		},
		explain: func(_ *Examination, i onNode[inspection]) (string, []string) {
			return "A shovel or federation link moves no messages. They wait at its source.", []string{
				"# The log shows whether the address, the credentials or a queue is at fault:",
				dockerLogs(i.node.Container),
			}
		},
	},
}

var loadRules = []rule[queueLoad]{{
	// This is a warning, because the limit does what it was set for.
	kind: "queue-full", isWarning: true,
	check: func(_ *Status, q queueLoad) string {
		const full = "is full and rejects new messages: it has %v, and its limit is %v%s"
		note := reportIf(q.DeadLettered > 0, "; %d are waiting for a dead-letter queue that is missing or full",
			q.DeadLettered)
		length := q.Ready + q.DeadLettered
		withAnotherMessage := q.ReadyBytes + q.ReadyBytes/max(1, q.Ready)
		return cmp.Or(
			reportIf(q.MaxLength >= 0 && length >= q.MaxLength, full,
				english.Plural(length, "message"), q.MaxLength, note),
			reportIf(q.MaxBytes >= 0 && withAnotherMessage > q.MaxBytes, full,
				english.Bytes(int64(q.ReadyBytes)), english.Bytes(int64(q.MaxBytes)), note))
	},
	explain: func(e *Examination, q queueLoad) (string, []string) {
		explanation := "Publishers get a negative confirm for every message that is routed to this queue. " +
			"Publishers that do not use confirms lose those messages. A quorum queue keeps rejecting until it is " +
			"down to 80% of its limit."
		var fix []string
		if q.DeadLettered > 0 {
			fix = append(e.redeclareCommands(),
				"# The dead-letter exchange needs a binding to a queue with room. RabbitMQ retries within minutes.")
		}
		return explanation, append(fix,
			"# Unless this is intended, start or add consumers. Or raise the limit in the policy that sets it:",
			dockerExec(e.anyNode(), "rabbitmqctl", "list_policies", "--vhost", q.VHost),
			dockerExec(e.anyNode(), "rabbitmqctl", "list_operator_policies", "--vhost", q.VHost),
			"# A limit in the queue's arguments cannot be raised. In that case, see `warren move-queue --help`.")
	},
}}

// closeConnectionCommand returns a command line that closes a connection. The ID of the connection's process
// is only valid on the node that has reported it.
func closeConnectionCommand(n NodeStatus, pid string) string {
	return evalCommand(n,
		fmt.Sprintf(`rabbit_networking:close_connection(list_to_pid(%q), "closed by an operator").`, pid))
}

var deliveryRules = []rule[onNode[idleConsumer]]{{
	kind:   "queue-not-delivering",
	causes: []Kind{"queue-without-leader", "queue-stopped", "replica-offline"},
	isExplainedBy: func(_ *Status, c onNode[idleConsumer], cause Problem) bool {
		return cause.Queue == c.item.QueueID
	},
	check: func(_ *Status, c onNode[idleConsumer]) string {
		return fmt.Sprintf("has ready messages, but delivers none to an idle consumer of user %q (channel %s)",
			c.item.User, c.item.Channel)
	},
	explain: func(_ *Examination, c onNode[idleConsumer]) (string, []string) {
		explanation := "The queue serves none of its consumers. This happens, for example, when all of them " +
			"have exceeded the consumer timeout, and have not subscribed again."
		return explanation, []string{
			"# Restart the consumers. If you cannot reach them, continue here.",
			closeConnectionWarning, closeConnectionCommand(c.node, c.item.Connection),
		}
	},
}}

var publisherRules = []rule[onNode[stuckPublisher]]{{
	kind:   "publisher-stuck",
	causes: []Kind{"queue-without-leader", "queue-stopped", "process-hung", "memory-alarm", "disk-alarm"},
	check: func(_ *Status, p onNode[stuckPublisher]) string {
		return fmt.Sprintf("flow control keeps the connection %s of user %q blocked", p.item.Name, p.item.User)
	},
	explain: func(_ *Examination, p onNode[stuckPublisher]) (string, []string) {
		explanation := "RabbitMQ has read nothing from this publisher for several seconds, because one of its " +
			"channels is waiting for a queue. Either the queue is overloaded, or its response has been lost."
		return explanation, []string{
			"# If the doctor reports the same connection again, the client must reconnect. Messages that have not",
			"# been confirmed are lost unless the client publishes them again.",
			closeConnectionWarning, closeConnectionCommand(p.node, p.item.Connection),
		}
	},
}}

// unblockConnections tells a node's blocked connections that the alarms have ended, if that is true.
const unblockConnections = "[rabbit_reader:conserve_resources(P, R, {true, false, node()}) || " +
	"rabbit_alarm:get_alarms() =:= [], P <- rabbit_networking:local_connections(), " +
	"{_, M} <- ets:lookup(connection_metrics, P), {state, blocked} <- M, R <- [memory, disk]]."

func (e *Examination) redeclareCommands() []string {
	return []string{
		"# Check whether anything in your definitions files is missing or was changed, and restore it:",
		shellCommand("warren", "declare", "--check", "--stack", e.Stack),
		shellCommand("warren", "declare", "--stack", e.Stack),
	}
}

// logRules cover the clients that the doctor cannot imitate, because it does not know their passwords or
// what they do.
var logRules = []rule[loggedError]{{
	kind: "client-errors", isWarning: true,
	causes: []Kind{
		"client-check-failed", "limit-reached", "queue-down", "queue-stopped", "queue-without-leader",
	},
	check: func(s *Status, e loggedError) string {
		ago := s.Time.Sub(e.last)
		return reportIf(e.count >= 3 && ago < errorWindow/3,
			"clients got the error %q %d times in the last minute, most recently %s ago", e.reason, e.count,
			ago.Round(time.Second))
	},
	explain: func(e *Examination, _ loggedError) (string, []string) {
		explanation := "RabbitMQ keeps refusing what an application asks for. Either the application or the " +
			"cluster's users, permissions, queues or settings have changed."
		return explanation, append([]string{
			"# The log shows the details, users and connections:",
			shellCommand("warren", "logs", "--since", "5m", "--stack", e.Stack),
		}, e.redeclareCommands()...)
	},
}}

var missingLogRules = []rule[[]string]{{
	// Unlike not-checked, this is a warning, because the search could itself only have produced warnings.
	kind: "logs-unavailable", isWarning: true,
	check: func(_ *Status, nodes []string) string {
		return reportIf(len(nodes) > 0,
			"could not search for client errors on %s, because Docker keeps no logs",
			joinNodeNames(slices.Sorted(slices.Values(nodes))))
	},
	explain: func(*Examination, []string) (string, []string) {
		explanation := "The log driver sends the logs elsewhere, and Docker's log cache is disabled. The " +
			"doctor therefore sees neither the errors that applications get nor the reasons for crashes."
		return explanation, []string{
			`# Search your logging system, or set cache-disabled to "false" in warren:logOptions.`,
		}
	},
}}

var uncheckedRules = []rule[string]{{
	// This is a failure, because a check that could not run has not passed.
	kind: NotChecked,
	causes: append([]Kind{"client-check-failed", "process-hung", "management-unresponsive"},
		nodeUnavailableKinds...),
	check: func(_ *Status, reason string) string { return "could not " + reason },
	explain: func(e *Examination, _ string) (string, []string) {
		return "A check could not be made, so the cluster may have a problem that is not listed.", []string{
			"# Check again. If the problem persists, look for an overloaded node or for errors in the log:",
			e.doctorCommand(), shellCommand("warren", "logs", "--since", "5m", "--stack", e.Stack),
		}
	},
}}
