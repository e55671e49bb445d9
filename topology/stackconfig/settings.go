package stackconfig

import (
	"reflect"

	"warren/topology"
	"warren/topology/certificate"
)

// settings lists all that an operator may set, with the fields of c that hold it. The declarations in
// Pulumi.yaml and the tables in docs/configuration.md are generated from it: go test -update.
func settings(c *topology.Config) []section {
	ports, monitoring := &c.Ports, &c.Monitoring
	return []section{{"nodes and images", []setting{
		define("nodes", &c.Nodes, topology.NodesConfig{Count: 3}, "how many, from 3 to 15, best an odd number; "+
			"or a list of nodes, each with `name`, `type`, `amqpPort`, `managementPort`, `host`", checkNodes),
		define("image", &c.Image, topology.DefaultImage,
			"the RabbitMQ [image](#images)",
			isImage(topology.DefaultImage), checkImageTag),
		define("haproxyImage", &c.HAProxyImage, topology.DefaultHAProxyImage,
			"the load balancer's image",
			isImage(topology.DefaultHAProxyImage)),
		define("series", &c.Series, "",
			"the RabbitMQ series, such as `\"4.3\"`, if the image's tag does not contain it", checkSeries,
		).byDefault("from the image's tag"),
		define("nodeTypes", &c.NodeTypes, nil, "the types of nodes by name, such as `{rabbit2: ram}`, in series "+
			"before 4.2. A node keeps the type with which it has joined", checkNodeTypes,
		).byDefault("all `disc`"),
		define("plugins", &c.Plugins, nil,
			"RabbitMQ plugins, in addition to management and prometheus", checkPlugins),
		define("pluginFiles", &c.PluginFiles, nil,
			"archives (`.ez`) with [plugins that do not come with RabbitMQ](#plugins-of-others)", checkPluginFiles),
		define("files", &c.Files, nil,
			"[files of yours](#your-own-files) for the nodes: their content by their path in the container",
			checkFiles),
		define("protect", &c.Protect, new(true),
			"whether the stack is [protected](#protection) from slips"),
	}}, {"ports", []setting{
		define("bindAddress", &c.BindAddress, defaultBindAddress,
			"the address of this machine at which ports are published", checkBindAddress),
		define("ports", ports, topology.PortsConfig{},
			"the ports on the host. The second node has the ports after those of the first, and so on", checkPorts,
		).byDefault("as below"),
		define("ports.amqp", &ports.AMQP, 5672, "AMQP of the first node", onHostsOnly(topology.AMQPPort)),
		define("ports.management", &ports.Management, 15672,
			"its management interface", onHostsOnly(topology.ManagementPort)),
		define("ports.loadBalancerAmqp", &ports.LoadBalancerAMQP, 5671, "AMQP of the load balancer"),
		define("ports.loadBalancerManagement", &ports.LoadBalancerManagement, 15671,
			"the management interface behind the load balancer"),
		define("ports.loadBalancerAmqpTls", &ports.LoadBalancerAMQPTLS, 0,
			"AMQP over [TLS](tls.md) of the load balancer").byDefault("the plain one plus `tlsOffset`"),
		define("ports.loadBalancerManagementTls", &ports.LoadBalancerManagementTLS, 0,
			"the management interface over TLS").byDefault("the plain one plus `tlsOffset`"),
		define("ports.mqtt", &ports.MQTT, 1883,
			"MQTT of the load balancer, if its [plugin](#protocols-of-plugins) runs. The nodes have the next ports"),
		define("ports.stomp", &ports.STOMP, 61613, "the same for STOMP"),
		define("ports.stream", &ports.Stream, 5552, "the same for the stream protocol"),
		define("ports.webMqtt", &ports.WebMQTT, 8083, "the same for MQTT over WebSockets"),
		define("ports.webStomp", &ports.WebSTOMP, 61633, "the same for STOMP over WebSockets"),
		define("ports.stats", &ports.Stats, 8404, "the load balancer's statistics"),
		define("ports.prometheus", &ports.Prometheus, 9090, "Prometheus, with [monitoring](monitoring.md)"),
		define("ports.alertmanager", &ports.Alertmanager, 9093, "Alertmanager"),
		define("ports.grafana", &ports.Grafana, 3000, "Grafana"),
		define("ports.tlsOffset", &ports.TLSOffset, 100,
			"with TLS, added to the other ports of nodes and load balancers", checkTLSOffset),
	}}, {"[several hosts](hosts.md)", []setting{
		define("hosts", &c.Hosts, nil, "the machines to spread the stack over, each with `name`, `engine`, "+
			"`address`, `zone`, `certPath`, `sshOptions`, `dataDirectory`", checkHosts, checkPlacement),
		define("loadBalancers", &c.LoadBalancers, 0,
			"how many of the hosts have a load balancer", checkLoadBalancers,
		).byDefault("`2`"),
		define("virtualAddress", &c.VirtualAddress, "",
			"[one IP address](hosts.md#one-address-for-all) that moves to another host when its host fails",
			checkVirtualAddress),
	}}, {"[TLS](tls.md)", []setting{
		define("tls", &c.TLS, topology.TLSOff, "`optional`: clients may use TLS; `required`: they must",
			oneOf(topology.TLSOff, topology.TLSOptional, topology.TLSRequired)),
		define("tlsNames", &c.TLSNames, nil,
			"the host names and addresses by which clients reach the stack, for its certificates", checkTLSNames),
		define("tlsRenew", &c.TLSRenew, "", "any text. Change it to renew all certificates", checkTLSRenew),
		define("tlsLifetime", &c.TLSLifetime, "397d",
			"how long the certificates of the stack's own CA are valid, such as `30d`", checkTLSLifetime),
		secret(certificate.CertificateKey, "the stack's own", "a certificate of yours, in PEM"),
		secret(certificate.KeyKey, "the stack's own", "secret: its key"),
		secret(certificate.AuthorityKey, "the stack's own", "the certificate of its authority"),
		define("tlsClientCaCertificate", &c.TLSClientAuthority, "", "the authority that signs your clients' "+
			"certificates, in PEM. Clients can then log in without a password", checkClientAuthority),
		define("tlsInterNode", &c.TLSInterNode, false,
			"whether nodes use TLS among themselves. On several hosts they always do, unless `tls` is `off`",
			checkTLSInterNode),
	}}, {"limits", []setting{
		// The default lets three nodes run on a machine of 4 GiB.
		define("memoryLimit", &c.MemoryLimit, "1GiB",
			"the memory of each node's container, `320MiB` or more. `none` sets no limit", checkMemoryLimit),
		define("memoryHighWatermark", &c.MemoryHighWatermark, 0.6, "the share of its memory at which a node "+
			"raises an alarm. Publishers are then blocked in the whole cluster", checkWatermark),
		define("diskFreeLimit", &c.DiskFreeLimit, "",
			"the free disk space below which a node raises an alarm, such as `1.5GB` or `512MiB`", checkDiskFreeLimit,
		).byDefault("1.5 times `memoryLimit`, at least `2GB`"),
		define("dataDirectory", &c.DataDirectory, "",
			"a directory on each host in which the nodes [store their data](storage.md#put-the-data-on-another-disk)",
			checkDataDirectory,
		).byDefault("a Docker volume"),
		define("connectionMax", &c.ConnectionMax, topology.DefaultConnectionMax, "the most AMQP connections that "+
			"a node accepts (not on 3.10). A higher one needs [more open files](production.md#open-files)",
			checkConnectionMax),
	}}, {"behaviour", []setting{
		define("failureDetection", &c.FailureDetection, topology.DetectFast, "`relaxed` for [slow networks]"+
			"(outages.md#on-a-slow-network); `stock` for the defaults of RabbitMQ and HAProxy",
			oneOf(topology.DetectFast, topology.DetectRelaxed, topology.DetectStock)),
		define("partitionHandling", &c.PartitionHandling, "",
			"what nodes do after a network partition, in series before 4.3: `autoheal`, `ignore`, `pause_minority`",
			oneOf(topology.PartitionIgnore, topology.PartitionPauseMinority, topology.PartitionAutoheal),
		).byDefault("`autoheal`"),
		define("heartbeatSeconds", &c.HeartbeatSeconds, 60, "the AMQP heartbeat that nodes propose to clients",
			between(1, 65535, "seconds")), // an unsigned short in AMQP 0-9-1
		define("logLevel", &c.LogLevel, "info", "the level of the nodes' logs",
			oneOf("debug", "info", "notice", "warning", "error", "critical", "alert", "emergency", "none")),
		define("logFormat", &c.LogFormat, topology.LogText, "`json`: nodes and agents log one JSON object per line",
			oneOf(topology.LogText, topology.LogJSON)),
		define("logDriver", &c.LogDriver, defaultLogDriver,
			"Docker's log driver for all containers, such as `local`, `journald` or `fluentd`", checkLogDriver),
		define("logOptions", &c.LogOptions, nil,
			"options of the log driver. If you choose another driver, it has none",
		).byDefault("`max-size: 10m`, `max-file: 3`"),
		define("rabbitmqConf", &c.RabbitMQConf, "",
			"lines to append to `rabbitmq.conf`. If they have a password, set them with `--secret`",
			checkRabbitMQConf),
		define("advancedConfig", &c.AdvancedConfig, nil,
			"settings for `advanced.config`, as Erlang terms separated by commas, by Erlang application",
			checkAdvancedConfig),
	}}, {"[monitoring](monitoring.md)", []setting{
		define("monitoring", monitoring, topology.MonitoringConfig{},
			"whether the stack has a Prometheus and an Alertmanager: `true`, or a map of their settings"),
		define("monitoring.retention", &monitoring.Retention, "15d",
			"how long Prometheus keeps its data: a number and `h`, `d`, `w` or `y`", checkRetention),
		// The least is a few of the blocks of two hours that Prometheus deletes as a whole.
		define("monitoring.retentionSize", &monitoring.RetentionSize, "2GB",
			"how much data it keeps at most. It deletes the oldest first", enoughForPrometheus(64<<20)),
		// The default is several times what Prometheus takes for three nodes.
		define("monitoring.memoryLimit", &monitoring.MemoryLimit, "512MiB",
			"the memory of Prometheus' container. Alertmanager has 128 MiB", enoughForPrometheus(128<<20)),
		define("monitoring.queues", &monitoring.Queues, nil,
			"regular expressions: the names of [queues to watch one by one](monitoring.md#chosen-queues)",
			checkQueuePatterns),
		define("monitoring.backlogs", &monitoring.Backlogs, nil,
			"[backlog alerts](monitoring.md#backlog-alerts), each with `queues`, `messages` and `for`", checkBacklogs),
		define("monitoring.ruleFiles", &monitoring.RuleFiles, nil,
			"files with [Prometheus rules of your own](monitoring.md#your-own-rules)", checkRuleFiles),
		define("monitoring.targets", &monitoring.Targets, nil,
			"addresses of [your applications](monitoring.md#your-applications) with metrics of their own",
			checkTargets),
		define("monitoring.remote", &monitoring.Remote, "", "the URL of [your own Prometheus]"+
			"(monitoring.md#a-prometheus-or-grafana-of-your-own), which the stack then uses instead", checkRemote),
		define("monitoring.prometheusImage", &monitoring.PrometheusImage, topology.DefaultPrometheusImage,
			"Prometheus' image", isImage(topology.DefaultPrometheusImage)),
		define("monitoring.alertmanagerImage", &monitoring.AlertmanagerImage, topology.DefaultAlertmanagerImage,
			"Alertmanager's image", isImage(topology.DefaultAlertmanagerImage)),
		define("monitoring.grafanaImage", &monitoring.GrafanaImage, "",
			"such as `grafana/grafana:12.2.0`: gives the stack a Grafana with dashboards",
			isImage("grafana/grafana:12.2.0")),
		secret(ReceiversKey, "nobody", "secret: [who gets the alerts](monitoring.md#who-is-told)"),
	}}, {"accounts", []setting{
		define("username", &c.Username, "admin", "the administrator's name", checkUsername),
		secret("adminPassword", "generated", "[secret](#secrets): the administrator's password"),
		secret("statsPassword", "generated", "secret: the password of the statistics page and of the monitoring"),
		secret("erlangCookie", "generated", "secret: by which nodes recognise each other"),
		secret("userPasswords", "generated",
			"secret: passwords of [the application's users](application.md#users-and-passwords), by name"),
		define("application", &c.Application, topology.FilesConfig{topology.DefaultApplicationFile},
			"the file that describes [the application](application.md), a list of files, or `[]`", checkApplication),
	}}}
}

// section is a group of settings: one table in the documentation.
type section struct {
	title    string
	settings []setting
}

// setting is one key of a stack's configuration.
type setting struct {
	key string
	// field holds its value, and fallback is its default. Both are invalid for a secret.
	field, fallback reflect.Value
	check           func(checker)
	// description is Markdown. So is defaultText, which describes a default that is no fixed value.
	description, defaultText string
}

// rule reports what is wrong with the value of a setting, after defaults were filled in.
type rule[T any] = func(c checker, value T)

// define describes the setting that a field holds.
func define[T any](key string, field *T, fallback T, description string, rules ...rule[T]) setting {
	return setting{
		key: key, field: reflect.ValueOf(field).Elem(), fallback: reflect.ValueOf(fallback),
		description: description,
		check: func(c checker) {
			for _, rule := range rules {
				rule(c, *field)
			}
		},
	}
}

// secret describes a key that is known, but kept out of a Config. The Pulumi program reads it.
func secret(key, defaultText, description string) setting {
	return setting{key: key, description: description, defaultText: defaultText}
}

// byDefault describes a default that depends on other settings. Function derive fills it in.
func (s setting) byDefault(text string) setting {
	s.defaultText = text
	return s
}

// allSettings returns the settings of all sections.
func allSettings(c *topology.Config) []setting {
	var all []setting
	for _, s := range settings(c) {
		all = append(all, s.settings...)
	}
	return all
}
