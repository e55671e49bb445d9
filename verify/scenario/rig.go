package scenario

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"warren/internal/parallel"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
	"warren/verify/traffic"
)

// QueuePrefix marks the queues of scenarios, so that those of a run that was killed are found and deleted.
const QueuePrefix = "warren-verify-"

// ClusterRig plays scenarios on a running cluster.
type ClusterRig struct {
	Cluster *cluster.Cluster
	// Queue is the kind of queue that carries the traffic; every scenario gets one of its own, whatever its
	// Name here.
	Queue traffic.Queue
	// Traffic is what runs through it; its queues are set for every scenario.
	Traffic traffic.Config
}

var _ Rig = ClusterRig{}

// Using is the rig with another workload.
func (r ClusterRig) Using(w traffic.Workload) ClusterRig {
	r.Queue, r.Traffic.Workload = w.Queue, w
	if w.Queue.Count > 0 {
		r.Traffic.Paths = r.Traffic.Paths[:1] // through the load balancer
	}
	return r
}

// Limits are the default ones, with the time that the workload needs to show its rate.
func (r ClusterRig) Limits() Limits {
	limits := DefaultLimits()
	if r.Queue.Count > 0 {
		limits.WarmUp += checker.RateWindow
		limits.CoolDown += checker.RateWindow
	}
	return limits
}

// recoveryStall is how long the same may be wrong with the cluster before it counts as not recovering. The
// boot of a node shows as one problem for its whole length, which was 46 s on a slow machine under traffic.
const recoveryStall = 5 * time.Minute

// WaitHealthy implements Rig.
func (r ClusterRig) WaitHealthy(ctx context.Context) error {
	return doctor.WaitRecovered(ctx, r.Cluster, recoveryStall)
}

// HealAll implements Rig.
func (r ClusterRig) HealAll(ctx context.Context) error {
	err := fault.HealAll(ctx, r.Cluster)
	if off := r.silentHosts(ctx); err != nil && len(off) > 0 {
		return fmt.Errorf("host %s does not answer, and faults are judged on a whole cluster: start it, then run "+
			"this again (%w)", strings.Join(off, " and host "), err)
	}
	return err
}

// silentHosts are the hosts of nodes whose engines do not answer.
func (r ClusterRig) silentHosts(ctx context.Context) []string {
	var silent []string
	for _, node := range r.Cluster.Nodes() {
		if state, err := r.Cluster.State(ctx, node.Container); err == nil && state == cluster.StateUnreachable {
			silent = append(silent, node.Host)
		}
	}
	return silent
}

// UseFaultyDisks implements Rig.
func (r ClusterRig) UseFaultyDisks(ctx context.Context) error {
	return fault.UseFaultyDisks(ctx, r.Cluster)
}

// Paths implements Rig.
func (r ClusterRig) Paths() []string { return traffic.Names(r.Traffic.Paths) }

// Prepare implements Rig. It creates a queue for the traffic, and those that belong to it.
func (r ClusterRig) Prepare(ctx context.Context, scenario string) (fault.Target, error) {
	target := fault.Target{
		VHost: traffic.VHost,
		Queue: fmt.Sprintf("%s%s-%d", QueuePrefix, scenario, time.Now().Unix()),
	}
	return target, r.eachQueue(ctx, target, traffic.Queue.Declare)
}

// Clear implements Rig.
func (r ClusterRig) Clear(ctx context.Context, target fault.Target) error {
	return r.eachQueue(ctx, target, traffic.Queue.Delete)
}

// eachQueue does something with every queue of a scenario. Of many queues, it takes a few at a time.
func (r ClusterRig) eachQueue(
	ctx context.Context, target fault.Target, do func(traffic.Queue, context.Context, *cluster.Cluster) error,
) error {
	for some := range slices.Chunk(r.queue(target.Queue).Family(), min(1+r.Queue.Count/100, 8)) {
		err := parallel.Each(some, func(q traffic.Queue) error {
			return r.persistently(ctx, func(ctx context.Context) error { return do(q, ctx, r.Cluster) })
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// persistently tries again: a management API that is busy, or was just started, may not answer in time.
func (r ClusterRig) persistently(ctx context.Context, do func(context.Context) error) error {
	const stall, interval = 2 * time.Minute, time.Second
	return wait.Progress(ctx, stall, interval, "an answer of the management API", do)
}

// queue is the queue that carries the traffic. A quorum queue has a replica on each node: a fault that takes
// the majority of them takes that of the cluster as well, and of the queues that belong to this one.
func (r ClusterRig) queue(name string) traffic.Queue {
	q := r.Queue
	q.Name = name
	if q.Type == topology.QuorumQueue && q.Replicas == 0 {
		q.Replicas = len(r.Cluster.Nodes())
	}
	return q
}

// Sweep deletes the queues of scenarios that could not do it themselves.
func (r ClusterRig) Sweep(ctx context.Context) error {
	return r.persistently(ctx, func(ctx context.Context) error {
		return traffic.Sweep(ctx, r.Cluster, QueuePrefix)
	})
}

// Start implements Rig.
func (r ClusterRig) Start(target fault.Target, recorder *history.Recorder) (RunningTraffic, error) {
	config := r.Traffic
	config.Queue = target.Queue
	if r.Queue.Count == 0 {
		config.Stored = traffic.Stored{
			Queue: r.queue(target.Queue).Stored().Name, Endpoints: r.Cluster.Outputs().AMQPURLs}
	}
	config.TLS, config.Cluster = r.Cluster.TLS(), r.Cluster
	return traffic.Start(config, recorder)
}

// maxLog is how much of a container's log goes into the report, in bytes; of a longer one, its beginning and
// its end.
const maxLog = 48 << 10

// Logs implements Rig. A log that cannot be read is replaced by the reason. Passwords are blotted out, should
// one ever get into a log.
func (r ClusterRig) Logs(ctx context.Context, since, until time.Time) []report.Log {
	outputs := r.Cluster.Outputs()
	names := make([]string, 0, len(outputs.Nodes)+1)
	for _, node := range outputs.Nodes {
		names = append(names, node.Container)
	}
	names = append(names, outputs.LoadBalancer.Container)

	var logs []report.Log
	for _, name := range names {
		text, err := r.Cluster.Logs(ctx, name, since, until)
		if err != nil {
			text = err.Error() + "\n"
		}
		for _, secret := range []string{outputs.Password, outputs.StatsPassword} {
			if secret != "" {
				text = strings.ReplaceAll(text, secret, "[redacted]")
			}
		}
		logs = append(logs, report.Log{Container: name, Text: shorten(text, maxLog)})
	}
	return logs
}

// shorten leaves out the middle of a text that is longer than limit, by whole lines.
func shorten(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	head, tail := text[:limit/2], text[len(text)-limit/2:]
	head = head[:strings.LastIndexByte(head, '\n')+1]
	tail = tail[strings.IndexByte(tail, '\n')+1:]
	return fmt.Sprintf("%s[... %d bytes left out ...]\n%s", head, len(text)-len(head)-len(tail), tail)
}

// Heal heals all faults that are in a rig's cluster, whoever put them there. It tries again until nothing is
// left, or until the same has failed for a minute: the engine may still be stopping a node for a run that was
// killed. Only limit cuts a try short, and an interrupt does not: nodes that are being taken off their disks
// would stay dead.
func Heal(ctx context.Context, rig Rig, limit time.Duration) error {
	const stall, interval = time.Minute, time.Second
	return wait.AtMost(context.WithoutCancel(ctx), limit, func(ctx context.Context) error {
		heal := func(context.Context) error { return rig.HealAll(ctx) }
		// The first try does not count, so that a slow machine has a second one.
		if err := heal(ctx); err == nil || wait.Sleep(ctx, interval) != nil {
			return err
		}
		return wait.Progress(ctx, stall, interval, "all faults to be healed", heal)
	})
}
