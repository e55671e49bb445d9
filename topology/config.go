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
	Nodes        NodesConfig
	Image        string
	HAProxyImage string
	Series       string
	NodeTypes    map[string]NodeType
	Plugins      []string
	PluginFiles  []string
	Files        map[string]string // Maps paths to contents, which may be secret.
	Protect      *bool

	BindAddress string
	Ports       PortsConfig

	Hosts          []Host
	LoadBalancers  int
	VirtualAddress string

	TLS                TLS
	TLSNames           []string
	TLSRenew           string
	TLSLifetime        Duration
	TLSClientAuthority string // PEM
	TLSInterNode       bool

	MemoryLimit         Size
	MemoryHighWatermark float64
	DiskFreeLimit       Size
	DataDirectory       string
	ConnectionMax       int

	FailureDetection  FailureDetection
	PartitionHandling PartitionHandling
	HeartbeatSeconds  int
	LogLevel          string
	LogFormat         LogFormat
	LogDriver         string
	LogOptions        map[string]string
	RabbitMQConf      string
	AdvancedConfig    map[string]string // Maps Erlang applications to their terms.

	Monitoring MonitoringConfig

	Username    string
	Application FilesConfig
}

// FilesConfig is a setting that accepts a single file or a list of files. A nil value selects the default,
// and an empty list means no files.
type FilesConfig []string

// NodesConfig is a setting that accepts a number of nodes or a list of nodes. A count of 3 creates rabbit1
// to rabbit3. In a list, a port of 0 is derived from [PortsConfig] and the node's position, and nodes
// without a host are spread across the zones.
type NodesConfig struct {
	Count int
	List  []Node
}

// PortsConfig contains the ports that are published on the host. Node i, counting from 0, uses AMQP+i and
// Management+i. The ports for plugin protocols (MQTT to WebSTOMP) belong to the load balancer, and the
// nodes use the ports that follow them.
type PortsConfig struct {
	AMQP                      int `json:"amqp,omitempty"`
	Management                int `json:"management,omitempty"`
	LoadBalancerAMQP          int `json:"loadBalancerAmqp,omitempty"`
	LoadBalancerManagement    int `json:"loadBalancerManagement,omitempty"`
	LoadBalancerAMQPTLS       int `json:"loadBalancerAmqpTls,omitempty"`
	LoadBalancerManagementTLS int `json:"loadBalancerManagementTls,omitempty"`
	Stats                     int `json:"stats,omitempty"`
	Prometheus                int `json:"prometheus,omitempty"`
	Alertmanager              int `json:"alertmanager,omitempty"`
	Grafana                   int `json:"grafana,omitempty"`
	MQTT                      int `json:"mqtt,omitempty"`
	STOMP                     int `json:"stomp,omitempty"`
	Stream                    int `json:"stream,omitempty"`
	WebMQTT                   int `json:"webMqtt,omitempty"`
	WebSTOMP                  int `json:"webStomp,omitempty"`
	TLSOffset                 int `json:"tlsOffset,omitempty"`
}

// MonitoringConfig is a setting that accepts true, false, or a map of settings. A map enables monitoring.
type MonitoringConfig struct {
	Enabled           bool      `json:"-"`
	Retention         string    `json:"retention"`
	RetentionSize     Size      `json:"retentionSize"`
	MemoryLimit       Size      `json:"memoryLimit"`
	Queues            []string  `json:"queues"`
	Backlogs          []Backlog `json:"backlogs"`
	RuleFiles         []string  `json:"ruleFiles"`
	Targets           []string  `json:"targets"`
	Remote            string    `json:"remote"`
	PrometheusImage   string    `json:"prometheusImage"`
	AlertmanagerImage string    `json:"alertmanagerImage"`
	GrafanaImage      string    `json:"grafanaImage"`
}

// Backlog defines an alert that fires when a queue contains more than a number of messages for some time.
type Backlog struct {
	// Queues is a regular expression that must match the whole queue name.
	Queues   string   `json:"queues"`
	Messages int      `json:"messages"`
	For      Duration `json:"for"`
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

// sizeUnits maps lower-case units to bytes. K, M, G and T on their own are powers of 1000, as in Kubernetes
// and in RabbitMQ since 3.13. Sizes are always rendered in bytes, because older series treat these units as
// powers of 1024, and no series supports all of the units.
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
	Disc NodeType = "disc"
	RAM  NodeType = "ram"
)

// PartitionHandling is the strategy that Mnesia uses to recover from a network partition, as described in
// https://www.rabbitmq.com/docs/partitions. It does not affect quorum queues, which always use Raft.
type PartitionHandling string

// The partition handling strategies.
const (
	PartitionIgnore        PartitionHandling = "ignore"
	PartitionPauseMinority PartitionHandling = "pause_minority"
	PartitionAutoheal      PartitionHandling = "autoheal"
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
	// DetectRelaxed allows four times as long, for slow or lossy networks.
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
