package bench

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/sync/errgroup"

	"warren/internal/parallel"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// These events count as false alarms if they occur although nothing has failed.
const (
	alarmLinksLost       = "links lost between nodes"
	alarmServersDown     = "nodes marked down by HAProxy"
	alarmConnectionsLost = "client connections lost"
	alarmQueuesDeleted   = "queues deleted"
)

var (
	// These metrics are the longest time without a confirm, under the stressors that name them.
	pauseOverloaded   = Metric{Name: "longest pause, overload", Unit: Seconds}
	pauseShortFreezes = Metric{Name: "longest pause, 2 s freezes", Unit: Seconds}
	// elections has no target, because a change of leader harms clients only by the pause that it causes.
	elections = Metric{Name: "elections", Unit: Times}
)

// falseAlarms returns the benchmark that counts how often a failure is detected while the machine and the
// network are merely slow. It compares Warren with a "stock" cluster, which uses the default failure
// detection of Erlang, RabbitMQ and HAProxy.
func falseAlarms() Benchmark {
	benchmark := Benchmark{
		Name: "false-alarms",
		Description: "Failures detected although nothing has failed. Both clusters are put under the same " +
			"stress at the same time: full load on all cores, long garbage collections, round trips of 200 ms, and " +
			"nodes that freeze for 2 s. Their clients include applications with temporary queues.",
		Variants: []Variant{{Name: "Warren and stock", Measure: watchForAlarms}},
	}
	for _, name := range []string{alarmConnectionsLost, alarmServersDown, alarmLinksLost, alarmQueuesDeleted} {
		benchmark.Metrics = append(benchmark.Metrics, Metric{Name: name, Unit: Times})
		benchmark.Targets = append(benchmark.Targets,
			Target{Row: rowWarren, Metric: name, Against: rowStock, AtMost: 1})
	}
	for _, m := range []Metric{pauseOverloaded, pauseShortFreezes} {
		benchmark.Metrics = append(benchmark.Metrics, m)
		benchmark.Targets = append(benchmark.Targets,
			Target{Row: rowWarren, Metric: m.Name, Against: rowStock, AtMost: 1, BeyondRange: true})
	}
	benchmark.Metrics = append(benchmark.Metrics, elections, repairsMade, lostMessages)
	benchmark.Targets = append(benchmark.Targets,
		Target{Row: rowWarren, Metric: repairsMade.Name}, Target{Row: rowStock, Metric: repairsMade.Name})
	return benchmark
}

// stressor is a condition that slows a cluster down without breaking it.
type stressor struct {
	name string
	// pause is the metric to which the pauses under this stressor count.
	pause Metric
	// apply stresses the cluster of each counter until ctx is done, and then cleans up.
	apply func(ctx context.Context, b *Bench, counters []*alarmCounter) error
}

// stressors are applied one after the other, each for an equal share of Options.StressDuration.
var stressors = []stressor{
	{"full load on all cores", pauseOverloaded, overload},
	{"long garbage collections", pauseOverloaded, collectGarbage},
	{"round trips of 200 ms", pauseOverloaded, slowDownNetwork},
	{"nodes that freeze for 2 s", pauseShortFreezes, freeze},
}

// pauseBetweenStressors gives the effects of one stressor time to appear before the next stressor starts.
const pauseBetweenStressors = 10 * time.Second

// watchForAlarms applies each stressor to the stack under test and to a cluster with stock settings at the
// same time, and records the false alarms of both.
func watchForAlarms(ctx context.Context, b *Bench) error {
	stock, err := b.controlCluster(ctx)
	if err != nil {
		return err
	}
	counters := []*alarmCounter{{row: rowWarren, cluster: b.testedCluster}, {row: rowStock, cluster: stock}}
	for _, counter := range counters {
		defer b.cleanUp(ctx, counter.stop)
		if err := counter.start(ctx); err != nil {
			return err
		}
	}
	for _, s := range stressors {
		for _, counter := range counters {
			counter.recorder.FaultBegins(s.name)
		}
		stressCtx, cancel := context.WithTimeout(ctx, b.StressDuration/time.Duration(len(stressors)))
		err := s.apply(stressCtx, b, counters)
		cancel()
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		_ = wait.Sleep(ctx, pauseBetweenStressors)
	}
	for _, counter := range counters {
		counter.recorder.TrafficStops()
	}
	for _, counter := range counters {
		values, err := counter.count(ctx)
		if err != nil {
			return err
		}
		repairs, err := fault.CountRepairs(ctx, counter.cluster)
		if err != nil {
			return err
		}
		values[repairsMade.Name] = float64(repairs.Since(counter.initialRepairs).Total())
		if err := counter.clients.StopProducers(ctx); err != nil {
			return err
		}
		missing, err := counter.clients.Drain(ctx, drainTimeout)
		if err != nil {
			return err
		}
		values[lostMessages.Name] = float64(missing)
		b.record(Sample{Row: counter.row, Values: values})
	}
	return nil
}

// alarmCounter counts the false alarms of one cluster.
type alarmCounter struct {
	row     string // the table row for this cluster's results
	cluster *cluster.Cluster

	env            *outageEnv   // creates the queue and the clients for the steady traffic
	target         fault.Target // identifies the queue that env has created
	recorder       *history.Recorder
	clients        scenario.RunningTraffic
	applications   *traffic.Traffic
	floodQueue     traffic.Queue // the queue that overload floods with messages
	began          time.Time
	initialTerms   map[string]float64 // the Raft term of each group at the start
	initialRepairs fault.Repairs
	initialDeleted float64 // the number of queues that had been deleted before the start
}

// start starts a steady flow of messages, and records the start time and the current Raft terms.
func (counter *alarmCounter) start(ctx context.Context) error {
	counter.env = newOutageEnv(counter.cluster, client{})
	if err := counter.env.WaitHealthy(ctx); err != nil {
		return err
	}
	var err error
	if counter.target, err = counter.env.Prepare(ctx, "alarms"); err != nil {
		return err
	}
	counter.floodQueue = traffic.Queue{Name: queuePrefix + "flooded", Type: topology.QuorumQueue}
	if err := declareQueues(ctx, counter.cluster, counter.floodQueue); err != nil {
		return err
	}
	counter.recorder = history.NewRecorder("false-alarms", counter.env.Paths()...)
	running, err := counter.env.Start(counter.target, counter.recorder)
	if err != nil {
		return err
	}
	counter.clients = running
	counter.applications, err = traffic.Start(traffic.Config{
		Queue: counter.target.Queue, Applications: true, Cluster: counter.cluster, TLS: counter.cluster.TLS(),
	}, counter.recorder)
	if err != nil {
		return err
	}
	if err := retry(ctx, running.Ready); err != nil {
		return err
	}
	if err := retry(ctx, counter.checkApplicationsServed); err != nil {
		return err
	}
	counter.began = time.Now()
	counter.recorder.TrafficStarts()
	if counter.initialDeleted, err = countDeletedQueues(ctx, counter.cluster); err != nil {
		return err
	}
	if counter.initialRepairs, err = fault.CountRepairs(ctx, counter.cluster); err != nil {
		return err
	}
	counter.initialTerms, err = raftTerms(ctx, counter.cluster)
	return err
}

func (counter *alarmCounter) checkApplicationsServed(context.Context) error {
	for a, lastServed := range counter.recorder.LastServed() {
		if lastServed == 0 {
			return fmt.Errorf("%s has not been served", a.Name)
		}
	}
	return nil
}

func (counter *alarmCounter) stop(ctx context.Context) error {
	if counter.clients == nil {
		return nil
	}
	var err error
	if counter.applications != nil {
		err = counter.applications.Close(ctx)
	}
	return errors.Join(err, counter.clients.Close(ctx), counter.env.Clear(ctx, counter.target))
}

// count returns the number of alarms of each kind since start was called.
func (counter *alarmCounter) count(ctx context.Context) (map[string]float64, error) {
	now := time.Now()
	terms, err := raftTerms(ctx, counter.cluster)
	if err != nil {
		return nil, err
	}
	deleted, err := countDeletedQueues(ctx, counter.cluster)
	if err != nil {
		return nil, err
	}
	h := counter.recorder.History()
	values := longestPauses(h)
	values[alarmQueuesDeleted] = deleted - counter.initialDeleted
	for group, term := range terms {
		values[elections.Name] += term - counter.initialTerms[group]
	}
	for _, node := range counter.cluster.Nodes() {
		log, err := counter.cluster.Logs(ctx, node.Container, counter.began, now)
		if err != nil {
			return nil, err
		}
		values[alarmLinksLost] += float64(len(linkLostPattern.FindAllString(log, -1)))
	}
	log, err := counter.cluster.Logs(ctx, counter.cluster.Outputs().LoadBalancer.Container, counter.began, now)
	if err != nil {
		return nil, err
	}
	values[alarmServersDown] = float64(len(serverDownPattern.FindAllString(log, -1)))
	values[alarmConnectionsLost] = float64(countDisconnected(h))
	return values, nil
}

// longestPauses returns the longest time without a confirm on any one path, by the name of its metric. The
// history has a fault for each of the stressors.
func longestPauses(h history.History) map[string]float64 {
	values := map[string]float64{}
	for i, f := range checker.Check(h, nil).Faults {
		metric := stressors[i].pause.Name
		for _, pause := range f.Confirms {
			values[metric] = max(values[metric], pause.Seconds())
		}
	}
	return values
}

// deletedQueuesPattern matches the number of queues that a node has deleted, in the node's metrics.
var deletedQueuesPattern = regexp.MustCompile(`(?m)^rabbitmq_queues_deleted_total (\S+)$`)

// countDeletedQueues returns the number of queues that the nodes have deleted since they started.
func countDeletedQueues(ctx context.Context, c *cluster.Cluster) (total float64, err error) {
	for _, node := range c.Nodes() {
		metrics, err := c.Metrics(ctx, node, time.Minute, "/metrics")
		if err != nil {
			return 0, err
		}
		match := deletedQueuesPattern.FindStringSubmatch(metrics)
		if match == nil {
			return 0, fmt.Errorf("the metrics of %s do not count deleted queues", node.Name)
		}
		count, err := strconv.ParseFloat(match[1], 64)
		if err != nil {
			return 0, fmt.Errorf("parsing the metrics of %s: %w", node.Name, err)
		}
		total += count
	}
	return total, nil
}

var (
	// linkLostPattern matches the line that a node logs when it loses contact with another node. Both nodes
	// log each lost link.
	linkLostPattern = regexp.MustCompile(`node \S+ down: `)
	// serverDownPattern matches the line that HAProxy logs when it takes a server out of service. HAProxy
	// reports the same event a second time, as a warning on standard error. To count each event once, the
	// pattern requires "Server" to follow Docker's timestamp directly, which excludes the warning.
	serverDownPattern = regexp.MustCompile(`(?m)^\S+ Server amqp/\S+ is DOWN`)
)

// countDisconnected returns the number of times that a client lost its connection.
func countDisconnected(h history.History) int {
	lost := 0
	for _, e := range h.Events {
		if e.Kind == history.Client && strings.HasPrefix(e.Text, "disconnected") {
			lost++
		}
	}
	return lost
}

// raftTermPattern matches the current term of a Raft group in a node's metrics. The labels identify the
// group.
var raftTermPattern = regexp.MustCompile(`(?m)^rabbitmq_(?:detailed_)?raft_term(?:_total)?(\{[^}]*\}) ([0-9.e+]+)$`)

// raftTerms returns the highest term that any node reports for each Raft group, including the metadata
// store. Every election starts a new term.
func raftTerms(ctx context.Context, c *cluster.Cluster) (map[string]float64, error) {
	terms := map[string]float64{}
	for _, node := range c.Nodes() {
		metrics, err := c.Metrics(ctx, node, time.Minute, "/metrics/per-object")
		if err != nil {
			return nil, err
		}
		for _, match := range raftTermPattern.FindAllStringSubmatch(metrics, -1) {
			var term float64
			if _, err := fmt.Sscan(match[2], &term); err != nil {
				return nil, fmt.Errorf("parsing the metrics of %s: %w", node.Name, err)
			}
			terms[match[1]] = max(terms[match[1]], term)
		}
	}
	if len(terms) == 0 {
		return nil, errors.New("the nodes' metrics contain no Raft terms")
	}
	return terms, nil
}

// overload floods every cluster with messages and also keeps every core busy.
func overload(ctx context.Context, b *Bench, counters []*alarmCounter) error {
	stop, err := burnCPU(ctx, b)
	if err != nil {
		return err
	}
	defer stop()
	var group errgroup.Group
	for _, counter := range counters {
		endpoint := counter.cluster.Outputs().AMQPURL
		flood := baseLoad
		flood.TLS = counter.cluster.TLS()
		queue := counter.floodQueue.Name
		group.Go(func() error { return flood.Produce(ctx, endpoint, queue, flood, &meter{}) })
		group.Go(func() error { return consume(ctx, endpoint, queue, flood) })
	}
	return group.Wait()
}

// burnCPU starts a container that keeps every core busy. If stop is never called, the container exits after
// a timeout and Docker removes it.
func burnCPU(ctx context.Context, b *Bench) (stop func(), err error) {
	docker := b.testedCluster.Docker()
	const spin = `for i in $(seq "$(nproc)"); do while :; do :; done & done; wait`
	limit := fmt.Sprintf("%.0f", (b.StressDuration + time.Minute).Seconds())
	id, err := docker.RunDetached(ctx,
		&container.Config{Image: topology.NetworkToolsImage, Cmd: []string{"timeout", limit, "bash", "-c", spin},
			Labels: map[string]string{topology.LabelStack: "bench-burn"}},
		&container.HostConfig{AutoRemove: true})
	if err != nil {
		return nil, fmt.Errorf("starting a container that keeps all cores busy: %w", err)
	}
	return func() {
		b.cleanUp(ctx, func(ctx context.Context) error { return docker.Remove(ctx, id) })
	}, nil
}

// collectGarbage makes every node repeatedly allocate and garbage-collect a large heap.
func collectGarbage(ctx context.Context, _ *Bench, counters []*alarmCounter) error {
	// A list of three million integers occupies 48 MB, and more while the garbage collector copies it.
	const pressure = "[begin L = lists:seq(1, 3000000), erlang:garbage_collect(), length(L) end || _ <- " +
		"lists:seq(1, 10)], [erlang:garbage_collect(P) || P <- processes()], ok."
	var group errgroup.Group
	for _, counter := range counters {
		for _, node := range counter.cluster.Nodes() {
			group.Go(func() error {
				for ctx.Err() == nil {
					_, err := counter.cluster.Run(ctx, node.Container, "rabbitmqctl", "eval", pressure)
					if err != nil && ctx.Err() == nil {
						return err
					}
				}
				return nil
			})
		}
	}
	return group.Wait()
}

// slowDownNetwork adds latency to the network between the nodes of each cluster.
func slowDownNetwork(ctx context.Context, b *Bench, counters []*alarmCounter) error {
	slow, err := fault.Find("packets-delayed")
	if err != nil {
		return err
	}
	for _, counter := range counters {
		if err := slow.Available(counter.cluster); err != nil {
			return err
		}
		injection, err := slow.Inject(ctx, counter.cluster, counter.target)
		if err != nil {
			return err
		}
		defer b.cleanUp(ctx, injection.Heal)
	}
	<-ctx.Done()
	return nil
}

// freezeTime is how long a healthy virtual machine may be paused, for example during a live migration or
// while its host is busy.
const freezeTime = 2 * time.Second

// freeze pauses the nodes one at a time, in all clusters simultaneously.
func freeze(ctx context.Context, _ *Bench, counters []*alarmCounter) error {
	const recoveryTime = 6 * time.Second // This lets pending work complete between pauses.
	for i := 0; ctx.Err() == nil; i++ {
		err := parallel.Each(counters, func(counter *alarmCounter) error {
			node := counter.cluster.Nodes()[i%len(counter.cluster.Nodes())]
			_, err := fault.PauseFor(freezeTime)(ctx, counter.cluster, fault.Target{Node: node})
			return err
		})
		if err != nil && (ctx.Err() == nil || errors.Is(err, fault.ErrNotHealed)) {
			return err
		}
		_ = wait.Sleep(ctx, recoveryTime)
	}
	return nil
}
