package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"warren/internal/parallel"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// outageEnv implements scenario.Environment. It provides the queues and
// traffic for several clients during one fault, and heals the cluster in the same way as `warren verify`.
type outageEnv struct {
	scenario.StackEnv
	clients         []client
	queueNamePrefix string          // the common prefix of the scenario's queue names
	running         *runningClients // the clients that Start has started
	leaderIndex     int             // the index of the node that hosts the queues' leaders
}

var _ scenario.Environment = (*outageEnv)(nil)

func newOutageEnv(c *cluster.Cluster, clients ...client) *outageEnv {
	return &outageEnv{StackEnv: scenario.StackEnv{Cluster: c}, clients: clients}
}

// Paths implements scenario.Environment. It returns a name for each way in which each client connects to the
// cluster.
func (r *outageEnv) Paths() []string {
	var names []string
	for _, c := range r.clients {
		names = append(names, traffic.PathNames(c.paths(r.Cluster.Outputs(), r.leaderIndex))...)
	}
	return names
}

// Logs implements scenario.Environment. The node logs are used to split an outage into phases. Logs that
// cannot be read are omitted.
func (r *outageEnv) Logs(ctx context.Context, since, until time.Time) []report.Log {
	var logs []report.Log
	for _, node := range r.Cluster.Nodes() {
		if text, err := r.Cluster.Logs(ctx, node.Container, since, until); err == nil {
			logs = append(logs, report.Log{Container: node.Container, Text: text})
		}
	}
	return logs
}

// Prepare implements scenario.Environment. It declares a queue for each client, with all leaders on the
// same node so that the fault affects every client.
func (r *outageEnv) Prepare(ctx context.Context, name string) (fault.Target, error) {
	now := time.Now()
	nodes := discNodes(r.Cluster)
	// Choose the leaders' node by the clock, so that it varies between measurements.
	leader := nodes[int(now.Unix())%len(nodes)]
	r.leaderIndex = slices.IndexFunc(r.Cluster.Nodes(), func(n topology.NodeOutput) bool {
		return n.Name == leader.Name
	})
	r.queueNamePrefix = fmt.Sprintf("%s%s-%d", queuePrefix, name, now.Unix())
	for _, c := range r.clients {
		q := traffic.Queue{
			Name: c.queue(r.queueNamePrefix), Type: topology.QuorumQueue, Replicas: len(r.Cluster.Nodes()),
			Node: leader.NodeName,
		}
		if err := declareQueues(ctx, r.Cluster, q); err != nil {
			return fault.Target{}, err
		}
	}
	return fault.Target{VHost: traffic.VHost, Queue: r.clients[0].queue(r.queueNamePrefix)}, nil
}

// discNodes returns all nodes except the RAM nodes. Faults are only injected on these nodes.
func discNodes(c *cluster.Cluster) []topology.NodeOutput {
	return slices.DeleteFunc(slices.Clone(c.Nodes()), func(n topology.NodeOutput) bool {
		return n.Type == topology.RAM
	})
}

// Clear implements scenario.Environment. It deletes the benchmark queues.
func (r *outageEnv) Clear(ctx context.Context, _ fault.Target) error {
	return deleteBenchmarkQueues(ctx, r.Cluster)
}

// Start implements scenario.Environment.
func (r *outageEnv) Start(_ fault.Target, recorder *history.Recorder) (scenario.RunningTraffic, error) {
	ctx := context.Background()
	running := &runningClients{recorder: recorder}
	running.watchCtx, running.stopWatching = context.WithCancel(ctx)
	for _, c := range r.clients {
		paths := c.paths(r.Cluster.Outputs(), r.leaderIndex)
		started, err := c.start(c.queue(r.queueNamePrefix), paths, r.Cluster.TLS(), recorder)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("starting %s: %w", c.name(), err), running.Close(ctx))
		}
		running.all = append(running.all, started)
	}
	r.running = running
	return running, nil
}

// runningClients is the set of clients that run during a scenario.
type runningClients struct {
	recorder *history.Recorder
	all      []runningClient

	// These fields control the goroutines that watchBalancer starts.
	watchCtx     context.Context
	stopWatching context.CancelFunc
	watchers     sync.WaitGroup
}

// Ready implements scenario.RunningTraffic.
func (rc *runningClients) Ready(ctx context.Context) error {
	return wait.Until(ctx, 50*time.Millisecond, "traffic", func(context.Context) error {
		if silent := rc.recorder.SilentPaths(); len(silent) > 0 {
			return fmt.Errorf("there is no traffic on the paths %q", silent)
		}
		return nil
	})
}

// StopProducers implements scenario.RunningTraffic.
func (rc *runningClients) StopProducers(ctx context.Context) error {
	return parallel.Each(rc.all, func(c runningClient) error { return c.StopProducers(ctx) })
}

// Close implements scenario.RunningTraffic.
func (rc *runningClients) Close(ctx context.Context) error {
	rc.stopWatching()
	rc.watchers.Wait()
	return parallel.Each(rc.all, func(c runningClient) error { return c.Close(ctx) })
}

// Drain implements scenario.RunningTraffic. It waits until every confirmed message has been delivered, or
// until nothing has been delivered for the duration of timeout. missing is the number of confirmed messages
// that have still not been delivered.
func (rc *runningClients) Drain(ctx context.Context, timeout time.Duration) (missing int, err error) {
	delivered := rc.recorder.Counts().Delivered
	lastProgress := time.Now()
	for {
		if count := rc.recorder.Counts().Delivered; count != delivered {
			delivered = count
			lastProgress = time.Now()
		}
		missing = rc.recorder.Missing()
		if missing == 0 || time.Since(lastProgress) >= timeout {
			return missing, nil
		}
		if err := wait.Sleep(ctx, 100*time.Millisecond); err != nil {
			return missing, fmt.Errorf("draining the queues: %w", err)
		}
	}
}

// balancerBackEvent is the text of the history event that marks when the load balancer accepts clients
// again.
const balancerBackEvent = "accepts clients again"

// injectFunc is a function that injects a fault.
type injectFunc = func(context.Context, *cluster.Cluster, fault.Target) (*fault.Injection, error)

// watchBalancer wraps inject, which must be a fault that stops the load balancer. The returned function
// calls inject, and then starts a goroutine that records an event when the load balancer accepts clients
// again.
func (r *outageEnv) watchBalancer(inject injectFunc) injectFunc {
	return func(ctx context.Context, c *cluster.Cluster, target fault.Target) (*fault.Injection, error) {
		injection, err := inject(ctx, c, target)
		if err != nil {
			return injection, err
		}
		running := r.running
		running.watchers.Go(func() {
			if err := waitForHandshake(running.watchCtx, c.CheckBalancerAMQP); err == nil {
				running.recorder.Event(history.Note, history.LoadBalancer, balancerBackEvent)
			}
		})
		return injection, nil
	}
}

// balancerRecoveryTime returns the moment at which the load balancer accepted clients again, as an offset
// from the start of the history. It returns 0 if the history does not contain that event.
func balancerRecoveryTime(h history.History) time.Duration {
	for _, e := range h.Events {
		if e.Text == balancerBackEvent {
			return e.At
		}
	}
	return 0
}

const (
	// probeInterval is the time between the attempts of waitForHandshake. It is short because it determines
	// how precisely the load balancer's downtime can be separated from the clients' reconnection time.
	probeInterval = 10 * time.Millisecond
	// probeTimeout is much longer than the response time of a working load balancer.
	probeTimeout = 100 * time.Millisecond
)

// waitForHandshake calls handshake repeatedly and returns nil as soon as one call succeeds. It starts new
// attempts without waiting for earlier ones, because an attempt made slightly too early may hang while a
// later attempt succeeds.
func waitForHandshake(ctx context.Context, handshake func(context.Context) error) error {
	var probes sync.WaitGroup
	defer probes.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answered := make(chan struct{}, 1)
	ticker := time.NewTicker(probeInterval)
	defer ticker.Stop()
	for {
		select {
		case <-answered:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-ticker.C:
			probes.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, probeTimeout)
				defer cancel()
				if handshake(ctx) == nil {
					select {
					case answered <- struct{}{}:
					default: // Another probe has already succeeded.
					}
				}
			})
		}
	}
}
