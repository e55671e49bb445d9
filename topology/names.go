package topology

import (
	"strings"
)

// Host names on a stack's network, other than the names of the nodes.
const (
	// LoadBalancerHost is the host name of the load balancer.
	LoadBalancerHost = "haproxy"
	// ReconcileJobHost is the host name of the reconcile job, which brings the cluster's membership in line
	// with the stack's nodes.
	ReconcileJobHost = "reconcile"
	// BalancerConfigHost is the host name of the container that installs HAProxy's configuration.
	BalancerConfigHost = LoadBalancerHost + ConfigSuffix
	// TemplateHost is the last part of the container name of the node template. See [RoleTemplate].
	TemplateHost = "node-template"
	// KeepalivedHost is the prefix of the names of the keepalived instances, which manage the virtual address.
	KeepalivedHost = "keepalived"
	// PrometheusHost, AlertmanagerHost and GrafanaHost are the host names of the monitoring containers.
	PrometheusHost   = "prometheus"
	AlertmanagerHost = "alertmanager"
	GrafanaHost      = "grafana"
)

// nodeNamePrefix precedes the host name in every Erlang node name.
const nodeNamePrefix = "rabbit@"

// NodeName returns the Erlang node name for a host name, such as "rabbit@rabbit1".
func NodeName(host string) string { return nodeNamePrefix + host }

// HostOfNode returns the host name part of an Erlang node name.
func HostOfNode(nodeName string) string { return nodeName[strings.Index(nodeName, "@")+1:] }

// These suffixes are appended to the name of a node or load balancer to name the objects that belong to it.
const (
	// JoinJobSuffix marks the job that makes a node a member of the cluster.
	JoinJobSuffix = "-join"
	// VolumeSuffix marks a data volume.
	VolumeSuffix = "-data"
	// MinoritySuffix marks the server entries in haproxy.cfg that have HAProxy's "backup" option. HAProxy uses
	// them while no node is part of a majority.
	MinoritySuffix = "-minority"
	// TakeoverPrefix marks the backends in haproxy.cfg that only close connections, and route no clients.
	TakeoverPrefix = "takeover_"
	// ConfigSuffix marks the job and the volume that deliver HAProxy's configuration.
	ConfigSuffix = "-config"
	// TLSSuffix marks the volume that contains a node's certificate.
	TLSSuffix = "-tls"
)

// Ports inside the containers. The ports that are published on the host are in [Node] and [PortsConfig].
const (
	AMQPPort       = 5672
	ManagementPort = 15672
	// PrometheusPort is where RabbitMQ's Prometheus plugin serves a node's metrics. Prometheus itself listens
	// on PrometheusWebPort.
	PrometheusPort = 15692
	// StatsPort serves HAProxy's statistics page.
	StatsPort = 8404
	// BalancerMetricsPort serves HAProxy's metrics on the stack's network.
	BalancerMetricsPort = 8405
	// PrometheusWebPort and AlertmanagerWebPort serve the web UIs and APIs of Prometheus and Alertmanager.
	PrometheusWebPort   = 9090
	AlertmanagerWebPort = 9093
	// AlertmanagerClusterPort carries the traffic between the Alertmanagers of a multi-host stack.
	AlertmanagerClusterPort = 9094
	// GrafanaWebPort serves Grafana's web UI.
	GrafanaWebPort = 3000
	// These are the TLS counterparts of AMQPPort, ManagementPort, StatsPort and PrometheusPort.
	AMQPTLSPort       = 5671
	ManagementTLSPort = 15671
	StatsTLSPort      = 8443
	PrometheusTLSPort = 15691
	// BalancerMetricsTLSPort serves HAProxy's metrics over TLS.
	BalancerMetricsTLSPort = 8406
	// EPMDPort is the port of the Erlang port mapper, which nodes query for the ports of other nodes.
	EPMDPort = 4369
	// DistributionPort is where a node's Erlang virtual machine listens for other nodes and command-line
	// tools.
	DistributionPort = 25672
	// FirstStreamPort and LastStreamPort delimit the ports on which a stream replica waits for its leader to
	// connect in a multi-host stack. A replica needs a port only briefly, so a few ports are enough for any
	// number of streams. RabbitMQ's default range has 500 ports, which is too many because Docker runs a
	// process for each published port.
	FirstStreamPort = 6000
	LastStreamPort  = 6015
	// AgentPort is where the agent, Warren's helper process in a node's container, reports the node's state
	// within the stack's network.
	AgentPort = 15700
)

// MetricsPorts returns the ports on which the metrics of nodes and load balancers are scraped, depending on
// whether the stack uses TLS.
func MetricsPorts(tls bool) (node, balancer int) {
	if tls {
		return PrometheusTLSPort, BalancerMetricsTLSPort
	}
	return PrometheusPort, BalancerMetricsPort
}

// StatsPath is the URL path of the load balancer's statistics page on StatsPort.
const StatsPath = "/stats"

// The name of every Docker object includes the name of its stack, so that any number of stacks can share a
// Docker engine.

// namePrefix is the prefix of the names of all objects that Warren creates on a Docker engine.
const namePrefix = "warren-"

// NetworkName returns the name of the stack's Docker network.
func (c *Cluster) NetworkName() string { return namePrefix + c.Stack }

// ContainerName returns the name of the container that runs node n.
func (c *Cluster) ContainerName(n Node) string { return c.NetworkName() + "-" + n.Name }

// VolumeName returns the name of the data volume of node n.
func (c *Cluster) VolumeName(n Node) string { return c.ContainerName(n) + VolumeSuffix }

// TLSVolumeName returns the name of the volume through which node n receives its certificate.
func (c *Cluster) TLSVolumeName(n Node) string { return c.ContainerName(n) + TLSSuffix }

// JoinJobHost returns the host name of the join job, which makes node n a member of the cluster.
func JoinJobHost(n Node) string { return n.Name + JoinJobSuffix }

// JoinJobName returns the container name of the join job of node n.
func (c *Cluster) JoinJobName(n Node) string {
	return c.ContainerName(n) + JoinJobSuffix
}

// TemplateName returns the container name of the node template. The name is the same on every host that
// runs a node.
func (c *Cluster) TemplateName() string { return c.NetworkName() + "-" + TemplateHost }

// ReconcileJobName returns the container name of the reconcile job.
func (c *Cluster) ReconcileJobName() string { return c.NetworkName() + "-" + ReconcileJobHost }

// OwnerResource is the name of the Pulumi resource that stores the owner, the ID that tells one Pulumi
// state from another. Programs that read the state look the resource up by this name.
const OwnerResource = "owner"

// SecretsResource is the name of the Pulumi resource that stores the generated passwords and Erlang cookie.
const SecretsResource = "secrets"

// ApplicationResource is the name of the Pulumi resource that represents the application's definitions.
const ApplicationResource = "application"

// AuthorityResource is the name of the Pulumi resource that stores the key and certificate of the stack's
// own CA.
const AuthorityResource = "ca"

// ProtectResource is the name of the resource that prevents Pulumi from destroying a protected stack. It is
// named after the setting warren:protect so that Pulumi's error message points the operator to that
// setting. The resource name is the only part of the message that Warren controls.
const ProtectResource = "warren:protect"

// EngineResource returns the name of a host's Docker provider in the stack's state. EngineResource("")
// returns the prefix that all such names share.
func EngineResource(host string) string { return "engine-" + host }

// Environment variables.
const (
	// LostVariable is read by the Pulumi program. If it is "1", the program continues without any data of
	// the last deployment that it cannot find. If it finds none, it creates a new, empty cluster.
	LostVariable = "WARREN_LOST"
	// RestoringVariable is "1" for a deployment that is a step of `warren restore`. The Pulumi program then
	// does not check that the cluster is whole, because a broken queue must not block the restore.
	RestoringVariable = "WARREN_RESTORING"
	// DamageVariable names a file. If the cluster is not whole after a deployment, the Pulumi program writes
	// its error to that file instead of failing. Pulumi then deletes what has left the stack, and
	// `warren up` fails afterwards.
	DamageVariable = "WARREN_DAMAGE_FILE"
	// UpgradeVariable is read by the Pulumi program. If it is "1", the images that the stack's tags currently
	// point to are deployed instead of the images recorded in the state.
	UpgradeVariable = "WARREN_UPGRADE"
	// PruneVariable, if it is "1", makes a deployment delete objects that are no longer in the definitions
	// files.
	PruneVariable = "WARREN_PRUNE"
	// ReplaceSecretsVariable, if it is "1", makes a deployment replace the generated secrets and the CA.
	ReplaceSecretsVariable = "WARREN_REPLACE_SECRETS"
	// AcceptLossVariable, if it is "1", lets a deployment discard messages.
	AcceptLossVariable = "WARREN_ACCEPT_LOSS"
	// SkipValidationVariable is read by the Pulumi program. If it is "1", new settings are deployed without
	// booting a temporary node, and new images are deployed without a self-test.
	SkipValidationVariable = "WARREN_SKIP_VALIDATION"
	// DesiredVariable passes the desired state to the agent in a container, as JSON.
	DesiredVariable = "WARREN_DESIRED"
	// ErlangArgsVariable contains extra arguments that RabbitMQ's start script passes to the Erlang virtual
	// machine.
	ErlangArgsVariable = "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"
	// ToolArgsVariable is like ErlangArgsVariable, but applies to RabbitMQ's command-line tools.
	ToolArgsVariable = "RABBITMQ_CTL_ERL_ARGS"
	// ModulesVariable lists the Erlang modules of Warren that a node's agent starts in the node. It contains a
	// JSON object that maps each module to its argument.
	ModulesVariable = "WARREN_MODULES"
	// DisabledModulesVariable lists the modules that commands must not call on a node, because they have failed
	// the self-test. The names are separated by commas.
	DisabledModulesVariable = "WARREN_DISABLED_MODULES"
	// LogFormatVariable sets the [LogFormat] of the agent in a container.
	LogFormatVariable = "WARREN_LOG_FORMAT"
	// AutoRepairVariable, if it is "false", turns off the automatic repairs of a node's agent.
	AutoRepairVariable = "WARREN_AUTO_REPAIR"
)

// NoBusyWaitArgs contains the flags that make the idle schedulers of an Erlang virtual machine sleep instead
// of spinning. Spinning takes CPU time from the other containers on the machine. On a busy machine, it also
// makes a command-line tool two to three times slower, which delays the drain of a node.
const NoBusyWaitArgs = "+sbwt none +sbwtdcpu none +sbwtdio none"

// SmallVMArgs contains the flags for every Erlang virtual machine other than a broker's. They give it one
// scheduler, and small tables of processes and ports. Erlang otherwise sizes its table of ports by the open
// file limit, which costs over 2 GB on some engines. Turning off the allocators or their caches would save
// more memory, but makes a tool twice as slow.
const SmallVMArgs = NoBusyWaitArgs + " +P 4096 +Q 1024 +S 1:1"

// UnreachableEngine is the placeholder address for the Docker provider of a host that does not respond. It
// is an ssh:// address because the provider pings the engine for every other kind of address, and a failed
// ping makes the provider fail even for unchanged resources (see provider/image.go in pulumi-docker 4.10).
// The placeholder cannot be resolved, so no other engine can be modified by accident.
const UnreachableEngine = "ssh://host-was-unreachable.run-pulumi-up-first.invalid"

// The queue types, and the queue argument that selects the type.
const (
	QueueTypeArgument = "x-queue-type"

	ClassicQueue = "classic"
	QuorumQueue  = "quorum"
	StreamQueue  = "stream"
)

// Names used by the sample definitions in examples/application/app.yaml and
// examples/application/tutorial.yaml. `warren produce` uses them if it is only given an exchange or a key.
// DefaultExchange is unrelated to AMQP's nameless default exchange.
const (
	DefaultExchange   = "ha_exchange"
	DefaultQueue      = "ha_queue"
	DefaultRoutingKey = "ha_route"

	// SampleApplicationFile is the path of the sample definitions in Warren's repository.
	SampleApplicationFile = "examples/application/app.yaml"
)

// Task is a routine task that is meant to run on a timer. The cluster records when each task last
// succeeded, and an alert fires when the next success is overdue.
type Task string

// The tasks.
const (
	// TaskBackup takes a backup.
	TaskBackup Task = "backup"
	// TaskBackupCheck checks a backup.
	TaskBackupCheck Task = "backup-check"
	// TaskRenew renews the stack's certificates.
	TaskRenew Task = "renew"
)

// TaskParameterPrefix is the prefix of the global parameters in which a cluster records its tasks.
const TaskParameterPrefix = "warren_task."

// BackupKeyUsername is the user whose tags record the cluster's backup key. Nobody can log in as this user.
// Storing the key in a global parameter would be unsafe, because every user with the policymaker tag can
// read and replace global parameters.
const BackupKeyUsername = "warren-backup-key"

// DefaultVirtualHost is the virtual host that every cluster has.
const DefaultVirtualHost = "/"

// LockName returns the name of a stack's container with the role [RoleLock]. The dot distinguishes it from
// the container of a node named "lock".
func LockName(stack string) string { return namePrefix + stack + ".lock" }
