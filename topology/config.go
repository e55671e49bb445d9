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

// Config is what an operator may say about a stack's cluster, under the namespace "warren" in
// Pulumi.<stack>.yaml. The zero value of every field means its default.
//
// Each field has an entry in stackconfig/settings.go, with its key, default, description and rules.
// docs/configuration.md is generated from these.
type Config struct {
	Nodes        NodesConfig
	Image        string
	HAProxyImage string
	Series       string
	NodeTypes    map[string]NodeType
	Plugins      []string
	PluginFiles  []string
	Files        map[string]string // content by path; may be secret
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
	AdvancedConfig    map[string]string // Erlang terms by application

	Monitoring MonitoringConfig

	Username    string
	Application FilesConfig
}

// FilesConfig is written as one file or a list of files. An empty list that is not nil means none.
type FilesConfig []string

// NodesConfig is written as a count, of which 3 gives rabbit1 to rabbit3, or as a list. In a list, a port
// that is 0 follows from PortsConfig and the node's place, and nodes without a host are spread over zones.
type NodesConfig struct {
	Count int
	List  []Node
}

// PortsConfig are ports on the host. Node i, from 0, gets AMQP+i and Management+i. The ports of plugins,
// from MQTT on, are the load balancer's, and the nodes get those after them.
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

// MonitoringConfig is written as true, as false, or as settings, which turn monitoring on.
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

// Backlog asks for an alert when a queue contains more than a number of messages for some time.
type Backlog struct {
	// Queues is a regular expression for the whole names of the queues.
	Queues   string   `json:"queues"`
	Messages int      `json:"messages"`
	For      Duration `json:"for"`
}

// Duration is a length of time as Prometheus writes it, such as "90s", "1h30m" or "397d".
type Duration string

// Value returns the length of time, or 0 if the text is invalid.
func (d Duration) Value() time.Duration {
	parsed, err := model.ParseDuration(string(d))
	if err != nil {
		return 0
	}
	return time.Duration(parsed)
}

// UnmarshalJSON reads true, false or settings.
func (m *MonitoringConfig) UnmarshalJSON(data []byte) error {
	type settings MonitoringConfig // without this method
	if json.Unmarshal(data, &m.Enabled) == nil {
		return nil
	}
	m.Enabled = true
	return json.Unmarshal(data, (*settings)(m))
}

// Size is a number of bytes as people write it: "512MiB", "1.5GB" or "2T".
type Size string

// Bytes returns the size in bytes, or 0 if it is no size.
func (s Size) Bytes() int64 {
	parts := sizePattern.FindStringSubmatch(string(s))
	if parts == nil {
		return 0
	}
	number, err := strconv.ParseFloat(parts[1], 64)
	if bytes := number * sizeUnits[strings.ToLower(parts[2])]; err == nil && bytes < math.MaxInt64 {
		return int64(bytes)
	}
	return 0
}

// sizePattern takes a size apart into number and unit.
var sizePattern = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?)([A-Za-z]*)$`)

// sizeUnits are the units in lower case. K, M, G and T alone are powers of 1000, as in RabbitMQ since 3.13
// and in Kubernetes. What is rendered is bytes, because older series take them for powers of 1024, and no
// series knows them all.
var sizeUnits = map[string]float64{
	"": 1, "b": 1,
	"k": 1e3, "m": 1e6, "g": 1e9, "t": 1e12,
	"kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12,
	"ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "ti": 1 << 40,
	"kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40,
}

// NodeType says where a node keeps the cluster's metadata. Series from 4.2 on have no RAM nodes.
type NodeType string

// The two node types.
const (
	Disc NodeType = "disc"
	RAM  NodeType = "ram"
)

// PartitionHandling is a strategy for Mnesia's tables after a network partition, named as in
// https://www.rabbitmq.com/docs/partitions. Quorum queues follow Raft in any case.
type PartitionHandling string

// The partition handling strategies.
const (
	PartitionIgnore        PartitionHandling = "ignore"
	PartitionPauseMinority PartitionHandling = "pause_minority"
	PartitionAutoheal      PartitionHandling = "autoheal"
)

// LogFormat is how lines of a log are written.
type LogFormat string

// The formats.
const (
	// LogText is for people.
	LogText LogFormat = "text"
	// LogJSON has one JSON object on each line.
	LogJSON LogFormat = "json"
)

// FailureDetection says how soon a cluster notices that a node or a network failed.
type FailureDetection string

// The settings of failure detection.
const (
	// DetectFast finds a killed node at once, and one that is cut off or frozen within 2 to 6 seconds. It is
	// for nodes in one data centre.
	DetectFast FailureDetection = "fast"
	// DetectRelaxed gives a slow or lossy network four times as long.
	DetectRelaxed FailureDetection = "relaxed"
	// DetectStock leaves Erlang, RabbitMQ and HAProxy at their defaults, and the leaders of a node that stops
	// to RabbitMQ's drain.
	DetectStock FailureDetection = "stock"
)

// TLS says whether clients' connections are encrypted.
type TLS string

// The ways.
const (
	// TLSOff: nothing is encrypted.
	TLSOff TLS = "off"
	// TLSOptional: clients may connect in plain text and over TLS, at different ports.
	TLSOptional TLS = "optional"
	// TLSRequired: no port for clients takes plain text.
	TLSRequired TLS = "required"
)
