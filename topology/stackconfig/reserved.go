package stackconfig

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// reservedKeys are keys of rabbitmq.conf that an operator can't set, because they would move or lock what
// Warren depends on. A key covers those below it.
//
// Keys that Warren renders need no entry here: another value is refused for all but Overridable. What has an
// entry is explained better, or is not rendered in every cluster. What a node alone can show, such as a
// setting that locks out Warren's agent, needs none either: the trial finds that.
var reservedKeys = []struct {
	keys           []string
	effect, remedy string
}{
	{
		[]string{"cluster_formation"},
		"decides which nodes form the cluster", "set warren:nodes",
	}, {
		[]string{"cluster_name"},
		"changes the name of the cluster, which is the stack's", "",
	}, {
		[]string{"cluster_partition_handling"},
		"decides what nodes do after a partition", "set warren:partitionHandling, in series before 4.3",
	}, {
		[]string{"vm_memory_high_watermark"},
		"decides when a node blocks publishers", "set warren:memoryHighWatermark",
	}, {
		[]string{"total_memory_available_override_value"},
		"hides the limit of the node's container", "set warren:memoryLimit",
	}, {
		[]string{"raft.wal_max_size_bytes", "quorum_queue.wal_max_size_bytes"},
		"decides how much memory the write-ahead log takes, which depends on the memory limit",
		"raise warren:memoryLimit",
	}, {
		[]string{"disk_free_limit"},
		"decides when a node blocks publishers", "set warren:diskFreeLimit",
	}, {
		[]string{"heartbeat"},
		"is the heartbeat that nodes propose", "set warren:heartbeatSeconds",
	}, {
		[]string{"connection_max", "max_connections", "ranch_connection_max"},
		"needs other limits on open files and in HAProxy", "set warren:connectionMax",
	}, {
		[]string{"log.console.level", "log.file.level"},
		"is the level of the log", "set warren:logLevel",
	}, {
		[]string{"net_ticktime", "raft.adaptive_failure_detector"},
		"decides how soon nodes notice a failure", "set warren:failureDetection",
	}, {
		[]string{"listeners", "tcp_listen_options.port", "tcp_listen_options.fd"},
		"moves or adds AMQP listeners: HAProxy and clients look for them on port 5672",
		"set warren:ports for the ports on the host",
	}, {
		[]string{"proxy_protocol"},
		"keeps out every client that does not speak the PROXY protocol, Warren's included", "",
	}, {
		[]string{
			"management.tcp.port", "management.tcp.ip", "management.ssl.port", "management.ssl.ip",
			"management.listener", "management.path_prefix",
		},
		"moves the management interface: HAProxy checks it and Warren's agent calls it at port 15672",
		"set warren:ports for the ports on the host",
	}, {
		[]string{
			"management.disable_stats", "management_agent.disable_metrics_collector",
			"deprecated_features.permit.management_metrics_collection",
		},
		"takes away the numbers that Warren judges queues and nodes by", "",
	}, {
		[]string{"management.restrictions.quorum_queue_replica_operations"},
		"keeps Warren's agent from giving queues their replicas", "",
	}, {
		[]string{"quorum_queue.continuous_membership_reconciliation"},
		"lets RabbitMQ move replicas while Warren's agent does", "",
	}, {
		[]string{
			"prometheus.tcp.port", "prometheus.tcp.ip", "prometheus.ssl.port", "prometheus.ssl.ip",
			"prometheus.path", "prometheus.return_per_object_metrics",
		},
		"moves or changes the metrics, which Warren's agent and Prometheus read", "",
	}, {
		[]string{"load_definitions", "management.load_definitions", "definitions"},
		"replaces the definitions that Warren's users come from",
		"import yours into the running cluster, by `rabbitmqctl import_definitions`",
	}, {
		[]string{
			"default_user", "default_pass", "default_vhost", "default_permissions", "default_user_tags",
			"default_users",
		},
		"is for users that come without definitions, and Warren's come with them",
		"set warren:username and warren:adminPassword, or add users to the running cluster",
	}, {
		[]string{"distribution"},
		"moves the port on which nodes and command line tools reach one another", "",
	}, {
		[]string{"raft.data_dir", "stream.data_dir"},
		"moves data out of the node's volume", "",
	}, {
		[]string{"prevent_startup_if_node_was_reset"},
		"keeps a node whose volume was replaced from coming back", "",
	},
}

// OverridableKeys are the keys that Warren renders and an operator may set to something else: they tune, and
// nothing depends on them.
var OverridableKeys = []string{
	"queue_leader_locator", "queue_master_locator", "anonymous_login_user",
	"log.file.rotation.size", "log.file.rotation.count",
	"tcp_listen_options.backlog", "tcp_listen_options.nodelay", "tcp_listen_options.keepalive",
	"stream.advertised_host", "stream.advertised_port",
	"stream.advertised_tls_host", "stream.advertised_tls_port",
}

// confRefusal is a reason why a line can't be appended to what Warren renders.
type confRefusal struct {
	// Wrong says what is wrong, Remedy what to do about it.
	Wrong, Remedy string
}

// confRefusals checks the operator's own lines of rabbitmq.conf. rendered are the values that Warren renders
// itself, by key, and ports the uses of the ports that are taken inside a node's container. What other keys
// mean is RabbitMQ's to judge.
func confRefusals(lines string, rendered map[string]string, ports map[int]string) []confRefusal {
	var refusals []confRefusal
	settings, mistakes := parseConf(lines)
	for _, m := range mistakes {
		line := fmt.Sprintf("has the line %d", m.Line)
		if m.Key != "" {
			line += " for " + m.Key
		}
		refusals = append(refusals, confRefusal{
			line + ", which " + m.Problem, "write key = value on one line, or # and a comment",
		})
	}
	firstLine := map[string]int{}
	for _, s := range settings {
		place := fmt.Sprintf("sets %s on line %d", s.Key, s.Line)
		effect, remedy := reserved(s, rendered, ports)
		if first, twice := firstLine[s.Canonical]; effect != "" {
			refusals = append(refusals, confRefusal{place + ", which " + effect, remedy})
		} else if twice {
			again := fmt.Sprintf("%s and before on line %d", place, first)
			refusals = append(refusals, confRefusal{again, "leave one of them out"})
		} else {
			firstLine[s.Canonical] = s.Line
		}
	}
	return refusals
}

// reserved says what a setting would do to what Warren depends on, and what to do instead; the effect is
// empty for one that an operator is free to make.
func reserved(s confSetting, rendered map[string]string, ports map[int]string) (effect, remedy string) {
	value, isRendered := rendered[s.Canonical]
	if isRendered && value == s.Value {
		return "", ""
	}
	remedy = "leave it out"
	for _, r := range reservedKeys {
		if slices.ContainsFunc(r.keys, func(key string) bool { return covers(key, s.Canonical) }) {
			if r.remedy != "" {
				remedy += " and " + r.remedy
			}
			return r.effect, remedy
		}
	}
	if isRendered && !slices.Contains(OverridableKeys, s.Canonical) {
		return "Warren sets itself", remedy
	}
	if use, taken := ports[listenerPort(s)]; taken {
		return "takes the port of " + use, "use another port"
	}
	return "", ""
}

// covers reports whether a reserved key stands for another one.
func covers(reserved, key string) bool { return strings.HasPrefix(key+".", reserved+".") }

var (
	listenerKey = regexp.MustCompile(`(^|\.)(listeners\.|(tcp|ssl)\.port$)`)
	endingPort  = regexp.MustCompile(`(^|:)([0-9]+)$`)
)

// listenerPort is the port that a setting has a plugin listen on; 0 if it is about something else.
func listenerPort(s confSetting) int {
	m := endingPort.FindStringSubmatch(s.Value)
	if m == nil || !listenerKey.MatchString(s.Canonical) {
		return 0
	}
	port, _ := strconv.Atoi(m[2]) // out of range is no port of ours
	return port
}
