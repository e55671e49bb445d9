package topology

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/netip"
	"slices"
)

// HasTLS reports whether clients can connect over TLS.
func (c *Cluster) HasTLS() bool { return c.TLS == TLSOptional || c.TLS == TLSRequired }

// HasPlainText reports whether clients can connect without.
func (c *Cluster) HasPlainText() bool { return c.TLS != TLSRequired }

// NeedsTLSBetweenHosts reports whether clients' ports of nodes take nothing but TLS from other hosts, the
// load balancers there included.
func (c *Cluster) NeedsTLSBetweenHosts() bool { return c.HasHosts() && !c.HasPlainText() }

// Distribution is how nodes talk to each other: DistributionTLS or DistributionPlain.
func (c *Cluster) Distribution() string {
	if c.TLSInterNode {
		return DistributionTLS
	}
	return DistributionPlain
}

// OverTLS ends the Use of a port that takes TLS.
const OverTLS = " over TLS"

// PublishedPort is a port of a container that is published on its host.
type PublishedPort struct {
	// Use says what it is for: "AMQP", "management over TLS".
	Use string
	// Inside is the port in the container, Outside that on the host.
	Inside, Outside int
}

// ClientPorts are the ports of a node that are published for clients.
func (c *Cluster) ClientPorts(n Node) []PublishedPort {
	endpoints := []endpoint{
		{"AMQP", AMQPPort, AMQPTLSPort, n.AMQPPort, c.clientPort(n.AMQPPort)},
		{"management", ManagementPort, ManagementTLSPort, n.ManagementPort, c.clientPort(n.ManagementPort)},
	}
	for _, p := range c.Protocols() {
		outside := c.OutsidePort(n, p)
		endpoints = append(endpoints, endpoint{p.Name, p.Port, p.TLSPort, outside, c.clientPort(outside)})
	}
	return c.published(endpoints)
}

// LoadBalancerPorts are the ports of a load balancer that are published.
func (c *Cluster) LoadBalancerPorts() []PublishedPort {
	endpoints := []endpoint{
		{"AMQP", AMQPPort, AMQPTLSPort, c.Ports.LoadBalancerAMQP, c.balancedAMQPPort()},
		{"management", ManagementPort, ManagementTLSPort, c.Ports.LoadBalancerManagement,
			c.balancedManagementPort()},
		{"statistics", StatsPort, StatsTLSPort, c.Ports.Stats, c.clientPort(c.Ports.Stats)},
	}
	for _, p := range c.Protocols() {
		endpoints = append(endpoints, endpoint{p.Name, p.Port, p.TLSPort, p.Outside, c.clientPort(p.Outside)})
	}
	return c.published(endpoints)
}

// endpoint is what clients connect to: a port in a container in plain text and one over TLS, and the same two
// on the host.
type endpoint struct {
	use                             string
	plain, tls, outside, outsideTLS int
}

func (c *Cluster) published(endpoints []endpoint) []PublishedPort {
	var ports []PublishedPort
	for _, e := range endpoints {
		if c.HasPlainText() {
			ports = append(ports, PublishedPort{e.use, e.plain, e.outside})
		}
		if c.HasTLS() {
			ports = append(ports, PublishedPort{e.use + OverTLS, e.tls, e.outsideTLS})
		}
	}
	return ports
}

// clientPort is the port on the host that the outputs name, for one that takes plain text unless that is off:
// the one with TLS, if there is one.
func (c *Cluster) clientPort(plain int) int {
	if c.HasTLS() {
		return plain + c.Ports.TLSOffset
	}
	return plain
}

// balancedAMQPPort is clientPort for AMQP of the load balancers.
func (c *Cluster) balancedAMQPPort() int {
	if c.HasTLS() {
		return c.Ports.LoadBalancerAMQPTLS
	}
	return c.Ports.LoadBalancerAMQP
}

// balancedManagementPort is clientPort for the management interface behind the load balancers.
func (c *Cluster) balancedManagementPort() int {
	if c.HasTLS() {
		return c.Ports.LoadBalancerManagementTLS
	}
	return c.Ports.LoadBalancerManagement
}

// scheme returns a URI scheme, the one with TLS if clients can connect over it.
func (c *Cluster) scheme(plain string) string {
	if c.HasTLS() {
		return plain + "s"
	}
	return plain
}

// ServerNames are the names and addresses by which clients reach the stack from outside, without those that
// its certificates have anyway: what warren:tlsNames names, or the addresses at which ports are published. If
// load balancers need TLS to reach nodes, the names that these must have are among them.
func (c *Cluster) ServerNames() []string {
	names := slices.Clone(c.TLSNames)
	if len(names) == 0 {
		for _, host := range c.HostNames() {
			names = append(names, c.connectAddress(host))
		}
		if c.VirtualAddress != "" {
			names = append(names, c.VirtualAddress)
		}
	}
	for _, n := range c.Nodes {
		if name := c.BackendName(n); c.NeedsTLSBetweenHosts() && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// BackendName is the host name that load balancers on other hosts expect in the certificate of a node.
// HAProxy does not look at the addresses in certificates.
func (c *Cluster) BackendName(n Node) string {
	for _, name := range c.TLSNames {
		if _, err := netip.ParseAddr(name); err != nil {
			return name
		}
	}
	return n.Name
}

// CertificateNames are the names and addresses that the certificate of a node or a load balancer with that
// host name has: its own and the load balancers', because they pass TLS through, those of the machine itself,
// and those by which clients reach it from outside.
func (c *Cluster) CertificateNames(host string) []string {
	names := []string{host, LoadBalancerHost, "localhost", "127.0.0.1", "::1"}
	for _, h := range c.HostNames() {
		names = append(names, c.connectAddress(h))
	}
	if c.VirtualAddress != "" {
		names = append(names, c.VirtualAddress)
	}
	var unique []string
	for _, name := range append(names, c.TLSNames...) {
		if !slices.Contains(unique, name) {
			unique = append(unique, name)
		}
	}
	return unique
}

// connectAddress is the address at which the ports of a host are reached: the loopback address when they are
// published on all of them.
func (c *Cluster) connectAddress(host string) string {
	published := c.PublishAddress(host)
	addr, err := netip.ParseAddr(published)
	switch {
	case err != nil: // New admits addresses only
		return published
	case addr.IsUnspecified() && addr.Is4():
		addr = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	case addr.IsUnspecified():
		addr = netip.IPv6Loopback()
	}
	return addr.String()
}

// TLSConfig is how clients recognise the stack; nil if it has no TLS.
func (o Outputs) TLSConfig() (*tls.Config, error) {
	if o.CACertificate == "" {
		return nil, nil
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(o.CACertificate)) {
		return nil, errors.New("stack output caCertificate has no certificate")
	}
	return &tls.Config{RootCAs: roots, ServerName: o.TLSServerName, MinVersion: tls.VersionTLS12}, nil
}

// Reach tells the agents on a host how to reach the ports of nodes for clients. Nodes on the same host answer
// in plain text, on the Docker network that the agents share with them. Nodes on other hosts are asked over
// TLS, at the ports that they publish. The zero value is for a stack in which all are asked in plain text.
type Reach struct {
	// Near are the host names of the load balancer and the nodes on the same host.
	Near []string `json:"near"`
	// TLSPortOffset is how much higher a published port with TLS is than the one in plain text.
	TLSPortOffset int `json:"tlsPortOffset"`
	// ServerName is the name that the nodes' certificates must have; empty if that is the address.
	ServerName string `json:"serverName,omitempty"`
}

// ReachFrom is for the agents on a host of a stack with several hosts and TLS.
func (c *Cluster) ReachFrom(host string) Reach {
	r := Reach{Near: []string{LoadBalancerHost}, TLSPortOffset: c.Ports.TLSOffset}
	if len(c.TLSNames) > 0 {
		r.ServerName = c.TLSNames[0]
	}
	for _, n := range c.Nodes {
		if n.Host == host {
			r.Near = append(r.Near, n.Name)
		}
	}
	return r
}

// Port returns where a port in the container with a host name is reached, and whether over TLS. Ports that
// have no TLS are published as they are.
func (r Reach) Port(host string, inside int) (port int, overTLS bool) {
	if r.Near == nil || slices.Contains(r.Near, host) {
		return inside, false
	}
	switch inside { // nodes on several hosts have the standard ports
	case AMQPPort, ManagementPort:
		return inside + r.TLSPortOffset, true
	case AMQPTLSPort:
		return AMQPPort + r.TLSPortOffset, true
	case PrometheusPort:
		return PrometheusTLSPort, true
	default:
		return inside, false
	}
}
