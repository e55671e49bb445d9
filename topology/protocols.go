package topology

import (
	"slices"
)

// Protocol is one that a plugin serves at ports of its own, on every node. AMQP 1.0 is none: it is served at
// the port of AMQP 0-9-1.
type Protocol struct {
	// Name is such as "MQTT", and Key what its settings and outputs begin with, such as "mqtt".
	Name, Key string
	// Plugin serves it.
	Plugin string
	// Port and TLSPort are those in a node's container.
	Port, TLSPort int
	// Outside is the port on the host in plain text. Node i, from 0, has Outside+i, and with hosts each has
	// Outside.
	Outside int
}

// StreamPlugin serves the protocol of streams.
const StreamPlugin = "rabbitmq_stream"

// Protocols returns the protocols whose plugins are on.
func (c *Cluster) Protocols() []Protocol {
	return slices.DeleteFunc([]Protocol{
		{"MQTT", "mqtt", "rabbitmq_mqtt", 1883, 8883, c.Ports.MQTT},
		{"STOMP", "stomp", "rabbitmq_stomp", 61613, 61614, c.Ports.STOMP},
		{"streams", "stream", StreamPlugin, 5552, 5551, c.Ports.Stream},
	}, func(p Protocol) bool { return !slices.Contains(c.Plugins, p.Plugin) })
}

// outsidePort is the port on the host at which a node serves a protocol in plain text.
func (c *Cluster) outsidePort(n Node, p Protocol) int {
	for i, node := range c.Nodes {
		if node.Name == n.Name && !c.HasHosts() {
			return p.Outside + i
		}
	}
	return p.Outside
}

// Address is that of a host and a port in plain text, and the port over TLS.
type Address struct {
	Host          string
	Port, TLSPort int
}

// StreamAddress is where clients reach the streams of a node. Nodes tell them, because a stream's leader is
// on one node and its replicas are on others. It is nil without the plugin.
func (c *Cluster) StreamAddress(n Node) *Address {
	for _, p := range c.Protocols() {
		if p.Plugin == StreamPlugin {
			port := c.outsidePort(n, p)
			return &Address{c.connectAddress(n.Host), port, port + c.Ports.TLSOffset}
		}
	}
	return nil
}

// protocolPorts are the ports on the hosts at which clients reach the nodes, by the protocol.
func (c *Cluster) protocolPorts() map[string][]int {
	ports := map[string][]int{}
	for _, p := range c.Protocols() {
		for _, n := range c.Nodes {
			ports[p.Key] = append(ports[p.Key], c.clientPort(c.outsidePort(n, p)))
		}
	}
	return ports
}
