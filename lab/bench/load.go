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

// load describes a throughput measurement, in which a producer publishes to one queue over one path as fast
// as the cluster accepts messages.
type load struct {
	// Produce publishes until ctx is done, and reports every confirm to the meter.
	Produce func(ctx context.Context, endpoint, queue string, l load, m *meter) error
	Path    route
	// QueueType is "quorum", "stream" or "classic".
	QueueType string
	// Size is the size of the message body in bytes.
	Size int
	// Window is the maximum number of unconfirmed messages per producer.
	Window int
	// Affinity makes producers connect to the node that hosts the queue's leader, if their client supports it.
	Affinity bool
	// LeaderIndex is the index, among the cluster's nodes, of the node on which the queue's leader is placed.
	// If EachLeader is true, the load is instead measured several times, once with the leader on each node.
	LeaderIndex int
	EachLeader  bool

	// TLS is the clients' TLS configuration. It is nil if the cluster does not use TLS.
	TLS *tls.Config

	locate clients.Locator // finds the leader if Affinity is set
}

// route is the network path from a client to the queue.
type route int

// A client connects directly to the leader's node, directly to another node, or through the load balancer.
const (
	toLeader route = iota
	toOtherNode
	throughBalancer
)

// loadMetrics lists the metrics that are measured for every load.
var loadMetrics = []Metric{
	{Name: "confirmed", Unit: PerSecond}, {Name: "latency p50", Unit: Seconds},
	{Name: "latency p99", Unit: Seconds},
}

const (
	// warmUp is how long a load runs before it is measured, so that connections are open, buffers are full and
	// the JIT compiler has run.
	warmUp = time.Second
	// shutdownTimeout is how long a client may take to shut down.
	shutdownTimeout = 20 * time.Second
)

// The loads in a benchmark take short turns. A broker's throughput varies by 10% from one second to the
// next, which is more than the difference between clients or paths. With short turns, this variation
// affects all loads equally.
const (
	turnTime = 200 * time.Millisecond
	// switchoverTime is the unmeasured time between two turns, during which the previous load's window empties
	// and the next load's window fills.
	switchoverTime = 50 * time.Millisecond
)

// loadResult contains the measurements of one load.
type loadResult struct {
	Values map[string]float64 // keyed by metric name
	// ReachedLeader reports whether the load balancer connected the producer to the leader's node.
	ReachedLeader bool
}

// measureLoads runs each load against its own queue and measures it for b.LoadDuration. If there are several
// loads, they take turns.
func (b *Bench) measureLoads(ctx context.Context, c *cluster.Cluster, loads ...load) ([]loadResult, error) {
	queues := make([]traffic.Queue, len(loads))
	meters := make([]*meter, len(loads))
	for i, l := range loads {
		queues[i] = traffic.Queue{Name: fmt.Sprintf("%s%d", queuePrefix, time.Now().UnixNano()),
			Type: l.QueueType, Node: c.Nodes()[l.LeaderIndex].NodeName}
		if err := declareQueues(ctx, c, queues[i]); err != nil {
			return nil, err
		}
		defer b.cleanUp(ctx, func(ctx context.Context) error { return queues[i].Delete(ctx, c) })
	}

	loadCtx, stop := context.WithCancel(ctx)
	defer stop()
	group, loadCtx := errgroup.WithContext(loadCtx)
	for i, l := range loads {
		meters[i] = &meter{}
		l.start(loadCtx, group, c, queues[i].Name, meters[i])
		_ = wait.Sleep(loadCtx, warmUp)
		// Pause this load until takeTurns gives it a turn.
		meters[i].turnLock.Lock()
	}
	takeTurns(loadCtx, meters, turnTime, b.LoadDuration)
	results := make([]loadResult, len(loads))
	var lookupErr error
	for i, l := range loads {
		if l.Path == throughBalancer && lookupErr == nil {
			var node string
			node, lookupErr = connectedNode(loadCtx, c, queues[i].Name)
			results[i].ReachedLeader = node == queues[i].Node
		}
	}
	stop()
	for _, m := range meters {
		m.turnLock.Unlock()
	}
	if err := errors.Join(group.Wait(), lookupErr); err != nil && ctx.Err() == nil {
		return nil, err
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	for i, m := range meters {
		results[i].Values = m.values()
		if m.confirmed.Load() == 0 {
			return nil, fmt.Errorf("nothing was confirmed in %s", b.LoadDuration)
		}
	}
	return results, nil
}

// start starts the load's producer, which runs until ctx is done.
func (l load) start(ctx context.Context, group *errgroup.Group, c *cluster.Cluster, queue string, m *meter) {
	if l.Affinity {
		l.locate = c.Locate(traffic.VHost, queue)
	}
	l.TLS = c.TLS()
	group.Go(func() error { return l.Produce(ctx, l.endpoint(c), queue, l, m) })
}

// takeTurns lets each load run in turn, by unlocking its meter's turnLock, until each meter has been
// counting for as long as total. All the locks must be held when takeTurns is called, and are held again
// when it returns.
func takeTurns(ctx context.Context, meters []*meter, turn, total time.Duration) {
	if len(meters) == 1 {
		turn = total
	}
	for remaining := total; remaining > 0; remaining -= turn {
		for _, m := range meters {
			m.turnLock.Unlock()
			_ = wait.Sleep(ctx, switchoverTime)
			began := time.Now()
			m.counting.Store(true)
			_ = wait.Sleep(ctx, min(turn, remaining))
			m.counting.Store(false)
			m.countedTime += time.Since(began)
			m.turnLock.Lock()
		}
	}
}

// endpoint returns the URI of the load's path.
func (l load) endpoint(c *cluster.Cluster) string {
	outputs := c.Outputs()
	switch {
	case l.Path == throughBalancer:
		return outputs.AMQPURL
	case l.Path == toOtherNode && len(outputs.AMQPURLs) > 1:
		return outputs.AMQPURLs[(l.LeaderIndex+1)%len(outputs.AMQPURLs)]
	}
	return outputs.AMQPURLs[l.LeaderIndex]
}

// body returns the message body that the load publishes.
func (l load) body() []byte { return []byte(strings.Repeat("x", l.Size)) }

// meter counts the confirms during a load's turns.
type meter struct {
	turnLock    sync.RWMutex // locked while it is not the load's turn
	counting    atomic.Bool  // whether confirms are being counted
	confirmed   atomic.Int64
	countedTime time.Duration // how long counting has been true in total

	mu        sync.Mutex
	latencies []time.Duration
}

// awaitTurn blocks until a producer may publish its next message. It returns false if ctx is done.
func (m *meter) awaitTurn(ctx context.Context) bool {
	m.turnLock.RLock()
	defer m.turnLock.RUnlock()
	return ctx.Err() == nil
}

// countConfirm counts a confirmed message. It records the latency of every eighth message.
func (m *meter) countConfirm(latency time.Duration) {
	if !m.counting.Load() {
		return
	}
	const sampleEvery = 8
	if n := m.confirmed.Add(1); n%sampleEvery == 0 {
		m.mu.Lock()
		m.latencies = append(m.latencies, latency)
		m.mu.Unlock()
	}
}

// values returns the values of loadMetrics, keyed by metric name.
func (m *meter) values() map[string]float64 {
	elapsed := m.countedTime.Seconds()
	m.mu.Lock()
	defer m.mu.Unlock()
	latency := checker.Percentiles(m.latencies)
	return map[string]float64{
		"confirmed":   float64(m.confirmed.Load()) / elapsed,
		"latency p50": latency.Median.Seconds(),
		"latency p99": latency.P99.Seconds(),
	}
}

// connectionName returns the name of the connections that a load opens for queue.
func connectionName(queue string) string { return "warren bench " + queue }

// connectedNode returns the name of the node that all of the load's connections for queue are on. It
// returns an empty name if they are spread over several nodes.
func connectedNode(ctx context.Context, c *cluster.Cluster, queue string) (node string, err error) {
	err = retry(ctx, func(ctx context.Context) error {
		nodes := map[string]bool{}
		err := c.QueryAnyNode(ctx, func(api *rabbithole.Client) error {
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
