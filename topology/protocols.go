package topology

import (
	"slices"
	"strings"
)

// Protocol is a protocol that a plugin serves on its own ports, on every node and through the load
// balancers. AMQP 1.0 is not included, because it shares the port of AMQP 0-9-1.
type Protocol struct {
	// Name is the display name, such as "MQTT". Key is the plugin's name without "rabbitmq_", such as "mqtt",
	// and is also the prefix of the plugin's settings.
	Name, Key string
	// Port and TLSPort are the ports inside the container of a node or load balancer.
	Port, TLSPort int
	// HostPort is the plain-text port that the load balancer publishes on its host. On a single Docker engine,
	// node i, counting from 1, publishes HostPort+i. In a multi-host stack, every node publishes HostPort+1.
	HostPort int
}

// StreamProtocol is the Key of the stream protocol.
const StreamProtocol = "stream"

// Protocols returns the protocols whose plugins are enabled, either directly or as a dependency of another
// plugin. A substring match finds both, because every shipped plugin that enables a protocol has the
// protocol's key in its name. For example, rabbitmq_web_mqtt enables both "web_mqtt" and "mqtt".
func (c *Cluster) Protocols() []Protocol {
	all := []Protocol{
		{"MQTT", "mqtt", 1883, 8883, c.Ports.MQTT},
		{"STOMP", "stomp", 61613, 61614, c.Ports.STOMP},
		{"streams", StreamProtocol, 5552, 5551, c.Ports.Stream},
		{"Web MQTT", "web_mqtt", 15675, 15676, c.Ports.WebMQTT},
		{"Web STOMP", "web_stomp", 15674, 15673, c.Ports.WebSTOMP},
	}
	return slices.DeleteFunc(all, func(p Protocol) bool {
		return !slices.ContainsFunc(c.Plugins, func(plugin string) bool {
			_, shipped := ShippedPlugins[plugin]
			return shipped && strings.Contains(plugin, p.Key)
		})
	})
}

// OverWebSockets reports whether the protocol is carried over WebSockets.
func (p Protocol) OverWebSockets() bool { return strings.HasPrefix(p.Key, "web_") }

// ProtocolHostPort returns the published plain-text port on which a node serves a protocol.
func (c *Cluster) ProtocolHostPort(n Node, p Protocol) int {
	if c.HasHosts() {
		return p.HostPort + 1
	}
	return p.HostPort + 1 + slices.IndexFunc(c.Nodes, func(other Node) bool { return other.Name == n.Name })
}

// Address is a host with a plain-text port and a TLS port.
type Address struct {
	Host          string
	Port, TLSPort int
}

// StreamAddress returns the address that a node advertises to stream clients, which need to connect to the
// specific nodes that have a stream's leader or replicas. It returns nil if the stream plugin is not
// enabled.
func (c *Cluster) StreamAddress(n Node) *Address {
	for _, p := range c.Protocols() {
		if p.Key == StreamProtocol {
			port := c.ProtocolHostPort(n, p)
			return &Address{c.connectAddress(n.Host), port, port + c.Ports.TLSOffset}
		}
	}
	return nil
}

// protocolPorts maps the key of each protocol to the published ports on which clients reach the nodes.
func (c *Cluster) protocolPorts() map[string][]int {
	ports := map[string][]int{}
	for _, p := range c.Protocols() {
		for _, n := range c.Nodes {
			ports[p.Key] = append(ports[p.Key], c.clientPort(c.ProtocolHostPort(n, p)))
		}
	}
	return ports
}
