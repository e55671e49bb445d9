package stackconfig

import (
	"slices"
	"strings"
)

// reservation describes RabbitMQ settings that Warren depends on, and that an operator must not change.
type reservation struct {
	// confKeys lists the rabbitmq.conf keys. Each also covers the keys that extend it with a dot, so "listeners"
	// covers "listeners.tcp.default". advancedKeys lists the corresponding advanced.config settings, in the form
	// "<Erlang application>.<key>".
	confKeys, advancedKeys []string
	// effect describes what changing the setting would do, and follows "which" in the error message. remedy
	// suggests an alternative, if there is one.
	effect, remedy string
}

// reservations lists the settings that would move or block something that Warren depends on.
//
// A key that Warren renders into rabbitmq.conf is protected even without an entry here, unless it is in
// OverridableKeys. An entry is useful if it gives a better explanation, or if the key is not rendered for
// every cluster. A setting that fails even on a single node, such as one that locks out Warren's agent,
// needs no entry either, because Warren first boots new settings on a temporary node.
var reservations = []reservation{
	{
		confKeys:     []string{"cluster_formation"},
		advancedKeys: []string{"rabbit.cluster_formation", "rabbit.cluster_nodes"},
		effect:       "determines which nodes form the cluster",
		remedy:       "set warren:nodes",
	}, {
		confKeys:     []string{"cluster_name"},
		advancedKeys: []string{"rabbit.cluster_name"},
		effect:       "changes the name of the cluster, which is derived from the stack name",
	}, {
		confKeys:     []string{"cluster_partition_handling"},
		advancedKeys: []string{"rabbit.cluster_partition_handling"},
		effect:       "determines what nodes do after a partition",
		remedy:       "set warren:partitionHandling (before RabbitMQ 4.3)",
	}, {
		confKeys:     []string{"vm_memory_high_watermark"},
		advancedKeys: []string{"rabbit.vm_memory_high_watermark"},
		effect:       "determines when a node blocks publishers",
		remedy:       "set warren:memoryHighWatermark",
	}, {
		confKeys:     []string{"total_memory_available_override_value"},
		advancedKeys: []string{"rabbit.total_memory_available_override_value"},
		effect:       "overrides the memory limit of the node's container",
		remedy:       "set warren:memoryLimit",
	}, {
		confKeys:     []string{"disk_free_limit"},
		advancedKeys: []string{"rabbit.disk_free_limit"},
		effect:       "determines when a node blocks publishers",
		remedy:       "set warren:diskFreeLimit",
	}, {
		confKeys:     []string{"heartbeat"},
		advancedKeys: []string{"rabbit.heartbeat"},
		effect:       "changes the heartbeat that nodes propose",
		remedy:       "set warren:heartbeatSeconds",
	}, {
		confKeys:     []string{"connection_max", "max_connections", "ranch_connection_max"},
		advancedKeys: []string{"rabbit.connection_max", "rabbit.ranch_connection_max"},
		effect:       "requires matching limits for open files and in HAProxy",
		remedy:       "set warren:connectionMax",
	}, {
		confKeys: []string{"log.console.level"},
		effect:   "changes the log level",
		remedy:   "set warren:logLevel",
	}, {
		confKeys: []string{"net_ticktime", "raft.adaptive_failure_detector"},
		advancedKeys: []string{
			"kernel.net_ticktime", "kernel.net_setuptime", "kernel.inet_dist_connect_options",
			"kernel.inet_dist_listen_options", "kernel.global_connect_retries",
			"aten.poll_interval", "aten.scaling_factor",
		},
		effect: "determines how quickly nodes detect a failure",
		remedy: "set warren:failureDetection",
	}, {
		confKeys:     []string{"listeners", "tcp_listen_options.port", "tcp_listen_options.fd"},
		advancedKeys: []string{"rabbit.tcp_listeners", "rabbit.ssl_listeners"},
		effect:       "moves or adds AMQP listeners, but HAProxy and clients expect them on port 5672",
		remedy:       "set warren:ports to change the published ports",
	}, {
		confKeys:     []string{"proxy_protocol"},
		advancedKeys: []string{"rabbit.proxy_protocol"},
		effect:       "locks out every client that does not use the PROXY protocol, including Warren",
	}, {
		confKeys: []string{
			"management.tcp.port", "management.tcp.ip", "management.ssl.port", "management.ssl.ip",
			"management.listener", "management.path_prefix",
		},
		advancedKeys: []string{
			"rabbitmq_management.listener", "rabbitmq_management.tcp_config", "rabbitmq_management.ssl_config",
			"rabbitmq_management.path_prefix",
		},
		effect: "moves the management API, but HAProxy and Warren's agent expect it on port 15672",
		remedy: "set warren:ports to change the published ports",
	}, {
		confKeys: []string{
			"management.disable_stats", "management_agent.disable_metrics_collector",
			"deprecated_features.permit.management_metrics_collection",
		},
		advancedKeys: []string{
			"rabbitmq_management.disable_management_stats",
			"rabbitmq_management_agent.disable_metrics_collector",
		},
		effect: "disables the statistics that Warren needs to assess queues and nodes",
	}, {
		confKeys:     []string{"management.restrictions.quorum_queue_replica_operations"},
		advancedKeys: []string{"rabbitmq_management.quorum_queue_replica_operations"},
		effect:       "prevents Warren's agent from managing the replicas of queues",
	}, {
		confKeys:     []string{"quorum_queue.continuous_membership_reconciliation"},
		advancedKeys: []string{"rabbit.quorum_membership_reconciliation_enabled"},
		effect:       "lets RabbitMQ move replicas at the same time as Warren's agent",
	}, {
		confKeys: []string{
			"prometheus.tcp.port", "prometheus.tcp.ip", "prometheus.ssl.port", "prometheus.ssl.ip",
			"prometheus.path", "prometheus.return_per_object_metrics",
		},
		advancedKeys: []string{
			"rabbitmq_prometheus.tcp_config", "rabbitmq_prometheus.ssl_config", "rabbitmq_prometheus.path",
			"rabbitmq_prometheus.return_per_object_metrics",
		},
		effect: "moves or changes the metrics that Warren's agent and Prometheus read",
	}, {
		confKeys: []string{"load_definitions", "management.load_definitions", "definitions"},
		advancedKeys: []string{
			"rabbit.load_definitions", "rabbit.definitions", "rabbitmq_management.load_definitions",
		},
		effect: "replaces the definitions that create Warren's users",
		remedy: "import your definitions into the running cluster with `rabbitmqctl import_definitions`",
	}, {
		confKeys:     []string{"runtime_parameters.global"},
		advancedKeys: []string{"rabbit.runtime_parameters"},
		effect:       "changes the limits of the global parameters that contain Warren's records",
		remedy:       "set only runtime_parameters.limits.* in warren:rabbitmqConf",
	}, {
		confKeys: []string{
			"default_user", "default_pass", "default_vhost", "default_permissions", "default_user_tags",
			"default_users",
		},
		advancedKeys: []string{"rabbit.default_user", "rabbit.default_pass"},
		effect:       "does not apply, because Warren creates its users from definitions",
		remedy:       "set warren:username and warren:adminPassword, or add users to the running cluster",
	}, {
		confKeys: []string{"distribution"},
		advancedKeys: []string{
			"kernel.inet_dist_listen_min", "kernel.inet_dist_listen_max", "kernel.inet_dist_use_interface",
		},
		effect: "moves the port that nodes and command-line tools use to reach each other",
	}, {
		confKeys: []string{"raft.data_dir", "stream.data_dir"},
		advancedKeys: []string{
			"rabbit.data_dir", "ra.data_dir", "ra.wal_data_dir", "osiris.data_dir", "mnesia.dir",
		},
		effect: "moves data out of the node's volume",
	}, {
		confKeys:     []string{"prevent_startup_if_node_was_reset"},
		advancedKeys: []string{"rabbit.prevent_startup_if_node_was_reset"},
		effect:       "prevents a node whose volume was replaced from rejoining",
	}, {
		advancedKeys: []string{
			"rabbit.server_properties", "rabbit.ssl_options", "rabbit.loopback_users",
			"kernel.dist_auto_connect",
		},
		effect: "Warren sets itself or depends on",
	},
}

// OverridableKeys lists the keys that Warren renders but that an operator may override. They are tuning
// parameters that Warren does not depend on.
var OverridableKeys = []string{
	"queue_leader_locator", "queue_master_locator", "anonymous_login_user",
	"deprecated_features.permit.transient_nonexcl_queues",
	"raft.wal_max_size_bytes", "raft.wal_max_entries",
	"quorum_queue.wal_max_size_bytes", "quorum_queue.wal_max_entries", "channel_max_per_node",
	"log.file", "handshake_timeout", "ssl_handshake_timeout", "management.http.max_body_size",
	"tcp_listen_options.backlog", "tcp_listen_options.nodelay", "tcp_listen_options.keepalive",
	"stream.advertised_host", "stream.advertised_port",
	"stream.advertised_tls_host", "stream.advertised_tls_port",
}

// reservationForConfKey returns the reservation that covers a rabbitmq.conf key, if there is one. The key
// must have been normalized with [canonicalKey].
func reservationForConfKey(key string) (reservation, bool) {
	covers := func(reserved string) bool { return strings.HasPrefix(key+".", reserved+".") }
	for _, r := range reservations {
		if slices.ContainsFunc(r.confKeys, covers) {
			return r, true
		}
	}
	return reservation{}, false
}

// reservationForAdvancedKey returns the reservation that covers an application's key in advanced.config, if
// there is one.
func reservationForAdvancedKey(application, key string) (reservation, bool) {
	for _, r := range reservations {
		if slices.Contains(r.advancedKeys, application+"."+key) {
			return r, true
		}
	}
	return reservation{}, false
}

// advice returns the remedy to show to an operator who has set a reserved key.
func (r reservation) advice() string {
	if r.remedy == "" {
		return "remove it"
	}
	return "remove it and " + r.remedy
}
