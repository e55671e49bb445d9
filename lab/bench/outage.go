package bench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"warren/operate/cluster"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/scenario"
)

// outageMetrics contains the longest time without a confirm and without a delivery, both through the load
// balancer and directly to the nodes ("any node"), and the number of confirmed messages that were never
// delivered.
var outageMetrics = []Metric{
	{Name: "confirms, any node", Unit: Seconds},
	{Name: "confirms, load balancer", Unit: Seconds},
	{Name: "deliveries, any node", Unit: Seconds},
	{Name: "deliveries, load balancer", Unit: Seconds},
	lostMessages,
}

// These names of variants are shared by several benchmarks. "Stock" means the default failure detection of
// Erlang, RabbitMQ and HAProxy.
const (
	variantWarren = "Warren"
	variantStock  = "stock"
)

// These are the row names of the outage benchmarks.
const (
	rowWarren                  = "Warren"
	rowWarrenOnPartitionedNode = "Warren, on the partitioned node"
	rowStock                   = "stock settings"
	rowGoRabbitMQ              = "go-rabbitmq"
)

// maxOutageRatio is the longest that an outage may last with Warren's settings, as a fraction of its length
// with stock settings.
const maxOutageRatio = 0.5

// outages returns the benchmarks that measure how long confirms and deliveries stop during a fault. The
// bound of each target is in seconds or, if Against is set, a multiple of that row's median.
func outages() []Benchmark {
	partitioned := outageBenchmark("leader-partitioned",
		"The leader's node is partitioned from its peers, but clients can "+
			"still reach it. Clients that connect directly start on a healthy node, unless the row name indicates "+
			"otherwise.",
		outageTargets(4, 4)...)
	for _, row := range []string{rowWarren, rowWarrenOnPartitionedNode} {
		partitioned.Targets = append(partitioned.Targets,
			Target{Row: row, Metric: "confirms, any node", Against: rowGoRabbitMQ, AtMost: 1.1},
			Target{Row: row, Metric: "deliveries, any node", Against: rowGoRabbitMQ, AtMost: 1.1})
	}
	partitioned.Targets = append(partitioned.Targets,
		Target{Row: rowStock, Metric: "confirms, any node", Against: rowWarren, AtLeast: 2.5},
		Target{Row: rowStock, Metric: "confirms, load balancer", Against: rowWarren, AtLeast: 2.5})
	balancerKilled := outageBenchmark("load-balancer-killed",
		"The load balancer is killed, and started again after a while.",
		Target{Row: rowWarren, Metric: "confirms, any node", AtMost: 0.25},
		Target{Row: rowWarren, Metric: "deliveries, any node", AtMost: 0.25},
		Target{Row: rowWarren, Metric: confirmedAfterRestart.Name, AtMost: 0.3},
		Target{Row: rowWarren, Metric: deliveredAfterRestart.Name, AtMost: 0.8})
	balancerKilled.Metrics = slices.Concat(balancerKilled.Metrics,
		[]Metric{confirmedAfterRestart, deliveredAfterRestart})
	leaderKilled := outageBenchmark("leader-killed", "The leader's node is killed (SIGKILL).",
		outageTargets(0.3, 0.6)...)
	leaderKilled.Targets = append(leaderKilled.Targets,
		Target{Row: rowWarren, Metric: "confirms, any node", Against: rowStock, AtMost: maxOutageRatio})
	frozen := outageBenchmark("leader-paused",
		"All processes of the leader's node are frozen. Clients that connect directly start on a healthy node.",
		Target{Row: rowWarren, Metric: "confirms, any node", Against: rowStock, AtMost: maxOutageRatio})
	frozen.Variants = slices.DeleteFunc(frozen.Variants, func(v Variant) bool { return v.Name == rowGoRabbitMQ })
	for _, benchmark := range []*Benchmark{&leaderKilled, &partitioned} {
		benchmark.Metrics = slices.Concat(benchmark.Metrics, phaseMetrics)
	}
	rolling := outageBenchmark("rolling-restart", "Every node is restarted gracefully, one after the other.",
		outageTargets(1, 1)...)
	// With one queue, both variants pause only for the client's reconnection, which takes about 0.1 s. It takes
	// many repetitions to tell such short pauses apart.
	rolling.Repetitions = 9
	for _, metric := range []string{"confirms, any node", "confirms, load balancer"} {
		rolling.Targets = append(rolling.Targets,
			Target{Row: rowWarren, Metric: metric, Against: rowStock, AtMost: 1.1, Margin: 0.05})
	}
	return []Benchmark{
		leaderKilled,
		partitioned,
		frozen,
		rolling,
		balancerKilled,
	}
}

// These metrics measure the remaining outage after a restarted load balancer accepts clients again.
var (
	confirmedAfterRestart = Metric{Name: "confirms, after its restart", Unit: Seconds}
	deliveredAfterRestart = Metric{Name: "deliveries, after its restart", Unit: Seconds}
)

// outageTargets returns the targets for Warren's outages. anyNode and viaBalancer
// are the longest allowed gaps in confirms, in seconds, for direct connections and through the load
// balancer. Gaps in deliveries may be half a second longer.
func outageTargets(anyNode, viaBalancer float64) []Target {
	const deliveryAllowance = 0.5
	return []Target{
		{Row: rowWarren, Metric: "confirms, any node", AtMost: anyNode},
		{Row: rowWarren, Metric: "confirms, load balancer", AtMost: viaBalancer},
		{Row: rowWarren, Metric: "deliveries, any node", AtMost: anyNode + deliveryAllowance},
		{Row: rowWarren, Metric: "deliveries, load balancer", AtMost: viaBalancer + deliveryAllowance},
	}
}

// outageBenchmark returns a benchmark of three variants under the named fault: Warren's client with Warren's
// settings, go-rabbitmq with Warren's settings, and Warren's client with stock settings.
func outageBenchmark(name, description string, targets ...Target) Benchmark {
	startNode := onFirstNode
	if name == "leader-partitioned" || name == "leader-paused" {
		// With these faults, the outage depends more on the client's node than on the client library.
		startNode = onFollower
	}
	warren := []outageRow{{rowWarren, client{placement: startNode}}}
	if name == "leader-partitioned" {
		warren = append(warren, outageRow{rowWarrenOnPartitionedNode, client{placement: onLeader}})
	}

	type opener = func(*Bench, context.Context) (*cluster.Cluster, error)
	newVariant := func(variant string, open opener, rows ...outageRow) Variant {
		return Variant{Name: variant, Measure: func(ctx context.Context, b *Bench) error {
			c, err := open(b, ctx)
			if err != nil {
				return err
			}
			return b.measureOutage(ctx, c, name, rows)
		}}
	}
	return Benchmark{
		Name:        "outage/" + name,
		Description: description + " The table shows the longest time without a confirm, and without a delivery.",
		Metrics:     outageMetrics,
		Variants: []Variant{
			newVariant(variantWarren, (*Bench).clusterUnderTest, warren...),
			newVariant("go-rabbitmq", (*Bench).clusterUnderTest,
				outageRow{rowGoRabbitMQ, client{useGoRabbitMQ: true, placement: startNode}}),
			newVariant(variantStock, (*Bench).controlCluster, outageRow{rowStock, client{placement: startNode}}),
		},
		Targets: targets,
	}
}

// outageRow associates a client with the table row that shows its results.
type outageRow struct {
	row    string
	client client
}

// measureOutage injects the named fault once and measures the clients of all rows at the same time. All the
// clients must use the same library.
func (b *Bench) measureOutage(ctx context.Context, c *cluster.Cluster, name string, rows []outageRow) error {
	f, err := fault.Find(name)
	if err != nil {
		return err
	}
	// If it is unknown whether the fault is available, try it anyway.
	if err := f.Available(c); err != nil && !errors.Is(err, fault.ErrAvailabilityUnknown) {
		return skipError(fmt.Sprintf("the cluster does not support the fault %s: %v", name, err))
	}
	if rows[0].client.useGoRabbitMQ && c.TLS() != nil {
		return skipError("the go-rabbitmq client of this benchmark does not support TLS: measure a stack with " +
			"warren:tls off")
	}
	// The environment declares the queues and runs the clients while the scenario injects the fault.
	env := newOutageEnv(c)
	for _, r := range rows {
		env.clients = append(env.clients, r.client)
	}
	f.Check = nil // A benchmark measures a slow failover instead of rejecting it.
	// hold is how long the fault lasts. Zero selects the default.
	var hold time.Duration
	switch name {
	case "leader-partitioned", "leader-paused":
		hold = b.FaultDuration
	case "load-balancer-killed":
		f.Inject = env.watchBalancer(f.Inject)
	}
	runner := scenario.Runner{Cluster: c, Env: env, Limits: rows[0].client.limits()}
	result, h := runner.Run(ctx, scenario.Single(f, hold))
	if result.Error != "" {
		return errors.New(result.Error)
	}
	for _, r := range rows {
		values := outageValues(result.Verdict, h, r.client, balancerRecoveryTime(h))
		maps.Copy(values, splitOutage(h, result.Logs, r.client, r.client.queue(env.queueNamePrefix)))
		b.record(Sample{Row: r.row, Values: values})
	}
	return nil
}

// drainTimeout is how long the final wait for undelivered messages lasts without a delivery, for
// go-rabbitmq. It allows a client that has lost its consumer to resubscribe after the fault.
const drainTimeout = 12 * time.Second

// limits returns the scenario limits for the client. Warren's library uses the defaults. go-rabbitmq needs
// its own cool-down because it waits five seconds before reconnecting. It also gets a short drain timeout,
// because it may lose messages and every drain would then last until the timeout.
func (c client) limits() scenario.Limits {
	limits := scenario.DefaultLimits()
	limits.Healthy = stallTimeout
	if c.useGoRabbitMQ {
		limits.CoolDown = 7 * time.Second
		limits.Drain = drainTimeout
	}
	return limits
}

// outageValues returns the values of outageMetrics for one client. balancerBackAt is the time at which the
// restarted load balancer accepted clients again, or 0 if it was not restarted.
func outageValues(
	v checker.Result, h history.History, c client, balancerBackAt time.Duration,
) map[string]float64 {
	paths := map[string]checker.PathResult{}
	for _, p := range v.Paths {
		paths[p.Path] = p
	}
	anyNode, viaBalancer := paths[c.path(history.AnyNode)], paths[c.path(history.LoadBalancer)]
	values := map[string]float64{
		"confirms, any node":        anyNode.Confirms.Longest.Length().Seconds(),
		"confirms, load balancer":   viaBalancer.Confirms.Longest.Length().Seconds(),
		"deliveries, any node":      anyNode.Deliveries.Longest.Length().Seconds(),
		"deliveries, load balancer": viaBalancer.Deliveries.Longest.Length().Seconds(),
		lostMessages.Name:           float64(countLost(h, c)),
	}
	if balancerBackAt > 0 {
		values[confirmedAfterRestart.Name] = max(0, (viaBalancer.Confirms.Longest.To - balancerBackAt).Seconds())
		values[deliveredAfterRestart.Name] = max(0, (viaBalancer.Deliveries.Longest.To - balancerBackAt).Seconds())
	}
	return values
}

// countLost counts the messages of a client that were confirmed and never delivered.
func countLost(h history.History, c client) int {
	delivered := map[string]bool{}
	for _, d := range h.Deliveries {
		delivered[d.ID] = true
	}
	lost := 0
	for _, p := range h.Publishes {
		if p.Outcome == history.Confirmed && !delivered[p.ID] &&
			(p.Path == c.path(history.AnyNode) || p.Path == c.path(history.LoadBalancer)) {
			lost++
		}
	}
	return lost
}
