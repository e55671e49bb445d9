package stackconfig

import (
	"slices"
	"strings"
)

// reservation is something that Warren depends on, and that an operator can't set.
type reservation struct {
	// keys set it in rabbitmq.conf; a key covers those below it. terms do so in advanced.config, as
	// application.key.
	keys, terms []string
	// effect says what setting it would do, and remedy what to do instead, if there is something.
	effect, remedy string
}

// reservations are what would move or lock what Warren depends on.
//
// Keys that Warren renders into rabbitmq.conf need no entry here: another value is refused for all but
// OverridableKeys. What has an entry is explained better, or is not rendered in every cluster. What a node
// alone can show, such as a setting that locks out Warren's agent, needs none either: the trial finds that.
var reservations = []reservation{
	{
		keys:   []string{"cluster_formation"},
		terms:  []string{"rabbit.cluster_formation", "rabbit.cluster_nodes"},
		effect: "decides which nodes form the cluster",
		remedy: "set warren:nodes",
	}, {
		keys:   []string{"cluster_name"},
		terms:  []string{"rabbit.cluster_name"},
		effect: "changes the name of the cluster, which is the stack's",
	}, {
		keys:   []string{"cluster_partition_handling"},
		terms:  []string{"rabbit.cluster_partition_handling"},
		effect: "decides what nodes do after a partition",
		remedy: "set warren:partitionHandling, in series before 4.3",
	}, {
		keys:   []string{"vm_memory_high_watermark"},
		terms:  []string{"rabbit.vm_memory_high_watermark"},
		effect: "decides when a node blocks publishers",
		remedy: "set warren:memoryHighWatermark",
	}, {
		keys:   []string{"total_memory_available_override_value"},
		terms:  []string{"rabbit.total_memory_available_override_value"},
		effect: "hides the limit of the node's container",
		remedy: "set warren:memoryLimit",
	}, {
		keys:   []string{"raft.wal_max_size_bytes", "quorum_queue.wal_max_size_bytes"},
		terms:  []string{"ra.wal_max_size_bytes", "rabbit.quorum_wal_max_size_bytes"},
		effect: "decides how much memory the write-ahead log takes, which depends on the memory limit",
		remedy: "raise warren:memoryLimit",
	}, {
		keys:   []string{"disk_free_limit"},
		terms:  []string{"rabbit.disk_free_limit"},
		effect: "decides when a node blocks publishers",
		remedy: "set warren:diskFreeLimit",
	}, {
		keys:   []string{"heartbeat"},
		terms:  []string{"rabbit.heartbeat"},
		effect: "is the heartbeat that nodes propose",
		remedy: "set warren:heartbeatSeconds",
	}, {
		keys:   []string{"connection_max", "max_connections", "ranch_connection_max"},
		terms:  []string{"rabbit.connection_max", "rabbit.ranch_connection_max"},
		effect: "needs other limits on open files and in HAProxy",
		remedy: "set warren:connectionMax",
	}, {
		keys:   []string{"log.console.level"},
		effect: "is the level of the log",
		remedy: "set warren:logLevel",
	}, {
		keys: []string{"net_ticktime", "raft.adaptive_failure_detector"},
		terms: []string{
			"kernel.net_ticktime", "kernel.net_setuptime", "kernel.inet_dist_connect_options",
			"kernel.inet_dist_listen_options", "aten.poll_interval", "aten.scaling_factor",
		},
		effect: "decides how soon nodes notice a failure",
		remedy: "set warren:failureDetection",
	}, {
		keys:   []string{"listeners", "tcp_listen_options.port", "tcp_listen_options.fd"},
		terms:  []string{"rabbit.tcp_listeners", "rabbit.ssl_listeners"},
		effect: "moves or adds AMQP listeners: HAProxy and clients look for them on port 5672",
		remedy: "set warren:ports for the ports on the host",
	}, {
		keys:   []string{"proxy_protocol"},
		terms:  []string{"rabbit.proxy_protocol"},
		effect: "keeps out every client that does not speak the PROXY protocol, Warren's included",
	}, {
		keys: []string{
			"management.tcp.port", "management.tcp.ip", "management.ssl.port", "management.ssl.ip",
			"management.listener", "management.path_prefix",
		},
		terms: []string{
			"rabbitmq_management.listener", "rabbitmq_management.tcp_config", "rabbitmq_management.ssl_config",
			"rabbitmq_management.path_prefix",
		},
		effect: "moves the management interface: HAProxy checks it and Warren's agent calls it at port 15672",
		remedy: "set warren:ports for the ports on the host",
	}, {
		keys: []string{
			"management.disable_stats", "management_agent.disable_metrics_collector",
			"deprecated_features.permit.management_metrics_collection",
		},
		terms: []string{
			"rabbitmq_management.disable_management_stats",
			"rabbitmq_management_agent.disable_metrics_collector",
		},
		effect: "takes away the numbers that Warren judges queues and nodes by",
	}, {
		keys:   []string{"management.restrictions.quorum_queue_replica_operations"},
		terms:  []string{"rabbitmq_management.quorum_queue_replica_operations"},
		effect: "keeps Warren's agent from giving queues their replicas",
	}, {
		keys:   []string{"quorum_queue.continuous_membership_reconciliation"},
		terms:  []string{"rabbit.quorum_membership_reconciliation_enabled"},
		effect: "lets RabbitMQ move replicas while Warren's agent does",
	}, {
		keys: []string{
			"prometheus.tcp.port", "prometheus.tcp.ip", "prometheus.ssl.port", "prometheus.ssl.ip",
			"prometheus.path", "prometheus.return_per_object_metrics",
		},
		terms: []string{
			"rabbitmq_prometheus.tcp_config", "rabbitmq_prometheus.ssl_config", "rabbitmq_prometheus.path",
			"rabbitmq_prometheus.return_per_object_metrics",
		},
		effect: "moves or changes the metrics, which Warren's agent and Prometheus read",
	}, {
		keys: []string{"load_definitions", "management.load_definitions", "definitions"},
		terms: []string{
			"rabbit.load_definitions", "rabbit.definitions", "rabbitmq_management.load_definitions",
		},
		effect: "replaces the definitions that Warren's users come from",
		remedy: "import yours into the running cluster, by `rabbitmqctl import_definitions`",
	}, {
		keys: []string{
			"default_user", "default_pass", "default_vhost", "default_permissions", "default_user_tags",
			"default_users",
		},
		terms:  []string{"rabbit.default_user", "rabbit.default_pass"},
		effect: "is for users that come without definitions, and Warren's come with them",
		remedy: "set warren:username and warren:adminPassword, or add users to the running cluster",
	}, {
		keys: []string{"distribution"},
		terms: []string{
			"kernel.inet_dist_listen_min", "kernel.inet_dist_listen_max", "kernel.inet_dist_use_interface",
		},
		effect: "moves the port on which nodes and command line tools reach one another",
	}, {
		keys: []string{"raft.data_dir", "stream.data_dir"},
		terms: []string{
			"rabbit.data_dir", "ra.data_dir", "ra.wal_data_dir", "osiris.data_dir", "mnesia.dir",
		},
		effect: "moves data out of the node's volume",
	}, {
		keys:   []string{"prevent_startup_if_node_was_reset"},
		terms:  []string{"rabbit.prevent_startup_if_node_was_reset"},
		effect: "keeps a node whose volume was replaced from coming back",
	}, {
		terms: []string{
			"rabbit.server_properties", "rabbit.ssl_options", "rabbit.loopback_users",
			"kernel.dist_auto_connect",
		},
		effect: "Warren sets itself or depends on",
	},
}

// OverridableKeys are the keys that Warren renders and an operator may set to something else: they tune, and
// nothing depends on them.
var OverridableKeys = []string{
	"queue_leader_locator", "queue_master_locator", "anonymous_login_user",
	"log.file",
	"tcp_listen_options.backlog", "tcp_listen_options.nodelay", "tcp_listen_options.keepalive",
	"stream.advertised_host", "stream.advertised_port",
	"stream.advertised_tls_host", "stream.advertised_tls_port",
}

// reservedKey finds the reservation for a key of rabbitmq.conf, in its canonical form.
func reservedKey(key string) (reservation, bool) {
	covers := func(reserved string) bool { return strings.HasPrefix(key+".", reserved+".") }
	for _, r := range reservations {
		if slices.ContainsFunc(r.keys, covers) {
			return r, true
		}
	}
	return reservation{}, false
}

// reservedTerm finds the reservation for a key of an application in advanced.config.
func reservedTerm(application, key string) (reservation, bool) {
	for _, r := range reservations {
		if slices.Contains(r.terms, application+"."+key) {
			return r, true
		}
	}
	return reservation{}, false
}

func (r reservation) advice() string {
	return strings.TrimSuffix("leave it out and "+r.remedy, " and ")
}
