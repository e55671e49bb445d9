package topology

import (
	"slices"
	"strings"
)

// Protocol is one that a plugin serves at ports of its own, on every node and through the load balancers.
// AMQP 1.0 is none: it is served at the port of AMQP 0-9-1.
type Protocol struct {
	// Name is such as "MQTT". Key is its plugin's name without "rabbitmq_", and begins its settings: "mqtt".
	Name, Key string
	// Port and TLSPort are those in the container of a node or a load balancer.
	Port, TLSPort int
	// Outside is the load balancer's port on the host in plain text. Node i, from 1, has Outside+i, and with
	// hosts each has Outside+1.
	Outside int
}

// StreamProtocol is the Key of the protocol of streams.
const StreamProtocol = "stream"

// Protocols returns the protocols whose plugins run. RabbitMQ's plugins that turn one on have its key in
// their names, as rabbitmq_web_mqtt and rabbitmq_stream_management do.
func (c *Cluster) Protocols() []Protocol {
	return slices.DeleteFunc([]Protocol{
		{"MQTT", "mqtt", 1883, 8883, c.Ports.MQTT},
		{"STOMP", "stomp", 61613, 61614, c.Ports.STOMP},
		{"streams", StreamProtocol, 5552, 5551, c.Ports.Stream},
		{"Web MQTT", "web_mqtt", 15675, 15676, c.Ports.WebMQTT},
		{"Web STOMP", "web_stomp", 15674, 15673, c.Ports.WebSTOMP},
	}, func(p Protocol) bool {
		return !slices.ContainsFunc(c.Plugins, func(plugin string) bool {
			_, shipped := ShippedPlugins[plugin]
			return shipped && strings.Contains(plugin, p.Key)
		})
	})
}

// OverWebSockets reports whether a protocol is carried by WebSockets.
func (p Protocol) OverWebSockets() bool { return strings.HasPrefix(p.Key, "web_") }

// OutsidePort is the port on the host at which a node serves a protocol in plain text.
func (c *Cluster) OutsidePort(n Node, p Protocol) int {
	if c.HasHosts() {
		return p.Outside + 1
	}
	return p.Outside + 1 + slices.IndexFunc(c.Nodes, func(other Node) bool { return other.Name == n.Name })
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
		if p.Key == StreamProtocol {
			port := c.OutsidePort(n, p)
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
			ports[p.Key] = append(ports[p.Key], c.clientPort(c.OutsidePort(n, p)))
		}
	}
	return ports
}
