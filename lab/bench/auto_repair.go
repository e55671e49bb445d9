package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/report"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// These are the metrics of the auto-repair/outage benchmark, in addition to lostMessages.
var (
	backWithRepairs    = Metric{Name: "repairs on", Unit: Seconds}
	backWithoutRepairs = Metric{Name: "repairs off", Unit: Seconds}
	repairLimit        = Metric{Name: "limit", Unit: Seconds}
	bootDuration       = Metric{Name: "boot", Unit: Seconds}
	confirmedMessages  = Metric{Name: "confirmed", Unit: Messages}
	connectedWith      = Metric{Name: "new clients (on)", Unit: Times}
	connectedWithout   = Metric{Name: "new clients (off)", Unit: Times}
)

const (
	// repairRate is the number of messages per second that each producer publishes during a fault.
	repairRate = 5
	// During newClientsFault, newClients clients connect through the load balancer after newClientsDelay, which
	// gives the agent and the load balancer time to notice the fault.
	newClientsFault = "vhost-crashed"
	newClients      = 20
	newClientsDelay = 5 * time.Second
)

// autoRepairs compares a cluster that repairs itself with one that does not. Each fault is a variant.
func autoRepairs() Benchmark {
	benchmark := Benchmark{
		Name: "auto-repair/outage",
		Description: fmt.Sprintf("Time until plain amqp091-go clients can connect, publish and consume on every "+
			"node again, with warren:autoRepair on and off. The limit includes the boot, and the messages are "+
			"those of both clusters. %s after the virtual host has crashed, %d new clients connect through the "+
			"load balancer.", report.Duration(newClientsDelay), newClients),
		Metrics: []Metric{backWithRepairs, backWithoutRepairs, repairLimit, bootDuration, confirmedMessages,
			lostMessages, connectedWith, connectedWithout},
		Targets: []Target{
			{Row: newClientsFault, Metric: connectedWith.Name, AtLeast: newClients},
			{Row: newClientsFault, Metric: connectedWithout.Name, AtLeast: newClients},
		},
		Repetitions: 1,
	}
	for _, f := range fault.All() {
		if f.Expect.RepairedWithin > 0 {
			measure := func(ctx context.Context, b *Bench) error { return measureAutoRepair(ctx, b, f) }
			benchmark.Variants = append(benchmark.Variants, Variant{Name: f.Name, Measure: measure})
		}
	}
	return benchmark
}

// measureAutoRepair injects a fault into the stack under test and into a stack without automatic repairs, at
// the same time. It fails if the first is not repaired in time, or if either loses a message.
func measureAutoRepair(ctx context.Context, b *Bench, f fault.Fault) error {
	tested, err := b.clusterUnderTest(ctx)
	if err != nil {
		return err
	}
	if !tested.Outputs().AutoRepair {
		return skipError("the stack does not repair itself: measure a stack with warren:autoRepair on")
	}
	if err := f.Available(tested); err != nil {
		return skipError(err.Error())
	}
	control, err := b.clusterWith(ctx, "warren:autoRepair=false")
	if err != nil {
		return err
	}
	if f.FaultyDisks {
		b.onFaultyDisks = []*cluster.Cluster{tested, control}
	}

	b.logf("  %s: measuring", f.Name)
	// Neither cluster is healed until both have been measured, because a boot would slow the other one down.
	var runs, measuring sync.WaitGroup
	measuring.Add(2)
	var on, off repairRun
	runs.Go(func() { on = runRepair(ctx, tested, f, &measuring) })
	runs.Go(func() { off = runRepair(ctx, control, f, &measuring) })
	runs.Wait()
	sample, err := summarizeRepair(on, off)
	b.record(sample)
	return err
}

// repairRun is the result of one fault on one cluster.
type repairRun struct {
	report.Scenario
	connected int // the number of new clients that connected during newClientsFault
}

// runRepair runs the scenario of a fault with plain clients. Before it heals the fault, it calls
// measuring.Done and waits for measuring.
func runRepair(ctx context.Context, c *cluster.Cluster, f fault.Fault, measuring *sync.WaitGroup) repairRun {
	measured := sync.OnceFunc(measuring.Done)
	defer measured()

	var run repairRun
	inject := f.Inject
	f.Expect.MaxOutage = nil // These limits assume that the clients fail over as quickly as Warren's client.
	f.Inject = func(injectCtx context.Context, c *cluster.Cluster, t fault.Target) (*fault.Injection, error) {
		injection, err := inject(injectCtx, c, t)
		if err != nil {
			return injection, err
		}
		var clients sync.WaitGroup
		if f.Name == newClientsFault {
			clients.Go(func() { run.connected = connectNewClients(ctx, c) })
		}
		undo := injection.Undo
		injection.Undo = func(ctx context.Context) error {
			clients.Wait()
			measured()
			measuring.Wait()
			return undo(ctx)
		}
		return injection, nil
	}

	env := scenario.StackEnv{
		Cluster: c,
		Traffic: traffic.Config{Paths: traffic.Paths(c.Outputs()), Rate: repairRate, Size: 256, Plain: true},
	}.WithWorkload(traffic.DefaultWorkload())
	runner := scenario.Runner{Cluster: c, Env: env, Limits: env.Limits(), RequireRepairs: true}
	run.Scenario, _ = runner.Run(ctx, scenario.Single(f, 0))
	return run
}

// connectNewClients returns the number of new clients that connect through the load balancer at their first
// attempt. They all stay connected until the end, because the load balancer prefers the least busy node.
func connectNewClients(ctx context.Context, c *cluster.Cluster) int {
	_ = wait.Sleep(ctx, newClientsDelay) // If ctx is done, no client connects.
	ctx, cancel := context.WithTimeout(ctx, traffic.ConnectTimeout)
	defer cancel()
	var connections []*amqp.Connection
	for range newClients {
		if conn, err := c.DialAMQP(ctx, c.Outputs().AMQPURL, nil); err == nil {
			connections = append(connections, conn)
		}
	}
	for _, conn := range connections {
		_ = conn.CloseDeadline(time.Now().Add(time.Second))
	}
	return len(connections)
}

// summarizeRepair returns the table row for a fault, and the failures of its two scenarios.
func summarizeRepair(on, off repairRun) (Sample, error) {
	// The cluster without repairs is expected to miss the time limit.
	off.Verdict.Violations = slices.DeleteFunc(slices.Clone(off.Verdict.Violations),
		func(v checker.Violation) bool { return v.Kind == checker.NotRepaired })

	s := Sample{Values: map[string]float64{}, Texts: map[string]string{}}
	add := func(run repairRun, back, connected Metric) error {
		for _, outage := range run.Outages {
			if outage.Failure == "" {
				s.Values[back.Name] = outage.Duration.Seconds()
			} else {
				s.Texts[back.Name] = "not within " + report.Duration(outage.Limit)
			}
			if run.Name == newClientsFault {
				s.Values[connected.Name] = float64(run.connected)
			}
		}
		if run.Status() != report.Passed {
			return fmt.Errorf("%s: %s%s", back.Name, run.Skipped, strings.Join(run.Failures(), " "))
		}
		return nil
	}
	err := errors.Join(add(on, backWithRepairs, connectedWith), add(off, backWithoutRepairs, connectedWithout))
	for _, outage := range on.Outages {
		s.Values[repairLimit.Name] = outage.Limit.Seconds()
		if outage.Boot > 0 {
			s.Values[bootDuration.Name] = outage.Boot.Seconds()
		}
	}
	if on.Error == "" && off.Error == "" { // Otherwise, it is unknown whether messages were lost.
		s.Values[confirmedMessages.Name] = float64(on.Verdict.Confirmed + off.Verdict.Confirmed)
		s.Values[lostMessages.Name] = float64(on.Verdict.Lost.Count + off.Verdict.Lost.Count)
	}
	return s, err
}
