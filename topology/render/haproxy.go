package render

import (
	"fmt"
	"strings"
	"time"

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

// takeoverSocketPath is the socket of HAProxy's runtime API that its own health checks use.
const takeoverSocketPath = "/run/haproxy-takeover.sock"

// takeover is a backend whose health check closes the connections to failed nodes, provided that the checked
// node is a better place for their clients.
type takeover struct {
	// Title is the comment above the backend in haproxy.cfg, and Name is the name of its section.
	Title, Name string
	// Expect matches the response to [topology.TakeoverPath] with which a node qualifies.
	Expect string
	// RoutedBy is the proxy in which the better nodes are up, and the failed nodes are down.
	RoutedBy string
	// Interval is the time between two checks of a node that qualifies.
	Interval time.Duration
}

// Takeovers returns the backends that close connections. A node that serves clients is better than a node
// that only responds, which in turn is better than a node that is dead or frozen.
func (d haproxyData) Takeovers() []takeover {
	return []takeover{
		{
			Title:  "A node that is part of a majority takes over from every node that is down.",
			Name:   topology.TakeoverPrefix + "serving",
			Expect: `rstring "^HTTP/1.. 200"`, RoutedBy: "amqp", Interval: d.FastInterval,
		},
		{
			Title:  "Any node that responds takes over from a node that is dead or frozen.",
			Name:   topology.TakeoverPrefix + "accepting",
			Expect: `! rstring "^HTTP/1.. 504"`, RoutedBy: "accepting", Interval: d.CheckInterval,
		},
	}
}

// TakeoverRise returns the number of successful checks that span TakeoverDelay.
func (d haproxyData) TakeoverRise() int { return int(d.TakeoverDelay / d.FastInterval) }

// ShutdownCommands returns the commands of HAProxy's runtime API that close the connections to a node on
// every client listener.
func (d haproxyData) ShutdownCommands(n topology.Node) string {
	proxies := []string{"amqp"}
	for _, r := range d.Relays() {
		proxies = append(proxies, r.Name)
	}
	var commands []string
	for _, proxy := range proxies {
		for _, server := range []string{n.Name, d.MinorityServer(n)} {
			commands = append(commands, "shutdown sessions server "+proxy+"/"+server)
		}
	}
	return strings.Join(commands, ";")
}

// haproxyQuote quotes an argument for haproxy.cfg, where no character is special between single quotes.
func haproxyQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
