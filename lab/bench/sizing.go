package bench

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"warren/internal/wait"
	"warren/operate/cluster"
)

// These are the metrics of the sizing/recovery benchmark.
var (
	filledMemory          = Metric{Name: "memory when filled", Unit: Bytes}
	peakMemory            = Metric{Name: "peak memory", Unit: Bytes}
	timeToFill            = Metric{Name: "time to fill", Unit: Seconds}
	timeToRecoverFromKill = Metric{Name: "node killed", Unit: Seconds}
	timeToRestartAll      = Metric{Name: "rolling restart", Unit: Seconds}
	timeToReplaceVolume   = Metric{Name: "volume replaced", Unit: Seconds}
)

// replacedNodeIndex is the index of the node whose volume is replaced.
const replacedNodeIndex = 1

// scaled returns n multiplied by scale, but at least 1.
func scaled(n int, scale float64) int { return max(1, int(float64(n)*scale)) }

// recoveryTimes measures the time and memory that a heavily loaded cluster needs to recover from a killed
// node, a rolling restart and a lost volume.
func recoveryTimes(scale float64) Benchmark {
	benchmark := Benchmark{
		Name: "sizing/recovery",
		Description: "Three nodes with 3 GiB of memory each are filled. Then one node is killed and started, " +
			"all nodes go through a rolling restart, and one node's volume is replaced. Each step is timed until " +
			"all replicas and clients are back. The row with connections is measured up to three times.",
		Metrics: []Metric{filledMemory, peakMemory, timeToFill, timeToRecoverFromKill, timeToRestartAll,
			timeToReplaceVolume, lostMessages},
		Repetitions: 1,
	}
	add := func(variant string, data clusterContents) {
		measure := func(ctx context.Context, b *Bench) error { return b.measureRecovery(ctx, data) }
		benchmark.Variants = append(benchmark.Variants, Variant{Name: variant, Measure: measure})
	}
	add("small-messages", backlog{messages: scaled(5_000_000, scale), size: smallMessageSize})
	add("large-messages", backlog{messages: scaled(5_000, scale), size: 1_000_000})
	add("classic-queues", classicQueues(scaled(10_000, scale)))
	// The peak memory varies widely while clients reconnect, so this variant is repeated to find its range.
	measureConnections := func(ctx context.Context, b *Bench) error {
		for range min(maxFaults, b.Repetitions) {
			if err := b.measureRecovery(ctx, &connections{clientCount: scaled(10_000, scale)}); err != nil {
				return err
			}
		}
		return nil
	}
	benchmark.Variants = append(benchmark.Variants, Variant{Name: "connections", Measure: measureConnections})
	return benchmark
}

func (b *Bench) measureRecovery(ctx context.Context, data clusterContents) error {
	// Deploy a new stack, because nodes retain the memory that a previous measurement allocated.
	s, err := b.newScratch(ctx, largeMemorySetting)
	if err != nil {
		return err
	}
	c := s.cluster
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	peak := watchMemory(ctx, c)

	values := map[string]float64{}
	defer func() {
		// Record the peak memory even after a failure, because it may explain the failure.
		values[peakMemory.Name] = peak()
		b.record(Sample{Row: data.String(), Values: values})
	}()

	killAndStart := func() error {
		container := c.Nodes()[0].Container
		killErr := c.Kill(ctx, container)
		return errors.Join(killErr, c.Start(ctx, container))
	}
	steps := []struct {
		metric Metric
		run    func() error
	}{
		{timeToFill, func() error { return data.fill(ctx, c, b.logf) }},
		{timeToRecoverFromKill, killAndStart},
		{timeToRestartAll, func() error { return s.rollingRestart(ctx) }},
		{timeToReplaceVolume, func() error { return s.replaceVolume(ctx, c.Nodes()[replacedNodeIndex]) }},
	}
	for _, step := range steps {
		began := time.Now()
		if err := step.run(); err != nil {
			return fmt.Errorf("%s: %w", step.metric.Name, err)
		}
		if err := data.waitUntilBack(ctx, c); err != nil {
			return fmt.Errorf("%s: %w", step.metric.Name, err)
		}
		took := time.Since(began).Seconds()
		b.record(Sample{Row: data.String(), Values: map[string]float64{step.metric.Name: took}})
		if step.metric == timeToFill {
			values[filledMemory.Name] = peak()
		}
		b.logf("    peak memory of a node so far: %s", format(peak(), Bytes))
	}

	lost, err := data.countLost(ctx, c, b.logf)
	if err != nil {
		return err
	}
	values[lostMessages.Name] = float64(lost)
	return nil
}

// watchMemory samples the memory usage of the node containers every second until ctx is done. The returned
// function reports the highest usage of any node so far, in bytes. It excludes the page cache, which the
// kernel can reclaim.
func watchMemory(ctx context.Context, c *cluster.Cluster) func() float64 {
	var peak atomic.Uint64
	go func() {
		for wait.Sleep(ctx, time.Second) == nil {
			for _, node := range c.Nodes() {
				stats, err := c.Docker().Stats(ctx, node.Container)
				if err != nil {
					continue // The container is being replaced.
				}
				used := stats.MemoryStats.Stats
				// The memory without the page cache is called "anon" in cgroups v2, and "total_rss" in cgroups v1.
				peak.Store(max(peak.Load(), used["anon"], used["total_rss"]))
			}
		}
	}()
	return func() float64 { return float64(peak.Load()) }
}
