package render

import (
	"encoding/json"
	"strings"

	"warren/topology"
)

// TLSListeners are a node's listeners with TLS.
func (d rabbitmqConfData) TLSListeners() []tlsListener {
	return []tlsListener{
		{"AMQP", "listeners.ssl.default", topology.AMQPTLSPort, "ssl_options", d.TLSClientAuthority != ""},
		{"The management interface", "management.ssl.port", topology.ManagementTLSPort, "management.ssl", false},
		{"The metrics", "prometheus.ssl.port", topology.PrometheusTLSPort, "prometheus.ssl", false},
	}
}

// tlsListener is a listener with TLS.
type tlsListener struct {
	Title string
	// PortKey is the key of its port in rabbitmq.conf, and Options begins the keys of its options.
	PortKey string
	Port    int
	Options string
	// Asks tells that it asks clients for a certificate.
	Asks bool
}

// The ciphers are those that RabbitMQ's guide advises (https://www.rabbitmq.com/docs/ssl#cipher-suites): all
// with forward secrecy and authenticated encryption.
var (
	// cipherSuites are those of TLS 1.3.
	cipherSuites = []string{"TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256", "TLS_AES_128_GCM_SHA256"}
	// ciphers are those of TLS 1.2.
	ciphers = []string{
		"ECDHE-ECDSA-AES256-GCM-SHA384", "ECDHE-RSA-AES256-GCM-SHA384",
		"ECDHE-ECDSA-CHACHA20-POLY1305", "ECDHE-RSA-CHACHA20-POLY1305",
		"ECDHE-ECDSA-AES128-GCM-SHA256", "ECDHE-RSA-AES128-GCM-SHA256",
	}
)

// InterNodeOptions renders how nodes and command-line tools connect to each other over TLS: an Erlang term,
// as -ssl_dist_optfile takes it. Both sides show a certificate of the stack's own authority. Who connects
// also expects the host name of the node.
func InterNodeOptions() string { return render("inter_node_tls.config.tmpl", nil) }

// Reach renders how the agents on a host reach nodes on other hosts.
func Reach(c *topology.Cluster, host string) string {
	text, err := json.Marshal(c.ReachFrom(host))
	if err != nil {
		panic("render: " + err.Error()) // a Reach has nothing that JSON has not
	}
	return string(text) + "\n"
}

// InterNodeArgs are the flags by which an Erlang virtual machine talks to others over TLS; none if the nodes
// of a cluster don't.
func InterNodeArgs(c *topology.Cluster) []string {
	if !c.TLSInterNode {
		return nil
	}
	return []string{"-proto_dist", "inet_tls", "-ssl_dist_optfile", topology.InterNodeOptionsPath}
}

// ToolEnvironment is the name and the value of the environment variable by which command-line tools talk to
// nodes as these do; none if nodes do so in plain text.
func ToolEnvironment(c *topology.Cluster) []string {
	arguments := InterNodeArgs(c)
	if len(arguments) == 0 {
		return nil
	}
	return []string{"RABBITMQ_CTL_ERL_ARGS", strings.Join(arguments, " ")}
}
