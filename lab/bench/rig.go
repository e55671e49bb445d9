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
	"warren/operate/doctor"
	"warren/topology"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// rig plays scenarios with several kinds of clients at once.
type rig struct {
	cluster *cluster.Cluster
	// sound clusters become healthy again by the standards of package health.
	sound bool
	kinds []clientKind
	// target is the beginning of the names of the scenario's queues, and running are its clients.
	target  string
	running *runningClients
	leader  int // the position of the node that leads the queues
}

var _ scenario.Rig = (*rig)(nil)

// WaitHealthy implements scenario.Rig.
func (r *rig) WaitHealthy(ctx context.Context) error {
	if r.target == "" { // what a run that was killed left behind may be broken
		if err := Patiently(ctx, func(ctx context.Context) error {
			return traffic.Sweep(ctx, r.cluster, QueuePrefix)
		}); err != nil {
			return err
		}
	}
	return doctor.WaitRecovered(ctx, r.cluster, BootTimeout)
}

// HealAll implements scenario.Rig.
func (r *rig) HealAll(ctx context.Context) error { return fault.HealAll(ctx, r.cluster) }

// UseFaultyDisks implements scenario.Rig.
func (r *rig) UseFaultyDisks(ctx context.Context) error { return fault.UseFaultyDisks(ctx, r.cluster) }

// Paths implements scenario.Rig.
func (r *rig) Paths() []string {
	var names []string
	for _, c := range r.kinds {
		names = append(names, traffic.Names(c.Paths(r.cluster, r.leader))...)
	}
	return names
}

// Logs implements scenario.Rig. They say where the time of an outage went; a log that can't be read says
// nothing.
func (r *rig) Logs(ctx context.Context, since, until time.Time) []report.Log {
	var logs []report.Log
	for _, node := range r.cluster.Nodes() {
		if text, err := r.cluster.Logs(ctx, node.Container, since, until); err == nil {
			logs = append(logs, report.Log{Container: node.Container, Text: text})
		}
	}
	return logs
}

// Prepare implements scenario.Rig: a queue for every kind of client, all led by the same node, so that the
// fault hits all of them.
func (r *rig) Prepare(ctx context.Context, name string) (fault.Target, error) {
	now := time.Now()
	nodes := discNodes(r.cluster)
	leader := nodes[int(now.Unix())%len(nodes)]
	r.leader = slices.IndexFunc(r.cluster.Nodes(), func(n topology.NodeOutput) bool {
		return n.Name == leader.Name
	})
	r.target = fmt.Sprintf("%s%s-%d", QueuePrefix, name, now.Unix())
	for _, c := range r.kinds {
		if err := DeclareQueue(ctx, r.queue(c, r.target, leader.NodeName), r.cluster); err != nil {
			return fault.Target{}, err
		}
	}
	return fault.Target{VHost: traffic.VHost, Queue: r.kinds[0].Queue(r.target)}, nil
}

func (r *rig) queue(c clientKind, target, node string) traffic.Queue {
	return traffic.Queue{Name: c.Queue(target), Type: topology.QuorumQueue,
		Replicas: len(r.cluster.Nodes()), Node: node}
}

// discNodes are the nodes that the faults may strike: all but the RAM nodes.
func discNodes(c *cluster.Cluster) []topology.NodeOutput {
	return slices.DeleteFunc(slices.Clone(c.Nodes()), func(n topology.NodeOutput) bool {
		return n.Type == topology.RAM
	})
}

// Clear implements scenario.Rig.
func (r *rig) Clear(ctx context.Context, _ fault.Target) error {
	return Patiently(ctx, func(ctx context.Context) error {
		return traffic.Sweep(ctx, r.cluster, QueuePrefix)
	})
}

// Start implements scenario.Rig.
func (r *rig) Start(_ fault.Target, recorder *history.Recorder) (scenario.RunningTraffic, error) {
	ctx := context.Background()
	f := &runningClients{recorder: recorder}
	f.watching, f.stopWatching = context.WithCancel(ctx)
	for _, c := range r.kinds {
		started, err := c.Start(ctx, c.Queue(r.target), c.Paths(r.cluster, r.leader), r.cluster.TLS(), recorder)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("start %s: %w", c.Name, err), f.Close(ctx))
		}
		f.all = append(f.all, started)
	}
	r.running = f
	return f, nil
}

// runningClients are the clients of all kinds that are compared.
type runningClients struct {
	recorder *history.Recorder
	all      []Running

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
	return parallel.Each(f.all, func(c Running) error { return c.StopProducers(ctx) })
}

// Close implements scenario.RunningTraffic.
func (f *runningClients) Close(ctx context.Context) error {
	f.stopWatching()
	f.watchers.Wait()
	return parallel.Each(f.all, func(c Running) error { return c.Close(ctx) })
}

// Drain implements scenario.RunningTraffic.
func (f *runningClients) Drain(ctx context.Context, patience time.Duration) (missing int, err error) {
	delivered, last := f.recorder.Counts().Delivered, time.Now()
	for {
		if now := f.recorder.Counts().Delivered; now != delivered {
			delivered, last = now, time.Now()
		}
		missing = f.recorder.Missing()
		if missing == 0 || time.Since(last) >= patience {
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
type inject = func(context.Context, *cluster.Cluster, fault.Target) (fault.Injection, error)

// watched is an injection after which the load balancer is down, and notes when it is back.
func (r *rig) watched(do inject) inject {
	return func(ctx context.Context, c *cluster.Cluster, target fault.Target) (fault.Injection, error) {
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

// servedAgain is when the load balancer let clients through again; 0 if that was not watched.
func servedAgain(h history.History) time.Duration {
	for _, e := range h.Events {
		if e.Text == servesAgain {
			return e.At
		}
	}
	return 0
}
