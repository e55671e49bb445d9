package stackconfig

import (
	"reflect"

	"warren/topology"
	"warren/topology/certificate"
)

// settings lists every setting, bound to the field of c that stores it. The declarations in Pulumi.yaml and
// the tables in docs/configuration.md are generated from this list with `go test -update`.
func settings(c *topology.Config) []section {
	ports, monitoring := &c.Ports, &c.Monitoring
	return []section{{"nodes and images", []setting{
		define("nodes", &c.Nodes, topology.NodesConfig{Count: 3},
			"The number of nodes, from 3 to 15 and preferably odd. Alternatively, a list of nodes with the keys "+
				"`name`, `type`, `amqpPort`, `managementPort` and `host`.", checkNodes),
		// Pulumi passes a declared default as if the user had set it, so this default must stay empty.
		define("image", &c.Image, "",
			"The RabbitMQ [image](images.md). If it is not set, an existing stack keeps its series.",
			imageReference(topology.OfficialImage), checkImageTag,
		).withDefaultText("`" + topology.OfficialImage + "` for a new stack"),
		define("haproxyImage", &c.HAProxyImage, topology.OfficialHAProxyImage,
			"The HAProxy image for the load balancer.",
			imageReference(topology.OfficialHAProxyImage)),
		define("series", &c.Series, "",
			"The RabbitMQ series, such as `\"4.4\"`. Set it if the image's tag does not include the series.",
			checkSeries,
		).withDefaultText("from the image's tag"),
		define("nodeTypes", &c.NodeTypes, nil,
			"The type of each node by name, such as `{rabbit2: ram}`. RAM nodes require a series before 4.2. A "+
				"node keeps the type that it had when it joined the cluster.", checkNodeTypes,
		).withDefaultText("all `disc`"),
		define("plugins", &c.Plugins, nil,
			"RabbitMQ plugins to enable. The management and Prometheus plugins are always enabled.", checkPlugins),
		define("pluginFiles", &c.PluginFiles, nil,
			"Paths of `.ez` archives that contain [third-party plugins](#third-party-plugins).", checkPluginFiles),
		define("files", &c.Files, nil,
			"[Additional files](#your-own-files) for the nodes, as a map from the path in the container to the "+
				"content.",
			checkFiles),
		define("acceptLostFeatures", &c.AcceptLostFeatures, nil,
			"The features without which the stack may run if they fail [the self-test](images.md#the-self-test).",
			checkFeatures),
		define("protect", &c.Protect, new(true),
			"Whether the stack is [protected](#protection) against accidental destruction and fault injection."),
	}}, {"ports", []setting{
		define("bindAddress", &c.BindAddress, defaultBindAddress,
			"The IP address of this machine on which ports are published.", checkBindAddress),
		define("ports", ports, topology.PortsConfig{},
			"The ports that are published on the host. On one machine, the second node uses the first node's ports "+
				"plus one, and so on.",
			checkPorts,
		).withDefaultText("as below"),
		define("ports.amqp", &ports.AMQP, 0,
			"The AMQP port of the first node.", standardPortOnHosts(topology.AMQPPort),
		).withDefaultText("`5673`, or `5672` on several hosts"),
		define("ports.management", &ports.Management, 0,
			"The management port of the first node.", standardPortOnHosts(topology.ManagementPort),
		).withDefaultText("`15673`, or `15672` on several hosts"),
		define("ports.loadBalancerAmqp", &ports.LoadBalancerAMQP, 0,
			"The AMQP port of the load balancer.",
		).withDefaultText("`5672`, or `5670` on several hosts"),
		define("ports.loadBalancerManagement", &ports.LoadBalancerManagement, 0,
			"The management port of the load balancer.",
		).withDefaultText("`15672`, or `15670` on several hosts"),
		define("ports.loadBalancerAmqpTls", &ports.LoadBalancerAMQPTLS, 0,
			"The load balancer's port for AMQP over [TLS](tls.md).",
		).withDefaultText("`5671`, or your `loadBalancerAmqp` plus `tlsOffset`"),
		define("ports.loadBalancerManagementTls", &ports.LoadBalancerManagementTLS, 0,
			"The load balancer's port for the management UI over TLS.",
		).withDefaultText("`15671`, or your `loadBalancerManagement` plus `tlsOffset`"),
		define("ports.mqtt", &ports.MQTT, 1883,
			"The load balancer's MQTT port, if the [plugin](#other-protocols) is enabled. On one machine, "+
				"the nodes use the following port numbers (1884, 1885 and so on). On several hosts, every node uses "+
				"the next port (1884)."),
		define("ports.stomp", &ports.STOMP, 61613, "Like `ports.mqtt`, for STOMP."),
		define("ports.stream", &ports.Stream, 5552, "Like `ports.mqtt`, for the stream protocol."),
		define("ports.webMqtt", &ports.WebMQTT, 8083, "Like `ports.mqtt`, for MQTT over WebSockets."),
		define("ports.webStomp", &ports.WebSTOMP, 61633, "Like `ports.mqtt`, for STOMP over WebSockets."),
		define("ports.stats", &ports.Stats, 8404, "The port of the load balancer's statistics page."),
		define("ports.prometheus", &ports.Prometheus, 9090,
			"The port of Prometheus, if [monitoring](monitoring.md) is enabled."),
		define("ports.alertmanager", &ports.Alertmanager, 9093, "The port of Alertmanager."),
		define("ports.grafana", &ports.Grafana, 3000, "The port of Grafana."),
		define("ports.tlsOffset", &ports.TLSOffset, 100,
			"The number that is added to a plain-text port of a node or load balancer to get its TLS port.",
			checkTLSOffset),
	}}, {"[several hosts](hosts.md)", []setting{
		define("hosts", &c.Hosts, nil, "The machines that run the stack, each with the keys `name`, `engine`, "+
			"`address`, `zone`, `certPath`, `sshOptions` and `dataDirectory`.", checkHosts, checkPlacement),
		define("plaintextEngines", &c.PlaintextEngines, false,
			"Whether a deployment may use a `tcp://` Docker engine on another machine without TLS."),
		define("loadBalancers", &c.LoadBalancers, 0,
			"The number of hosts that run a load balancer.", checkLoadBalancers,
		).withDefaultText("`2`"),
		define("virtualAddress", &c.VirtualAddress, "",
			"A [virtual IP address](hosts.md#virtual-ip-address) for the load balancers. It moves to another host "+
				"when its current host fails.",
			checkVirtualAddress),
	}}, {"[TLS](tls.md)", []setting{
		define("tls", &c.TLS, "",
			"Whether clients must use TLS (`required`), may use it (`optional`) or cannot use it (`off`).",
			oneOf(topology.TLSOff, topology.TLSOptional, topology.TLSRequired),
		).withDefaultText("`required` if other machines can reach the stack, otherwise `off`"),
		define("tlsNames", &c.TLSNames, nil,
			"The host names and IP addresses that clients use to reach the stack. They are included in its "+
				"certificates.", checkTLSNames),
		define("tlsRenew", &c.TLSRenew, "", "An arbitrary string. Change it to renew all certificates.",
			checkTLSRenew),
		define("tlsLifetime", &c.TLSLifetime, "397d",
			"The validity period of the certificates that the stack's own CA issues, such as `30d`.",
			checkTLSLifetime),
		secret(certificate.CertificateSetting, "generated", "Your own server certificate, in PEM format."),
		secret(certificate.PrivateKeySetting, "generated",
			"The private key of `tlsCertificate`. Set it as a secret."),
		secret(certificate.AuthoritySetting, "generated",
			"The certificate of the CA that issued `tlsCertificate`."),
		define("tlsClientCaCertificate", &c.TLSClientAuthority, "",
			"The certificate of the CA that signs your client certificates, in PEM format. Clients with such a "+
				"certificate can log in without a password.", checkClientAuthority),
		define("tlsInterNode", &c.TLSInterNode, false,
			"Whether nodes use TLS to communicate with each other. In a multi-host stack they always do, unless "+
				"`tls` is `off`.",
			checkTLSInterNode),
	}}, {"limits", []setting{
		// The default lets three nodes run on a machine with 4 GiB of memory.
		define("memoryLimit", &c.MemoryLimit, "1GiB",
			"The memory limit of each node's container, at least `320MiB`. Use `none` for no limit.",
			checkMemoryLimit),
		define("memoryHighWatermark", &c.MemoryHighWatermark, 0.6,
			"The fraction of its memory at which a node raises a memory alarm, which blocks publishers in the "+
				"whole cluster.", checkWatermark),
		define("diskFreeLimit", &c.DiskFreeLimit, "",
			"The amount of free disk space below which a node raises a disk alarm, such as `1.5GB` or `512MiB`.",
			checkDiskFreeLimit,
		).withDefaultText("1.5 times `memoryLimit` or `2GB`, whichever is larger"),
		define("dataDirectory", &c.DataDirectory, "",
			"A directory on each host in which the nodes [store their "+
				"data](day-two.md#put-the-data-on-another-disk).",
			checkDataDirectory,
		).withDefaultText("a Docker volume"),
		define("connectionMax", &c.ConnectionMax, 0,
			"The maximum number of AMQP connections per node (not enforced on RabbitMQ 3.10). A higher limit "+
				"requires [more open files](production.md#open-files).",
			checkConnectionMax,
		).withDefaultText("[what fits in memory](#the-memory-budget)"),
	}}, {"behaviour", []setting{
		define("failureDetection", &c.FailureDetection, topology.DetectFast,
			"How quickly failures are detected. Use `relaxed` for [slow networks](outages.md#slow-networks), "+
				"or `stock` for the defaults of RabbitMQ and HAProxy.",
			oneOf(topology.DetectFast, topology.DetectRelaxed, topology.DetectStock)),
		define("autoRepair", &c.AutoRepair, new(true),
			"Whether nodes [repair themselves](repairs.md), for example by restarting a replica that has crashed."),
		define("partitionHandling", &c.PartitionHandling, "",
			"How nodes handle a network partition before RabbitMQ 4.3. One of `autoheal`, `ignore` and "+
				"`pause_minority`.",
			oneOf(topology.PartitionIgnore, topology.PartitionPauseMinority, topology.PartitionAutoheal),
		).withDefaultText("`autoheal`"),
		define("heartbeatSeconds", &c.HeartbeatSeconds, 60,
			"The AMQP heartbeat timeout that nodes propose to clients, in seconds.",
			between(1, 65535, "seconds")), // AMQP 0-9-1 encodes it as an unsigned short.
		define("logLevel", &c.LogLevel, "info", "The log level of the nodes.",
			oneOf("debug", "info", "notice", "warning", "error", "critical", "alert", "emergency", "none")),
		define("logFormat", &c.LogFormat, topology.LogText,
			"The log format of the nodes and of Warren's agent, a helper process in each node's container. With "+
				"`json`, they log one JSON object per line.",
			oneOf(topology.LogText, topology.LogJSON)),
		define("logDriver", &c.LogDriver, defaultLogDriver,
			"The Docker log driver for all containers, such as `local`, `journald` or `fluentd`.", checkLogDriver),
		define("logOptions", &c.LogOptions, nil,
			"Options for the log driver. The default options apply only to the default driver.",
		).withDefaultText("`max-size: 10m`, `max-file: 3`"),
		define("rabbitmqConf", &c.RabbitMQConf, "",
			"Lines to append to `rabbitmq.conf`. If they contain a password, set them with `warren pulumi config "+
				"set --secret`.",
			checkRabbitMQConf),
		define("advancedConfig", &c.AdvancedConfig, nil,
			"Settings for `advanced.config`, as a map from an Erlang application to comma-separated Erlang terms.",
			checkAdvancedConfig),
	}}, {"[monitoring](monitoring.md)", []setting{
		define("monitoring", monitoring, topology.MonitoringConfig{},
			"Whether the stack runs Prometheus and Alertmanager. Use `true`, or a map of monitoring settings."),
		define("monitoring.retention", &monitoring.Retention, "15d",
			"How long Prometheus keeps its data, as a number followed by `h`, `d`, `w` or `y`.", checkRetention),
		// Prometheus deletes data in two-hour blocks, and the minimum of 64 MiB leaves room for a few blocks.
		define("monitoring.retentionSize", &monitoring.RetentionSize, "2GB",
			"The maximum size of the Prometheus database. The oldest data is deleted first.",
			minPrometheusSize(64<<20)),
		// The default is several times the memory that Prometheus needs for three nodes.
		define("monitoring.memoryLimit", &monitoring.MemoryLimit, "512MiB",
			"The memory limit of the Prometheus container. Alertmanager is always limited to 128 MiB.",
			minPrometheusSize(128<<20)),
		define("monitoring.queues", &monitoring.Queues, nil,
			"Regular expressions for the names of [queues to monitor "+
				"individually](monitoring.md#monitor-individual-queues).",
			checkQueuePatterns),
		define("monitoring.backlogs", &monitoring.Backlogs, nil,
			"[Backlog alerts](monitoring.md#backlog-alerts), each with the keys `queues`, `messages` and `for`.",
			checkBacklogs),
		define("monitoring.ruleFiles", &monitoring.RuleFiles, nil,
			"Files that contain [your own Prometheus rules](monitoring.md#your-own-rules).", checkRuleFiles),
		define("monitoring.targets", &monitoring.Targets, nil,
			"The addresses of [your applications](monitoring.md#your-applications) for Prometheus to scrape.",
			checkTargets),
		define("monitoring.remote", &monitoring.Remote, "",
			"The URL of [an existing Prometheus](monitoring.md#use-your-own-prometheus-or-grafana) to use instead "+
				"of running one in the stack.", checkRemote),
		define("monitoring.prometheusImage", &monitoring.PrometheusImage, topology.OfficialPrometheusImage,
			"The Prometheus image.", imageReference(topology.OfficialPrometheusImage)),
		define("monitoring.alertmanagerImage", &monitoring.AlertmanagerImage, topology.OfficialAlertmanagerImage,
			"The Alertmanager image.", imageReference(topology.OfficialAlertmanagerImage)),
		define("monitoring.grafanaImage", &monitoring.GrafanaImage, "",
			"A Grafana image, such as `grafana/grafana:12.2.0`. If it is set, the stack runs Grafana with Warren's "+
				"dashboards.",
			imageReference("grafana/grafana:12.2.0")),
		secret(ReceiversSetting, "none",
			"The [receivers of alerts](monitoring.md#send-notifications). Set it as a secret."),
	}}, {"accounts", []setting{
		define("username", &c.Username, "admin", "The administrator's username.", checkUsername),
		secret("adminPassword", "generated",
			"The administrator's password. Set it as a [secret](access.md#change-a-password)."),
		secret("statsPassword", "generated",
			"The password for the statistics page and the monitoring UIs. Set it as a secret."),
		secret("erlangCookie", "generated",
			"The Erlang cookie, which nodes use to authenticate each other. Set it as a secret."),
		secret("userPasswords", "generated",
			"The passwords of [application users](application.md#users-and-passwords), by username. Set it as a "+
				"secret."),
		define("application", &c.Application, nil,
			"The [definitions file](application.md) that declares your queues, exchanges and users. Also accepts a "+
				"list of files.", checkApplication),
	}}}
}

// section is a group of settings that forms one table in the documentation.
type section struct {
	title    string
	settings []setting
}

// setting is one key of a stack's configuration.
type setting struct {
	// key is the setting's name without the namespace, such as "ports.amqp".
	key string
	// field is the Config field that stores the setting's value, and defaultValue is its default. For a
	// secret, both are the zero reflect.Value.
	field, defaultValue reflect.Value
	// check applies the setting's validation rules. It is nil for a secret.
	check func(checker)
	// description and defaultText are Markdown. defaultText describes a default that is not a fixed value.
	description, defaultText string
}

// rule validates the value of a setting after the defaults have been filled in.
type rule[T any] = func(c checker, value T)

// define returns a setting that is stored in the given field, has the given default value, and is validated
// by the rules.
func define[T any](key string, field *T, defaultValue T, description string, rules ...rule[T]) setting {
	return setting{
		key: key, field: reflect.ValueOf(field).Elem(), defaultValue: reflect.ValueOf(defaultValue),
		description: description,
		check: func(c checker) {
			for _, rule := range rules {
				rule(c, *field)
			}
		},
	}
}

// secret returns a setting that is not stored in a Config, because the Pulumi program reads it directly.
// Such settings are passwords, keys and the certificates that go with them, so not all of them are
// confidential. [SettingsSchema] marks a setting as a Pulumi secret only if its description contains the
// word "secret".
func secret(key, defaultText, description string) setting {
	return setting{key: key, description: description, defaultText: defaultText}
}

// withDefaultText returns the setting with a description of its default for the documentation. It is used
// for defaults that depend on other settings. The function [derive] computes such defaults.
func (s setting) withDefaultText(text string) setting {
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
