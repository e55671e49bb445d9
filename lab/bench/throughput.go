package bench

import (
	"context"
	"fmt"
	"slices"

	"warren/topology"
)

// baseLoad is the workload that the throughput comparisons start from and vary. It publishes 1 KiB messages
// directly to the leader's node, with at most 256 of them unconfirmed (the window).
var baseLoad = load{Client: warrenClient{}, Path: toLeader, QueueType: topology.QuorumQueue, Size: 1 << 10,
	Window: 256, Producers: 1}

// throughputComparisons returns the comparisons that measure confirmed messages per second and confirm
// latency.
func throughputComparisons() []Comparison {
	return []Comparison{
		{
			Name: "throughput/client",
			Description: "The overhead of the client library. One producer publishes persistent 1 KiB messages to " +
				"a quorum queue, directly on the leader's node.",
			Metrics: loadMetrics,
			Sides: []Side{
				interleaved("Warren and amqp091-go", variant("Warren", baseLoad),
					variant("amqp091-go", baseLoad, useBareClient)),
			},
			Claims: []Claim{
				{Row: "Warren", Metric: "confirmed", Against: "amqp091-go", AtLeast: 0.95},
			},
		},
		{
			Name: "throughput/path",
			Description: "Throughput by network path: directly to the leader's node, to another node, or through " +
				"the load balancer.",
			Metrics: loadMetrics,
			Sides: []Side{interleaved("all paths", append(
				withBareCopies(
					variant("leader's node", baseLoad, onEachLeader),
					variant("other node", baseLoad, onEachLeader, func(l *load) { l.Path = toOtherNode }),
					variant("load balancer", baseLoad, onEachLeader, func(l *load) { l.Path = throughBalancer }),
				),
				variant("load balancer, seeking the leader", baseLoad, onEachLeader,
					func(l *load) { l.Path, l.Affinity = throughBalancer, true }),
			)...)},
			Claims: []Claim{
				{Row: "load balancer, seeking the leader", Metric: "confirmed", Against: "leader's node", AtLeast: 0.9},
				// This claim covers only the overhead of the load balancer itself, so it uses the connections that
				// happened to reach the leader's node. See atLeaderRow.
				{Row: atLeaderRow("load balancer"), Metric: "confirmed", Against: "leader's node", AtLeast: 0.9},
			},
		},
		{
			Name:        "throughput/size",
			Description: "Throughput by message size.",
			Metrics:     loadMetrics,
			Sides: sidesWithBare(
				variant("100 B", baseLoad, func(l *load) { l.Size = 100 }),
				variant("1 KiB", baseLoad),
				variant("64 KiB", baseLoad, func(l *load) { l.Size = 64 << 10 }),
			),
		},
		{
			Name: "throughput/window",
			Description: "Throughput by the maximum number of unconfirmed messages. This shows the cost of waiting " +
				"for each confirm.",
			Metrics: loadMetrics,
			Sides:   sidesWithBare(windowVariants(1, 16, 64, 256, 1024)...),
		},
		{
			Name:        "throughput/clients",
			Description: "Throughput by the number of producers and consumers on the queue.",
			Metrics:     append(slices.Clone(loadMetrics), deliveredRate),
			Sides:       sidesWithBare(clientCountVariants([2]int{1, 0}, [2]int{1, 1}, [2]int{4, 0}, [2]int{4, 4})...),
		},
		{
			Name:        "throughput/queue",
			Description: "Throughput by queue type. This shows the cost of three replicas.",
			Metrics:     loadMetrics,
			Sides: sidesWithBare(
				variant("quorum", baseLoad),
				variant("classic", baseLoad, func(l *load) { l.QueueType = topology.ClassicQueue }),
			),
		},
	}
}

// namedLoad is a load together with the name of its table row.
type namedLoad struct {
	name string
	load load
}

// variant returns a named copy of l with the changes applied.
func variant(name string, l load, changes ...func(*load)) namedLoad {
	for _, change := range changes {
		change(&l)
	}
	return namedLoad{name, l}
}

// useBareClient makes a load use plain amqp091-go.
func useBareClient(l *load) { l.Client = bareClient{} }

// onEachLeader makes a load run once with the queue's leader on each node.
func onEachLeader(l *load) { l.EachLeader = true }

// withBareCopies returns the given loads, each followed by a copy that uses plain amqp091-go.
func withBareCopies(loads ...namedLoad) []namedLoad {
	var all []namedLoad
	for _, l := range loads {
		all = append(all, l, variant(l.name+", amqp091-go", l.load, useBareClient))
	}
	return all
}

// sidesWithBare returns two sides for each load: one for the load itself, and one for a copy that uses
// plain amqp091-go. A side is a part of a comparison that is measured on its own.
func sidesWithBare(loads ...namedLoad) []Side {
	var all []Side
	for _, l := range withBareCopies(loads...) {
		all = append(all, interleaved(l.name, l))
	}
	return all
}

// windowVariants returns a variant of baseLoad for each window size.
func windowVariants(sizes ...int) []namedLoad {
	var loads []namedLoad
	for _, size := range sizes {
		loads = append(loads, variant(fmt.Sprintf("window %d", size), baseLoad, func(l *load) {
			l.Window = size
		}))
	}
	return loads
}

// clientCountVariants returns a variant of baseLoad for each pair of producer and consumer counts.
func clientCountVariants(counts ...[2]int) []namedLoad {
	var loads []namedLoad
	for _, n := range counts {
		loads = append(loads, variant(fmt.Sprintf("%d producing, %d consuming", n[0], n[1]), baseLoad,
			func(l *load) { l.Producers, l.Consumers = n[0], n[1] }))
	}
	return loads
}

// atLeaderRow returns the name of the row for loads that the load balancer sent to the leader's node.
//
// A load balancer does not know which node hosts a queue's leader. In a three-node cluster, one in three
// connections reaches that node by chance, and messages on the other connections take an extra hop. To
// separate the cost of the load balancer from the cost of that hop, each path is measured once with the
// leader on each node, and the loads that reached the leader's node get their own row. Producers with
// leader affinity should always end up on that node.
func atLeaderRow(row string) string { return row + ", landed on the leader's node" }

// interleaved returns a side that measures several loads in short alternating turns and records a row for
// each. The EachLeader field of the first load applies to all of them.
func interleaved(name string, variants ...namedLoad) Side {
	measure := func(ctx context.Context, b *Bench) error {
		c, err := b.clusterUnderTest(ctx)
		if err != nil {
			return err
		}
		leaderPlacements := 1
		if variants[0].load.EachLeader {
			leaderPlacements = len(c.Nodes())
		}
		for leader := range leaderPlacements {
			var loads []load
			for _, l := range variants {
				l.load.LeaderIndex = leader
				loads = append(loads, l.load)
			}
			results, err := b.measureLoads(ctx, c, loads...)
			if err != nil {
				return err
			}
			for i, r := range results {
				b.record(Sample{Row: variants[i].name, Values: r.Values})
				if r.ReachedLeader && !loads[i].Affinity {
					b.record(Sample{Row: atLeaderRow(variants[i].name), Values: r.Values})
				}
			}
		}
		return nil
	}
	return Side{Name: name, Measure: measure}
}
