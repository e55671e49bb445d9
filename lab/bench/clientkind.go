package bench

import (
	"context"
	"crypto/tls"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"warren/operate/cluster"
	"warren/verify/history"
	"warren/verify/traffic"
)

// MERGED: package clientkind runs the kinds of clients that are compared: a producer and a consumer on every path.

// clientKind is one kind of client, at work while a fault is injected: a producer and a consumer on every path,
// with a queue of their own.
type clientKind struct {
	// Name is as it appears in tables.
	Name string
	// Slug is part of the queue's name.
	Slug string
	// Available returns nil if this machine can run the clients, and they can connect to the cluster.
	Available func(context.Context, *cluster.Cluster) error
	// Start starts the clients. A cluster with TLS tells how they recognise it.
	Start func(ctx context.Context, queue string, paths []traffic.Path, secure *tls.Config,
		recorder *history.Recorder) (Running, error)
	// Place is where the clients that know all nodes connect first.
	Place Place
}

// Place is a node, by its relation to the one that leads the queue.
type Place int

// The places.
const (
	// OnFirst is the first node of the cluster, whichever leads.
	OnFirst Place = iota
	// OnLeader is the leader's node.
	OnLeader
	// OnFollower is the node before it, so that a client which leaves it comes to the leader's node next.
	OnFollower
)

// suffixes tell the queues and paths of one kind in several places apart.
var suffixes = map[Place]string{OnLeader: "-on-leader", OnFollower: "-on-follower"}

// order returns the nodes' endpoints, beginning with that of the place. leader is a position among them.
func (p Place) order(endpoints []string, leader int) []string {
	first := map[Place]int{OnLeader: leader, OnFollower: leader + len(endpoints) - 1}[p] % len(endpoints)
	return slices.Concat(endpoints[first:], endpoints[:first])
}

// On returns the kind in a place. A kind can be at work in several at the same time.
func (c clientKind) On(place Place) clientKind {
	c.Place = place
	return c
}

// Running are clients of one kind at work.
type Running interface {
	StopProducers(context.Context) error
	Close(context.Context) error
}

// The kinds of clients that are compared.
var (
	warrenKind = clientKind{"Warren's client", "warren", always, startWarren, OnFirst}
	peerKind   = clientKind{"go-rabbitmq v0.15.0", "peer", havePeer, startPeer, OnFirst}
)

func always(context.Context, *cluster.Cluster) error { return nil }

func havePeer(ctx context.Context, k *cluster.Cluster) error {
	if k.TLS() != nil {
		return NoTLS("the program with go-rabbitmq")
	}
	_, err := buildPeer(ctx)
	return err
}

// outageRate is how many messages each producer publishes in a second. At this rate an outage is measured to
// 20 ms.
const outageRate = 50

// Queue is the name of the queue that clients of this kind have for a target.
func (c clientKind) Queue(target string) string { return target + "-" + c.Slug + suffixes[c.Place] }

// Path is the name in the history of a path of these clients.
func (c clientKind) Path(path string) string { return c.Name + suffixes[c.Place] + ": " + path }

// Paths are the ways to a cluster that these clients take, if the node at the given position leads.
func (c clientKind) Paths(k *cluster.Cluster, leader int) []traffic.Path {
	outputs := k.Outputs()
	return []traffic.Path{
		{Name: c.Path(history.LoadBalancer), Endpoints: []string{outputs.AMQPURL}},
		{Name: c.Path(history.AnyNode), Endpoints: c.Place.order(outputs.AMQPURLs, leader)},
	}
}

func startWarren(
	_ context.Context, queue string, paths []traffic.Path, secure *tls.Config, recorder *history.Recorder,
) (Running, error) {
	return traffic.Start(traffic.Config{Queue: queue, Paths: paths, Rate: outageRate, Size: 256, TLS: secure},
		recorder)
}

// startPeer builds the program that uses go-rabbitmq and starts it.
func startPeer(
	ctx context.Context, queue string, paths []traffic.Path, _ *tls.Config, recorder *history.Recorder,
) (Running, error) {
	program, err := buildPeer(ctx)
	if err != nil {
		return nil, err
	}
	return startChildren(paths, recorder,
		func(ctx context.Context, path traffic.Path, role, prefix string) (*exec.Cmd, func() error, error) {
			args := []string{role, queue}
			if role == produce {
				args = append(args, prefix, strconv.Itoa(outageRate))
			}
			cmd := exec.CommandContext(ctx, program, args...)
			cmd.Env = append(os.Environ(), "RABBITMQ_URLS="+strings.Join(path.Endpoints, " "))
			return cmd, func() error { return nil }, nil
		}), nil
}
