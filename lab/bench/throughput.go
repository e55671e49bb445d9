package bench

import (
	"context"
	"slices"

	"warren/topology"
)

// baseLoad is the workload that the throughput benchmarks start from and vary. It publishes 1 KiB messages
// directly to the leader's node, with at most 256 of them unconfirmed (the window).
var baseLoad = load{Produce: produceWithWarren, Path: toLeader, QueueType: topology.QuorumQueue,
	Size: 1 << 10, Window: 256}

// throughputBenchmarks returns the benchmarks that measure confirmed messages per second and confirm
// latency.
func throughputBenchmarks() []Benchmark {
	return []Benchmark{
		{
			Name: "throughput/client",
			Description: "The overhead of the client library. One producer publishes persistent 1 KiB messages to " +
				"a quorum queue, directly on the leader's node.",
			Metrics:  loadMetrics,
			Baseline: "amqp091-go",
			Variants: []Variant{
				interleaved("Warren and amqp091-go", deriveLoad("Warren", baseLoad),
					deriveLoad("amqp091-go", baseLoad, useBareClient)),
			},
			Targets: []Target{
				{Row: "Warren", Metric: "confirmed", Against: "amqp091-go", AtLeast: 0.95},
			},
		},
		{
			Name: "throughput/path",
			Description: "Throughput by network path: directly to the leader's node, to another node, or through " +
				"the load balancer.",
			Metrics:  loadMetrics,
			Baseline: "leader's node",
			Variants: []Variant{interleaved("all paths", append(
				withBareCopies(
					deriveLoad("leader's node", baseLoad, onEachLeader),
					deriveLoad("other node", baseLoad, onEachLeader, func(l *load) { l.Path = toOtherNode }),
					deriveLoad("load balancer", baseLoad, onEachLeader, func(l *load) { l.Path = throughBalancer }),
				),
				deriveLoad("load balancer, with affinity", baseLoad, onEachLeader,
					func(l *load) { l.Path, l.Affinity = throughBalancer, true }),
			)...)},
			Targets: []Target{
				{Row: "load balancer, with affinity", Metric: "confirmed", Against: "leader's node", AtLeast: 0.9},
				// This target covers only the overhead of the load balancer itself, so it uses the connections that
				// reached the leader's node. See atLeaderRow.
				{Row: atLeaderRow("load balancer"), Metric: "confirmed", Against: "leader's node", AtLeast: 0.9},
			},
		},
	}
}

// namedLoad is a load together with the name of its table row.
type namedLoad struct {
	name string
	load load
}

// deriveLoad returns a named copy of l with the changes applied.
func deriveLoad(name string, l load, changes ...func(*load)) namedLoad {
	for _, change := range changes {
		change(&l)
	}
	return namedLoad{name, l}
}

// useBareClient makes a load use plain amqp091-go.
func useBareClient(l *load) { l.Produce = produceWithAMQP091 }

// onEachLeader makes a load run once with the queue's leader on each node.
func onEachLeader(l *load) { l.EachLeader = true }

// withBareCopies returns the given loads, each followed by a copy that uses plain amqp091-go.
func withBareCopies(loads ...namedLoad) []namedLoad {
	var all []namedLoad
	for _, l := range loads {
		all = append(all, l, deriveLoad(l.name+", amqp091-go", l.load, useBareClient))
	}
	return all
}

// atLeaderRow returns the name of the row for loads that the load balancer sent to the leader's node.
//
// A load balancer does not know which node hosts a queue's leader. In a three-node cluster, one in three
// connections reaches that node by chance, and messages on the other connections take an extra hop. To
// separate the cost of the load balancer from the cost of that hop, each path is measured once with the
// leader on each node, and the loads that reached the leader's node get their own row. Producers with
// leader affinity should always end up on that node.
func atLeaderRow(row string) string { return row + ", reached the leader's node" }

// coverAllNodes repeats each load whose node is chosen by the load balancer, once for each node. The load
// balancer picks the node with the fewest connections, so one of the copies reaches the leader's node.
func coverAllNodes(loads []namedLoad, nodes int) []namedLoad {
	var all []namedLoad
	for _, l := range loads {
		copies := 1
		if l.load.Path == throughBalancer && !l.load.Affinity {
			copies = nodes
		}
		all = append(all, slices.Repeat([]namedLoad{l}, copies)...)
	}
	return all
}

// interleaved returns a variant that measures several loads in short alternating turns and records a row for
// each. The EachLeader field of the first load applies to all of them.
func interleaved(name string, rows ...namedLoad) Variant {
	measure := func(ctx context.Context, b *Bench) error {
		c, err := b.clusterUnderTest(ctx)
		if err != nil {
			return err
		}
		rows := coverAllNodes(rows, len(c.Nodes()))
		leaderPlacements := 1
		if rows[0].load.EachLeader {
			leaderPlacements = len(c.Nodes())
		}
		for leader := range leaderPlacements {
			var loads []load
			for _, l := range rows {
				l.load.LeaderIndex = leader
				loads = append(loads, l.load)
			}
			results, err := b.measureLoads(ctx, c, loads...)
			if err != nil {
				return err
			}
			for i, r := range results {
				b.record(Sample{Row: rows[i].name, Values: r.Values})
				if r.ReachedLeader && !loads[i].Affinity {
					b.record(Sample{Row: atLeaderRow(rows[i].name), Values: r.Values})
				}
			}
		}
		return nil
	}
	return Variant{Name: name, Measure: measure}
}
