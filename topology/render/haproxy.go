package render

import (
	"fmt"
	"strings"

	"warren/topology"
)

// HAProxyConf renders the haproxy.cfg of a load balancer. The result contains the password of the
// statistics page.
func HAProxyConf(b topology.Balancer, s topology.Secrets) string {
	return render("haproxy.cfg.tmpl", haproxyData{
		Cluster: b.Cluster, BalancerLimits: b.Cluster.BalancerLimits(), detection: detectionOf(b.Cluster),
		secrets: s, host: b.Host,
	})
}

// haproxyData is the data for the haproxy.cfg template.
type haproxyData struct {
	*topology.Cluster
	topology.BalancerLimits
	detection
	secrets topology.Secrets
	// host is the name of the load balancer's own host.
	host string
}

// Address returns the address at which the load balancer reaches a node. This is the node's name if it is
// on the same host, where Docker's DNS resolves it, and otherwise the address of the node's host.
func (d haproxyData) Address(n topology.Node) string {
	if n.Host == d.host {
		return n.Name
	}
	return d.Host(n.Host).Address
}

// StatsCredentials returns the username and password of the statistics page in the format of `stats auth`.
func (d haproxyData) StatsCredentials() string {
	return haproxyQuote(d.Username + ":" + d.secrets.StatsPassword)
}

// ClientPort returns the load balancer's main AMQP port, which is the TLS port if TLS is required, and the
// plain-text port otherwise.
func (d haproxyData) ClientPort() int {
	if !d.HasPlainText() {
		return topology.AMQPTLSPort
	}
	return topology.AMQPPort
}

// NodeAMQPPort returns the port of a node to which the connections from ClientPort are forwarded.
func (d haproxyData) NodeAMQPPort(n topology.Node) int {
	if d.HasPlainText() {
		return topology.AMQPPort
	}
	return d.TLSPort(n)
}

// NodeProbePort returns the port on which HAProxy checks whether a node accepts connections. For a node on
// the same host, this is always the plain-text port, which is cheaper to check than the TLS port. For other
// nodes, it is the port that clients are forwarded to.
func (d haproxyData) NodeProbePort(n topology.Node) int {
	if n.Host == d.host {
		return topology.AMQPPort
	}
	return d.NodeAMQPPort(n)
}

// ManagementServer returns the address and options of a node's management API, as they appear in a server
// line of haproxy.cfg. Requests contain passwords, so the certificate of a node that is reached over TLS is
// verified.
//
// The nodes do not request a client certificate from HAProxy. A client certificate is configured anyway,
// because HAProxy 2.6 can replace a server's CA at runtime only if that server has a client certificate.
func (d haproxyData) ManagementServer(n topology.Node) string {
	if n.Host == d.host || !d.NeedsTLSBetweenHosts() {
		return fmt.Sprintf("%s:%d", d.Address(n), topology.ManagementPort)
	}
	return fmt.Sprintf("%s:%d ssl crt %s verify required ca-file %s sni str(%s)", d.Address(n),
		n.ManagementPort+d.Ports.TLSOffset, topology.LoadBalancerCertificatePath,
		topology.LoadBalancerAuthorityPath, d.BackendName(n))
}

// TLSPort returns the port at which the load balancer reaches a node's AMQP listener with TLS. For a node
// on another host, this is the published port.
func (d haproxyData) TLSPort(n topology.Node) int {
	if n.Host == d.host {
		return topology.AMQPTLSPort
	}
	return n.AMQPPort + d.Ports.TLSOffset
}

// relay is an additional listener of the load balancer. It forwards connections to the nodes that pass the
// AMQP health check.
type relay struct {
	// Title is the comment above the listener in haproxy.cfg, Name is the name of its section, and Balance is
	// its load balancing algorithm.
	Title, Name, Balance string
	// Port is the port that HAProxy listens on inside its container.
	Port int
	// NodePort returns the port at which the load balancer reaches a node.
	NodePort func(topology.Node) int
}

// Relays returns the client listeners other than the main AMQP listener.
func (d haproxyData) Relays() []relay {
	const overTLS = " over TLS. The nodes terminate TLS, and HAProxy passes it through."
	var relays []relay
	if d.HasTLS() && d.HasPlainText() {
		relays = append(relays, relay{
			Title: "Listener for AMQP" + overTLS, Name: "amqps", Balance: "leastconn",
			Port: topology.AMQPTLSPort, NodePort: d.TLSPort,
		})
	}

	for _, p := range d.Protocols() {
		balance := "leastconn"
		if p.Key == topology.StreamProtocol {
			// Stream clients keep reconnecting until they reach a specific node, so successive connections must go
			// to different nodes.
			balance = "roundrobin"
		}
		add := func(titleSuffix, name string, port, publishedPortOffset int) {
			nodePort := func(n topology.Node) int {
				if n.Host == d.host {
					return port
				}
				return d.ProtocolHostPort(n, p) + publishedPortOffset
			}
			relays = append(relays, relay{
				Title: "Listener for " + p.Name + titleSuffix, Name: name, Balance: balance,
				Port: port, NodePort: nodePort,
			})
		}
		if d.HasPlainText() {
			add(".", p.Key, p.Port, 0)
		}
		if d.HasTLS() {
			add(overTLS, p.Key+"_tls", p.TLSPort, d.Ports.TLSOffset)
		}
	}
	return relays
}

// MinorityServer returns the name of a node's second server entry in haproxy.cfg. That entry has HAProxy's
// "backup" option, and is used while no node is part of a majority.
func (haproxyData) MinorityServer(n topology.Node) string { return n.Name + topology.MinoritySuffix }

// haproxyQuote quotes an argument for haproxy.cfg, where no character is special between single quotes.
func haproxyQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
