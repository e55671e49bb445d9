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

// rig plays scenarios with several clients at once. It heals a cluster as the rig of `warren verify` does.
type rig struct {
	scenario.ClusterRig
	clients []client
	// target is the beginning of the names of the scenario's queues, and running are its clients.
	target  string
	running *runningClients
	leader  int // the position of the node that leads the queues
}

var _ scenario.Rig = (*rig)(nil)

func newRig(c *cluster.Cluster, clients ...client) *rig {
	return &rig{ClusterRig: scenario.ClusterRig{Cluster: c}, clients: clients}
}

// Paths implements scenario.Rig.
func (r *rig) Paths() []string {
	var names []string
	for _, c := range r.clients {
		names = append(names, traffic.Names(c.paths(r.Cluster.Outputs(), r.leader))...)
	}
	return names
}

// Logs implements scenario.Rig. They say where the time of an outage went; a log that can't be read says
// nothing.
func (r *rig) Logs(ctx context.Context, since, until time.Time) []report.Log {
	var logs []report.Log
	for _, node := range r.Cluster.Nodes() {
		if text, err := r.Cluster.Logs(ctx, node.Container, since, until); err == nil {
			logs = append(logs, report.Log{Container: node.Container, Text: text})
		}
	}
	return logs
}

// Prepare implements scenario.Rig: a queue for every client, all led by the same node, so that the
// fault hits all of them.
func (r *rig) Prepare(ctx context.Context, name string) (fault.Target, error) {
	now := time.Now()
	nodes := discNodes(r.Cluster)
	leader := nodes[int(now.Unix())%len(nodes)]
	r.leader = slices.IndexFunc(r.Cluster.Nodes(), func(n topology.NodeOutput) bool {
		return n.Name == leader.Name
	})
	r.target = fmt.Sprintf("%s%s-%d", queuePrefix, name, now.Unix())
	for _, c := range r.clients {
		q := traffic.Queue{
			Name: c.queue(r.target), Type: topology.QuorumQueue, Replicas: len(r.Cluster.Nodes()),
			Node: leader.NodeName,
		}
		if err := declareQueues(ctx, r.Cluster, q); err != nil {
			return fault.Target{}, err
		}
	}
	return fault.Target{VHost: traffic.VHost, Queue: r.clients[0].queue(r.target)}, nil
}

// discNodes returns the nodes that the faults may strike: all but the RAM nodes.
func discNodes(c *cluster.Cluster) []topology.NodeOutput {
	return slices.DeleteFunc(slices.Clone(c.Nodes()), func(n topology.NodeOutput) bool {
		return n.Type == topology.RAM
	})
}

// Clear implements scenario.Rig.
func (r *rig) Clear(ctx context.Context, _ fault.Target) error { return sweepQueues(ctx, r.Cluster) }

// Start implements scenario.Rig.
func (r *rig) Start(_ fault.Target, recorder *history.Recorder) (scenario.RunningTraffic, error) {
	ctx := context.Background()
	f := &runningClients{recorder: recorder}
	f.watching, f.stopWatching = context.WithCancel(ctx)
	for _, c := range r.clients {
		paths := c.paths(r.Cluster.Outputs(), r.leader)
		started, err := c.start(c.queue(r.target), paths, r.Cluster.TLS(), recorder)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("start %s: %w", c.name(), err), f.Close(ctx))
		}
		f.all = append(f.all, started)
	}
	r.running = f
	return f, nil
}

// runningClients are the clients that are compared.
type runningClients struct {
	recorder *history.Recorder
	all      []runningClient

	watching     context.Context
	stopWatching context.CancelFunc
	watchers     sync.WaitGroup
}

// Ready implements scenario.RunningTraffic.
func (f *runningClients) Ready(ctx context.Context) error {
	return wait.Until(ctx, 50*time.Millisecond, "traffic", func(context.Context) error {
		if silent := f.recorder.Silent(); len(silent) > 0 {
			return fmt.Errorf("traffic does not flow over %q", silent)
		}
		return nil
	})
}

// StopProducers implements scenario.RunningTraffic.
func (f *runningClients) StopProducers(ctx context.Context) error {
	return parallel.Each(f.all, func(c runningClient) error { return c.StopProducers(ctx) })
}

// Close implements scenario.RunningTraffic.
func (f *runningClients) Close(ctx context.Context) error {
	f.stopWatching()
	f.watchers.Wait()
	return parallel.Each(f.all, func(c runningClient) error { return c.Close(ctx) })
}

// Drain implements scenario.RunningTraffic.
func (f *runningClients) Drain(ctx context.Context, timeout time.Duration) (missing int, err error) {
	delivered, last := f.recorder.Counts().Delivered, time.Now()
	for {
		if now := f.recorder.Counts().Delivered; now != delivered {
			delivered, last = now, time.Now()
		}
		missing = f.recorder.Missing()
		if missing == 0 || time.Since(last) >= timeout {
			return missing, nil
		}
		if err := wait.Sleep(ctx, 100*time.Millisecond); err != nil {
			return missing, fmt.Errorf("drain: %w", err)
		}
	}
}

// The event that notes when the load balancer lets clients through again.
const servesAgain = "lets clients through again"

// inject is how a fault is injected.
type inject = func(context.Context, *cluster.Cluster, fault.Target) (*fault.Injection, error)

// watchBalancer wraps an injection after which the load balancer is down, to note when it is back.
func (r *rig) watchBalancer(do inject) inject {
	return func(ctx context.Context, c *cluster.Cluster, target fault.Target) (*fault.Injection, error) {
		injection, err := do(ctx, c, target)
		if err == nil {
			f := r.running
			f.watchers.Go(func() {
				if firstGreeting(f.watching, c.GreetBalanced) == nil {
					f.recorder.Event(history.Note, history.LoadBalancer, servesAgain)
				}
			})
		}
		return injection, err
	}
}

// servedAgain returns when the load balancer let clients through again; 0 if that was not watched.
func servedAgain(h history.History) time.Duration {
	for _, e := range h.Events {
		if e.Text == servesAgain {
			return e.At
		}
	}
	return 0
}

const (
	// probeInterval is short: it limits how well the outage of a load balancer is told from that of its clients.
	probeInterval = 10 * time.Millisecond
	// probeTimeout is far longer than a load balancer that serves takes to answer.
	probeTimeout = 100 * time.Millisecond
)

// firstGreeting returns nil as soon as a broker answers a greeting. It starts new greetings without waiting
// for earlier ones, because one that came a moment too early may hang while a later one succeeds.
func firstGreeting(ctx context.Context, greet func(context.Context) error) error {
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
				if greet(ctx) == nil {
					select {
					case answered <- struct{}{}:
					default: // another one was first
					}
				}
			})
		}
	}
}
