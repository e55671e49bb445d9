package bench

import (
	"context"
	"crypto/tls"
	"slices"

	"warren/topology"
	"warren/verify/history"
	"warren/verify/traffic"
)

// outageRate is the number of messages that each producer publishes per second in the outage benchmarks.
// This rate measures an outage with a resolution of 20 ms.
const outageRate = 50

// client describes an application that runs while a fault is injected. It has its own queue, and a producer
// and a consumer on each of two paths: through the load balancer, and directly to the nodes.
type client struct {
	// useGoRabbitMQ selects go-rabbitmq instead of Warren's client library.
	useGoRabbitMQ bool
	// placement selects the node that the client tries first when it connects directly to the nodes.
	placement placement
}

// placement identifies a node relative to the node that hosts the queue's leader. Its value is used as the
// suffix of the client's name.
type placement string

const (
	// onFirstNode is the first node of the cluster, regardless of where the leader is.
	onFirstNode placement = ""
	// onLeader is the leader's node.
	onLeader placement = "-on-leader"
	// onFollower is the node that precedes the leader's node in the list, so that a client that fails over
	// tries the leader's node next.
	onFollower placement = "-on-follower"
)

// order rotates endpoints so that the node selected by p comes first. leader is the index of the leader's
// node in endpoints.
func (p placement) order(endpoints []string, leader int) []string {
	first := 0
	switch p {
	case onLeader:
		first = leader
	case onFollower:
		first = leader + len(endpoints) - 1
	}
	first %= len(endpoints)
	return slices.Concat(endpoints[first:], endpoints[:first])
}

// name returns a name that distinguishes the queues and paths of clients that run at the same time.
func (c client) name() string {
	if c.useGoRabbitMQ {
		return "go-rabbitmq" + string(c.placement)
	}
	return "warren" + string(c.placement)
}

// queue returns the name of the client's queue in a scenario.
func (c client) queue(scenario string) string { return scenario + "-" + c.name() }

// path returns the name under which the history records one of the client's paths. The path parameter is
// history.LoadBalancer or history.AnyNode.
func (c client) path(path string) string { return c.name() + ": " + path }

// paths returns the client's two paths to the cluster: through the load balancer, and directly to the
// nodes. leader is the index of the leader's node.
func (c client) paths(outputs topology.Outputs, leader int) []traffic.Path {
	return []traffic.Path{
		{Name: c.path(history.LoadBalancer), Endpoints: []string{outputs.AMQPURL}},
		{Name: c.path(history.AnyNode), Endpoints: c.placement.order(outputs.AMQPURLs, leader)},
	}
}

// runningClient is a client that has been started.
type runningClient interface {
	StopProducers(context.Context) error
	Close(context.Context) error
}

// start starts a producer and a consumer on each path, and records their messages in recorder.
func (c client) start(
	queue string, paths []traffic.Path, tlsConfig *tls.Config, recorder *history.Recorder,
) (runningClient, error) {
	if !c.useGoRabbitMQ {
		config := traffic.Config{Queue: queue, Paths: paths, Rate: outageRate, Size: 256, TLS: tlsConfig}
		return traffic.Start(config, recorder)
	}
	program, err := buildGoRabbitMQClient()
	if err != nil {
		return nil, err
	}
	return startGoRabbitMQClients(program, queue, paths, recorder), nil
}
