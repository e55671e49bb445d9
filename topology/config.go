package topology

import (
	"encoding/json"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
)

// Config contains the settings that an operator can set in the "warren" namespace of Pulumi.<stack>.yaml.
// The zero value of a field selects its default.
//
// Each field has an entry in stackconfig/settings.go that defines its key, default, description and
// validation rules. The reference in docs/configuration.md is generated from these entries.
type Config struct {
	// Nodes is the number of nodes, or a list that describes each node.
	Nodes NodesConfig
	// Image and HAProxyImage are the container images of the nodes and of the load balancers.
	Image        string
	HAProxyImage string
	// Series is the RabbitMQ release series in Image, such as "4.3". It is needed only if the image's tag does
	// not include the series.
	Series string
	// NodeTypes maps node names to their types. The default type is [Disc].
	NodeTypes map[string]NodeType
	// Plugins names the RabbitMQ plugins to enable in addition to the management and Prometheus plugins.
	Plugins []string
	// PluginFiles lists the paths of .ez archives that contain third-party plugins.
	PluginFiles []string
	// Files contains additional files for the nodes. It maps each path in the container to the file's content,
	// which may be secret.
	Files map[string]string
	// AcceptLostFeatures lists the features that protect messages, and without which the stack may run if they
	// do not work with its image.
	AcceptLostFeatures []Feature
	// Protect prevents the stack from being destroyed, and faults from being injected into it. Nil means true.
	Protect *bool

	// BindAddress is the IP address on which a stack on a single machine publishes its ports.
	BindAddress string
	// Ports contains the numbers of the published ports.
	Ports PortsConfig

	// Hosts lists the machines that run the stack. If it is empty, the stack runs on a single Docker engine.
	Hosts []Host
	// PlaintextEngines allows tcp:// Docker engines on other machines without TLS.
	PlaintextEngines bool
	// LoadBalancers is the number of hosts that run a load balancer.
	LoadBalancers int
	// VirtualAddress is an IP address that the load balancers share. It moves to another host when its current
	// host fails.
	VirtualAddress string

	// TLS determines whether clients may or must use TLS. By default, they must if other machines can reach the
	// stack.
	TLS TLS
	// TLSNames lists the host names and IP addresses that clients use to reach the stack. They are included in
	// the stack's certificates.
	TLSNames []string
	// TLSRenew is an arbitrary string, such as a date. Changing it makes the next deployment renew all
	// certificates.
	TLSRenew string
	// TLSLifetime is the validity period of the certificates that the stack's own CA issues.
	TLSLifetime Duration
	// TLSClientAuthority is the PEM certificate of the CA that signs client certificates. Clients with such a
	// certificate can log in without a password.
	TLSClientAuthority string
	// TLSInterNode makes the nodes use TLS to communicate with each other.
	TLSInterNode bool

	// MemoryLimit is the memory limit of each node's container, or "none".
	MemoryLimit Size
	// MemoryHighWatermark is the fraction of a node's available memory that the node may use before it raises
	// a memory alarm.
	MemoryHighWatermark float64
	// DiskFreeLimit is the amount of free disk space below which a node raises a disk alarm.
	DiskFreeLimit Size
	// DataDirectory is the directory on each host in which the nodes store their data. If it is empty, they
	// use Docker volumes.
	DataDirectory string
	// ConnectionMax is the maximum number of AMQP connections per node.
	ConnectionMax int

	// FailureDetection selects the timeouts with which the nodes and HAProxy detect a failure.
	FailureDetection FailureDetection
	// AutoRepair lets each node's agent repair the failures whose repair cannot lose data. Nil means true.
	AutoRepair *bool
	// PartitionHandling determines how nodes handle a network partition before RabbitMQ 4.3.
	PartitionHandling PartitionHandling
	// HeartbeatSeconds is the AMQP heartbeat timeout that nodes propose to clients.
	HeartbeatSeconds int
	// LogLevel is the log level of the nodes, such as "info".
	LogLevel string
	// LogFormat selects text or JSON logs.
	LogFormat LogFormat
	// LogDriver is the Docker log driver for all containers, and LogOptions contains the driver's options.
	LogDriver  string
	LogOptions map[string]string
	// RabbitMQConf contains lines to append to each node's rabbitmq.conf.
	RabbitMQConf string
	// AdvancedConfig contains settings for each node's advanced.config. It maps the name of an Erlang
	// application to comma-separated Erlang terms.
	AdvancedConfig map[string]string

	// Monitoring enables and configures Prometheus, Alertmanager and Grafana.
	Monitoring MonitoringConfig

	// Username is the name of RabbitMQ's administrator.
	Username string
	// Application lists the paths of the definitions files, which declare the queues, exchanges and users that
	// the operator's own programs need.
	Application FilesConfig
}

// FilesConfig is a setting that accepts a single file path or a list of paths. A nil value selects the
// default, and an empty list means no files.
type FilesConfig []string

// NodesConfig is a setting that accepts a number of nodes or a list of nodes. A count of 3 creates rabbit1
// to rabbit3. If a node in the list has a port of 0, that port is derived from [PortsConfig] and the node's
// position. Nodes that do not name a host are spread across the hosts' failure domains (see [Host.Zone]).
type NodesConfig struct {
	// Count is the number of nodes. It is used only if List is empty.
	Count int
	List  []Node
}

// PortsConfig contains the ports that are published on the host.
type PortsConfig struct {
	// AMQP and Management are the ports of the first node. On a single machine, node i, counting from 0, uses
	// AMQP+i and Management+i.
	AMQP       int `json:"amqp,omitempty"`
	Management int `json:"management,omitempty"`
	// These four are the load balancer's ports for AMQP and the management UI, without and with TLS.
	LoadBalancerAMQP          int `json:"loadBalancerAmqp,omitempty"`
	LoadBalancerManagement    int `json:"loadBalancerManagement,omitempty"`
	LoadBalancerAMQPTLS       int `json:"loadBalancerAmqpTls,omitempty"`
	LoadBalancerManagementTLS int `json:"loadBalancerManagementTls,omitempty"`
	// Stats is the port of the load balancer's statistics page.
	Stats int `json:"stats,omitempty"`
	// Prometheus, Alertmanager and Grafana are the ports of these programs' web UIs.
	Prometheus   int `json:"prometheus,omitempty"`
	Alertmanager int `json:"alertmanager,omitempty"`
	Grafana      int `json:"grafana,omitempty"`
	// The next five fields are the load balancer's ports for the protocols that plugins provide. The nodes use
	// the next higher numbers. For example, if MQTT is 1883, the first node serves MQTT on port 1884.
	MQTT     int `json:"mqtt,omitempty"`
	STOMP    int `json:"stomp,omitempty"`
	Stream   int `json:"stream,omitempty"`
	WebMQTT  int `json:"webMqtt,omitempty"`
	WebSTOMP int `json:"webStomp,omitempty"`
	// TLSOffset is the number that is added to a plain-text port to get the corresponding TLS port.
	TLSOffset int `json:"tlsOffset,omitempty"`
}

// MonitoringConfig is a setting that accepts true, false, or a map of settings. A map enables monitoring.
type MonitoringConfig struct {
	// Enabled reports whether the stack is monitored.
	Enabled bool `json:"-"`
	// Retention is how long Prometheus keeps its data, such as "15d".
	Retention string `json:"retention"`
	// RetentionSize is the maximum size of the Prometheus database.
	RetentionSize Size `json:"retentionSize"`
	// MemoryLimit is the memory limit of the Prometheus container.
	MemoryLimit Size `json:"memoryLimit"`
	// Queues contains regular expressions for the names of the queues to monitor individually.
	Queues []string `json:"queues"`
	// Backlogs defines alerts for queues that contain too many messages.
	Backlogs []Backlog `json:"backlogs"`
	// RuleFiles lists the paths of files that contain the operator's own Prometheus rules.
	RuleFiles []string `json:"ruleFiles"`
	// Targets lists the host:port addresses of applications for Prometheus to scrape.
	Targets []string `json:"targets"`
	// Remote is the URL of an existing Prometheus. If it is set, the stack does not run its own Prometheus.
	Remote string `json:"remote"`
	// PrometheusImage and AlertmanagerImage are the container images of these programs.
	PrometheusImage   string `json:"prometheusImage"`
	AlertmanagerImage string `json:"alertmanagerImage"`
	// GrafanaImage is the container image of Grafana. If it is empty, the stack does not run Grafana.
	GrafanaImage string `json:"grafanaImage"`
}

// Backlog defines an alert that fires when a queue contains more than a number of messages for some time.
type Backlog struct {
	// Queues is a regular expression that must match the whole queue name.
	Queues string `json:"queues"`
	// Messages is the number of messages that a queue must exceed.
	Messages int `json:"messages"`
	// For is how long the queue must stay above that number before the alert fires.
	For Duration `json:"for"`
}

// Duration is a duration in Prometheus notation, such as "90s", "1h30m" or "397d".
type Duration string

// Value returns the parsed duration, or 0 if it is invalid.
func (d Duration) Value() time.Duration {
	parsed, err := model.ParseDuration(string(d))
	if err != nil {
		return 0
	}
	return time.Duration(parsed)
}

// UnmarshalJSON accepts true, false or an object with settings.
func (m *MonitoringConfig) UnmarshalJSON(data []byte) error {
	type settings MonitoringConfig // A distinct type avoids recursing into this method.
	if json.Unmarshal(data, &m.Enabled) == nil {
		return nil
	}
	m.Enabled = true
	return json.Unmarshal(data, (*settings)(m))
}

// Size is a number of bytes with an optional unit, such as "512MiB", "1.5GB" or "2T".
type Size string

// Bytes returns the size in bytes, or 0 if it is invalid.
func (s Size) Bytes() int64 {
	parts := sizePattern.FindStringSubmatch(string(s))
	if parts == nil {
		return 0
	}
	number, err := strconv.ParseFloat(parts[1], 64)
	if err != nil {
		return 0
	}
	bytes := number * sizeUnits[strings.ToLower(parts[2])]
	if bytes >= math.MaxInt64 {
		return 0
	}
	return int64(bytes)
}

// sizePattern splits a size into its number and its unit.
var sizePattern = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?)([A-Za-z]*)$`)

// sizeUnits maps lower-case units to bytes. The single-letter units K, M, G and T are powers of 1000, as in
// Kubernetes and in RabbitMQ since 3.13. Warren always writes sizes to configuration files in bytes,
// because older release series of RabbitMQ treat the single-letter units as powers of 1024, and no series
// supports all of the units in this map.
var sizeUnits = map[string]float64{
	"": 1, "b": 1,
	"k": 1e3, "m": 1e6, "g": 1e9, "t": 1e12,
	"kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12,
	"ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "ti": 1 << 40,
	"kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40,
}

// NodeType determines where a node stores the cluster's metadata. RabbitMQ 4.2 and later have no RAM nodes.
type NodeType string

// The two node types.
const (
	// Disc nodes store the metadata on disk.
	Disc NodeType = "disc"
	// RAM nodes keep the metadata only in memory, and load it from a disc node when they start.
	RAM NodeType = "ram"
)

// PartitionHandling is the strategy that Mnesia uses to recover from a network partition, as described in
// https://www.rabbitmq.com/docs/partitions. It does not affect quorum queues, which always use Raft.
type PartitionHandling string

// The partition handling strategies.
const (
	// PartitionIgnore lets both sides of a partition keep running, and does not reconcile them afterwards.
	PartitionIgnore PartitionHandling = "ignore"
	// PartitionPauseMinority pauses the nodes that cannot reach a majority.
	PartitionPauseMinority PartitionHandling = "pause_minority"
	// PartitionAutoheal picks one side when the partition ends, and restarts the nodes on the other side.
	PartitionAutoheal PartitionHandling = "autoheal"
)

// LogFormat is the format of log lines.
type LogFormat string

// The log formats.
const (
	// LogText is human-readable text.
	LogText LogFormat = "text"
	// LogJSON writes one JSON object per line.
	LogJSON LogFormat = "json"
)

// FailureDetection determines how quickly a cluster detects a node or network failure.
type FailureDetection string

// The failure detection modes.
const (
	// DetectFast detects a killed node immediately, and a partitioned or frozen node within 2 to 6 seconds. It
	// is intended for nodes in a single data centre.
	DetectFast FailureDetection = "fast"
	// DetectRelaxed makes nodes wait four times as long as DetectFast before they consider a peer lost. It is
	// intended for slow or lossy networks.
	DetectRelaxed FailureDetection = "relaxed"
	// DetectStock keeps the defaults of Erlang, RabbitMQ and HAProxy. When a node stops, leadership transfer
	// is left to RabbitMQ's maintenance mode.
	DetectStock FailureDetection = "stock"
)

// TLS determines whether client connections are encrypted.
type TLS string

// The TLS modes.
const (
	// TLSOff disables encryption.
	TLSOff TLS = "off"
	// TLSOptional accepts both plain-text and TLS connections, on different ports.
	TLSOptional TLS = "optional"
	// TLSRequired accepts only TLS connections on the client ports.
	TLSRequired TLS = "required"
)
