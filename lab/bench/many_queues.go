package bench

import (
	"context"
	"errors"
	"fmt"
	"regexp"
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
	"warren/verify/traffic"
)

// The metrics of many queues. Those in seconds are the longest pause of any queue.
var (
	pauseKilled    = Metric{Name: "node killed", Unit: Seconds}
	pauseReturning = Metric{Name: "node coming back", Unit: Seconds}
	pauseIsolated  = Metric{Name: "node isolated", Unit: Seconds}
	pauseFrozen    = Metric{Name: "node frozen", Unit: Seconds}
	pauseRolling   = Metric{Name: "roll", Unit: Seconds}
	votesPerLeader = Metric{Name: "votes per 100 leaders lost", Unit: Times}
	busyProcessors = Metric{Name: "processors busy without a fault", Unit: Percent}
	lostMessages   = Metric{Name: "lost", Unit: Messages}
)

const (
	// kills is how often a node is killed at each size.
	kills = 3
	// fullMachine is the percentage of busy processors from which a size is too large for the machine.
	fullMachine = 90
	// largeNodes is the setting of the stacks that carry thousands of queues, or a large backlog.
	largeNodes = "warren:memoryLimit=3GiB"
)

// manyQueues compares failover with stock settings at each number of queues.
func manyQueues(sizes []int) []Comparison {
	sizes = slices.Sorted(slices.Values(sizes))
	warren := failoverSide{"Warren", topology.DetectFast, sizes}
	stock := failoverSide{"stock settings", topology.DetectStock, sizes}
	c := Comparison{
		Name: "many-queues",
		Shows: "The longest time for which any queue confirmed nothing, while all queues are active. A node is " +
			"killed three times at each size. The other faults come once, and not with a single queue.",
		Metrics: []Metric{pauseKilled, pauseReturning, pauseIsolated, pauseFrozen, pauseRolling,
			votesPerLeader, busyProcessors, lostMessages},
		Sides: []Side{
			{Name: warren.name, Measure: warren.measure}, {Name: stock.name, Measure: stock.measure},
		},
		Once: true,
	}
	for _, n := range sizes {
		atMost := func(m Metric, ratio float64) {
			c.Claims = append(c.Claims,
				Claim{Row: warren.row(n), Metric: m.Name, Against: stock.row(n), AtMost: ratio})
		}
		switch {
		case n == 1:
			atMost(pauseKilled, 0.5)
		case n <= 2000:
			atMost(pauseKilled, 0.6)
		default:
			atMost(pauseKilled, 1.1)
		}
		if n > 1 {
			for _, m := range []Metric{pauseReturning, pauseIsolated, pauseFrozen, pauseRolling} {
				atMost(m, 1.1)
			}
		}
		c.Claims = append(c.Claims, Claim{Row: warren.row(n), Metric: votesPerLeader.Name, AtMost: 500},
			Claim{Row: warren.row(n), Metric: lostMessages.Name})
	}
	return []Comparison{c}
}

// failoverSide is a stack of its own that grows through the sizes, which are in ascending order.
type failoverSide struct {
	name      string
	detection topology.FailureDetection
	sizes     []int
}

func (s failoverSide) row(queues int) string { return fmt.Sprintf("%s, queues: %d", s.name, queues) }

func (s failoverSide) measure(ctx context.Context, cs *Clusters) ([]Sample, error) {
	stack, k, remove, err := runningStack(ctx, cs, largeNodes, "warren:failureDetection="+string(s.detection))
	if err != nil {
		return nil, err
	}
	defer remove()
	var samples []Sample
	declared := 0
	for _, n := range s.sizes {
		run := failoverRun{cs: cs, stack: &stack, cluster: k, name: s.row(n), workload: traffic.ManyQueues(n)}
		run.workload.Queue.Name = QueuePrefix + "many"
		if err := declareAll(ctx, k, run.workload.Queue.Family()[declared:]); err != nil {
			return samples, err
		}
		declared = n
		err := run.play(ctx)
		for _, values := range run.values {
			samples = append(samples, Sample{Row: run.name, Size: n, Values: values})
		}
		if errors.Is(err, errFull) {
			return append(samples, Sample{Row: run.name, Size: n, Missing: err.Error()}), nil
		} else if err != nil {
			return samples, fmt.Errorf("with %d queues: %w", n, err)
		}
	}
	return samples, nil
}

// declareAll declares queues, a few at a time.
func declareAll(ctx context.Context, k *cluster.Cluster, queues []traffic.Queue) error {
	for some := range slices.Chunk(queues, 8) {
		err := parallel.Each(some, func(q traffic.Queue) error { return DeclareQueue(ctx, q, k) })
		if err != nil {
			return err
		}
	}
	return nil
}

// failoverRun plays the faults at one size, all under the same traffic.
type failoverRun struct {
	cs       *Clusters
	stack    *ownStack
	cluster  *cluster.Cluster
	name     string
	workload traffic.Workload

	windows []window
	values  []map[string]float64
}

// window is the time in which the longest pause is a value of a metric.
type window struct {
	metric   Metric
	from, to time.Time
}

var errFull = errors.New("the machine is full without a fault")

func (r *failoverRun) record(m Metric, value float64) {
	r.cs.Say("  %s: %s %s", r.name, m.Name, Format(value, m.Unit))
	r.values = append(r.values, map[string]float64{m.Name: value})
}

func (r *failoverRun) play(ctx context.Context) error {
	queue := r.workload.Queue
	h, missing, err := traffic.Around{
		// Each queue gets a message every five seconds, and few queues get more.
		Config: traffic.Config{
			Queue: queue.Name, Workload: r.workload, Paths: traffic.Paths(r.cluster.Outputs())[:1],
			Rate: max(100, float64(queue.Count)/5), Size: 256,
		},
		Name: r.name, Before: checker.RateWindow, Patience: BootTimeout, Drain: drainPatience,
	}.Do(ctx, func() error { return r.faults(ctx) })
	if err != nil {
		return err
	}
	for _, w := range r.windows {
		r.record(w.metric,
			checker.LongestPause(h, history.Span{From: w.from.Sub(h.Started), To: w.to.Sub(h.Started)}).Seconds())
	}
	r.record(lostMessages, float64(missing))
	return nil
}

func (r *failoverRun) faults(ctx context.Context) error {
	busy := Busy(func() { _ = wait.Sleep(ctx, 5*time.Second) }) // the end of ctx is seen below
	if r.record(busyProcessors, busy); busy >= fullMachine {
		return errFull
	}
	for range kills {
		down, back, err := r.inflict(ctx, "leader-killed")
		if err != nil {
			return err
		}
		r.windows = append(r.windows, window{pauseKilled, down, back}, window{pauseReturning, back, time.Now()})
		if err := r.votes(ctx, down, back); err != nil {
			return err
		}
	}
	if r.workload.Queue.Count == 1 {
		return nil
	}
	for _, f := range []struct {
		name   string
		metric Metric
	}{{"leader-isolated", pauseIsolated}, {"leader-paused", pauseFrozen}} {
		down, _, err := r.inflict(ctx, f.name)
		if err != nil {
			return err
		}
		r.windows = append(r.windows, window{f.metric, down, time.Now()})
	}
	began := time.Now()
	_, err := r.stack.roll(ctx)
	r.windows = append(r.windows, window{pauseRolling, began, time.Now()})
	return err
}

// spreadLeaders gives each quorum queue the same leader each time, 64 queues at once. `rabbitmq-queues
// rebalance` moved fewer than two a second among 2,000 active queues.
const spreadLeaders = `Nodes = lists:sort(rabbit_nodes:all_running()),
Place = fun(Q, Among) -> erlang:phash2(amqqueue:get_name(Q), Among) end,
Moves = [{Q, To} || Q <- rabbit_amqqueue:list(), To <- [lists:nth(1 + Place(Q, length(Nodes)), Nodes)],
    element(2, amqqueue:get_pid(Q)) =/= To],
Move = fun(I) -> [catch rabbit_quorum_queue:transfer_leadership(Q, To) || {Q, To} <- Moves, Place(Q, 64) =:= I] end,
Workers = [spawn_monitor(fun() -> Move(I) end) || I <- lists:seq(0, 63)],
[receive {'DOWN', Ref, _, _, _} -> ok end || {_, Ref} <- Workers], ok.`

// inflict spreads the leaders evenly, lets a fault strike the leader of the first queue, heals it, and waits
// until the cluster has recovered. It returns when the fault and the healing began.
func (r *failoverRun) inflict(ctx context.Context, name string) (injected, healed time.Time, err error) {
	r.cs.Say("  %s: %s", r.name, name)
	f, err := fault.Find(name)
	if err == nil && r.workload.Queue.Count > 1 {
		_, err = r.cluster.Run(ctx, r.cluster.Nodes()[0].Container, "rabbitmqctl", "eval", spreadLeaders)
		_ = wait.Sleep(ctx, checker.RateWindow/2) // for the pauses that this causes to end
	}
	if err != nil {
		return injected, healed, err
	}
	injected = time.Now()
	injection, err := f.Inject(ctx, r.cluster, fault.Target{VHost: traffic.VHost, Queue: r.workload.Queue.Name})
	if err != nil {
		return injected, healed, fmt.Errorf("inject %s: %w", name, err)
	}
	_ = wait.Sleep(ctx, r.cs.Cut) // the end of ctx is seen below
	healed = time.Now()
	if err := injection.Heal(context.WithoutCancel(ctx)); err != nil {
		return injected, healed, fmt.Errorf("heal %s: %w", name, err)
	}
	return injected, healed, doctor.WaitRecovered(ctx, r.cluster, BootTimeout)
}

// votes records how many votes the elections between two instants took.
func (r *failoverRun) votes(ctx context.Context, from, to time.Time) error {
	var logs string
	for _, node := range r.cluster.Nodes() {
		text, err := r.cluster.Logs(ctx, node.Container, from, to)
		if err != nil {
			return err
		}
		logs += text
	}
	if votes, leaders := countVotes(logs); leaders > 0 {
		r.record(votesPerLeader, 100*float64(votes)/float64(leaders))
	}
	return nil
}

// leaderLost is what a follower logs when its leader's node is gone, with the name of the Raft group.
var leaderLost = regexp.MustCompile(`> (.*): Leader monitor down with noconnection`)

// countVotes counts the votes that were granted in the nodes' logs, and the leaders that were lost with a
// node.
func countVotes(logs string) (votes, leaders int) {
	groups := map[string]bool{}
	for _, match := range leaderLost.FindAllStringSubmatch(logs, -1) {
		groups[match[1]] = true
	}
	return strings.Count(logs, ": granting vote for "), len(groups)
}
