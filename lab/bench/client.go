package bench

import (
	"context"
	"crypto/tls"
	"slices"

	"warren/topology"
	"warren/verify/history"
	"warren/verify/traffic"
)

// outageRate is how many messages each producer publishes in a second. At this rate an outage is measured to
// 20 ms.
const outageRate = 50

// client is a producer and a consumer on every path, with a queue of their own, at work while a fault is
// injected.
type client struct {
	// peer has go-rabbitmq used instead of Warren's library.
	peer bool
	// place is where those that know all nodes connect first.
	place place
}

// place is a node, by its relation to the one that leads the queue.
type place string

const (
	// onFirst is the first node of the cluster, whichever leads.
	onFirst place = ""
	// onLeader is the leader's node.
	onLeader place = "-on-leader"
	// onFollower is the node before it, so that a client which leaves it comes to the leader's node next.
	onFollower place = "-on-follower"
)

// order returns the nodes' endpoints, beginning with that of the place. leader is a position among them.
func (p place) order(endpoints []string, leader int) []string {
	first := map[place]int{onLeader: leader, onFollower: leader + len(endpoints) - 1}[p] % len(endpoints)
	return slices.Concat(endpoints[first:], endpoints[:first])
}

// name tells the queues and paths of clients apart that are at work at the same time.
func (c client) name() string {
	if c.peer {
		return "peer" + string(c.place)
	}
	return "warren" + string(c.place)
}

// queue returns the name of the client's queue in a scenario.
func (c client) queue(scenario string) string { return scenario + "-" + c.name() }

// path returns the name of one of the client's paths in the history.
func (c client) path(path string) string { return c.name() + ": " + path }

// paths returns the client's ways to a cluster in which the node at a position leads.
func (c client) paths(outputs topology.Outputs, leader int) []traffic.Path {
	return []traffic.Path{
		{Name: c.path(history.LoadBalancer), Endpoints: []string{outputs.AMQPURL}},
		{Name: c.path(history.AnyNode), Endpoints: c.place.order(outputs.AMQPURLs, leader)},
	}
}

// runningClient is a client at work.
type runningClient interface {
	StopProducers(context.Context) error
	Close(context.Context) error
}

func (c client) start(
	queue string, paths []traffic.Path, secure *tls.Config, recorder *history.Recorder,
) (runningClient, error) {
	if !c.peer {
		config := traffic.Config{Queue: queue, Paths: paths, Rate: outageRate, Size: 256, TLS: secure}
		return traffic.Start(config, recorder)
	}
	program, err := buildPeer()
	if err != nil {
		return nil, err
	}
	return startPeers(program, queue, paths, recorder), nil
}
