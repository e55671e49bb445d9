package topology

import (
	"cmp"
	"strings"
)

// Balancer is one of a stack's load balancers. All load balancers of a stack use the same nodes and
// settings.
type Balancer struct {
	// Host is the name of the load balancer's host. It is empty if the stack runs on a single Docker engine.
	Host string

	// Cluster is the cluster behind the load balancer.
	Cluster *Cluster
}

// Balancers returns the stack's load balancers, one for each entry of LoadBalancerHosts.
func (c *Cluster) Balancers() []Balancer {
	balancers := make([]Balancer, len(c.LoadBalancerHosts))
	for i, host := range c.LoadBalancerHosts {
		balancers[i] = Balancer{host, c}
	}
	return balancers
}

// BalancerAddressesFrom maps the name of each load balancer to the address at which a container on the
// given host reaches it.
func (c *Cluster) BalancerAddressesFrom(host string) map[string]string {
	addresses := map[string]string{}
	for _, b := range c.Balancers() {
		if b.Host == host {
			addresses[b.Name()] = LoadBalancerHost
		} else {
			addresses[b.Name()] = c.Host(b.Host).Address
		}
	}
	return addresses
}

// Name returns the load balancer's name within its stack: "haproxy", or "haproxy-h1" on host h1.
func (b Balancer) Name() string { return strings.TrimSuffix(LoadBalancerHost+"-"+b.Host, "-") }

// ContainerName returns the name of the container that runs HAProxy.
func (b Balancer) ContainerName() string { return b.Cluster.NetworkName() + "-" + b.Name() }

// ConfigJobName returns the name of the container that installs HAProxy's configuration.
func (b Balancer) ConfigJobName() string { return b.ContainerName() + ConfigSuffix }

// VolumeName returns the name of the volume through which HAProxy receives its configuration.
func (b Balancer) VolumeName() string { return b.ContainerName() + ConfigSuffix }

// KeepalivedName returns the name within the stack of the keepalived instance on the load balancer's host,
// such as "keepalived-h1".
func (b Balancer) KeepalivedName() string { return KeepalivedHost + "-" + b.Host }

// KeepalivedContainerName returns the name of the container that assigns the virtual address to the load
// balancer's host.
func (b Balancer) KeepalivedContainerName() string {
	return b.Cluster.NetworkName() + "-" + b.KeepalivedName()
}

// publishAddresses returns the addresses on which the client ports are published: that of the host, and the
// virtual address if there is one. Docker can only publish a port on an address that the host does not have
// at the moment if the host allows that with net.ipv4.ip_nonlocal_bind.
func (b Balancer) publishAddresses() []string {
	addresses := []string{b.Cluster.PublishAddress(b.Host)}
	if b.Cluster.VirtualAddress != "" {
		addresses = append(addresses, b.Cluster.VirtualAddress)
	}
	return addresses
}

// BalancerPort is a load balancer port that is published on an address of its host.
type BalancerPort struct {
	PublishedPort
	// Address is the IP address on which the host publishes the port.
	Address string
	// UsedByOtherHosts reports whether other hosts of the stack connect to the port.
	UsedByOtherHosts bool
}

// Ports returns all published ports of the load balancer. These are the client ports and, in a multi-host
// stack, the metrics port, which a Prometheus on another host scrapes.
func (b Balancer) Ports() []BalancerPort {
	var ports []BalancerPort
	amqp := b.Cluster.balancedAMQPPort()
	for _, p := range b.Cluster.LoadBalancerPorts() {
		// The nodes' agents probe the AMQP port to find out whether the virtual address responds.
		isProbed := b.Cluster.VirtualAddress != "" && p.HostPort == amqp
		for i, address := range b.publishAddresses() {
			ports = append(ports, BalancerPort{p, address, isProbed && i == 0})
		}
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

// KeepalivedAddress returns the IP address at which keepalived checks the health of the HAProxy on the same
// host. The check connects to BalancerMetricsPort and cannot use TLS. A stack with TLS therefore publishes
// that unencrypted port on the loopback address only.
func (b Balancer) KeepalivedAddress() string {
	if b.Cluster.HasTLS() {
		return "127.0.0.1"
	}
	return b.Cluster.PublishAddress(b.Host)
}

// VirtualAMQP returns the AMQP endpoint on the virtual address as host:port. It returns an empty string if
// the stack has no virtual address.
func (c *Cluster) VirtualAMQP() string {
	if c.VirtualAddress == "" {
		return ""
	}
	return c.balancedEndpoint(c.balancedAMQPPort())
}

// balancedAddress returns the address for clients that can only be configured with a single address. This
// is the virtual address if there is one, and otherwise the address of the first load balancer.
func (c *Cluster) balancedAddress() string {
	return cmp.Or(c.VirtualAddress, c.connectAddress(c.LoadBalancerHosts[0]))
}
