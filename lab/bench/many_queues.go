package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"warren/internal/wait"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/history"
	"warren/verify/traffic"
)

// The metrics of many queues. Those in seconds are the longest pause of any queue.
var (
	pauseKilled    = Metric{Name: "node killed", Unit: Seconds}
	pauseReturning = Metric{Name: "node coming back", Unit: Seconds}
	pauseIsolated  = Metric{Name: "node isolated", Unit: Seconds}
	pauseFrozen    = Metric{Name: "node frozen", Unit: Seconds}
	pauseRolling   = Metric{Name: "roll", Unit: Seconds}
	termsPerLeader = Metric{Name: "terms per 100 leaders lost", Unit: Times}
	busyProcessors = Metric{Name: "processors busy without a fault", Unit: Percent}
	lostMessages   = Metric{Name: "lost", Unit: Messages}
)

const (
	// maxKills is how often a node is killed at each size, unless fewer repetitions are asked for.
	maxKills = 3
	// ordinaryQueues is the size up to which Warren claims a faster failover, however busy the machine is.
	ordinaryQueues = 2000
	// fullMachine is the percentage of busy processors from which a larger size is too large for the machine.
	fullMachine = 90
)

// ManyQueuesFaults are the faults that many-queues can play.
var ManyQueuesFaults = []string{"leader-killed", "leader-isolated", "leader-paused", "roll"}

// manyQueues compares failover with stock settings at each number of queues.
func manyQueues(o Options) Comparison {
	sizes := slices.Compact(slices.Sorted(slices.Values(o.Queues)))
	warren := failoverSide{"Warren", topology.DetectFast, sizes}
	stock := failoverSide{"stock settings", topology.DetectStock, sizes}
	c := Comparison{
		Name: "many-queues",
		Shows: "The longest time for which any queue confirmed nothing, while all queues are active. A node is " +
			"killed up to three times at each size. The other faults come once, and not with a single queue.",
		Metrics: []Metric{pauseKilled, pauseReturning, pauseIsolated, pauseFrozen, pauseRolling,
			termsPerLeader, busyProcessors, lostMessages},
		Sides: []Side{{Name: sideWarren, Measure: warren.measure}, {Name: sideStock, Measure: stock.measure}},
		Once:  true,
	}
	for _, n := range sizes {
		atMost := func(m Metric, ratio float64) {
			c.Claims = append(c.Claims,
				Claim{Row: warren.row(n), Metric: m.Name, Against: stock.row(n), AtMost: ratio})
		}
		switch {
		case n == 1:
			atMost(pauseKilled, 0.5)
		case n <= ordinaryQueues:
			atMost(pauseKilled, 0.6)
		default:
			atMost(pauseKilled, 1.1)
		}
		if n > 1 {
			for _, m := range []Metric{pauseReturning, pauseIsolated, pauseFrozen, pauseRolling} {
				atMost(m, 1.1)
			}
		}
		// A term has two votes at most, beside the candidate's own. So this is five votes for each leader.
		c.Claims = append(c.Claims, Claim{Row: warren.row(n), Metric: termsPerLeader.Name, AtMost: 250},
			Claim{Row: warren.row(n), Metric: lostMessages.Name})
	}
	return c
}

// failoverSide is a stack of its own that grows through the sizes, which are in ascending order.
type failoverSide struct {
	name      string
	detection topology.FailureDetection
	sizes     []int
}

func (s failoverSide) row(queues int) string { return fmt.Sprintf("%s, queues: %d", s.name, queues) }

func (s failoverSide) measure(ctx context.Context, b *Bench) error {
	stack, err := b.newScratch(ctx, largeNodes, detecting(s.detection))
	if err != nil {
		return err
	}
	declared := 0
	for _, n := range s.sizes {
		run := failoverRun{bench: b, stack: stack, row: s.row(n), workload: traffic.ManyQueues(n)}
		run.workload.Queue.Name = queuePrefix + "many"
		b.logf("  %s: declaring", run.row)
		if err := declareQueues(ctx, stack.cluster, run.workload.Queue.Family()[declared:]...); err != nil {
			return err
		}
		declared = n
		switch err := run.play(ctx); {
		case errors.Is(err, errFull):
			b.record(Sample{Row: run.row, Size: n, Missing: err.Error()})
			return nil
		case err != nil:
			return fmt.Errorf("with %d queues: %w", n, err)
		}
	}
	return nil
}

// failoverRun plays the faults at one size, all under the same traffic.
type failoverRun struct {
	bench    *Bench
	stack    *scratchStack
	row      string
	workload traffic.Workload
	windows  []window
}

// window is the time in which the longest pause is a value of a metric.
type window struct {
	metric   Metric
	from, to time.Time
}

var errFull = errors.New("the machine is full without a fault")

func (r *failoverRun) record(m Metric, value float64) {
	r.bench.record(Sample{Row: r.row, Size: r.workload.Queue.Count, Values: map[string]float64{m.Name: value}})
}

// play plays the faults under traffic, and then reads the pauses from its history. The traffic ends in order
// also after an interrupt or a fault that failed, so that the pauses until then are kept.
func (r *failoverRun) play(ctx context.Context) error {
	queue := r.workload.Queue
	var failure error
	h, missing, err := traffic.Around{
		// Each queue gets a message every five seconds, and few queues get more.
		Config: traffic.Config{
			Queue: queue.Name, Workload: r.workload, Paths: traffic.Paths(r.stack.cluster.Outputs())[:1],
			Rate: max(100, traffic.MinRate(queue.Count)), Size: 256,
		},
		Name: r.row, Before: checker.RateWindow, Timeout: stallTimeout, Drain: drainTimeout,
	}.Do(context.WithoutCancel(ctx), func() error {
		if failure = r.faults(ctx); len(r.windows) == 0 {
			return failure
		}
		return nil
	})
	if err != nil {
		return cmp.Or(failure, err)
	}
	for _, w := range r.windows {
		r.record(w.metric,
			checker.LongestPause(h, history.Span{From: w.from.Sub(h.Started), To: w.to.Sub(h.Started)}).Seconds())
	}
	if failure == nil { // else the cluster may still hold what is missing
		r.record(lostMessages, float64(missing))
	}
	return failure
}

func (r *failoverRun) faults(ctx context.Context) error {
	busy := cpuUsage(func() { _ = wait.Sleep(ctx, 5*time.Second) })
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if r.record(busyProcessors, busy); busy >= fullMachine && r.workload.Queue.Count > ordinaryQueues {
		return errFull
	}
	for _, name := range r.bench.Faults {
		var err error
		switch {
		case name == "leader-killed":
			err = r.kill(ctx)
		case r.workload.Queue.Count == 1: // the comparisons of outages have the others
		case name == "leader-isolated":
			err = r.disconnect(ctx, name, pauseIsolated)
		case name == "leader-paused":
			err = r.disconnect(ctx, name, pauseFrozen)
		case name == "roll":
			err = r.roll(ctx)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// kill kills a node several times. Its loss and its return have a window each.
func (r *failoverRun) kill(ctx context.Context) error {
	for range min(maxKills, r.bench.Repetitions) {
		before, err := r.spread(ctx)
		if err != nil {
			return err
		}
		down, back, err := r.inject(ctx, "leader-killed")
		if err != nil {
			return err
		}
		r.windows = append(r.windows, window{pauseKilled, down, back}, window{pauseReturning, back, time.Now()})
		after, err := r.terms(ctx, "")
		if err != nil {
			return err
		}
		r.record(termsPerLeader, 100*(after-before)/max(1, float64(r.workload.Queue.Count)/3))
	}
	return nil
}

// disconnect plays a fault in which a node lives on. Its loss and its return have one window.
func (r *failoverRun) disconnect(ctx context.Context, name string, metric Metric) error {
	if _, err := r.spread(ctx); err != nil {
		return err
	}
	down, _, err := r.inject(ctx, name)
	if err == nil {
		r.windows = append(r.windows, window{metric, down, time.Now()})
	}
	return err
}

func (r *failoverRun) roll(ctx context.Context) error {
	r.bench.logf("  %s: roll", r.row)
	began := time.Now()
	err := r.stack.roll(ctx)
	if err == nil {
		r.windows = append(r.windows, window{pauseRolling, began, time.Now()})
	}
	return err
}

// spreadLeaders gives each quorum queue the same leader each time, 64 queues at once. `rabbitmq-queues
// rebalance` moved fewer than two a second among 2,000 active queues.
//
//nolint:lll // a script
const spreadLeaders = `Nodes = lists:sort(rabbit_nodes:all_running()),
Place = fun(Q, Among) -> erlang:phash2(amqqueue:get_name(Q), Among) end,
Moves = [{Q, To} || Q <- rabbit_amqqueue:list(), To <- [lists:nth(1 + Place(Q, length(Nodes)), Nodes)],
    element(2, amqqueue:get_pid(Q)) =/= To],
Move = fun(I) -> [catch rabbit_quorum_queue:transfer_leadership(Q, To) || {Q, To} <- Moves, Place(Q, 64) =:= I] end,
Workers = [spawn_monitor(fun() -> Move(I) end) || I <- lists:seq(0, 63)],
[receive {'DOWN', Ref, _, _, _} -> ok end || {_, Ref} <- Workers], `

// spread spreads the leaders evenly, and returns the terms after that.
func (r *failoverRun) spread(ctx context.Context) (float64, error) {
	if r.workload.Queue.Count == 1 {
		return r.terms(ctx, "")
	}
	terms, err := r.terms(ctx, spreadLeaders)
	_ = wait.Sleep(ctx, checker.RateWindow/2) // for the pauses that this causes to end
	return terms, err
}

// terms has a node evaluate some expressions, and then add up the Raft terms of the workload's queues.
func (r *failoverRun) terms(ctx context.Context, first string) (float64, error) {
	c := r.stack.cluster
	sum, err := c.Run(ctx, c.Nodes()[0].Container, "rabbitmqctl", "eval", first+fmt.Sprintf(
		`lists:sum([Term || {{Group, _}, #{term := Term}} <- maps:to_list(ra_counters:overview()),
		string:find(atom_to_list(Group), %q) =/= nomatch]).`, r.workload.Queue.Name))
	if err != nil {
		return 0, err
	}
	return strconv.ParseFloat(sum, 64)
}

// inject plays a fault on the leader of the first queue. It returns when the fault and the healing began.
func (r *failoverRun) inject(ctx context.Context, name string) (injected, healed time.Time, err error) {
	r.bench.logf("  %s: %s", r.row, name)
	injected = time.Now()
	healed, err = injectFor(ctx, r.stack.cluster, name, r.workload.Queue.Name, r.bench.Cut)
	return injected, healed, err
}
