package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"warren/internal/wait"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/history"
	"warren/verify/traffic"
)

// These are the metrics of the many-queues benchmark. Each pause metric is the longest time without a
// confirm on any queue.
var (
	pauseKilled      = Metric{Name: "node killed", Unit: Seconds}
	pauseRejoining   = Metric{Name: "node coming back", Unit: Seconds}
	pausePartitioned = Metric{Name: "node partitioned", Unit: Seconds}
	pauseFrozen      = Metric{Name: "node frozen", Unit: Seconds}
	pauseRolling     = Metric{Name: "rolling restart", Unit: Seconds}
	// leadersLost is the number of queues whose leader was on the killed node.
	leadersLost = Metric{Name: "leaders lost", Unit: Times}
	// termsPer100Leaders measures how many elections it takes to replace lost leaders. Each election starts a
	// new Raft term.
	termsPer100Leaders = Metric{Name: "terms per 100 leaders lost", Unit: Times}
	// termsPer100Frozen is the same for the leaders on a frozen node, including any elections when it thaws.
	termsPer100Frozen = Metric{Name: "terms per 100 leaders frozen", Unit: Times}
	baselineCPU       = Metric{Name: "CPU usage without a fault", Unit: Percent}
)

const (
	// maxFaults is the number of times that each fault is injected at each queue count, unless the user
	// requests fewer repetitions.
	maxFaults = 3
	// maxKills replaces maxFaults for a killed node. The pauses when it comes back are short and vary widely.
	maxKills = 9
	// maxTermsPer100Leaders allows 2.5 elections on average for replacing a leader.
	maxTermsPer100Leaders = 250
	// publishedQueueCount is the largest number of queues at which every outage has the target maxOutageRatio.
	publishedQueueCount = 1000
	// ordinaryQueueCount is the largest number of queues that is measured however busy the machine is.
	ordinaryQueueCount = 2000
	// busyCPUPercent is the CPU utilization without a fault below which Warren's settings must fail over clearly
	// faster than RabbitMQ's default (stock) settings. On a busier machine, the elections wait for the CPU.
	busyCPUPercent = 80
	// saturatedCPUPercent is the CPU utilization at which a queue count above ordinaryQueueCount is considered
	// too large for the machine.
	saturatedCPUPercent = 90
)

// ManyQueuesFaults lists the faults that the many-queues benchmark can inject.
var ManyQueuesFaults = []string{"leader-killed", "leader-partitioned", "leader-paused", "rolling-restart"}

// manyQueues compares the failover times of Warren's settings and stock settings at each queue count.
func manyQueues(o Options) Benchmark {
	queueCounts := slices.Compact(slices.Sorted(slices.Values(o.Queues)))
	warren := failoverVariant{"Warren", topology.DetectFast, queueCounts, o.Faults}
	stock := failoverVariant{"stock settings", topology.DetectStock, queueCounts, o.Faults}
	benchmark := Benchmark{
		Name: "many-queues",
		Description: "The longest time without a confirm on any queue, while all queues are active. A " +
			"node is killed up to nine times. The other faults are injected up to three times, and are skipped " +
			"with a single queue.",
		Metrics: []Metric{pauseKilled, pauseRejoining, pausePartitioned, pauseFrozen, pauseRolling,
			leadersLost, termsPer100Leaders, termsPer100Frozen, baselineCPU, lostMessages},
		Variants: []Variant{
			{Name: variantWarren, Measure: warren.measure}, {Name: variantStock, Measure: stock.measure},
		},
		Repetitions: 1,
	}
	for _, n := range queueCounts {
		// atMost adds the target that metric m with Warren's settings is at most ratio times its value with stock
		// settings.
		atMost := func(m Metric, ratio float64) {
			benchmark.Targets = append(benchmark.Targets,
				Target{Row: warren.row(n), Metric: m.Name, Against: stock.row(n), AtMost: ratio})
		}
		benchmark.Targets = append(benchmark.Targets,
			Target{Row: warren.row(n), Metric: termsPer100Leaders.Name, AtMost: maxTermsPer100Leaders})
		if n == 1 {
			atMost(pauseKilled, maxOutageRatio)
			continue
		}
		atMost(pauseRejoining, 1.1) // A node that comes back is no outage with either setting.
		ratio := maxOutageRatio
		if n > publishedQueueCount {
			ratio = 1.1
			benchmark.Targets = append(benchmark.Targets, Target{
				Row: warren.row(n), Metric: pauseKilled.Name, Against: stock.row(n), AtMost: 0.6,
				AppliesTo: hasSpareCPU(warren.row(n), stock.row(n)),
			})
		}
		for _, m := range []Metric{pauseKilled, pausePartitioned, pauseFrozen, pauseRolling} {
			atMost(m, ratio)
		}
	}
	return benchmark
}

// electionStorm checks that a cluster with more active queues than is comfortable recovers from a frozen
// node, instead of starting elections faster than its nodes can vote.
func electionStorm() Benchmark {
	const n = ordinaryQueueCount
	warren := failoverVariant{rowWarren, topology.DetectFast, []int{n}, []string{"leader-paused"}}
	stock := failoverVariant{rowStock, topology.DetectStock, warren.queueCounts, warren.faults}
	return Benchmark{
		Name: "election-storm",
		Description: "A node freezes up to three times while 2,000 queues are active. The table shows the " +
			"longest time without a confirm on any queue, and the number of elections.",
		Metrics: []Metric{pauseFrozen, termsPer100Frozen, baselineCPU, lostMessages},
		Variants: []Variant{
			{Name: variantWarren, Measure: warren.measure}, {Name: variantStock, Measure: stock.measure},
		},
		Targets: []Target{
			{Row: warren.row(n), Metric: termsPer100Frozen.Name, AtMost: maxTermsPer100Leaders},
			{Row: warren.row(n), Metric: pauseFrozen.Name, Against: stock.row(n), AtMost: 1, BeyondRange: true},
		},
		Repetitions: 1,
	}
}

// hasSpareCPU returns a function that reports whether the machine was less than busyCPUPercent busy without a
// fault, in any of the given rows. One row is enough, so that Warren cannot escape a target by using more CPU
// than stock settings.
func hasSpareCPU(rows ...string) func(Result) bool {
	return func(r Result) bool {
		return slices.ContainsFunc(rows, func(row string) bool {
			percent, measured := r.median(row, baselineCPU.Name)
			return measured && percent < busyCPUPercent
		})
	}
}

// failoverVariant measures one failure detection setting. It deploys its own stack, and adds queues to that
// stack to reach each of the queue counts in queueCounts, which are in ascending order.
type failoverVariant struct {
	name        string
	detection   topology.FailureDetection
	queueCounts []int
	faults      []string // a subset of ManyQueuesFaults
}

func (s failoverVariant) row(queues int) string { return fmt.Sprintf("%s, queues: %d", s.name, queues) }

func (s failoverVariant) measure(ctx context.Context, b *Bench) error {
	stack, err := b.newScratch(ctx, largeMemorySetting, detectionSetting(s.detection))
	if err != nil {
		return err
	}
	declared := 0
	for _, n := range s.queueCounts {
		run := failoverRun{bench: b, stack: stack, row: s.row(n), workload: traffic.ManyQueues(n), faults: s.faults}
		run.workload.Queue.Name = queuePrefix + "many"
		b.logf("  %s: declaring queues", run.row)
		if err := declareQueues(ctx, stack.cluster, run.workload.Queue.Family()[declared:]...); err != nil {
			return err
		}
		declared = n
		switch err := run.measure(ctx); {
		case errors.Is(err, errCPUSaturated):
			b.record(Sample{Row: run.row, Skipped: err.Error()})
			return nil
		case err != nil:
			return fmt.Errorf("with %d queues: %w", n, err)
		}
	}
	return nil
}

// failoverRun injects the faults at one queue count, under continuous traffic.
type failoverRun struct {
	bench        *Bench
	stack        *scratchStack
	row          string // the table row for the results
	workload     traffic.Workload
	faults       []string
	pauseWindows []pauseWindow
}

// pauseWindow is a time span whose longest pause in confirms is recorded as a value of metric.
type pauseWindow struct {
	metric   Metric
	from, to time.Time
}

var errCPUSaturated = errors.New("the machine's CPUs are saturated even without a fault")

func (r *failoverRun) record(m Metric, value float64) {
	r.bench.record(Sample{Row: r.row, Values: map[string]float64{m.Name: value}})
}

// measure injects the faults under traffic, and then calculates the pauses from the history. The traffic
// shuts down cleanly even after an interrupt or a failed fault, so that the pauses measured so far are
// kept.
func (r *failoverRun) measure(ctx context.Context) error {
	queue := r.workload.Queue
	var faultErr error
	h, missing, err := traffic.Background{
		// Each queue receives a message at least every five seconds, and more often if there are few queues.
		Config: traffic.Config{
			// Connect over only the first path, which is one of the ways in which clients can connect.
			Queue: queue.Name, Workload: r.workload, Paths: traffic.Paths(r.stack.cluster.Outputs())[:1],
			Rate: max(100, traffic.MinRate(queue.Count)), Size: 256,
		},
		Name: r.row, Before: checker.RateWindow, Timeout: stallTimeout, Drain: drainTimeout,
	}.Do(context.WithoutCancel(ctx), func() error {
		faultErr = r.injectFaults(ctx)
		if len(r.pauseWindows) == 0 {
			return faultErr
		}
		return nil
	})
	if err != nil {
		if faultErr != nil {
			return faultErr
		}
		return err
	}

	for _, w := range r.pauseWindows {
		span := history.Span{From: w.from.Sub(h.Started), To: w.to.Sub(h.Started)}
		r.record(w.metric, checker.LongestPause(h, span).Seconds())
	}
	if faultErr != nil {
		// Do not count the missing messages as lost, because they may still be in the cluster.
		return faultErr
	}
	r.record(lostMessages, float64(missing))
	return nil
}

// recordCPU measures and records the machine's CPU utilization, and returns it as a percentage. It records
// nothing if ctx is done before the measurement is complete.
func (r *failoverRun) recordCPU(ctx context.Context) float64 {
	percent := cpuUsage(func() { _ = wait.Sleep(ctx, 5*time.Second) })
	if ctx.Err() == nil {
		r.record(baselineCPU, percent)
	}
	return percent
}

func (r *failoverRun) injectFaults(ctx context.Context) error {
	cpuPercent := r.recordCPU(ctx)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if cpuPercent >= saturatedCPUPercent && r.workload.Queue.Count > ordinaryQueueCount {
		return errCPUSaturated
	}
	for i := range min(maxKills, r.bench.Repetitions) {
		// The load can change from one repetition to the next, and the target for a killed node depends on it.
		if i > 0 && i < maxFaults {
			r.recordCPU(ctx)
		}
		for _, name := range r.faults {
			if i >= maxFaults && name != "leader-killed" {
				continue
			}
			if err := r.measureFault(ctx, name); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return nil
}

// measureFault injects one of ManyQueuesFaults once.
func (r *failoverRun) measureFault(ctx context.Context, name string) error {
	switch {
	case name == "leader-killed":
		return r.kill(ctx)
	case r.workload.Queue.Count == 1: // The outage benchmarks cover the remaining faults.
		return nil
	case name == "leader-partitioned":
		return r.partition(ctx)
	case name == "leader-paused":
		return r.freeze(ctx)
	default:
		return r.rollingRestart(ctx)
	}
}

// kill kills a node, and measures its failure and its return in separate windows.
func (r *failoverRun) kill(ctx context.Context) error {
	leaders, err := r.countElections(ctx, termsPer100Leaders, func() error {
		killedAt, restartedAt, err := r.inject(ctx, "leader-killed")
		if err != nil {
			return err
		}
		r.pauseWindows = append(r.pauseWindows, pauseWindow{pauseKilled, killedAt, restartedAt},
			pauseWindow{pauseRejoining, restartedAt, time.Now()})
		return nil
	})
	if err == nil {
		r.record(leadersLost, leaders)
	}
	return err
}

func (r *failoverRun) freeze(ctx context.Context) error {
	_, err := r.countElections(ctx, termsPer100Frozen, func() error {
		return r.makeUnreachable(ctx, "leader-paused", pauseFrozen)
	})
	return err
}

func (r *failoverRun) partition(ctx context.Context) error {
	if _, err := r.spreadLeaders(ctx); err != nil {
		return err
	}
	return r.makeUnreachable(ctx, "leader-partitioned", pausePartitioned)
}

// countElections spreads the leaders, calls injectFault, and records the elections per 100 leaders on the
// fault's node as metric. It returns the number of those leaders.
func (r *failoverRun) countElections(
	ctx context.Context, metric Metric, injectFault func() error,
) (leaders float64, err error) {
	termsBefore, err := r.spreadLeaders(ctx)
	if err != nil {
		return 0, err
	}
	leaders, err = r.countLeadersOnTarget(ctx)
	if err != nil {
		return 0, err
	}
	if err := injectFault(); err != nil {
		return 0, err
	}
	termsAfter, err := r.sumTerms(ctx, "")
	if err != nil {
		return 0, err
	}
	r.record(metric, 100*(termsAfter-termsBefore)/leaders)
	return leaders, nil
}

// countLeadersOnTarget returns the number of the workload's queues that have their leader on the same node as
// the first queue, including that queue. Faults are injected into this node.
func (r *failoverRun) countLeadersOnTarget(ctx context.Context) (float64, error) {
	c := r.stack.cluster
	target, err := c.Leader(ctx, traffic.VHost, r.workload.Queue.Name)
	if err != nil {
		return 0, err
	}
	queues, err := c.RabbitMQ().Queues(ctx, target.NodeName)
	if err != nil {
		return 0, err
	}
	leaders := 0
	for _, q := range queues {
		if strings.HasPrefix(q.Name, r.workload.Queue.Name) && q.Leader == target.NodeName {
			leaders++
		}
	}
	if leaders == 0 {
		return 0, fmt.Errorf("%s no longer leads any queue", target.Name)
	}
	return float64(leaders), nil
}

// makeUnreachable injects a fault that makes a node unreachable without killing it. A single window covers
// both the fault and the recovery.
func (r *failoverRun) makeUnreachable(ctx context.Context, name string, metric Metric) error {
	injectedAt, _, err := r.inject(ctx, name)
	if err != nil {
		return err
	}
	r.pauseWindows = append(r.pauseWindows, pauseWindow{metric, injectedAt, time.Now()})
	return nil
}

func (r *failoverRun) rollingRestart(ctx context.Context) error {
	r.bench.logf("  %s: rolling restart", r.row)
	began := time.Now()
	if err := r.stack.rollingRestart(ctx); err != nil {
		return err
	}
	r.pauseWindows = append(r.pauseWindows, pauseWindow{pauseRolling, began, time.Now()})
	return nil
}

// spreadLeadersScript moves the leader of each quorum queue to a node chosen by hashing the queue's name,
// with 64 transfers in parallel. `rabbitmq-queues rebalance` is too slow: with 2,000 active queues, it moved
// fewer than two leaders per second.
//
//nolint:lll // a script
const spreadLeadersScript = `Nodes = lists:sort(rabbit_nodes:all_running()),
Place = fun(Q, Among) -> erlang:phash2(amqqueue:get_name(Q), Among) end,
Moves = [{Q, To} || Q <- rabbit_amqqueue:list(), To <- [lists:nth(1 + Place(Q, length(Nodes)), Nodes)],
    element(2, amqqueue:get_pid(Q)) =/= To],
Move = fun(I) -> [catch rabbit_quorum_queue:transfer_leadership(Q, To) || {Q, To} <- Moves, Place(Q, 64) =:= I] end,
Workers = [spawn_monitor(fun() -> Move(I) end) || I <- lists:seq(0, 63)],
[receive {'DOWN', Ref, _, _, _} -> ok end || {_, Ref} <- Workers], `

// spreadLeaders distributes the leaders evenly across the nodes, and returns the sum of the Raft terms
// afterwards.
func (r *failoverRun) spreadLeaders(ctx context.Context) (float64, error) {
	if r.workload.Queue.Count == 1 {
		return r.sumTerms(ctx, "")
	}
	terms, err := r.sumTerms(ctx, spreadLeadersScript)
	_ = wait.Sleep(ctx, checker.RateWindow/2) // Let the pauses caused by the transfers end.
	return terms, err
}

// sumTerms returns the sum of the Raft terms of the workload's queues. The node first evaluates prelude,
// which is either empty or a list of Erlang expressions with a trailing comma.
func (r *failoverRun) sumTerms(ctx context.Context, prelude string) (float64, error) {
	c := r.stack.cluster
	sum, err := c.Run(ctx, c.Nodes()[0].Container, "rabbitmqctl", "eval", prelude+fmt.Sprintf(
		`lists:sum([Term || {{Group, _}, #{term := Term}} <- maps:to_list(ra_counters:overview()),
		string:find(atom_to_list(Group), %q) =/= nomatch]).`, r.workload.Queue.Name))
	if err != nil {
		return 0, err
	}
	return strconv.ParseFloat(sum, 64)
}

// inject injects a fault on the node that leads the first queue, and then heals the fault. It returns the
// times at which the injection and the healing started.
func (r *failoverRun) inject(
	ctx context.Context, name string,
) (injected, healingStarted time.Time, err error) {
	r.bench.logf("  %s: %s", r.row, name)
	injected = time.Now()
	healingStarted, err = injectAndHeal(ctx, r.stack.cluster, name, r.workload.Queue.Name, r.bench.FaultDuration)
	return injected, healingStarted, err
}
