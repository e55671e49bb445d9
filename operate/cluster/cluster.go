// Package cluster provides access to a running cluster. It uses the same interfaces as an operator would:
// the Docker Engine API, the RabbitMQ management API, and the HAProxy statistics.
//
// [Open] and the methods of [Cluster] that use no type from an internal package are part of Warren's
// supported API (see docs/compatibility.md). The rest of this package may change in any release.
package cluster

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"time"

	"warren/internal/disruption"
	"warren/internal/engine"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// Cluster is a running cluster. It is safe for concurrent use.
type Cluster struct {
	outputs topology.Outputs
	// host is the IP address or DNS name at which the published ports are reached, if the stack runs on a
	// single Docker engine.
	host    string
	engines engine.Group
	// containerHosts maps each container name to the name of the stack's host that runs the container.
	containerHosts map[string]string
	// transport is the transport for the management API and the HAProxy statistics.
	transport *http.Transport
	rabbit    *rabbitmq.Client
	// tls is the client TLS configuration, or nil if the stack does not use TLS.
	tls  *tls.Config
	lock *disruption.Lock
}

// Open returns the cluster that the stack outputs describe. The containers do not have to be running. Open
// connects to the Docker engines of the stack's hosts. For a stack without hosts, it uses the engine in
// DOCKER_HOST, or the local engine. The URLs in [Cluster.Outputs] are rewritten to log in as the
// administrator.
func Open(outputs topology.Outputs) (*Cluster, error) {
	outputs = outputs.AsAdministrator()
	management, err := url.Parse(outputs.ManagementURL)
	if err != nil || management.Hostname() == "" {
		return nil, fmt.Errorf("stack output managementUrl: %q is not a URL with a host", outputs.ManagementURL)
	}
	tlsConfig, err := outputs.TLSConfig()
	if err != nil {
		return nil, err
	}
	engines, err := engine.ConnectHosts(hostsOf(outputs)...)
	if err != nil {
		return nil, fmt.Errorf("connecting to Docker: %w", err)
	}
	c := &Cluster{
		outputs:        outputs,
		host:           management.Hostname(),
		engines:        engines,
		containerHosts: hostsByContainer(outputs),
		lock:           disruption.New(outputs.Stack, engines),
		tls:            tlsConfig,
		transport: &http.Transport{
			TLSClientConfig: tlsConfig,
			DialContext:     (&net.Dialer{Timeout: 2 * time.Second}).DialContext,
			// A node can be paused or killed at any time, and a stale idle connection would give misleading results.
			// Connections are therefore only kept long enough for consecutive requests.
			IdleConnTimeout: 100 * time.Millisecond, MaxIdleConnsPerHost: rabbitmq.Concurrency,
		},
	}
	c.rabbit = c.newRabbitMQ()
	return c, nil
}

// Close releases the stack's lock, if it is held, and the connections to the Docker engines.
func (c *Cluster) Close() error {
	c.lock.Release()
	c.transport.CloseIdleConnections()
	return c.engines.Close()
}

// DisruptionLock returns the lock that a command must hold while it takes nodes out of service.
func (c *Cluster) DisruptionLock() *disruption.Lock { return c.lock }

// Guard returns the guard for stopping a node. The caller must close it.
func (c *Cluster) Guard(node topology.NodeOutput) *disruption.Guard {
	return &disruption.Guard{Lock: c.lock, Docker: c.DockerOn(node.Host), Container: node.Container}
}

// Outputs returns the stack outputs that the cluster was opened with, except that their URLs log in as the
// administrator.
func (c *Cluster) Outputs() topology.Outputs { return c.outputs }

// TLS returns the TLS configuration for clients of the stack, or nil if the stack does not use TLS.
func (c *Cluster) TLS() *tls.Config { return c.tls.Clone() }

// Nodes returns the nodes that the stack should have, whether or not they are running.
func (c *Cluster) Nodes() []topology.NodeOutput { return c.outputs.Nodes }

// Docker returns the client of the cluster's Docker engine. With several hosts, that is the engine of the
// first load balancer's host.
func (c *Cluster) Docker() *engine.Client { return c.DockerOf(c.outputs.LoadBalancer.Container) }

// Stack returns the name of the stack, which is also a label on its containers.
func (c *Cluster) Stack() string { return c.outputs.Stack }

// ErrUnknownNode means that the stack has no node with the given name.
var ErrUnknownNode = errors.New("no such node in the stack")

// Node looks up a node by its host name ("rabbit1") or its Erlang node name ("rabbit@rabbit1").
func (c *Cluster) Node(name string) (topology.NodeOutput, error) {
	for _, node := range c.outputs.Nodes {
		if node.Name == name || node.NodeName == name {
			return node, nil
		}
	}
	return topology.NodeOutput{}, fmt.Errorf("%w: %q", ErrUnknownNode, name)
}

// amqpAddress returns the address of a node's published AMQP port.
func (c *Cluster) amqpAddress(node topology.NodeOutput) string {
	return c.address(node.Host, node.AMQPPort)
}
