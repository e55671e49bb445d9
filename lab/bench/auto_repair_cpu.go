package bench

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"warren/internal/parallel"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault"
)

// These are the metrics of the auto-repair/cpu benchmark, in addition to bootDuration.
var (
	cpuWithRepairs    = Metric{Name: "CPU with repairs", Unit: Percent}
	cpuWithoutRepairs = Metric{Name: "CPU without", Unit: Percent}
	cpuRatio          = Metric{Name: "with / without", Unit: Factor}
	cpuRatioError     = Metric{Name: "standard error", Unit: Factor}
	repairsMade       = Metric{Name: "repairs", Unit: Times}
)

const (
	variantIdle     = "idle"
	variantSlowBoot = "slow-boot"

	idleQueueCount = 1000
	// The CPU is measured in cpuRounds rounds of two windows each. cpuWindow is a multiple of the intervals of
	// both the inspections (2 s) and the ticks of a quorum queue (5 s).
	cpuRounds = 8
	cpuWindow = 10 * time.Second
	// A booting node gets slowBootShare of one CPU for slowBootTime, which is longer than its agent tolerates a
	// boot that makes no progress.
	slowBootShare = 0.04
	slowBootTime  = 210 * time.Second
)

// repairCPU measures what automatic repairs cost on a healthy cluster with many queues.
func repairCPU() Benchmark {
	return Benchmark{
		Name: "auto-repair/cpu",
		Description: "The share of one CPU that a node with 1,000 idle quorum queues uses, with and without " +
			"the inspections for automatic repairs. One node then boots with very little CPU time, which must not " +
			"cause a repair.",
		Metrics: []Metric{cpuWithRepairs, cpuWithoutRepairs, cpuRatio, cpuRatioError, bootDuration, repairsMade},
		Variants: []Variant{
			{Name: variantIdle, Measure: withIdleQueues(measureInspectionCPU)},
			{Name: variantSlowBoot, Measure: withIdleQueues(measureSlowBoot)},
		},
		Targets: []Target{
			{Row: variantIdle, Metric: cpuRatio.Name, AtMost: 1.05},
			{Row: variantIdle, Metric: repairsMade.Name},
			{Row: variantSlowBoot, Metric: bootDuration.Name, AtLeast: slowBootTime.Seconds()},
			{Row: variantSlowBoot, Metric: repairsMade.Name},
		},
		Repetitions: 1,
	}
}

// withIdleQueues returns a function that calls measure on a scratch stack with idle queues. It records the
// values, together with the number of repairs since the stack was deployed.
func withIdleQueues(
	measure func(context.Context, *Bench, *cluster.Cluster) (map[string]float64, error),
) func(context.Context, *Bench) error {
	return func(ctx context.Context, b *Bench) error {
		previous := b.scratch
		// No other benchmark uses these settings, so a stack that is reused already has the queues.
		s, err := b.ensureScratch(ctx, largeMemorySetting, "warren:autoRepair=true")
		if err != nil {
			return err
		}
		if s != previous {
			if err := b.declareIdleQueues(ctx, s.cluster, idleQueueCount); err != nil {
				return err
			}
		}
		values, err := measure(ctx, b, s.cluster)
		if err != nil {
			return err
		}
		repairs, err := fault.CountRepairs(ctx, s.cluster)
		if err != nil {
			return err
		}
		values[repairsMade.Name] = float64(repairs.Total())
		b.record(Sample{Values: values})
		return nil
	}
}

// cpuPair is the CPU usage of two nodes during the same window, of which only one ran the inspections.
type cpuPair struct{ with, without float64 }

// measureInspectionCPU measures two nodes at the same time, which take turns at running the inspections. A
// stack with warren:autoRepair off would be no baseline, because it still inspects its nodes.
func measureInspectionCPU(ctx context.Context, b *Bench, c *cluster.Cluster) (map[string]float64, error) {
	with, without := c.Nodes()[1], c.Nodes()[2]
	if err := setInspections(ctx, c, without, false); err != nil {
		return nil, err
	}
	if err := wait.Sleep(ctx, 2*cpuWindow); err != nil { // Let the new queues settle.
		return nil, err
	}
	rounds := make([][2]cpuPair, cpuRounds)
	for i := range rounds {
		first, err := measureCPUPair(ctx, c, with, without)
		if err != nil {
			return nil, err
		}
		with, without = without, with
		err = errors.Join(setInspections(ctx, c, with, true), setInspections(ctx, c, without, false))
		if err != nil {
			return nil, err
		}
		second, err := measureCPUPair(ctx, c, with, without)
		if err != nil {
			return nil, err
		}
		rounds[i] = [2]cpuPair{first, second}
		b.logf("  round %d of %d: %.2f and %.2f %% with repairs, %.2f and %.2f %% without", i+1, cpuRounds,
			first.with, second.with, first.without, second.without)
	}
	return summarizeCPU(rounds), setInspections(ctx, c, without, true)
}

// summarizeCPU returns the metrics for at least two rounds. It uses geometric means, in whose ratio both a
// difference between the nodes and a change in the machine's speed cancel out.
func summarizeCPU(rounds [][2]cpuPair) map[string]float64 {
	n := float64(len(rounds))
	var logWith, logWithout, squares float64
	for _, r := range rounds {
		with, without := math.Log(r[0].with*r[1].with)/2, math.Log(r[0].without*r[1].without)/2
		logWith += with / n
		logWithout += without / n
		squares += (with - without) * (with - without)
	}
	logRatio := logWith - logWithout
	variance := max(0, squares-n*logRatio*logRatio) / (n - 1)
	return map[string]float64{
		cpuWithRepairs.Name: math.Exp(logWith), cpuWithoutRepairs.Name: math.Exp(logWithout),
		cpuRatio.Name: math.Exp(logRatio), cpuRatioError.Name: math.Exp(logRatio) * math.Sqrt(variance/n),
	}
}

// measureCPUPair returns the percentage of one CPU that the containers of two nodes use during cpuWindow.
func measureCPUPair(
	ctx context.Context, c *cluster.Cluster, with, without topology.NodeOutput,
) (cpuPair, error) {
	nodes := []topology.NodeOutput{with, without}
	usage, err := parallel.Map(nodes, func(node topology.NodeOutput) (float64, error) {
		docker := c.DockerOf(node.Container)
		before, err := docker.Stats(ctx, node.Container)
		if err != nil {
			return 0, err
		}
		if err := wait.Sleep(ctx, cpuWindow); err != nil {
			return 0, err
		}
		after, err := docker.Stats(ctx, node.Container)
		if err != nil {
			return 0, err
		}
		used := float64(after.CPUStats.CPUUsage.TotalUsage) - float64(before.CPUStats.CPUUsage.TotalUsage)
		if used <= 0 {
			return 0, fmt.Errorf("the Docker engine reports no CPU usage for %s", node.Name)
		}
		return 100 * used / float64(after.Read.Sub(before.Read)), nil
	})
	if err != nil {
		return cpuPair{}, err
	}
	return cpuPair{usage[0], usage[1]}, nil
}

// setInspections starts or stops the inspections of a node, and verifies the result. The command runs on the
// first node, which is not measured.
func setInspections(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, running bool) error {
	const script = `Node = list_to_atom(%q),
Find = fun() -> erpc:call(Node, erlang, whereis, [node_repair]) end,
Running = %t,
case Running of
    true -> erpc:call(Node, node_repair, start, [<<%q>>]);
    false -> exit(Find(), shutdown)
end,
timer:sleep(200),
Running = is_pid(Find()).`
	expression := fmt.Sprintf(script, node.NodeName, running, topology.InspectionPath)
	_, err := c.Run(ctx, c.Nodes()[0].Container, "rabbitmqctl", "eval", expression)
	return err
}

// measureSlowBoot restarts a node, and throttles it during the first slowBootTime of its boot.
func measureSlowBoot(ctx context.Context, b *Bench, c *cluster.Cluster) (map[string]float64, error) {
	node := c.Nodes()[0]
	b.logf("  restarting %s with %g CPUs for %s", node.Name, slowBootShare, slowBootTime)
	if err := c.Restart(ctx, node.Container, stallTimeout); err != nil {
		return nil, err
	}
	began := time.Now()
	throttled, err := fault.ThrottleContainers(ctx, c, "throttled "+node.Name, []string{node.Container},
		slowBootShare)
	if err != nil {
		return nil, err
	}
	serves := func(ctx context.Context) error { return c.CheckAMQP(ctx, node) }
	// This wait is expected to time out.
	_ = wait.Within(ctx, slowBootTime-time.Since(began), time.Second, "the boot", serves)
	if err := throttled.Heal(context.WithoutCancel(ctx)); err != nil {
		return nil, err
	}
	if err := wait.Within(ctx, stallTimeout, time.Second, "the boot", serves); err != nil {
		return nil, err
	}
	values := map[string]float64{bootDuration.Name: time.Since(began).Seconds()}
	return values, waitRecovered(ctx, c)
}
