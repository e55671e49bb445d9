package render

import (
	"encoding/json"

	"warren/topology"
)

// TLSListeners returns a node's TLS listeners.
func (d rabbitmqConfData) TLSListeners() []tlsListener {
	return []tlsListener{
		{"AMQP", "listeners.ssl.default", topology.AMQPTLSPort, "ssl_options", d.TLSClientAuthority != ""},
		{"Management UI and API", "management.ssl.port", topology.ManagementTLSPort, "management.ssl", false},
		{"Metrics", "prometheus.ssl.port", topology.PrometheusTLSPort, "prometheus.ssl", false},
	}
}

// tlsListener describes a TLS listener in rabbitmq.conf.
type tlsListener struct {
	// Title describes the listener in a comment in rabbitmq.conf.
	Title string
	// PortKey is the rabbitmq.conf key of the listener's port, and Options is the prefix of the keys of its
	// TLS options.
	PortKey string
	Port    int
	Options string
	// VerifiesClients reports whether the listener requests a certificate from clients.
	VerifiesClients bool
}

// These are the cipher suites that RabbitMQ's TLS guide recommends
// (https://www.rabbitmq.com/docs/ssl#cipher-suites). All of them provide forward secrecy and authenticated
// encryption.
var (
	tls13Ciphers = []string{"TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256", "TLS_AES_128_GCM_SHA256"}
	tls12Ciphers = []string{
		"ECDHE-ECDSA-AES256-GCM-SHA384", "ECDHE-RSA-AES256-GCM-SHA384",
		"ECDHE-ECDSA-CHACHA20-POLY1305", "ECDHE-RSA-CHACHA20-POLY1305",
		"ECDHE-ECDSA-AES128-GCM-SHA256", "ECDHE-RSA-AES128-GCM-SHA256",
	}
)

// InterNodeOptions renders the TLS options for connections between nodes and from command-line tools, as an
// Erlang term for -ssl_dist_optfile. Both sides present a certificate from the stack's own CA. The
// connecting side also verifies the node's host name.
func InterNodeOptions() string { return render("inter_node_tls.config.tmpl", nil) }

// Reach renders a [topology.Reach] as JSON. It describes how Warren's agents on the given host connect to
// the nodes.
func Reach(c *topology.Cluster, host string) string {
	text, err := json.Marshal(c.ReachFrom(host))
	if err != nil {
		panic("render: " + err.Error()) // A Reach can always be marshalled.
	}
	return string(text) + "\n"
}

// InterNodeArgs returns the flags that make an Erlang virtual machine use TLS for its distribution. It
// returns nil if the cluster does not use inter-node TLS.
func InterNodeArgs(c *topology.Cluster) []string {
	if !c.TLSInterNode {
		return nil
	}
	return []string{"-proto_dist", "inet_tls", "-ssl_dist_optfile", topology.InterNodeOptionsPath}
}
