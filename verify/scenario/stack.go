package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"warren/internal/disruption"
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

// QueuePrefix starts the name of every queue that a scenario creates, so that the queues of a killed run
// can be found and deleted.
const QueuePrefix = "warren-verify-"

// StackEnv implements [Environment] for a running Warren stack. It manages the queues and the traffic, and
// checks and heals the cluster.
type StackEnv struct {
	Cluster *cluster.Cluster
	// Queue is a template for the queue that carries the traffic. Its Name is ignored, because every scenario
	// gets its own queue.
	Queue traffic.Queue
	// Traffic configures the producers and consumers. Its queue names are set for each scenario.
	Traffic traffic.Config
}

var _ Environment = StackEnv{}

// WithWorkload returns a copy of the environment that uses the given workload.
func (r StackEnv) WithWorkload(w traffic.Workload) StackEnv {
	r.Queue = w.Queue
	r.Traffic.Workload = w
	if w.Queue.Count > 0 {
		// Queue.Count is set only for a workload with many queues. Such a workload uses only the first path,
		// which is the load balancer.
		r.Traffic.Paths = r.Traffic.Paths[:1]
	}
	return r
}

// Available returns nil if a fault can be injected into the cluster with the environment's type of queue, and
// the reason why not otherwise.
func (r StackEnv) Available(f fault.Fault) error {
	if f.QuorumOnly && r.Queue.Type != topology.QuorumQueue {
		return errors.New("needs a workload with a quorum queue")
	}
	return f.Available(r.Cluster)
}

// lightRate is a number of messages per second that is just enough to reveal gaps of a tenth of a second.
const lightRate = 20

// withLightTraffic returns a copy of the environment for measuring the speed of the machine. Heavy traffic
// would make the machine appear slow, and so extend its own time limits. The copy uses only the first path,
// which is the load balancer.
func (r StackEnv) withLightTraffic() StackEnv {
	r.Traffic = traffic.Config{Paths: r.Traffic.Paths[:1], Rate: min(r.Traffic.Rate, lightRate)}
	return r.WithWorkload(traffic.DefaultWorkload())
}

// Limits returns the default limits. For a workload with many queues, the warm-up and the cool-down are
// extended by the time needed to measure the confirm rate.
func (r StackEnv) Limits() Limits {
	limits := DefaultLimits()
	if r.Queue.Count > 0 {
		limits.WarmUp += checker.RateWindow
		limits.CoolDown += checker.RateWindow
	}
	return limits
}

// recoveryStallTimeout is how long the cluster may have the same problem before it counts as not
// recovering. A booting node appears as one unchanging problem, and booting has taken 46 s on a slow
// machine under traffic.
const recoveryStallTimeout = 5 * time.Minute

// WaitHealthy implements Environment.
func (r StackEnv) WaitHealthy(ctx context.Context) error {
	// Another command may have stopped a node or deleted the queues, which must not count against the cluster.
	if err := r.Cluster.DisruptionLock().CheckUnbroken(); err != nil {
		return err
	}
	return doctor.WaitRecovered(ctx, r.Cluster, recoveryStallTimeout)
}

// HealAll implements Environment.
func (r StackEnv) HealAll(ctx context.Context) error {
	err := fault.HealAll(ctx, r.Cluster)
	if err == nil || errors.Is(err, disruption.ErrLost) {
		return err
	}
	if unreachable := r.unreachableHosts(ctx); len(unreachable) > 0 {
		return fmt.Errorf("host %s is not responding, but faults can only be tested on a complete cluster: "+
			"start it, then run this command again (%w)", strings.Join(unreachable, " and host "), err)
	}
	return err
}

// unreachableHosts returns the hosts of the nodes whose Docker engines do not respond.
func (r StackEnv) unreachableHosts(ctx context.Context) []string {
	var hosts []string
	for _, node := range r.Cluster.Nodes() {
		if state, err := r.Cluster.State(ctx, node.Container); err == nil && state == cluster.StateUnreachable {
			hosts = append(hosts, node.Host)
		}
	}
	return hosts
}

// UseFaultyDisks implements Environment.
func (r StackEnv) UseFaultyDisks(ctx context.Context) error {
	return fault.UseFaultyDisks(ctx, r.Cluster)
}

// Paths implements Environment.
func (r StackEnv) Paths() []string { return traffic.PathNames(r.Traffic.Paths) }

// Prepare implements Environment. It creates the queue for the traffic, and its companions: the queue that
// stores messages until the end of the run, and any dead-letter queue.
func (r StackEnv) Prepare(ctx context.Context, scenario string) (fault.Target, error) {
	target := fault.Target{
		VHost: traffic.VHost,
		Queue: fmt.Sprintf("%s%s-%d", QueuePrefix, scenario, time.Now().Unix()),
	}
	if r.Queue.Count == 0 {
		target.Stored = r.queue(target.Queue).Stored().Name
	}
	return target, r.eachQueue(ctx, target, traffic.Queue.Declare)
}

// Clear implements Environment.
func (r StackEnv) Clear(ctx context.Context, target fault.Target) error {
	if err := r.eachQueue(ctx, target, traffic.Queue.Delete); err != nil || !r.Traffic.Applications {
		return err
	}
	return r.retry(ctx, func(ctx context.Context) error {
		return traffic.DeleteApplicationExchange(ctx, r.Cluster, target.Queue)
	})
}

// eachQueue calls do for every queue of a scenario. It processes one queue at a time, plus one more in
// parallel for every hundred queues, up to eight in total.
func (r StackEnv) eachQueue(
	ctx context.Context, target fault.Target, do func(traffic.Queue, context.Context, *cluster.Cluster) error,
) error {
	batchSize := min(1+r.Queue.Count/100, 8)
	for batch := range slices.Chunk(r.queue(target.Queue).Family(), batchSize) {
		err := parallel.Each(batch, func(q traffic.Queue) error {
			return r.retry(ctx, func(ctx context.Context) error { return do(q, ctx, r.Cluster) })
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// retry calls do until it succeeds or stops making progress. The management API may time out if it is busy
// or has just started.
func (r StackEnv) retry(ctx context.Context, do func(context.Context) error) error {
	const stallTimeout = 2 * time.Minute
	return wait.WhileProgressing(ctx, stallTimeout, time.Second, "a response from the management API", do)
}

// queue returns the queue that carries the traffic. By default, a quorum queue gets a replica on every
// node. A fault that takes down a majority of the queue's replicas then also takes down a majority of the
// cluster's nodes, and a majority of the replicas of each companion queue (see Prepare).
func (r StackEnv) queue(name string) traffic.Queue {
	q := r.Queue
	q.Name = name
	if q.Type == topology.QuorumQueue && q.Replicas == 0 {
		q.Replicas = len(r.Cluster.Nodes())
	}
	return q
}

// Sweep deletes the queues that earlier scenarios left behind.
func (r StackEnv) Sweep(ctx context.Context) error {
	// Without the lock, the queues may belong to another run.
	if err := r.Cluster.DisruptionLock().CheckUnbroken(); err != nil {
		return err
	}
	return r.retry(ctx, func(ctx context.Context) error {
		return traffic.Sweep(ctx, r.Cluster, QueuePrefix)
	})
}

// Start implements Environment.
func (r StackEnv) Start(target fault.Target, recorder *history.Recorder) (RunningTraffic, error) {
	config := r.Traffic
	config.Queue = target.Queue
	if r.Queue.Count == 0 {
		config.Stored = traffic.Stored{
			Queue: r.queue(target.Queue).Stored().Name, Endpoints: r.Cluster.Outputs().AMQPURLs}
	}
	config.TLS, config.Cluster = r.Cluster.TLS(), r.Cluster
	return traffic.Start(config, recorder)
}

// maxLogBytes limits how much of a container's log goes into the report. A longer log is cut in the middle.
const maxLogBytes = 48 << 10

// Logs implements Environment. If a log cannot be read, the error takes its place. Passwords are redacted,
// in case one ever appears in a log.
func (r StackEnv) Logs(ctx context.Context, since, until time.Time) []report.Log {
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
		logs = append(logs, report.Log{Container: name, Text: shorten(text, maxLogBytes)})
	}
	return logs
}

// shorten removes whole lines from the middle of a text that is longer than limit bytes.
func shorten(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	head, tail := text[:limit/2], text[len(text)-limit/2:]
	head = head[:strings.LastIndexByte(head, '\n')+1]
	tail = tail[strings.IndexByte(tail, '\n')+1:]
	return fmt.Sprintf("%s[... %d bytes omitted ...]\n%s", head, len(text)-len(head)-len(tail), tail)
}

// Heal heals all faults in an environment's cluster, including those injected by other processes. A first
// attempt may fail because the Docker engine is still stopping a node at the request of a run that was
// killed. Heal therefore retries until it succeeds or the same error has persisted for a minute.
//
// Only the timeout can cut an attempt short. Heal ignores the cancellation of ctx, because nodes that are
// being taken off faulty disks would otherwise stay down.
func Heal(ctx context.Context, env Environment, timeout time.Duration) error {
	const (
		stallTimeout = time.Minute
		interval     = time.Second
	)
	return wait.WithTimeout(context.WithoutCancel(ctx), timeout, func(ctx context.Context) error {
		heal := func(context.Context) error { return env.HealAll(ctx) }
		// The first attempt does not count towards the stall timeout, so that even a slow machine gets a second
		// attempt.
		healErr := heal(ctx)
		if healErr == nil || errors.Is(healErr, disruption.ErrLost) {
			return healErr
		}
		if err := wait.Sleep(ctx, interval); err != nil {
			return healErr
		}
		return wait.WhileProgressing(ctx, stallTimeout, interval, "all faults to be healed", heal)
	})
}
