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

// HasPlainText reports whether clients can connect without TLS.
func (c *Cluster) HasPlainText() bool { return c.TLS != TLSRequired }

// NeedsTLSBetweenHosts reports whether the nodes' client ports require TLS for connections from other
// hosts, including connections from load balancers.
func (c *Cluster) NeedsTLSBetweenHosts() bool { return c.HasHosts() && !c.HasPlainText() }

// Distribution returns how nodes communicate with each other: DistributionTLS or DistributionPlain.
func (c *Cluster) Distribution() string {
	if c.TLSInterNode {
		return DistributionTLS
	}
	return DistributionPlain
}

// OverTLS is the suffix of PublishedPort.Purpose for a TLS port.
const OverTLS = " over TLS"

// PublishedPort is a port of a container that is published on its host.
type PublishedPort struct {
	// Purpose describes the port, such as "AMQP" or "management over TLS".
	Purpose string
	// ContainerPort is the port inside the container, and HostPort is the port on the host.
	ContainerPort, HostPort int
}

// ClientPorts returns the ports of a node that are published for clients.
func (c *Cluster) ClientPorts(n Node) []PublishedPort {
	endpoints := []endpoint{
		{"AMQP", AMQPPort, AMQPTLSPort, n.AMQPPort, c.clientPort(n.AMQPPort)},
		{"management", ManagementPort, ManagementTLSPort, n.ManagementPort, c.clientPort(n.ManagementPort)},
	}
	for _, p := range c.Protocols() {
		hostPort := c.ProtocolHostPort(n, p)
		endpoints = append(endpoints, endpoint{p.Name, p.Port, p.TLSPort, hostPort, c.clientPort(hostPort)})
	}
	return c.publishedPorts(endpoints)
}

// LoadBalancerPorts returns the ports of a load balancer that are published for clients.
func (c *Cluster) LoadBalancerPorts() []PublishedPort {
	endpoints := []endpoint{
		{"AMQP", AMQPPort, AMQPTLSPort, c.Ports.LoadBalancerAMQP, c.balancedAMQPPort()},
		{"management", ManagementPort, ManagementTLSPort, c.Ports.LoadBalancerManagement,
			c.balancedManagementPort()},
		{"statistics", StatsPort, StatsTLSPort, c.Ports.Stats, c.clientPort(c.Ports.Stats)},
	}
	for _, p := range c.Protocols() {
		endpoints = append(endpoints, endpoint{p.Name, p.Port, p.TLSPort, p.HostPort, c.clientPort(p.HostPort)})
	}
	return c.publishedPorts(endpoints)
}

// endpoint is a service that clients connect to. It has a plain-text port and a TLS port, both inside the
// container and on the host.
type endpoint struct {
	purpose                                                string
	containerPort, containerTLSPort, hostPort, hostTLSPort int
}

// publishedPorts returns the ports of the endpoints that the stack's TLS mode enables.
func (c *Cluster) publishedPorts(endpoints []endpoint) []PublishedPort {
	var ports []PublishedPort
	for _, e := range endpoints {
		if c.HasPlainText() {
			ports = append(ports, PublishedPort{e.purpose, e.containerPort, e.hostPort})
		}
		if c.HasTLS() {
			ports = append(ports, PublishedPort{e.purpose + OverTLS, e.containerTLSPort, e.hostTLSPort})
		}
	}
	return ports
}

// clientPort returns the published port that clients should use, given the published plain-text port. This
// is the corresponding TLS port if the stack uses TLS, and the plain-text port otherwise.
func (c *Cluster) clientPort(plain int) int {
	if c.HasTLS() {
		return plain + c.Ports.TLSOffset
	}
	return plain
}

// balancedAMQPPort returns the published AMQP port of the load balancers, which is the TLS port if the
// stack uses TLS.
func (c *Cluster) balancedAMQPPort() int {
	if c.HasTLS() {
		return c.Ports.LoadBalancerAMQPTLS
	}
	return c.Ports.LoadBalancerAMQP
}

// balancedManagementPort returns the published management port of the load balancers, which is the TLS port
// if the stack uses TLS.
func (c *Cluster) balancedManagementPort() int {
	if c.HasTLS() {
		return c.Ports.LoadBalancerManagementTLS
	}
	return c.Ports.LoadBalancerManagement
}

// scheme returns the TLS variant of a URI scheme if the stack uses TLS, and the scheme itself otherwise.
func (c *Cluster) scheme(plain string) string {
	if c.HasTLS() {
		return plain + "s"
	}
	return plain
}

// ServerNames returns the names and addresses that external clients use to reach the stack. These are the
// entries of warren:tlsNames or, if that is empty, the addresses on which ports are published. If the load
// balancers connect to the nodes over TLS, the result also includes the names that the load balancers
// expect in the nodes' certificates. Unlike [Cluster.CertificateNames], it omits internal names.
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

// BackendName returns the host name that load balancers on other hosts expect in a node's certificate. It
// is never an IP address, because HAProxy ignores the IP addresses in certificates.
func (c *Cluster) BackendName(n Node) string {
	for _, name := range c.TLSNames {
		if _, err := netip.ParseAddr(name); err != nil {
			return name
		}
	}
	return n.Name
}

// CertificateNames returns the names and addresses for the certificate of a node or load balancer. host is
// the host name of its container, not the name of a Docker host. The result contains that host name, the
// name of the load balancers (which pass TLS through to the nodes), the loopback names, and the names and
// addresses that external clients use.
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

// connectAddress returns the address to use when connecting to a host's published ports. If they are
// published on all interfaces, it returns the loopback address.
func (c *Cluster) connectAddress(host string) string {
	published := c.PublishAddress(host)
	addr, err := netip.ParseAddr(published)
	switch {
	case err != nil: // Validation accepts only IP addresses.
		return published
	case addr.IsUnspecified() && addr.Is4():
		addr = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	case addr.IsUnspecified():
		addr = netip.IPv6Loopback()
	}
	return addr.String()
}

// TLSConfig returns the client configuration for verifying the stack's certificates, or nil if the stack
// does not use TLS.
func (o Outputs) TLSConfig() (*tls.Config, error) {
	if o.CACertificate == "" {
		return nil, nil
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(o.CACertificate)) {
		return nil, errors.New("the stack output caCertificate contains no certificate")
	}
	return &tls.Config{RootCAs: roots, ServerName: o.TLSServerName, MinVersion: tls.VersionTLS12}, nil
}

// Reach describes how the agents on one host connect to the client ports of the nodes. Nodes on the same
// host are reached in plain text over the shared Docker network. Nodes on other hosts are reached over TLS
// on their published ports. With the zero value, all nodes are reached in plain text.
type Reach struct {
	// Local lists the containers that run on the same Docker host as the agents, by the containers' host
	// names. These are the load balancer and the local nodes.
	Local []string `json:"near"`
	// TLSPortOffset is the difference between a published TLS port and the corresponding plain-text port.
	TLSPortOffset int `json:"tlsPortOffset"`
	// ServerName is the name to expect in the nodes' certificates. If it is empty, a certificate must be valid
	// for the address that the agent connects to.
	ServerName string `json:"serverName,omitempty"`
}

// ReachFrom returns the [Reach] for the agents on the given host of a multi-host stack with TLS.
func (c *Cluster) ReachFrom(host string) Reach {
	r := Reach{Local: []string{LoadBalancerHost}, TLSPortOffset: c.Ports.TLSOffset}
	if len(c.TLSNames) > 0 {
		r.ServerName = c.TLSNames[0]
	}
	for _, n := range c.Nodes {
		if n.Host == host {
			r.Local = append(r.Local, n.Name)
		}
	}
	return r
}

// Port returns the port to connect to in order to reach containerPort of the container whose host name is
// host, and reports whether the connection must use TLS. Ports that have no TLS variant are published under
// the same number.
func (r Reach) Port(host string, containerPort int) (port int, overTLS bool) {
	if r.Local == nil || slices.Contains(r.Local, host) {
		return containerPort, false
	}
	switch containerPort { // In a multi-host stack, all nodes use the standard ports.
	case AMQPPort, ManagementPort:
		return containerPort + r.TLSPortOffset, true
	case AMQPTLSPort:
		return AMQPPort + r.TLSPortOffset, true
	case PrometheusPort:
		return PrometheusTLSPort, true
	default:
		return containerPort, false
	}
}
