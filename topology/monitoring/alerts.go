package monitoring

import (
	"fmt"
	"strings"

	"warren/topology"
)

// Jobs are what the readings of a kind of target are called.
const (
	jobNodes     = "rabbitmq"
	jobBalancers = "haproxy"
)

// answering counts the nodes whose metrics can be read.
const answering = `count(up{job="` + jobNodes + `"} == 1)`

func nodeRules(s Stack) []Rule {
	return []Rule{
		{
			Name:        "NodeDown",
			When:        "a node does not answer",
			Expr:        `up{job="rabbitmq"} == 0`,
			For:         afterRestart,
			Severity:    Warning,
			Summary:     "Node {{ $labels.node }} does not answer.",
			Description: RunbookNodeDown,
			Fix:         []string{s.doctor(), logs, "warren start {{ $labels.node }} --stack " + s.Name},
		},
		{
			Name:     "NoMajority",
			When:     "fewer nodes answer than the cluster needs",
			Expr:     fmt.Sprintf(`(%s or vector(0)) < %d`, answering, s.quorum()),
			For:      soon,
			Severity: Critical,
			Summary: fmt.Sprintf("{{ $value }} of %d nodes answer, and the cluster needs %d.",
				len(s.Nodes), s.quorum()),
			Description: "Without a majority of its nodes, the cluster confirms nothing, and quorum queues deliver " +
				"nothing. What was confirmed is on the nodes' disks, and comes back with them.",
			Fix:      []string{s.doctor()},
			Inhibits: []string{"NodeDown", "NothingConfirmed", "NoServers", "QueueWithoutLeader", "QueueDown"},
		},
		{
			// A node has no link to a peer that is gone, so links are compared with the nodes that answer.
			Name: "NodesSeparated",
			When: "a node is connected to fewer peers than run",
			Expr: `(count by (node, container) (erlang_vm_dist_node_state{job="rabbitmq",peer=~"rabbit@.*"} == 3)` +
				` or sum by (node, container) (up{job="rabbitmq"} == 1) * 0)` +
				` < scalar(` + answering + `) - 1`,
			For:         soon,
			Severity:    Critical,
			Summary:     "Node {{ $labels.node }} is connected to only {{ $value }} of its running peers.",
			Description: RunbookNodesSeparated,
			Fix: []string{s.doctor(), "docker exec {{ $labels.container }} rabbitmqctl cluster_status",
				"docker network inspect " + s.Network},
			Inhibits:   []string{"ServerDown"},
			InhibitsOn: []string{"node"},
		},
	}
}

func resourceRules(s Stack) []Rule {
	return []Rule{
		{
			Name:        "MemoryAlarm",
			When:        "a node uses more memory than it may",
			Expr:        `rabbitmq_alarms_memory_used_watermark{job="rabbitmq"} == 1`,
			For:         atOnce,
			Severity:    Critical,
			Summary:     "Node {{ $labels.node }} has reached its memory high watermark.",
			Description: RunbookMemoryAlarm,
			Fix: []string{s.doctor(),
				"docker exec {{ $labels.container }} rabbitmq-diagnostics memory_breakdown --unit mb"},
			Inhibits: []string{"NothingConfirmed"},
		},
		{
			// A node whose disk is completely full leaves the alarm out of its metrics (seen on 4.3).
			Name: "DiskAlarm",
			When: "a node has less disk free than it must",
			Expr: `rabbitmq_alarms_free_disk_space_watermark{job="rabbitmq"} == 1 or ` +
				`rabbitmq_disk_space_available_bytes{job="rabbitmq"} < ` +
				`rabbitmq_disk_space_available_limit_bytes{job="rabbitmq"}`,
			For:         atOnce,
			Severity:    Critical,
			Summary:     "Node {{ $labels.node }} has reached its free disk space limit.",
			Description: RunbookDiskAlarm,
			Fix:         []string{s.doctor(), freeDisk},
			Inhibits:    []string{"NothingConfirmed"},
		},
		{
			// Half an hour of readings, so that the first minutes after a start foretell nothing. And it must still
			// fill up: one large file, such as an image, looks like a steep slope for an hour.
			Name: "DiskFillsUp",
			When: "a disk reaches its limit within 24 hours, at the rate of the last hour",
			Expr: fillsWithin("1h") + ` and ` + fillsWithin("10m") +
				` and count_over_time(rabbitmq_disk_space_available_bytes{job="rabbitmq"}[1h]) > 360`,
			For:      lasting,
			Severity: Warning,
			Summary:  "The disk of node {{ $labels.node }} will reach its free-space limit within 24 hours.",
			Description: "If the disk goes on filling up as in the last hour, it will reach its limit within 24 " +
				"hours. Then publishers are blocked in the whole cluster.",
			Fix: []string{freeDisk, s.doctor()},
		},
	}
}

// fillsWithin finds nodes whose disks reach their limit within 24 hours, at the rate of the last while.
func fillsWithin(last string) string {
	return `predict_linear(rabbitmq_disk_space_available_bytes{job="rabbitmq"}[` + last + `], 24 * 3600)` +
		` < rabbitmq_disk_space_available_limit_bytes{job="rabbitmq"}`
}

// freeDisk shows how much space the disk of a node has.
const freeDisk = "docker exec {{ $labels.container }} df -h " + topology.DataPath

// Totals over all nodes and protocols. With metrics that are aggregated on the node, they cost the same for
// one queue and for ten thousand.
const (
	publishedForConfirm = `sum(rate(rabbitmq_global_messages_received_confirm_total{job="rabbitmq"}[20s]))`
	confirmed           = `sum(rate(rabbitmq_global_messages_confirmed_total{job="rabbitmq"}[20s]))`
	unconfirmed         = `sum(rabbitmq_channel_messages_unconfirmed{job="rabbitmq"})`
	ready               = `sum(rabbitmq_queue_messages_ready{job="rabbitmq"})`
	unacknowledged      = `sum(rabbitmq_queue_messages_unacked{job="rabbitmq"})`
	consumers           = `sum(rabbitmq_global_consumers{job="rabbitmq"})`
)

// waiting are the bytes of messages that wait in queues. Unlike ready, it leaves out streams: RabbitMQ counts
// all messages that a stream keeps as ready, but not their bytes.
const waiting = `sum(rabbitmq_queue_messages_ready_bytes{job="rabbitmq"})`

// elections is how many the average Raft group has held in the last while. Their count falls when queues are
// deleted, so it is no counter.
func elections(last string) string {
	return `sum(clamp_min(delta(warren_raft_elections{job="rabbitmq"}[` + last + `]), 0))` +
		` / max(warren_raft_groups{job="rabbitmq"})`
}

// quorumLed is how many quorum queues each node leads.
const quorumLed = `max by (node) (warren_quorum_queues_led{job="warren"})`

func queueRules(s Stack) []Rule {
	return []Rule{
		{
			// Publishers that wait for their confirms, or are held by flow control, publish nothing more.
			Name:     "NothingConfirmed",
			When:     "messages are published, but none is confirmed",
			Expr:     `(` + publishedForConfirm + ` > 0 or ` + unconfirmed + ` > 0) and ` + confirmed + ` == 0`,
			For:      soon,
			Severity: Critical,
			Summary:  "Messages were published, but none is confirmed.",
			Description: RunbookNothingConfirmed + " If all publishers use transactions (tx.select), " +
				"nothing is wrong: RabbitMQ counts no confirms then.",
			Fix: []string{s.doctor(), "warren status --queues --stack " + s.Name},
		},
		{
			Name:        "QueueWithoutLeader",
			When:        "of a queue's replicas, no majority takes part",
			Expr:        `min(warren_queues_without_leader{job="warren"}) > 0`,
			For:         twoObservations,
			Severity:    Critical,
			Summary:     "{{ $value }} queues have no leader.",
			Description: RunbookQueueNoLeader,
			Fix:         []string{s.doctor()},
		},
		{
			// The loss of a node costs a group one or two elections.
			Name:        "ElectionsRepeat",
			When:        "the average queue has held more than five elections in a minute",
			Expr:        elections("1m") + ` > 5`,
			For:         twoObservations,
			Severity:    Critical,
			Summary:     "The average queue has held {{ $value | humanize }} elections in the last minute.",
			Description: RunbookElectionsRepeat,
			Fix:         []string{s.doctor()},
		},
		{
			Name:        "QueueDown",
			When:        "a classic queue does not run",
			Expr:        `min(warren_queues_down{job="warren"}) > 0`,
			For:         afterRestart,
			Severity:    Critical,
			Summary:     "{{ $value }} classic queues do not run.",
			Description: RunbookQueueDown,
			Fix:         []string{s.doctor()},
		},
		{
			Name:        "TooFewReplicas",
			When:        "a queue has fewer replicas than it was declared with",
			Expr:        `max(warren_queues_lacking_replicas{job="warren"}) > 0`,
			For:         afterRestart,
			Severity:    Warning,
			Summary:     "{{ $value }} queues have fewer replicas than they were declared with.",
			Description: RunbookTooFewReplicas,
			Fix:         []string{s.doctor()},
		},
		{
			// While a node is down, so are its replicas, and NodeDown tells of it. RabbitMQ lists a replica as
			// online while its node runs, so the nodes count those that have stopped.
			Name: "ReplicasOffline",
			When: "all nodes run, but replicas of a queue are offline",
			Expr: fmt.Sprintf(`(max(warren_queues_with_offline_replicas{job="warren"}) > 0`+
				` or max(warren_raft_stopped_replicas{job="rabbitmq"}) > 0) and on () %s == %d`,
				answering, len(s.Nodes)),
			For:         afterRestart,
			Severity:    Warning,
			Summary:     "All nodes run, but {{ $value }} queues have offline replicas.",
			Description: RunbookReplicaOffline,
			Fix:         []string{s.doctor()},
		},
		{
			// It begins soon after the last consumer has left, and goes on for as long as none comes back.
			Name: "ConsumersGone",
			When: "messages wait, and all consumers have left",
			Expr: consumers + ` == 0 and ` + waiting + ` > 0 and (max_over_time((` + consumers + `)[30m:1m]) > 0` +
				` or count(ALERTS{alertname="ConsumersGone",` + LabelStack + `="` + s.Name + `"}))`,
			For:         lasting,
			Severity:    Warning,
			Summary:     "Messages wait, and no queue has a consumer any more.",
			Description: "All consumers have left. Messages stay in their queues until some come back.",
			Fix:         []string{"warren status --queues --stack " + s.Name},
		},
		{
			Name: "UnacknowledgedGrows",
			When: "over 1,000 messages are unacknowledged, and over 500 more than 10 min before",
			Expr: unacknowledged + ` > 1000 and ` + unacknowledged +
				` - sum(rabbitmq_queue_messages_unacked{job="rabbitmq"} offset 10m) > 500`,
			For:      lasting,
			Severity: Warning,
			Summary:  "{{ $value | humanize }} messages are delivered but not acknowledged, and the number grows.",
			Description: "Consumers take messages and do not finish them. The messages stay in memory and on disk, " +
				"and are delivered once more when their consumers' connections end.",
			Fix: []string{"warren status --queues --stack " + s.Name},
		},
		{
			// Messages that expire are left out: queues that only delay messages work that way.
			Name: "DeadLetters",
			When: "messages were dead-lettered or dropped in the last 5 min, other than expired",
			Expr: deadLettered("rejected", "maxlen", "delivery_limit") + ` > 0`,
			For:  atOnce, Severity: Warning,
			Summary: "{{ $value | humanize }} messages were dead-lettered or dropped in the last five minutes.",
			Description: "Messages were rejected, were delivered too often, or found their queue full. A queue " +
				"without a dead-letter exchange has dropped them.",
			Fix: []string{"warren dead-letters list --stack " + s.Name},
		},
		{
			// Other queues can't move. An exclusive one stays on the node of its client.
			Name: "LeadersNotSpread",
			When: "a node leads more quorum queues than five plus twice the average",
			Expr: quorumLed + ` > 5 + 2 * scalar(avg(` + quorumLed + `))`,
			For:  lasting, Severity: Warning,
			Summary:     "Node {{ $labels.node }} leads {{ $value }} quorum queues, more than twice its share.",
			Description: RunbookLeadersNotSpread,
			Fix:         []string{"warren start --all --stack " + s.Name},
		},
	}
}

// deadLettered counts the messages of the last five minutes that were dead-lettered or dropped, for some
// reasons. Each reason has a metric, which not every series has. They are added up one by one, because the
// rates of several metrics would have the same labels.
func deadLettered(reasons ...string) string {
	sums := make([]string, len(reasons))
	for i, reason := range reasons {
		metric := `rabbitmq_global_messages_dead_lettered_` + reason + `_total{job="rabbitmq"}`
		sums[i] = `(sum(increase(` + metric + `[5m])) or vector(0))`
	}
	return strings.Join(sums, " + ")
}

func balancerRules(s Stack) []Rule {
	return []Rule{
		{
			Name:        "LoadBalancerDown",
			When:        "a load balancer does not answer",
			Expr:        `up{job="haproxy"} == 0`,
			For:         soon,
			Severity:    Critical,
			Summary:     "Load balancer {{ $labels.balancer }} does not answer.",
			Description: RunbookLoadBalancerDown,
			Fix:         []string{s.doctor(), logs, "docker start {{ $labels.container }}"},
		},
		{
			Name:     "VirtualAddressDown",
			When:     "no load balancer answers at the virtual address",
			Expr:     `max(warren_virtual_address_answers{job="warren"}) == 0`,
			For:      twoObservations,
			Severity: Critical,
			Summary:  "No load balancer answers at the virtual address.",
			Description: "Clients that know only this address can't connect. Either no host has taken it over, or " +
				"the load balancer there does not run.",
			Fix: []string{s.doctor(), "docker ps -a --filter label=" +
				topology.RoleLabel(topology.RoleVirtualAddress) + "  # on each host with a load balancer"},
		},
		{
			Name:     "NoServers",
			When:     "a load balancer has no node to send clients to",
			Expr:     `haproxy_backend_active_servers{job="haproxy",proxy="amqp"} == 0`,
			For:      soon,
			Severity: Critical,
			Summary:  "Load balancer {{ $labels.balancer }} has no node to send clients to.",
			Description: "No node is part of a majority, as the load balancer's checks see it. Clients are sent to " +
				"nodes that may not confirm anything.",
			Fix: []string{s.doctor(), logs},
		},
		{
			Name: "ServerDown",
			When: "a node runs, and a load balancer does not use it",
			Expr: `max by (balancer, container, node) (label_replace(` +
				`haproxy_server_status{job="haproxy",proxy="amqp",state="UP",server!~".*-minority"},` +
				` "node", "$1", "server", "(.*)")) == 0 and on (node) up{job="rabbitmq"} == 1`,
			For:         afterRestart,
			Severity:    Warning,
			Summary:     "Load balancer {{ $labels.balancer }} sends no clients to {{ $labels.node }}, which runs.",
			Description: RunbookServerDown,
			Fix:         []string{s.doctor(), logs},
		},
	}
}

// jobAgents is what the readings of agents are called.
const jobAgents = "warren"

// One agent exports the metrics of the whole cluster. Another one takes over when its node goes, and agents
// that are cut off from each other both export. So alerts aggregate them, such that the agent that sees most
// counts.

// clock is the clock of an agent's machine.
const clock = `warren_agent_time_seconds{job="warren"}`

func agentRules(s Stack) []Rule {
	return []Rule{
		{
			Name:     "ClockSkew",
			When:     "the clocks of a host and of Prometheus differ by more than 5 s",
			Expr:     `abs(` + clock + ` - timestamp(` + clock + `)) > 5`,
			For:      afterRestart,
			Severity: Warning,
			Summary:  "The clock of {{ $labels.agent }} differs from Prometheus' by {{ $value | humanizeDuration }}.",
			Description: "Messages expire too early or too late, and logs of several hosts are out of order. " +
				"Certificates may be rejected.",
			Fix: []string{"timedatectl  # on the host of {{ $labels.container }}, and on that of Prometheus"},
		},
		{
			Name:     "TaskOverdue",
			When:     "a [routine task](day-two.md#run-routine-work-on-a-timer) has failed or has not run",
			Expr:     `time() - max by (task) (warren_task_due_seconds{job="warren"}) > 0`,
			For:      afterRestart,
			Severity: Warning,
			Summary:  "The task {{ $labels.task }} is overdue by {{ $value | humanizeDuration }}.",
			Description: "The task has failed, or its timer does not run. Without backups, recent messages " +
				"cannot be restored. Without renewals, the certificates expire.",
			Fix: []string{
				"systemctl list-timers 'warren-*'  # on the machine with the timers",
				"journalctl -u warren-" + s.Name + "-{{ $labels.task }}",
			},
		},
	}
}

// certificateLeft is for how many seconds a certificate is still valid.
const certificateLeft = `min by (host) (warren_certificate_ends_seconds{job="warren"}) - time()`

func certificateRules(s Stack) []Rule {
	return []Rule{
		{
			Name:        "CertificateEnded",
			When:        "a certificate has ended",
			Expr:        certificateLeft + ` < 0`,
			For:         soon,
			Severity:    Critical,
			Summary:     "The certificate of {{ $labels.host }} has expired.",
			Description: RunbookCertificateFails,
			Fix:         []string{s.doctor(), "warren renew --stack " + s.Name},
		},
		{
			Name: "CertificateEnds",
			When: "a certificate expires within 30 days, and within a fifth of its lifetime",
			Expr: certificateLeft + ` > 0 and min by (host) (warren_certificate_warning_seconds{job="warren"}) < time()`,
			For:  soon, Severity: Warning,
			Summary:     "The certificate of {{ $labels.host }} expires in {{ $value | humanizeDuration }}.",
			Description: RunbookCertificateFails,
			Fix:         []string{s.doctor(), "warren renew --stack " + s.Name},
		},
	}
}

// watchRules watch those who watch.
func watchRules(s Stack) []Rule {
	const start = "docker start {{ $labels.container }}"
	return []Rule{
		{
			Name:        "RulesFail",
			When:        "Prometheus can't evaluate some of the alerts",
			Expr:        `sum by (container) (increase(prometheus_rule_evaluation_failures_total{job="prometheus"}[2m])) > 0`,
			For:         soon,
			Severity:    Warning,
			Summary:     "Prometheus can't evaluate some of the alerts.",
			Description: "An alert that can't be evaluated never fires. The log of Prometheus says which, and why.",
			Fix:         []string{logs},
		},
		{
			Name:        "PrometheusDown",
			When:        "the Prometheus on the other host does not answer",
			Expr:        `up{job="prometheus"} == 0`,
			For:         afterRestart,
			Severity:    Warning,
			Summary:     "Prometheus {{ $labels.monitor }} does not answer.",
			Description: RunbookMonitoringDown,
			Fix:         []string{s.doctor(), logs, start},
		},
		{
			Name:        "AlertmanagerDown",
			When:        "an Alertmanager does not answer",
			Expr:        `up{job="alertmanager"} == 0`,
			For:         afterRestart,
			Severity:    Warning,
			Summary:     "Alertmanager {{ $labels.monitor }} does not answer.",
			Description: RunbookMonitoringDown,
			Fix:         []string{s.doctor(), logs, start},
		},
		{
			// One counts as failed when Alertmanager has tried for a minute, or the receiver has refused it. A
			// minute later it tries again.
			Name: "NotificationsFail",
			When: "a notification failed in the last 10 min",
			Expr: `sum by (container, integration) (increase(` +
				`alertmanager_notifications_failed_total{job="alertmanager"}[10m])) > 0`,
			For:      atOnce,
			Severity: Warning,
			Summary:  "Alertmanager could not tell somebody of alerts, by {{ $labels.integration }}.",
			Description: "Whoever should be told does not know of some alerts. The receiver does not answer, or " +
				"warren:alertReceivers has a wrong address or key. Alertmanager's log says which.",
			Fix: []string{logs},
		},
	}
}
