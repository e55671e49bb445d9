package topology

import (
	"cmp"
	"net/netip"
	"strings"
)

// Balancer is one of the load balancers of a stack. All of them balance the same nodes by the same settings.
type Balancer struct {
	// Host is the name of the host that it is on; empty if the stack runs on one engine.
	Host string

	// Cluster is the cluster whose nodes it balances.
	Cluster *Cluster
}

// Balancers are the load balancers of the stack: one, or one on each of several hosts.
func (c *Cluster) Balancers() []Balancer {
	balancers := make([]Balancer, len(c.LoadBalancerHosts))
	for i, host := range c.LoadBalancerHosts {
		balancers[i] = Balancer{host, c}
	}
	return balancers
}

// BalancersFrom are the load balancers' names, and the addresses at which a container on a host reaches them.
func (c *Cluster) BalancersFrom(host string) map[string]string {
	at := map[string]string{}
	for _, b := range c.Balancers() {
		if at[b.Name()] = LoadBalancerHost; b.Host != host {
			at[b.Name()] = c.Host(b.Host).Address
		}
	}
	return at
}

// Name is the load balancer's name within its stack: "haproxy", or "haproxy-h1" on a host.
func (b Balancer) Name() string { return strings.TrimSuffix(LoadBalancerHost+"-"+b.Host, "-") }

// ContainerName is the name of the container that runs HAProxy.
func (b Balancer) ContainerName() string { return b.Cluster.NetworkName() + "-" + b.Name() }

// ConfigJobName is the name of the container that gives HAProxy its configuration.
func (b Balancer) ConfigJobName() string { return b.ContainerName() + ConfigSuffix }

// VolumeName is the name of the volume over which HAProxy gets its configuration.
func (b Balancer) VolumeName() string { return b.ContainerName() + ConfigSuffix }

// KeepalivedName is the name within its stack of what gives the load balancer's host the virtual address:
// "keepalived-h1".
func (b Balancer) KeepalivedName() string { return KeepalivedHost + "-" + b.Host }

// KeepalivedContainerName is the name of the container that gives the load balancer's host the virtual
// address.
func (b Balancer) KeepalivedContainerName() string {
	return b.Cluster.NetworkName() + "-" + b.KeepalivedName()
}

// PublishAddress is the address that the ports for clients are published on. With a virtual address, these
// are all of the host's: nothing can be published on an address that the host does not have yet.
func (b Balancer) PublishAddress() string {
	virtual, err := netip.ParseAddr(b.Cluster.VirtualAddress)
	switch {
	case err != nil:
		return b.Cluster.PublishAddress(b.Host)
	case virtual.Is4():
		return netip.IPv4Unspecified().String()
	default:
		return netip.IPv6Unspecified().String()
	}
}

// BalancerPort is a port of a load balancer that is published at an address of its host.
type BalancerPort struct {
	PublishedPort
	Address string
	// ForHosts tells that other hosts of the stack use it.
	ForHosts bool
}

// Ports are all ports of the load balancer that are published: those for clients, and on several hosts that
// of its metrics, which a Prometheus on another host reads.
func (b Balancer) Ports() []BalancerPort {
	var ports []BalancerPort
	amqp := b.Cluster.balancedAMQPPort()
	for _, p := range b.Cluster.LoadBalancerPorts() {
		// A node's agent asks whether somebody answers at the virtual address.
		asked := b.Cluster.VirtualAddress != "" && p.Outside == amqp
		ports = append(ports, BalancerPort{p, b.PublishAddress(), asked})
	}
	if !b.Cluster.HasHosts() {
		return ports
	}
	_, metrics := MetricsPorts(b.Cluster.HasTLS())
	ports = append(ports,
		BalancerPort{PublishedPort{"metrics", metrics, metrics}, b.Cluster.PublishAddress(b.Host), true})
	if b.Cluster.VirtualAddress != "" && b.Cluster.HasTLS() {
		ports = append(ports, BalancerPort{
			PublishedPort: PublishedPort{"health for keepalived", BalancerMetricsPort, BalancerMetricsPort},
			Address:       b.KeepalivedAddress(),
		})
	}
	return ports
}

// KeepalivedAddress is where keepalived, on the same host, asks HAProxy whether it serves, at
// BalancerMetricsPort. Keepalived's check has no TLS. So in a stack that has it, only the host itself reaches
// that port.
func (b Balancer) KeepalivedAddress() string {
	if b.Cluster.HasTLS() {
		return "127.0.0.1"
	}
	return b.Cluster.PublishAddress(b.Host)
}

// VirtualAMQP is the virtual address with the port of AMQP clients; empty if there is none.
func (c *Cluster) VirtualAMQP() string {
	if c.VirtualAddress == "" {
		return ""
	}
	return c.balanced(c.balancedAMQPPort())
}

// balancedAddress is where clients that know one address only find a load balancer.
func (c *Cluster) balancedAddress() string {
	return cmp.Or(c.VirtualAddress, c.connectAddress(c.LoadBalancerHosts[0]))
}
