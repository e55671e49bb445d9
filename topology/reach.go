package topology

import "slices"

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
