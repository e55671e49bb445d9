package render

import (
	"fmt"
	"strings"

	"warren/topology"
)

// HAProxyConf renders haproxy.cfg of one of the load balancers. It holds the password of the statistics page.
func HAProxyConf(b topology.Balancer, s topology.Secrets) string {
	return render("haproxy.cfg.tmpl", haproxyData{
		Cluster: b.Cluster, BalancerLimits: b.Cluster.BalancerLimits(), detection: detectionOf(b.Cluster),
		secrets: s, host: b.Host,
	})
}

// haproxyData is what the template of haproxy.cfg needs.
type haproxyData struct {
	*topology.Cluster
	topology.BalancerLimits
	detection
	secrets topology.Secrets
	// host is the name of the load balancer's own host.
	host string
}

// Address is where the load balancer reaches a node: by its name, which Docker's name server on its own host
// knows, or at the address of another host.
func (d haproxyData) Address(n topology.Node) string {
	if n.Host == d.host {
		return n.Name
	}
	return d.Host(n.Host).Address
}

// StatsCredentials is the user and the password of the statistics page, as `stats auth` takes them.
func (d haproxyData) StatsCredentials() string {
	return haproxyQuote(d.Username + ":" + d.secrets.StatsPassword)
}

// ClientPort is the nodes' AMQP port for clients: the one with TLS if they must use it.
func (d haproxyData) ClientPort() int {
	if !d.HasPlainText() {
		return topology.AMQPTLSPort
	}
	return topology.AMQPPort
}

// AMQPAt is the port at which the load balancer reaches AMQP of a node for clients.
func (d haproxyData) AMQPAt(n topology.Node) int {
	if d.HasPlainText() {
		return topology.AMQPPort
	}
	return d.TLSPort(n)
}

// AcceptsAt is a port at which a node accepts connections while it serves, the cheapest to try.
func (d haproxyData) AcceptsAt(n topology.Node) int {
	if n.Host == d.host {
		return topology.AMQPPort
	}
	return d.AMQPAt(n)
}

// ManagementAt is where the load balancer reaches the management interface of a node, as a server in
// haproxy.cfg. Passwords go there, so a node that is reached over TLS must show who it is.
//
// No node asks for HAProxy's own certificate. But HAProxy 2.6 takes another authority while it runs only for
// servers to which it could show one.
func (d haproxyData) ManagementAt(n topology.Node) string {
	if n.Host == d.host || !d.NeedsTLSBetweenHosts() {
		return fmt.Sprintf("%s:%d", d.Address(n), topology.ManagementPort)
	}
	return fmt.Sprintf("%s:%d ssl crt %s verify required ca-file %s sni str(%s)", d.Address(n),
		n.ManagementPort+d.Ports.TLSOffset, topology.LoadBalancerCertificatePath,
		topology.LoadBalancerAuthorityPath, d.BackendName(n))
}

// TLSPort is the port at which the load balancer reaches AMQP over TLS of a node: on another host, it is the
// one that is published there.
func (d haproxyData) TLSPort(n topology.Node) int {
	if n.Host == d.host {
		return topology.AMQPTLSPort
	}
	return n.AMQPPort + d.Ports.TLSOffset
}

// relay is a port whose connections go to the nodes that take AMQP clients.
type relay struct {
	Title, Name, Balance string
	Port                 int
	// At returns the port at which the load balancer reaches a node.
	At func(topology.Node) int
}

// Relays are the ports for clients beside the first one of AMQP.
func (d haproxyData) Relays() (relays []relay) {
	const passed = " over TLS, which is the nodes' own: it is passed through."
	if d.HasTLS() && d.HasPlainText() {
		relays = append(relays, relay{"The same" + passed, "amqps", "leastconn", topology.AMQPTLSPort, d.TLSPort})
	}
	for _, p := range d.Protocols() {
		balance := "leastconn"
		if p.Key == topology.StreamProtocol { // its clients connect again until they reach a certain node
			balance = "roundrobin"
		}
		add := func(title, name string, port, offset int) {
			relays = append(relays, relay{"The same for " + p.Name + title, name, balance, port,
				func(n topology.Node) int {
					if n.Host == d.host {
						return port
					}
					return d.OutsidePort(n, p) + offset
				}})
		}
		if d.HasPlainText() {
			add(".", p.Key, p.Port, 0)
		}
		if d.HasTLS() {
			add(passed, p.Key+"_tls", p.TLSPort, d.Ports.TLSOffset)
		}
	}
	return relays
}

// MinorityServer is the name of the server that stands for a node while no node has a majority.
func (haproxyData) MinorityServer(n topology.Node) string { return n.Name + topology.MinoritySuffix }

// haproxyQuote quotes an argument for haproxy.cfg, where no character is special between single quotes.
func haproxyQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
