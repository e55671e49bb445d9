package topology

import (
	"strings"
)

// Host names inside a stack's network that are no node's.
const (
	// LoadBalancerHost is the host name of the load balancer.
	LoadBalancerHost = "haproxy"
	// ReconcileJobHost is the host name of the container that makes the cluster consist of the stack's nodes.
	ReconcileJobHost = "reconcile"
	// BalancerConfigHost is the host name of the container that gives HAProxy its configuration.
	BalancerConfigHost = LoadBalancerHost + ConfigSuffix
	// TrialHost names the container in which a node's settings boot once, before a node gets them.
	TrialHost = "trial"
	// KeepalivedHost begins the names of what gives hosts the virtual address.
	KeepalivedHost = "keepalived"
	// PrometheusHost, AlertmanagerHost and GrafanaHost are the host names of the containers that watch the
	// stack.
	PrometheusHost   = "prometheus"
	AlertmanagerHost = "alertmanager"
	GrafanaHost      = "grafana"
)

// nodeNamePrefix begins the Erlang name of every node; its host name follows.
const nodeNamePrefix = "rabbit@"

// NodeName is the Erlang name of the node with a host name, such as "rabbit@rabbit1".
func NodeName(host string) string { return nodeNamePrefix + host }

// HostOfNode is the host name of the node with an Erlang name.
func HostOfNode(nodeName string) string { return nodeName[strings.Index(nodeName, "@")+1:] }

// What is appended to the name of a node or of the load balancer to name what belongs to it.
const (
	JoinJobSuffix = "-join"
	VolumeSuffix  = "-data"
	// MinoritySuffix names the servers in haproxy.cfg that serve while no node has a majority.
	MinoritySuffix = "-minority"
	ConfigSuffix   = "-config"
	TLSSuffix      = "-tls"
)

// Ports inside the containers; those on the host are in Node and LoadBalancer.
const (
	AMQPPort       = 5672
	ManagementPort = 15672
	PrometheusPort = 15692
	StatsPort      = 8404
	// BalancerMetricsPort is where HAProxy has its metrics, for the stack's own network.
	BalancerMetricsPort = 8405
	// PrometheusWebPort and AlertmanagerWebPort are where Prometheus and Alertmanager answer.
	PrometheusWebPort   = 9090
	AlertmanagerWebPort = 9093
	// AlertmanagerClusterPort is where the Alertmanagers of a stack on several hosts talk to each other.
	AlertmanagerClusterPort = 9094
	// GrafanaWebPort is where Grafana answers.
	GrafanaWebPort = 3000
	// The same with TLS.
	AMQPTLSPort       = 5671
	ManagementTLSPort = 15671
	StatsTLSPort      = 8443
	PrometheusTLSPort = 15691
	// BalancerMetricsTLSPort is where HAProxy has its metrics over TLS.
	BalancerMetricsTLSPort = 8406
	// EPMDPort is where Erlang nodes ask for the ports of others.
	EPMDPort = 4369
	// DistributionPort is where a node's Erlang virtual machine listens for other nodes and command-line
	// tools.
	DistributionPort = 25672
	// FirstStreamPort to LastStreamPort are where the replica of a stream waits for the stream's leader to
	// connect, on several hosts. It needs a port for a moment only, so that a few serve any number of streams.
	// RabbitMQ's own range has 500, and Docker runs a process for each port that it publishes.
	FirstStreamPort = 6000
	LastStreamPort  = 6015
	// AgentPort is where the agent of a node reports its state, within the stack's network.
	AgentPort = 15700
)

// MetricsPorts are where nodes and load balancers have the metrics that others read: over TLS, if a stack has
// it.
func MetricsPorts(tls bool) (node, balancer int) {
	if tls {
		return PrometheusTLSPort, BalancerMetricsTLSPort
	}
	return PrometheusPort, BalancerMetricsPort
}

// StatsPath is where the load balancer shows its statistics, at its StatsPort.
const StatsPath = "/stats"

// Every name carries the stack's, so that any number of stacks live on one engine.

// namePrefix begins the names of everything that Warren makes on an engine.
const namePrefix = "warren-"

// NetworkName is the name of the stack's Docker network.
func (c *Cluster) NetworkName() string { return namePrefix + c.Stack }

// ContainerName is the name of the container that runs node n.
func (c *Cluster) ContainerName(n Node) string { return c.NetworkName() + "-" + n.Name }

// VolumeName is the name of the volume that holds the data of node n.
func (c *Cluster) VolumeName(n Node) string { return c.ContainerName(n) + VolumeSuffix }

// TLSVolumeName is the name of the volume over which node n gets its certificate.
func (c *Cluster) TLSVolumeName(n Node) string { return c.ContainerName(n) + TLSSuffix }

// JoinJobHost is the host name of the container that makes node n a member of its cluster.
func JoinJobHost(n Node) string { return n.Name + JoinJobSuffix }

// JoinJobName is the name of the container that makes node n a member of its cluster.
func (c *Cluster) JoinJobName(n Node) string {
	return c.ContainerName(n) + JoinJobSuffix
}

// TrialContainerName is the name that the trial has on each host with a node.
func (c *Cluster) TrialContainerName() string { return c.NetworkName() + "-" + TrialHost }

// ReconcileJobName is the name of the container that makes the cluster consist of the stack's nodes.
func (c *Cluster) ReconcileJobName() string { return c.NetworkName() + "-" + ReconcileJobHost }

// OwnerResource names the resource by which a stack's state identifies itself. Programs that work with the
// state look for it.
const OwnerResource = "owner"

// AuthorityResource names the resource that keeps the key and the certificate of the stack's own CA.
const AuthorityResource = "ca"

// ProtectResource names the resource that keeps Pulumi from destroying a protected stack. Pulumi's refusal
// shows that name and nothing else of Warren's, so it is the name of the setting.
const ProtectResource = "warren:protect"

// EngineResource names the Docker provider of a host in a stack's state. All such names begin with
// EngineResource("").
func EngineResource(host string) string { return "engine-" + host }

// Environment variables.
const (
	// LostVariable is one of Pulumi. It is "1" if a new, empty cluster may take the place of one of which
	// nothing is found.
	LostVariable = "WARREN_LOST"
	// UpgradeVariable is one of Pulumi. It is "1" if the images that have the stack's tags now are to be
	// deployed in place of those that the state has.
	UpgradeVariable = "WARREN_UPGRADE"
	// PruneVariable, set to 1, has a deployment remove what the application's files no longer have.
	PruneVariable = "WARREN_PRUNE"
	// SkipTrialVariable is one of Pulumi. It is "1" if nodes get new settings without a trial, and a new
	// image without a self-test.
	SkipTrialVariable = "WARREN_SKIP_TRIAL"
	// DesiredVariable tells the agent in a container what is desired, as JSON.
	DesiredVariable = "WARREN_DESIRED"
	// ErlangArgsVariable has the arguments that RabbitMQ's script adds to those of a node's virtual machine.
	ErlangArgsVariable = "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"
	// ModulesVariable tells a node's agent which of Warren's Erlang modules the node starts. It contains a JSON
	// object with the argument of each module.
	ModulesVariable = "WARREN_MODULES"
	// LogFormatVariable tells the agent in a container the format of its log, a [LogFormat].
	LogFormatVariable = "WARREN_LOG_FORMAT"
)

// UnreachableEngine is the address that the Docker provider of a host gets while the host does not answer.
// The plugin pings every engine that it does not reach over SSH, whatever its settings say, and then fails
// even for resources that do not change (provider/image.go in pulumi-docker 4.10). The address leads nowhere,
// so nothing can be done to another engine by mistake.
const UnreachableEngine = "ssh://host-was-unreachable.run-pulumi-up-first.invalid"

// The types of queues, and the argument of a declaration that names one.
const (
	QueueTypeArgument = "x-queue-type"

	ClassicQueue = "classic"
	QuorumQueue  = "quorum"
	StreamQueue  = "stream"
)

// Names in the applications that come with Warren: examples/application/app.yaml and
// examples/application/tutorial.yaml.
const (
	DefaultExchange   = "ha_exchange"
	DefaultQueue      = "ha_queue"
	DefaultRoutingKey = "ha_route"

	// DefaultApplicationFile is the file with the application's topology.
	DefaultApplicationFile = "examples/application/app.yaml"
)

// Task is routine work that is meant to run on a timer. The cluster remembers when each task has last
// succeeded, and an alert fires when the next success is overdue.
type Task string

// The tasks.
const (
	TaskBackup      Task = "backup"
	TaskBackupCheck Task = "backup-check"
	TaskRenew       Task = "renew"
)

// TaskParameterPrefix begins the names of the global parameters in which a cluster remembers its tasks.
const TaskParameterPrefix = "warren_task."

// BackupKeyUsername is the user in whose tags a cluster remembers the key of its backups. Nobody can log in
// as this user. A parameter would not do, because every policymaker can read and replace global parameters.
const BackupKeyUsername = "warren-backup-key"

// DefaultVirtualHost is the virtual host that every cluster has.
const DefaultVirtualHost = "/"
