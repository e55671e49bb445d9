package bench

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	"golang.org/x/sync/errgroup"

	"warren/clients"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/verify/checker"
	"warren/verify/traffic"
)

// load is as many messages as a cluster takes, over one path into one queue.
type load struct {
	Client loadClient
	Path   route
	// Queue is "quorum" or "classic".
	Queue string
	// Size is that of a message's body, in bytes.
	Size int
	// Window is how many messages each producer has unconfirmed at once.
	Window               int
	Producers, Consumers int
	// Affinity has producers seek the node that leads the queue, if their client can.
	Affinity bool
	// Leader is the node that leads the queue, by its position. EachLeader has the load measured once for each
	// node that may lead it.
	Leader     int
	EachLeader bool

	// TLS is how clients recognise the nodes; nil without TLS.
	TLS *tls.Config

	locate clients.Locator // the leader, for those who seek it
}

// route is a way to the queue.
type route int

// The ways: straight to the node that leads the queue, to another node, or through the load balancer.
const (
	toLeader route = iota
	toOther
	throughBalancer
)

// loadClient is a kind of producer and of consumer. Both work until ctx ends and report every confirm and
// delivery.
type loadClient interface {
	Produce(ctx context.Context, endpoint, queue string, l load, m *meter) error
	Consume(ctx context.Context, endpoint, queue string, l load, m *meter) error
}

// loadMetrics are those of a load.
var loadMetrics = []Metric{
	{Name: "confirmed", Unit: PerSecond}, {Name: "latency p50", Unit: Seconds},
	{Name: "p95", Unit: Seconds}, {Name: "p99", Unit: Seconds},
}

// deliveredRate is measured as well where there are consumers.
var deliveredRate = Metric{Name: "delivered", Unit: PerSecond}

const (
	// warmUp is how long a load runs before it is measured: connections open, buffers fill, the JIT
	// compiles.
	warmUp = time.Second
	// endTimeout is how long clients may take to end.
	endTimeout = 20 * time.Second
)

// Loads that are compared take short turns. A broker's rate varies by a tenth from one second to the next,
// which is more than clients or paths differ. In turns, that hits all loads alike.
const (
	turnTime = 200 * time.Millisecond
	// handOverTime is not measured: one load's window empties, and that of the next fills.
	handOverTime = 50 * time.Millisecond
)

// loadResult is what was measured of a load.
type loadResult struct {
	Values map[string]float64
	// AtLeader reports whether the load balancer had connected all clients to the node that leads the queue.
	AtLeader bool
}

// measureLoads runs each load into a queue of its own, and measures it for b.LoadTime. Several loads take
// turns.
func (b *Bench) measureLoads(ctx context.Context, c *cluster.Cluster, loads ...load) ([]loadResult, error) {
	queues, meters := make([]traffic.Queue, len(loads)), make([]*meter, len(loads))
	for i, l := range loads {
		queues[i] = traffic.Queue{Name: fmt.Sprintf("%s%d", queuePrefix, time.Now().UnixNano()),
			Type: l.Queue, Node: c.Nodes()[l.Leader].NodeName}
		if err := declareQueues(ctx, c, queues[i]); err != nil {
			return nil, err
		}
		defer b.cleanUp(ctx, func(ctx context.Context) error { return queues[i].Delete(ctx, c) })
	}

	working, stop := context.WithCancel(ctx)
	defer stop()
	clients, working := errgroup.WithContext(working)
	for i, l := range loads {
		meters[i] = &meter{}
		l.start(working, clients, c, queues[i].Name, meters[i])
		_ = wait.Sleep(working, warmUp)
		meters[i].gate.Lock()
	}
	takeTurns(working, meters, b.LoadTime)
	results := make([]loadResult, len(loads))
	var asked error
	for i, l := range loads {
		if l.Path == throughBalancer && asked == nil {
			var node string
			node, asked = connectedTo(working, c, queues[i].Name)
			results[i].AtLeader = node == queues[i].Node
		}
	}
	stop()
	for _, m := range meters {
		m.gate.Unlock()
	}
	if err := errors.Join(clients.Wait(), asked); err != nil && ctx.Err() == nil {
		return nil, err
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	for i, m := range meters {
		results[i].Values = m.values()
		if m.confirmed.Load() == 0 {
			return nil, fmt.Errorf("nothing was confirmed in %s", b.LoadTime)
		}
		if loads[i].Consumers == 0 {
			delete(results[i].Values, deliveredRate.Name)
		}
	}
	return results, nil
}

// start starts the load's clients, which work until ctx ends.
func (l load) start(ctx context.Context, group *errgroup.Group, c *cluster.Cluster, queue string, m *meter) {
	if l.Affinity {
		l.locate = c.Locate(traffic.VHost, queue)
	}
	l.TLS = c.TLS()
	for range l.Consumers {
		group.Go(func() error { return l.Client.Consume(ctx, l.endpoint(c), queue, l, m) })
	}
	for range l.Producers {
		group.Go(func() error { return l.Client.Produce(ctx, l.endpoint(c), queue, l, m) })
	}
}

// takeTurns opens the gate of one meter after the other, until each has counted for the given time. All gates
// are locked before and afterwards.
func takeTurns(ctx context.Context, meters []*meter, total time.Duration) {
	turn := turnTime
	if len(meters) == 1 {
		turn = total
	}
	for left := total; left > 0; left -= turn {
		for _, m := range meters {
			m.gate.Unlock()
			_ = wait.Sleep(ctx, handOverTime)
			began := time.Now()
			m.counting.Store(true)
			_ = wait.Sleep(ctx, min(turn, left))
			m.counting.Store(false)
			m.counted += time.Since(began)
			m.gate.Lock()
		}
	}
}

// endpoint returns the URI of the load's path.
func (l load) endpoint(c *cluster.Cluster) string {
	outputs := c.Outputs()
	switch {
	case l.Path == throughBalancer:
		return outputs.AMQPURL
	case l.Path == toOther && len(outputs.AMQPURLs) > 1:
		return outputs.AMQPURLs[(l.Leader+1)%len(outputs.AMQPURLs)]
	}
	return outputs.AMQPURLs[l.Leader]
}

// body returns what every message of the load carries.
func (l load) body() []byte { return []byte(strings.Repeat("x", l.Size)) }

// meter counts what happens during the turns of a load.
type meter struct {
	gate                 sync.RWMutex // locked while it is not the load's turn
	counting             atomic.Bool
	confirmed, delivered atomic.Int64
	counted              time.Duration

	mu        sync.Mutex
	latencies []time.Duration
}

// awaitTurn waits until a producer may publish its next message. It reports false if ctx has ended.
func (m *meter) awaitTurn(ctx context.Context) bool {
	m.gate.RLock()
	defer m.gate.RUnlock()
	return ctx.Err() == nil
}

// confirm counts a confirmed message and, of every eighth, how long it took.
func (m *meter) confirm(latency time.Duration) {
	if !m.counting.Load() {
		return
	}
	const sampled = 8
	if n := m.confirmed.Add(1); n%sampled == 0 {
		m.mu.Lock()
		m.latencies = append(m.latencies, latency)
		m.mu.Unlock()
	}
}

func (m *meter) deliver() {
	if m.counting.Load() {
		m.delivered.Add(1)
	}
}

// values returns the values of Metrics and Delivered.
func (m *meter) values() map[string]float64 {
	elapsed := m.counted.Seconds()
	m.mu.Lock()
	defer m.mu.Unlock()
	latency := checker.Percentiles(m.latencies)
	return map[string]float64{
		"confirmed":        float64(m.confirmed.Load()) / elapsed,
		deliveredRate.Name: float64(m.delivered.Load()) / elapsed,
		"latency p50":      latency.Median.Seconds(), "p95": latency.P95.Seconds(), "p99": latency.P99.Seconds(),
	}
}

// connectionName returns what the connections of a load into a queue are called.
func connectionName(queue string) string { return "warren bench " + queue }

// connectedTo returns the name of the node that has all connections of a load into a queue; empty if several
// have.
func connectedTo(ctx context.Context, c *cluster.Cluster, queue string) (node string, err error) {
	err = retry(ctx, func(ctx context.Context) error {
		nodes := map[string]bool{}
		err := c.AskAny(ctx, func(api *rabbithole.Client) error {
			connections, err := api.ListConnections()
			for _, connection := range connections {
				if connection.ClientProperties["connection_name"] == connectionName(queue) {
					node = connection.Node
					nodes[node] = true
				}
			}
			return err
		})
		switch {
		case err != nil:
			return err
		case len(nodes) == 0:
			return fmt.Errorf("no connection is called %q", connectionName(queue))
		case len(nodes) > 1:
			node = ""
		}
		return nil
	})
	return node, err
}
