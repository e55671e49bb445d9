package bench

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/topology"
	"warren/verify/report"
	"warren/verify/traffic"
)

// The metrics of the sizes.
var (
	peakMemory  = Metric{Name: "most memory of a node", Unit: Bytes}
	timeToFill  = Metric{Name: "filled", Unit: Seconds}
	timeToBoot  = Metric{Name: "killed node back", Unit: Seconds}
	timeToRoll  = Metric{Name: "roll", Unit: Seconds}
	timeToCopy  = Metric{Name: "volume replaced", Unit: Seconds}
	timeToList  = Metric{Name: "time", Unit: Seconds}
	agentMemory = Metric{Name: "most memory of an agent", Unit: Bytes}
)

// replacedNode is the position of the node that gets a new volume.
const replacedNode = 1

// scaled returns a share of a number, one at least.
func scaled(n int, scale float64) int { return max(1, int(float64(n)*scale)) }

// repairs measures what large clusters need to get over the loss of a node, a roll and the loss of a volume.
func repairs(scale float64) Comparison {
	c := Comparison{
		Name: "sizes/repairs",
		Shows: "Three nodes of 3 GiB are filled. Then one is killed and started, all are rolled, and one gets a " +
			"new volume. Each time lasts until all replicas and clients are back.",
		Metrics: []Metric{peakMemory, timeToFill, timeToBoot, timeToRoll, timeToCopy, lostMessages},
		Once:    true,
	}
	add := func(side string, held contents) {
		c.Sides = append(c.Sides, Side{Name: side, Measure: func(ctx context.Context, b *Bench) error {
			return b.measureRepairs(ctx, held)
		}})
		c.Claims = append(c.Claims, Claim{Row: held.String(), Metric: lostMessages.Name})
	}
	add("small-messages", backlog{messages: scaled(5_000_000, scale), size: smallMessage})
	add("large-messages", backlog{messages: scaled(5_000, scale), size: 1_000_000})
	add("connections", &connections{count: scaled(10_000, scale)})
	add("classic-queues", classicQueues(scaled(10_000, scale)))
	return c
}

func (b *Bench) measureRepairs(ctx context.Context, held contents) error {
	// A new stack, because nodes keep memory that earlier contents needed.
	s, err := b.newScratch(ctx, largeNodes)
	if err != nil {
		return err
	}
	c := s.cluster
	ctx, end := context.WithCancel(ctx)
	defer end()
	peak := watchMemory(ctx, c)
	killed := c.Nodes()[0].Container
	for _, step := range []struct {
		metric Metric
		do     func() error
	}{
		{timeToFill, func() error { return held.fill(ctx, c, b.logf) }},
		{timeToBoot, func() error { return errors.Join(c.Kill(ctx, killed), c.Start(ctx, killed)) }},
		{timeToRoll, func() error { return s.roll(ctx) }},
		{timeToCopy, func() error { return s.replaceVolume(ctx, c.Nodes()[replacedNode]) }},
	} {
		began := time.Now()
		if err = step.do(); err == nil {
			err = waitRecovered(ctx, c)
		}
		if err == nil {
			err = held.settle(ctx)
		}
		if err != nil {
			err = fmt.Errorf("%s: %w", step.metric.Name, err)
			break
		}
		took := time.Since(began).Seconds()
		b.record(Sample{Row: held.String(), Values: map[string]float64{step.metric.Name: took}})
		b.logf("    %s so far: %s", peakMemory.Name, format(peak(), Bytes))
	}
	values := map[string]float64{}
	if err == nil {
		var lost int
		if lost, err = held.countLost(ctx, c, b.logf); err == nil {
			values[lostMessages.Name] = float64(lost)
		}
	}
	values[peakMemory.Name] = peak() // also after a failure, which it may explain
	b.record(Sample{Row: held.String(), Values: values})
	return err
}

// watchMemory looks at the nodes' containers every second, until ctx ends. The function returns the most
// bytes that one has had, without the page cache, which the kernel takes back when it needs to.
func watchMemory(ctx context.Context, c *cluster.Cluster) func() float64 {
	var most atomic.Uint64
	go func() {
		for wait.Sleep(ctx, time.Second) == nil {
			for _, node := range c.Nodes() {
				stats, err := c.Docker().Stats(ctx, node.Container)
				if err != nil {
					continue // it is being replaced
				}
				used := stats.MemoryStats.Stats
				most.Store(max(most.Load(), used["anon"], used["total_rss"])) // cgroups v2 and v1
			}
		}
	}()
	return func() float64 { return float64(most.Load()) }
}

// The rows of sizes/status.
const (
	rowStatus  = "warren status"
	rowListing = "one listing by the management API"
)

// statusCost measures what it costs to watch thousands of queues.
func statusCost(scale float64) Comparison {
	queues := scaled(5000, scale)
	measure := func(ctx context.Context, b *Bench) error { return b.measureStatus(ctx, queues) }
	return Comparison{
		Name:    "sizes/status",
		Shows:   "What it costs to watch " + report.Number(queues) + " idle quorum queues.",
		Metrics: []Metric{timeToList, agentMemory},
		Sides:   []Side{{Name: "status", Measure: measure}},
		Claims: []Claim{
			{Row: rowStatus, Metric: timeToList.Name, Against: rowListing, AtMost: 2},
			{Row: rowStatus, Metric: agentMemory.Name, AtMost: 100 << 20},
		},
		Once: true,
	}
}

func (b *Bench) measureStatus(ctx context.Context, count int) error {
	s, err := b.newScratch(ctx, largeNodes)
	if err != nil {
		return err
	}
	c := s.cluster
	b.logf("  declaring %d queues", count)
	queues := traffic.Queue{Name: queuePrefix + "idle", Type: topology.QuorumQueue, Count: count}
	if err := declareQueues(ctx, c, queues.Family()...); err != nil {
		return err
	}
	if err := waitRecovered(ctx, c); err != nil {
		return err
	}
	for range 3 {
		began := time.Now()
		if _, err := c.Management(ctx, c.Nodes()[0]).ListQueues(); err != nil {
			return fmt.Errorf("list the queues: %w", err)
		}
		b.record(Sample{Row: rowListing, Values: map[string]float64{timeToList.Name: time.Since(began).Seconds()}})
		began = time.Now()
		if _, err := doctor.Observe(ctx, c); err != nil {
			return err
		}
		b.record(Sample{Row: rowStatus, Values: map[string]float64{timeToList.Name: time.Since(began).Seconds()}})
	}
	most := 0.0
	for _, node := range c.Nodes() {
		name := node.Container // whose first process is the agent
		var kib float64
		line, err := c.Run(ctx, name, "grep", "VmHWM", "/proc/1/status")
		if err == nil {
			_, err = fmt.Sscanf(line, "VmHWM: %g kB", &kib)
		}
		if err != nil {
			return fmt.Errorf("read the memory of the agent in %s: %w", name, err)
		}
		most = max(most, kib*1024)
	}
	b.record(Sample{Row: rowStatus, Values: map[string]float64{agentMemory.Name: most}})
	return nil
}
