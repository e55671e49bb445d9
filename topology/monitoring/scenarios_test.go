package monitoring

import (
	"fmt"
	"maps"
	"time"

	"warren/internal/peer"
)

// scenario describes how the metrics of a three-node stack change over time, and which alerts must fire
// when.
type scenario struct {
	name string
	// changes contains the series that differ from a healthy stack, by name. The values use promtool's
	// notation with one value per scrape: "3x12" is 3 followed by 12 repetitions, "0+5x12" starts at 0 and
	// grows by 5 per scrape, "_" is a missing sample, and "stale" marks the end of a series. An empty string
	// stands for a missing series.
	changes map[string]string
	// firing maps times since the start of the scenario to the complete list of alerts that must be firing.
	firing map[time.Duration][]string
	// nearMisses lists the alerts whose conditions the scenario comes close to, but which must not fire. The
	// mutation test, which alters an alert's rule and expects a scenario to notice, uses the list to select
	// the scenarios for that alert.
	nearMisses []string
}

// The number of samples in a period. Scrapes are five seconds apart.
const (
	samplesIn1Min  = 12
	samplesIn2Min  = 2 * samplesIn1Min
	samplesIn10Min = 10 * samplesIn1Min
	samplesIn1Hour = 60 * samplesIn1Min
)

// nodeNames lists the nodes of the stack in the scenarios.
var nodeNames = []string{"rabbit1", "rabbit2", "rabbit3"}

// nodeSeries returns the name of a series that a node exports. labels is either empty or contains
// additional labels, each preceded by a comma.
func nodeSeries(metric, node, labels string) string {
	return fmt.Sprintf(`%s{job="rabbitmq",instance="%s:15692",node="%s",container="warren-test-%s"%s}`,
		metric, node, node, node, labels)
}

// agentSeries returns the name of a series that is exported by an agent, Warren's helper process in a
// node's container.
func agentSeries(metric, agent, labels string) string {
	return fmt.Sprintf(`%s{job="warren",agent="%s",container="warren-test-%s"%s}`, metric, agent, agent, labels)
}

// certificateExpiry returns the series for the time at which a host's certificate expires.
func certificateExpiry(host string) string {
	return agentSeries("warren_certificate_expiration_timestamp_seconds", "rabbit1", fmt.Sprintf(`,host="%s"`, host))
}

// certificateWarning returns the series for the time from which a host's certificate counts as expiring
// soon.
func certificateWarning(host string) string {
	return agentSeries("warren_certificate_warning_timestamp_seconds", "rabbit1", fmt.Sprintf(`,host="%s"`, host))
}

// backupSeries returns a series about the backup task.
func backupSeries(metric string) string {
	return agentSeries("warren_task_"+metric, "rabbit1", `,task="backup"`)
}

// repairSeries returns a series about one kind of problem on the node rabbit2.
func repairSeries(metric string, kind peer.ProblemKind) string {
	return agentSeries("warren_agent_"+metric, "rabbit2", fmt.Sprintf(`,kind="%s"`, kind))
}

// queueSeries returns a series of the monitored queue "orders".
func queueSeries(metric string) string {
	return fmt.Sprintf(`rabbitmq_detailed_queue_%s{job="rabbitmq-queues",instance="rabbit1:15691",node="rabbit1",`+
		`container="warren-test-rabbit1",vhost="/",queue="orders"}`, metric)
}

// queueScrapeUp returns the series that shows whether a node reports the monitored queues.
func queueScrapeUp(node string) string {
	return fmt.Sprintf(`up{job="rabbitmq-queues",instance="%s:15692",node="%s",container="warren-test-%s"}`,
		node, node, node)
}

// queuesLedBy returns the series for the number of quorum queues that a node leads.
func queuesLedBy(node string) string {
	return agentSeries("warren_quorum_queue_leaders", "rabbit1", fmt.Sprintf(`,node="%s"`, node))
}

// linkState returns the series for the state of a node's connection to a peer. The value 3 means that the
// connection is up.
func linkState(node, peer string) string {
	return nodeSeries("erlang_vm_dist_node_state", node, fmt.Sprintf(`,peer="rabbit@%s"`, peer))
}

// balancerSeesNodeUp returns the series that shows whether the load balancer considers a node to be up.
func balancerSeesNodeUp(node string) string {
	return fmt.Sprintf(`haproxy_server_status{job="haproxy",balancer="haproxy",container="warren-test-haproxy",`+
		`proxy="amqp",server="%s",state="UP"}`, node)
}

// These are the series that Prometheus, Alertmanager and the load balancer export.
const (
	ruleFailures        = `prometheus_rule_evaluation_failures_total{job="prometheus"}`
	prometheusUp        = `up{job="prometheus",instance="prometheus-h2"}`
	alertmanagerUp      = `up{job="alertmanager",instance="alertmanager:9093"}`
	failedNotifications = `alertmanager_notifications_failed_total{job="alertmanager",integration="webhook",reason="other"}`
	balancerUp          = `up{job="haproxy",instance="haproxy:8405",balancer="haproxy",container="warren-test-haproxy"}`
	activeServers       = `haproxy_backend_active_servers{job="haproxy",balancer="haproxy",` +
		`container="warren-test-haproxy",proxy="amqp"}`
)

// virtualAddressUp is the series that shows whether a load balancer responds at the virtual address.
var virtualAddressUp = agentSeries("warren_virtual_address_up", "rabbit1", "")

// always extends a value to an hour and twenty minutes of samples, which is longer than any scenario. The
// value is either a constant such as "3", or a start and an increment per scrape such as "0+5".
func always(value string) string { return value + "x" + fmt.Sprint(samplesIn1Hour+2*samplesIn10Min) }

// stepAfterOneMinute returns samples that have one value for the first minute, and another value from then
// on.
func stepAfterOneMinute(before, after string) string {
	return fmt.Sprintf("%sx%d %s", before, samplesIn1Min-1, always(after))
}

// healthySeries returns the metrics of a healthy three-node stack in which each node handles 100 messages
// per second.
func healthySeries() map[string]string {
	series := map[string]string{balancerUp: always("1"), activeServers: always("3"), ruleFailures: always("0"),
		prometheusUp: always("1"), alertmanagerUp: always("1"), failedNotifications: always("0")}
	series[agentSeries("warren_agent_time_seconds", "rabbit1", "")] = always("0+5")
	for _, state := range []string{"without_leader", "down", "under_replicated", "with_offline_replicas"} {
		series[agentSeries("warren_queues_"+state, "rabbit1", "")] = always("0")
	}
	for _, metric := range []string{"repairs_total", "repairs_exhausted", "problems"} {
		series[repairSeries(metric, peer.VHostStopped)] = always("0")
	}
	series[queueSeries("consumers")] = always("1")
	series[queueSeries("messages_ready")] = always("3")
	series[queueSeries("messages")] = always("3")
	series[queueSeries("process_reductions_total")] = always("1000+100")
	for _, host := range []string{"rabbit1", "haproxy"} {
		// Times are in seconds since the start of the scenario, so the certificates expire in about a year.
		series[certificateExpiry(host)] = always("30000000")
		series[certificateWarning(host)] = always("27000000")
	}
	for _, node := range nodeNames {
		series[nodeSeries("up", node, "")] = always("1")
		series[nodeSeries("rabbitmq_alarms_memory_used_watermark", node, "")] = always("0")
		series[nodeSeries("rabbitmq_alarms_free_disk_space_watermark", node, "")] = always("0")
		series[nodeSeries("rabbitmq_disk_space_available_bytes", node, "")] = always("50000000000")
		series[nodeSeries("rabbitmq_disk_space_available_limit_bytes", node, "")] = always("2000000000")
		series[nodeSeries("rabbitmq_global_messages_received_confirm_total", node, `,protocol="amqp091"`)] = always("0+500")
		series[nodeSeries("rabbitmq_global_messages_confirmed_total", node, `,protocol="amqp091"`)] = always("0+500")
		for _, reason := range []string{"rejected", "expired", "maxlen", "delivery_limit"} {
			series[nodeSeries("rabbitmq_global_messages_dead_lettered_"+reason+"_total", node, "")] = always("0")
		}
		series[nodeSeries("rabbitmq_global_consumers", node, `,protocol="amqp091"`)] = always("2")
		series[nodeSeries("rabbitmq_queue_messages_ready", node, "")] = always("5")
		series[nodeSeries("rabbitmq_queue_messages_ready_bytes", node, "")] = always("500")
		series[nodeSeries("rabbitmq_queue_messages_unacked", node, "")] = always("20")
		series[nodeSeries("rabbitmq_channel_messages_unconfirmed", node, "")] = always("0")
		series[nodeSeries("warren_raft_elections", node, "")] = always("700")
		series[nodeSeries("warren_raft_stopped_replicas", node, "")] = always("0")
		series[nodeSeries("warren_raft_groups", node, "")] = always("2000")
		series[queueScrapeUp(node)] = always("1")
		series[queuesLedBy(node)] = always("10")
		series[balancerSeesNodeUp(node)] = always("1")
		// HAProxy has a backup server for each node, which it uses only while no node is part of a majority.
		series[balancerSeesNodeUp(node+"-minority")] = always("0")
		for _, peer := range nodeNames {
			if peer != node {
				series[linkState(node, peer)] = always("3")
			}
		}
	}
	return series
}

// onEveryNode returns changes that give a metric the same values on all nodes.
func onEveryNode(metric, labels, values string) map[string]string {
	changes := map[string]string{}
	for _, node := range nodeNames {
		changes[nodeSeries(metric, node, labels)] = values
	}
	return changes
}

// nodesDown returns the changes for nodes that stop after the first minute and stay down for the given
// number of samples.
func nodesDown(samples int, nodes ...string) map[string]string {
	// outageFormat produces samples from two arguments: the normal value, and the value during the outage.
	outageFormat := fmt.Sprintf("%sx%d %sx%d %s", "%[1]s", samplesIn1Min-1, "%[2]s", samples-1, always("%[1]s"))
	changes := map[string]string{activeServers: fmt.Sprintf(outageFormat, "3", fmt.Sprint(3-len(nodes)))}
	for _, node := range nodes {
		changes[nodeSeries("up", node, "")] = fmt.Sprintf(outageFormat, "1", "0")
		changes[queueScrapeUp(node)] = fmt.Sprintf(outageFormat, "1", "0")
		changes[balancerSeesNodeUp(node)] = fmt.Sprintf(outageFormat, "1", "0")
		for _, peer := range nodeNames {
			if peer != node {
				changes[linkState(node, peer)] = fmt.Sprintf("3x%d _x%d %s", samplesIn1Min-1, samples, always("3"))
				changes[linkState(peer, node)] = fmt.Sprintf("3x%d _x%d %s", samplesIn1Min-1, samples, always("3"))
			}
		}
	}
	return changes
}

// scenarios lists all scenarios. Every alert must fire in at least one of them.
var scenarios = []scenario{
	{
		name:   "nothing is wrong",
		firing: map[time.Duration][]string{time.Minute: nil, 5 * time.Minute: nil},
	},
	{
		name: "a node restarts",
		// The node returns 15 seconds before the two minutes after which RabbitMQNodeDown would fire.
		changes:    nodesDown(samplesIn2Min-3, "rabbit2"),
		firing:     map[time.Duration][]string{2 * time.Minute: nil, 3 * time.Minute: nil, 5 * time.Minute: nil},
		nearMisses: []string{"RabbitMQNodeDown", "RabbitMQBackendServerDown", "RabbitMQNetworkPartition"},
	},
	{
		name:    "a node stops",
		changes: nodesDown(samplesIn1Hour, "rabbit2"),
		firing: map[time.Duration][]string{
			2 * time.Minute: nil, 3*time.Minute + 15*time.Second: {"RabbitMQNodeDown"},
		},
		nearMisses: []string{"RabbitMQQueueMetricsMissing"},
	},
	{
		name:    "two nodes stop",
		changes: nodesDown(samplesIn1Hour, "rabbit1", "rabbit3"),
		firing: map[time.Duration][]string{
			time.Minute + 10*time.Second: nil, time.Minute + 30*time.Second: {"RabbitMQNoMajority"},
			4 * time.Minute: {"RabbitMQNoMajority", "RabbitMQNodeDown"},
		},
	},
	{
		name:    "all nodes stop, and the load balancer has no servers",
		changes: nodesDown(samplesIn1Hour, nodeNames...),
		firing: map[time.Duration][]string{
			time.Minute + 10*time.Second: nil,
			time.Minute + 30*time.Second: {"RabbitMQNoMajority", "RabbitMQNoBackendServers"},
		},
	},
	{
		name: "a node is cut off from its peers",
		changes: map[string]string{
			linkState("rabbit1", "rabbit2"): stepAfterOneMinute("3", "_"),
			linkState("rabbit1", "rabbit3"): stepAfterOneMinute("3", "_"),
			linkState("rabbit2", "rabbit1"): stepAfterOneMinute("3", "1"),
			linkState("rabbit3", "rabbit1"): stepAfterOneMinute("3", "_"),
			balancerSeesNodeUp("rabbit1"):   stepAfterOneMinute("1", "0"), activeServers: stepAfterOneMinute("3", "2"),
		},
		firing: map[time.Duration][]string{
			time.Minute + 10*time.Second: nil, time.Minute + 30*time.Second: {"RabbitMQNetworkPartition"},
			3*time.Minute + 10*time.Second: {"RabbitMQNetworkPartition", "RabbitMQBackendServerDown"},
		},
	},
	{
		name: "two nodes are cut off from each other for a moment",
		changes: map[string]string{
			linkState("rabbit1", "rabbit2"): fmt.Sprintf("3x%d _ _ %s", samplesIn1Min, always("3")),
			linkState("rabbit2", "rabbit1"): fmt.Sprintf("3x%d _ _ %s", samplesIn1Min, always("3")),
		},
		firing: map[time.Duration][]string{time.Minute + 10*time.Second: nil, time.Minute +
			25*time.Second: nil},
		nearMisses: []string{"RabbitMQNetworkPartition"},
	},
	{
		name: "a node runs out of memory",
		changes: map[string]string{nodeSeries("rabbitmq_alarms_memory_used_watermark", "rabbit3",
			""): stepAfterOneMinute("0", "1")},
		firing: map[time.Duration][]string{
			time.Minute - 5*time.Second: nil, time.Minute + 5*time.Second: {"RabbitMQMemoryAlarm"},
		},
	},
	{
		name: "a node runs out of disk",
		changes: map[string]string{nodeSeries("rabbitmq_alarms_free_disk_space_watermark", "rabbit3",
			""): stepAfterOneMinute("0", "1")},
		firing: map[time.Duration][]string{
			time.Minute - 5*time.Second: nil, time.Minute + 5*time.Second: {"RabbitMQDiskAlarm"},
		},
	},
	{
		name: "a disk is full, and its node does not report the alarm",
		changes: map[string]string{
			nodeSeries("rabbitmq_disk_space_available_bytes", "rabbit3", ""): stepAfterOneMinute("50000000000", "0"),
		},
		firing: map[time.Duration][]string{
			time.Minute - 5*time.Second: nil, time.Minute + 5*time.Second: {"RabbitMQDiskAlarm"},
		},
	},
	{
		name: "a disk with 50 GB free fills up by 3 GB per hour",
		changes: map[string]string{
			// 3 GB per hour is 4,166,666 bytes per scrape.
			nodeSeries("rabbitmq_disk_space_available_bytes", "rabbit1", ""): fmt.Sprintf("50000000000-4166666x%d",
				samplesIn1Hour+2*samplesIn10Min),
		},
		firing: map[time.Duration][]string{
			20 * time.Minute: nil, 35 * time.Minute: nil, 50 * time.Minute: {"RabbitMQDiskSpaceFillingUp"},
		},
	},
	{
		name: "a disk with 50 GB free fills up by only 1 GB per hour",
		changes: map[string]string{
			// 1 GB per hour is 1,388,888 bytes per scrape.
			nodeSeries("rabbitmq_disk_space_available_bytes", "rabbit1", ""): fmt.Sprintf("50000000000-1388888x%d",
				samplesIn1Hour+2*samplesIn10Min),
		},
		firing:     map[time.Duration][]string{50 * time.Minute: nil},
		nearMisses: []string{"RabbitMQDiskSpaceFillingUp"},
	},
	{
		name: "a disk with 50 GB free receives a single 5 GB file",
		changes: map[string]string{
			nodeSeries("rabbitmq_disk_space_available_bytes", "rabbit1",
				""): fmt.Sprintf("50000000000x%d 45000000000x%d",
				samplesIn1Hour/2, samplesIn1Hour/2+2*samplesIn10Min),
		},
		firing:     map[time.Duration][]string{50 * time.Minute: nil, time.Hour: nil},
		nearMisses: []string{"RabbitMQDiskSpaceFillingUp"},
	},
	{
		name: "messages are published, but none is confirmed any more",
		changes: onEveryNode("rabbitmq_global_messages_confirmed_total", `,protocol="amqp091"`,
			stepAfterOneMinute("0+500", "30000")),
		firing: map[time.Duration][]string{
			time.Minute + 20*time.Second: nil, time.Minute + 45*time.Second: {"RabbitMQNoPublisherConfirms"},
		},
	},
	{
		name: "publishers wait for confirms, and publish nothing meanwhile",
		changes: merge(
			onEveryNode("rabbitmq_global_messages_confirmed_total", `,protocol="amqp091"`, always("500")),
			onEveryNode("rabbitmq_global_messages_received_confirm_total", `,protocol="amqp091"`, always("501")),
			onEveryNode("rabbitmq_channel_messages_unconfirmed", "", always("1")),
		),
		firing: map[time.Duration][]string{time.Minute: {"RabbitMQNoPublisherConfirms"}},
	},
	{
		name: "nothing is published",
		changes: merge(
			onEveryNode("rabbitmq_global_messages_confirmed_total", `,protocol="amqp091"`, always("0")),
			onEveryNode("rabbitmq_global_messages_received_confirm_total", `,protocol="amqp091"`, always("0")),
		),
		firing:     map[time.Duration][]string{2 * time.Minute: nil},
		nearMisses: []string{"RabbitMQNoPublisherConfirms"},
	},
	{
		name: "a queue has no leader",
		changes: map[string]string{agentSeries("warren_queues_without_leader", "rabbit1",
			""): stepAfterOneMinute("0", "1")},
		firing: map[time.Duration][]string{
			time.Minute + 25*time.Second: nil, time.Minute + 35*time.Second: {"RabbitMQQueueWithoutLeader"},
		},
	},
	{
		name: "a single observation catches an election",
		changes: map[string]string{
			agentSeries("warren_queues_without_leader", "rabbit1", ""): fmt.Sprintf("0x%d 2x3 %s", samplesIn1Min-1,
				always("0")),
		},
		firing: map[time.Duration][]string{
			time.Minute + 15*time.Second: nil, time.Minute + 35*time.Second: nil,
		},
		nearMisses: []string{"RabbitMQQueueWithoutLeader"},
	},
	{
		name: "elections keep repeating",
		// Each of the three nodes counts 1,300 elections per scrape, for 2,000 Raft groups.
		changes: onEveryNode("warren_raft_elections", "", stepAfterOneMinute("700", "2000+1300")),
		firing: map[time.Duration][]string{
			time.Minute + 30*time.Second: nil, 2 * time.Minute: {"RabbitMQFrequentLeaderElections"},
		},
	},
	{
		name: "every queue has three elections and then settles",
		// Each of the three nodes counts 2,000 more elections, for 2,000 Raft groups.
		changes:    onEveryNode("warren_raft_elections", "", stepAfterOneMinute("700", "2700")),
		firing:     map[time.Duration][]string{time.Minute + 45*time.Second: nil},
		nearMisses: []string{"RabbitMQFrequentLeaderElections"},
	},
	{
		name:    "a classic queue has crashed",
		changes: map[string]string{agentSeries("warren_queues_down", "rabbit1", ""): stepAfterOneMinute("0", "1")},
		firing: map[time.Duration][]string{
			2*time.Minute + 50*time.Second: nil, 3*time.Minute + 10*time.Second: {"RabbitMQQueueDown"},
		},
	},
	{
		name: "a queue was declared with too few nodes",
		changes: map[string]string{agentSeries("warren_queues_under_replicated", "rabbit1",
			""): stepAfterOneMinute("0", "1")},
		firing: map[time.Duration][]string{
			2*time.Minute + 50*time.Second: nil, 3*time.Minute + 10*time.Second: {"RabbitMQQueueUnderReplicated"},
		},
	},
	{
		name: "a node runs without its replicas",
		changes: map[string]string{agentSeries("warren_queues_with_offline_replicas", "rabbit1",
			""): stepAfterOneMinute("0", "4")},
		firing: map[time.Duration][]string{
			2*time.Minute + 50*time.Second: nil, 3*time.Minute + 10*time.Second: {"RabbitMQReplicaOffline"},
		},
	},
	{
		name: "one replica has stopped on a running node",
		changes: map[string]string{nodeSeries("warren_raft_stopped_replicas", "rabbit2",
			""): stepAfterOneMinute("0", "1")},
		firing: map[time.Duration][]string{
			2*time.Minute + 50*time.Second: nil, 3*time.Minute + 10*time.Second: {"RabbitMQReplicaOffline"},
		},
	},
	{
		name: "a node is down with its replicas",
		changes: merge(nodesDown(samplesIn1Hour, "rabbit2"), map[string]string{
			agentSeries("warren_queues_with_offline_replicas", "rabbit1", ""): stepAfterOneMinute("0", "4"),
		}),
		firing:     map[time.Duration][]string{4 * time.Minute: {"RabbitMQNodeDown"}},
		nearMisses: []string{"RabbitMQReplicaOffline"},
	},
	{
		name:    "a monitored queue loses its consumers",
		changes: map[string]string{queueSeries("consumers"): stepAfterOneMinute("1", "0")},
		firing: map[time.Duration][]string{
			10 * time.Minute: nil, 12 * time.Minute: {"RabbitMQQueueWithoutConsumers"},
		},
	},
	{
		name: "a monitored queue without consumers is empty",
		changes: map[string]string{
			queueSeries("consumers"): stepAfterOneMinute("1", "0"), queueSeries("messages_ready"): always("0"),
		},
		firing:     map[time.Duration][]string{12 * time.Minute: nil},
		nearMisses: []string{"RabbitMQQueueWithoutConsumers"},
	},
	{
		name: "nobody reads a monitored stream, which keeps its messages",
		changes: map[string]string{
			queueSeries("consumers"): stepAfterOneMinute("1", "0"),
			// The alert recognizes a stream by its count of Erlang process reductions, which is always 0.
			queueSeries("process_reductions_total"): always("0"),
		},
		firing:     map[time.Duration][]string{12 * time.Minute: nil},
		nearMisses: []string{"RabbitMQQueueWithoutConsumers"},
	},
	{
		name:    "a node does not report the monitored queues",
		changes: map[string]string{queueScrapeUp("rabbit1"): stepAfterOneMinute("1", "0")},
		firing: map[time.Duration][]string{
			2*time.Minute + 50*time.Second: nil, 3*time.Minute + 10*time.Second: {"RabbitMQQueueMetricsMissing"},
		},
	},
	{
		name: "a certificate that is valid for a year expires in 29 days",
		changes: map[string]string{
			// The values are in seconds. The warning period began a day ago.
			certificateExpiry("rabbit1"): always("2505600"), certificateWarning("rabbit1"): always("-86400"),
		},
		firing: map[time.Duration][]string{
			10 * time.Second: nil, 20 * time.Second: {"RabbitMQCertificateExpiringSoon"},
		},
	},
	{
		name: "a certificate that is valid for six days expires in three",
		changes: map[string]string{
			// The values are in seconds. The warning period begins in 1.8 days, when a fifth of the lifetime is
			// left.
			certificateExpiry("rabbit1"): always("259200"), certificateWarning("rabbit1"): always("155520"),
		},
		firing:     map[time.Duration][]string{time.Minute: nil},
		nearMisses: []string{"RabbitMQCertificateExpiringSoon"},
	},
	{
		name: "a certificate expires",
		// The certificate expires 70 seconds into the scenario. Its warning period began before the start.
		changes: map[string]string{certificateExpiry("rabbit1"): always("70"),
			certificateWarning("rabbit1"): always("-100")},
		firing: map[time.Duration][]string{
			time.Minute: {"RabbitMQCertificateExpiringSoon"}, time.Minute + 15*time.Second: nil,
			time.Minute + 35*time.Second: {"RabbitMQCertificateExpired"},
		},
	},
	{
		name:    "all consumers leave",
		changes: onEveryNode("rabbitmq_global_consumers", `,protocol="amqp091"`, stepAfterOneMinute("2", "0")),
		firing: map[time.Duration][]string{
			10 * time.Minute: nil, 12 * time.Minute: {"RabbitMQNoConsumers"},
			45 * time.Minute: {"RabbitMQNoConsumers"},
		},
	},
	{
		name: "all readers of a stream leave, which keeps its messages",
		changes: merge(
			onEveryNode("rabbitmq_global_consumers", `,protocol="amqp091"`, stepAfterOneMinute("2", "0")),
			// RabbitMQ counts the messages that a stream retains as ready, but does not count their bytes.
			onEveryNode("rabbitmq_queue_messages_ready_bytes", "", always("0")),
		),
		firing:     map[time.Duration][]string{12 * time.Minute: nil},
		nearMisses: []string{"RabbitMQNoConsumers"},
	},
	{
		name:       "there never was a consumer",
		changes:    onEveryNode("rabbitmq_global_consumers", `,protocol="amqp091"`, always("0")),
		firing:     map[time.Duration][]string{12 * time.Minute: nil},
		nearMisses: []string{"RabbitMQNoConsumers"},
	},
	{
		name: "the number of unacknowledged messages grows",
		changes: onEveryNode("rabbitmq_queue_messages_unacked", "",
			fmt.Sprintf("20x%d 20+10x%d", samplesIn10Min, samplesIn1Hour)),
		firing: map[time.Duration][]string{
			10 * time.Minute: nil, 15 * time.Minute: nil, 25 * time.Minute: {"RabbitMQUnackedMessagesGrowing"},
			45 * time.Minute: {"RabbitMQUnackedMessagesGrowing"},
		},
	},
	{
		name:       "the number of unacknowledged messages is high but constant",
		changes:    onEveryNode("rabbitmq_queue_messages_unacked", "", always("5000")),
		firing:     map[time.Duration][]string{25 * time.Minute: nil},
		nearMisses: []string{"RabbitMQUnackedMessagesGrowing"},
	},
	{
		name: "messages are rejected",
		changes: map[string]string{
			nodeSeries("rabbitmq_global_messages_dead_lettered_rejected_total", "rabbit1", ""): stepAfterOneMinute("0",
				"7"),
		},
		firing: map[time.Duration][]string{
			time.Minute - 5*time.Second: nil, time.Minute + 5*time.Second: {"RabbitMQMessagesDeadLettered"},
			10 * time.Minute: nil,
		},
	},
	{
		name: "messages expire in a queue that delays them",
		changes: map[string]string{
			nodeSeries("rabbitmq_global_messages_dead_lettered_expired_total", "rabbit1", ""): stepAfterOneMinute("0",
				"0+7"),
		},
		firing:     map[time.Duration][]string{2 * time.Minute: nil},
		nearMisses: []string{"RabbitMQMessagesDeadLettered"},
	},
	{
		name: "one node leads most queues",
		changes: map[string]string{
			queuesLedBy("rabbit1"): always("30"), queuesLedBy("rabbit2"): always("0"),
			queuesLedBy("rabbit3"): always("0"),
		},
		firing: map[time.Duration][]string{9 * time.Minute: nil, 11 * time.Minute: {"RabbitMQLeadersUnbalanced"}},
	},
	{
		name: "one node leads all queues, but there are only a few",
		changes: map[string]string{
			queuesLedBy("rabbit1"): always("4"), queuesLedBy("rabbit2"): always("0"),
			queuesLedBy("rabbit3"): always("0"),
		},
		firing:     map[time.Duration][]string{11 * time.Minute: nil},
		nearMisses: []string{"RabbitMQLeadersUnbalanced"},
	},
	{
		name: "an agent that is cut off sees no leaders, and one that has taken over sees all",
		changes: map[string]string{
			agentSeries("warren_queues_without_leader", "rabbit1", ""): stepAfterOneMinute("0", "9"),
			agentSeries("warren_queues_without_leader", "rabbit2", ""): always("0"),
		},
		firing:     map[time.Duration][]string{4 * time.Minute: nil},
		nearMisses: []string{"RabbitMQQueueWithoutLeader"},
	},
	{
		name: "a queue has no leader, and another agent takes over",
		changes: map[string]string{
			agentSeries("warren_queues_without_leader", "rabbit1", ""): fmt.Sprintf("1x%d stale", samplesIn1Min-1),
			agentSeries("warren_queues_without_leader", "rabbit2", ""): fmt.Sprintf("_x%d %s", samplesIn1Min,
				always("1")),
		},
		firing: map[time.Duration][]string{time.Minute + 10*time.Second: {"RabbitMQQueueWithoutLeader"}},
	},
	{
		name:    "a clock is ten seconds behind",
		changes: map[string]string{agentSeries("warren_agent_time_seconds", "rabbit1", ""): always("-10+5")},
		firing:  map[time.Duration][]string{time.Minute: nil, 3 * time.Minute: {"RabbitMQClockSkew"}},
	},
	{
		name:       "a clock is two seconds behind",
		changes:    map[string]string{agentSeries("warren_agent_time_seconds", "rabbit1", ""): always("-2+5")},
		firing:     map[time.Duration][]string{3 * time.Minute: nil},
		nearMisses: []string{"RabbitMQClockSkew"},
	},
	{
		name: "a virtual host stays stopped",
		changes: map[string]string{
			repairSeries("problems", peer.VHostStopped): stepAfterOneMinute("0", "1"),
		},
		firing: map[time.Duration][]string{
			2*time.Minute + 50*time.Second: nil, 3*time.Minute + 10*time.Second: {"RabbitMQVHostStopped"},
		},
	},
	{
		name: "a virtual host stops and is restarted",
		changes: map[string]string{
			repairSeries("problems", peer.VHostStopped): "0x11 1x2 " + always("0"),
		},
		firing:     map[time.Duration][]string{time.Minute + 5*time.Second: nil, 4 * time.Minute: nil},
		nearMisses: []string{"RabbitMQVHostStopped"},
	},
	{
		name: "a replica crashes three times, and then keeps running",
		changes: map[string]string{
			// The repairs happen after 1, 11 and 21 minutes.
			repairSeries("repairs_total", peer.ReplicaStopped): "0x11 1x119 2x119 " + always("3"),
		},
		firing: map[time.Duration][]string{
			20 * time.Minute: nil, 26 * time.Minute: {"RabbitMQFrequentRepairs"}, 66 * time.Minute: nil,
		},
	},
	{
		name: "a frozen node is restarted three times",
		changes: map[string]string{
			// The agent cannot be scraped during the restarts, which include the minutes 5, 10 and 15.
			repairSeries("repairs_total", peer.VMFrozen): "0x57 stale _x5 1x53 stale _x5 2x53 stale _x5 " +
				always("3"),
		},
		firing: map[time.Duration][]string{16 * time.Minute: nil, 21 * time.Minute: {"RabbitMQFrequentRepairs"}},
	},
	{
		name: "one incident needs a thousand repairs",
		changes: map[string]string{
			// The repairs begin after four minutes, and take more than three minutes.
			repairSeries("repairs_total", peer.ReplicaStopped): "0x47 0+25x40 " + always("1000"),
		},
		firing:     map[time.Duration][]string{6 * time.Minute: nil, 16 * time.Minute: nil},
		nearMisses: []string{"RabbitMQFrequentRepairs"},
	},
	{
		name: "a node that was repaired long ago is restarted twice, and then replaced",
		changes: map[string]string{
			repairSeries("repairs_total", peer.ReplicaStopped): "7x57 stale _x5 7x53 stale _x5 7x53 stale _x5 " +
				always("0"),
		},
		firing:     map[time.Duration][]string{21 * time.Minute: nil},
		nearMisses: []string{"RabbitMQFrequentRepairs"},
	},
	{
		name: "a replica cannot be restarted",
		changes: map[string]string{
			repairSeries("repairs_exhausted", peer.ReplicaStopped): stepAfterOneMinute("0", "1"),
		},
		firing: map[time.Duration][]string{
			time.Minute + 10*time.Second: nil, time.Minute + 20*time.Second: {"RabbitMQRepairBudgetExhausted"},
		},
	},
	{
		name: "the last allowed repair succeeds",
		changes: map[string]string{
			repairSeries("repairs_exhausted", peer.ReplicaStopped): "0x11 1 " + always("0"),
		},
		firing:     map[time.Duration][]string{time.Minute: nil, 2 * time.Minute: nil},
		nearMisses: []string{"RabbitMQRepairBudgetExhausted"},
	},
	{
		name: "the next backup is overdue",
		changes: map[string]string{
			backupSeries("last_success_timestamp_seconds"): always("0"),
			backupSeries("due_timestamp_seconds"):          always("120"),
		},
		firing: map[time.Duration][]string{3 * time.Minute: nil, 5 * time.Minute: {"RabbitMQTaskOverdue"}},
	},
	{
		name:       "a backup was taken once, without a deadline for the next",
		changes:    map[string]string{backupSeries("last_success_timestamp_seconds"): always("0")},
		firing:     map[time.Duration][]string{5 * time.Minute: nil},
		nearMisses: []string{"RabbitMQTaskOverdue"},
	},
	{
		name:    "a rule cannot be evaluated",
		changes: map[string]string{ruleFailures: fmt.Sprintf("0x%d 0+1x%d", samplesIn1Min-1, samplesIn1Hour)},
		firing: map[time.Duration][]string{
			time.Minute + 5*time.Second: nil, time.Minute + 40*time.Second: {"PrometheusRuleFailures"},
		},
	},
	{
		name:    "the other Prometheus stops",
		changes: map[string]string{prometheusUp: stepAfterOneMinute("1", "0")},
		firing: map[time.Duration][]string{
			2*time.Minute + 50*time.Second: nil, 3*time.Minute + 10*time.Second: {"PrometheusDown"},
		},
	},
	{
		name: "the other Prometheus is replaced",
		changes: map[string]string{prometheusUp: fmt.Sprintf("1x%d 0x%d %s", samplesIn1Min-1, samplesIn1Min,
			always("1"))},
		firing:     map[time.Duration][]string{2 * time.Minute: nil, 4 * time.Minute: nil},
		nearMisses: []string{"PrometheusDown"},
	},
	{
		name:    "a consumer is too slow",
		changes: map[string]string{queueSeries("messages"): stepAfterOneMinute("3", "1001")},
		firing:  map[time.Duration][]string{5 * time.Minute: nil, 7 * time.Minute: {"RabbitMQQueueBacklog"}},
	},
	{
		name: "a burst is consumed within two minutes",
		changes: map[string]string{
			queueSeries("messages"): fmt.Sprintf("3x%d 5000x%d %s", samplesIn1Min-1, 2*samplesIn1Min, always("3")),
		},
		firing:     map[time.Duration][]string{2 * time.Minute: nil, 7 * time.Minute: nil},
		nearMisses: []string{"RabbitMQQueueBacklog"},
	},
	{
		name:    "Alertmanager stops",
		changes: map[string]string{alertmanagerUp: stepAfterOneMinute("1", "0")},
		firing: map[time.Duration][]string{
			2*time.Minute + 50*time.Second: nil, 3*time.Minute + 10*time.Second: {"AlertmanagerDown"},
		},
	},
	{
		name: "Alertmanager is replaced",
		changes: map[string]string{
			alertmanagerUp: fmt.Sprintf("1x%d 0x%d %s", samplesIn1Min-1, samplesIn1Min, always("1")),
		},
		firing:     map[time.Duration][]string{2 * time.Minute: nil, 4 * time.Minute: nil},
		nearMisses: []string{"AlertmanagerDown"},
	},
	{
		name:    "a notification fails",
		changes: map[string]string{failedNotifications: stepAfterOneMinute("0", "1")},
		firing: map[time.Duration][]string{
			time.Minute - 5*time.Second: nil, time.Minute + 5*time.Second: {"AlertmanagerFailedToSendAlerts"},
			12 * time.Minute: nil,
		},
	},
	{
		name:       "notifications failed long ago",
		changes:    map[string]string{failedNotifications: always("3")},
		firing:     map[time.Duration][]string{time.Minute: nil, 12 * time.Minute: nil},
		nearMisses: []string{"AlertmanagerFailedToSendAlerts"},
	},
	{
		name: "the load balancer stops",
		changes: map[string]string{
			balancerUp: stepAfterOneMinute("1", "0"), activeServers: stepAfterOneMinute("3", "_"),
			balancerSeesNodeUp("rabbit1"): stepAfterOneMinute("1", "_"),
			balancerSeesNodeUp("rabbit2"): stepAfterOneMinute("1", "_"),
			balancerSeesNodeUp("rabbit3"): stepAfterOneMinute("1", "_"),
		},
		firing: map[time.Duration][]string{
			time.Minute + 10*time.Second: nil, time.Minute + 20*time.Second: {"RabbitMQLoadBalancerDown"},
		},
	},
	{
		name:    "the virtual address stops responding",
		changes: map[string]string{virtualAddressUp: stepAfterOneMinute("1", "0")},
		firing: map[time.Duration][]string{
			time.Minute + 25*time.Second: nil, time.Minute + 35*time.Second: {"RabbitMQVirtualAddressDown"},
		},
	},
	{
		name:       "the virtual address fails a single probe",
		changes:    map[string]string{virtualAddressUp: "1x12 0x3 " + always("1")},
		firing:     map[time.Duration][]string{time.Minute + 10*time.Second: nil, 2 * time.Minute: nil},
		nearMisses: []string{"RabbitMQVirtualAddressDown"},
	},
	{
		name: "the load balancer marks a running node as down",
		changes: map[string]string{
			balancerSeesNodeUp("rabbit2"): stepAfterOneMinute("1", "0"), activeServers: stepAfterOneMinute("3", "2"),
		},
		firing: map[time.Duration][]string{
			2 * time.Minute: nil, 3*time.Minute + 10*time.Second: {"RabbitMQBackendServerDown"},
		},
	},
}

// merge combines sets of series. If a series is in several sets, the last set takes precedence.
func merge(all ...map[string]string) map[string]string {
	merged := map[string]string{}
	for _, m := range all {
		maps.Copy(merged, m)
	}
	return merged
}
