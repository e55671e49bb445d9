package bench

import (
	"context"
	"fmt"
	"slices"

	"warren/topology"
)

// usualLoad is the load that the comparisons of throughput vary: 1 KiB messages, straight to the leader's
// node.
var usualLoad = load{Client: warrenClient{}, Path: toLeader, Queue: topology.QuorumQueue, Size: 1 << 10,
	Window: 256, Producers: 1}

// throughput compares how many messages are confirmed in a second, and how long a confirm takes.
func throughput() []Comparison {
	return []Comparison{
		{
			Name: "throughput/client",
			Shows: "One producer of persistent 1 KiB messages into a quorum queue, straight to the leader's node: " +
				"what the client costs.",
			Metrics: loadMetrics,
			Sides: []Side{
				interleaved("Warren and amqp091-go", named("Warren", usualLoad), named("amqp091-go", usualLoad, bare)),
			},
			Claims: []Claim{
				{Row: "Warren", Metric: "confirmed", Against: "amqp091-go", AtLeast: 0.95},
			},
		},
		{
			Name: "throughput/path",
			Shows: "The same by the way to the queue: straight to its leader's node, to another node, through the " +
				"load balancer.",
			Metrics: loadMetrics,
			Sides: []Side{interleaved("all paths", append(
				withBare(
					named("leader's node", usualLoad, eachLeader),
					named("other node", usualLoad, eachLeader, func(l *load) { l.Path = toOther }),
					named("load balancer", usualLoad, eachLeader, func(l *load) { l.Path = throughBalancer }),
				),
				named("load balancer, seeking the leader", usualLoad, eachLeader,
					func(l *load) { l.Path, l.Affinity = throughBalancer, true }),
			)...)},
			Claims: []Claim{
				{Row: "load balancer, seeking the leader", Metric: "confirmed", Against: "leader's node", AtLeast: 0.9},
				// What the load balancer itself costs. Where it lands is not its choice.
				{Row: atLeaderRow("load balancer"), Metric: "confirmed", Against: "leader's node", AtLeast: 0.9},
			},
		},
		{
			Name:    "throughput/size",
			Shows:   "The same by the size of a message.",
			Metrics: loadMetrics,
			Sides: sidesWithBare(
				named("100 B", usualLoad, func(l *load) { l.Size = 100 }),
				named("1 KiB", usualLoad),
				named("64 KiB", usualLoad, func(l *load) { l.Size = 64 << 10 }),
			),
		},
		{
			Name:    "throughput/window",
			Shows:   "The same by how many messages may be unconfirmed at once: what waiting for every confirm costs.",
			Metrics: loadMetrics,
			Sides:   sidesWithBare(windows(1, 16, 64, 256, 1024)...),
		},
		{
			Name:    "throughput/clients",
			Shows:   "The same by how many producers and consumers work on the queue.",
			Metrics: append(slices.Clone(loadMetrics), deliveredRate),
			Sides:   sidesWithBare(fanOuts([2]int{1, 0}, [2]int{1, 1}, [2]int{4, 0}, [2]int{4, 4})...),
		},
		{
			Name:    "throughput/queue",
			Shows:   "The same by the type of the queue: what three replicas cost.",
			Metrics: loadMetrics,
			Sides: sidesWithBare(
				named("quorum", usualLoad),
				named("classic", usualLoad, func(l *load) { l.Queue = topology.ClassicQueue }),
			),
		},
	}
}

// namedLoad is a load as it appears in a table.
type namedLoad struct {
	name string
	load load
}

// named returns a load with what is different about it.
func named(name string, l load, changes ...func(*load)) namedLoad {
	for _, change := range changes {
		change(&l)
	}
	return namedLoad{name, l}
}

// bare makes it the load of the bare client library.
func bare(l *load) { l.Client = bareClient{} }

// eachLeader has it measured once for each node that may lead the queue.
func eachLeader(l *load) { l.EachLeader = true }

// withBare returns loads, each followed by the same with the bare client library.
func withBare(loads ...namedLoad) []namedLoad {
	var all []namedLoad
	for _, l := range loads {
		all = append(all, l, named(l.name+", amqp091-go", l.load, bare))
	}
	return all
}

// sidesWithBare returns the loads of withBare as sides of a comparison, each measured by itself.
func sidesWithBare(loads ...namedLoad) []Side {
	var all []Side
	for _, l := range withBare(loads...) {
		all = append(all, interleaved(l.name, l))
	}
	return all
}

// windows returns the usual load with other windows.
func windows(sizes ...int) []namedLoad {
	var loads []namedLoad
	for _, size := range sizes {
		loads = append(loads, named(fmt.Sprintf("window %d", size), usualLoad, func(l *load) {
			l.Window = size
		}))
	}
	return loads
}

// fanOuts returns the usual load with numbers of producers and consumers.
func fanOuts(counts ...[2]int) []namedLoad {
	var loads []namedLoad
	for _, n := range counts {
		loads = append(loads, named(fmt.Sprintf("%d producing, %d consuming", n[0], n[1]), usualLoad,
			func(l *load) { l.Producers, l.Consumers = n[0], n[1] }))
	}
	return loads
}

// A load balancer does not know which node leads a queue. In a cluster of three, one in three connections
// reaches the leader's node by chance; messages on the others take an extra hop. To tell the cost of the load
// balancer from that of the hop, each path is measured once for every node that may lead the queue. Loads
// that reached the leader's node through the load balancer have a row of their own. Producers that seek the
// leader should all end up there.

// atLeaderRow returns the row of the loads through the load balancer that landed on the leader's node.
func atLeaderRow(row string) string { return row + ", landed on the leader's node" }

// interleaved returns a side that measures loads in short turns, each for its row of a table. The first one
// says whether they are measured for each leader.
func interleaved(name string, named ...namedLoad) Side {
	measure := func(ctx context.Context, b *Bench) error {
		c, err := b.underTest(ctx)
		if err != nil {
			return err
		}
		leaders := 1
		if named[0].load.EachLeader {
			leaders = len(c.Nodes())
		}
		for leader := range leaders {
			var loads []load
			for _, l := range named {
				l.load.Leader = leader
				loads = append(loads, l.load)
			}
			results, err := b.measureLoads(ctx, c, loads...)
			if err != nil {
				return err
			}
			for i, r := range results {
				b.record(Sample{Row: named[i].name, Values: r.Values})
				if r.AtLeader && !loads[i].Affinity {
					b.record(Sample{Row: atLeaderRow(named[i].name), Values: r.Values})
				}
			}
		}
		return nil
	}
	return Side{Name: name, Measure: measure}
}
