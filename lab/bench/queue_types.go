package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"

	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/history"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// What is measured of a type of queue beside throughput.
var (
	outageOfType = Metric{Name: "outage, node killed", Unit: Seconds}
	lostWithDisk = Metric{Name: "lost with a disk", Unit: Percent}
)

// queueTypes measures what the tutorial's table of queue types has opinions about. Mirrored queues need
// RabbitMQ 3.
func queueTypes() Comparison {
	quorum := ofType(topology.QuorumQueue, "good speed, very safe, recommended")
	stream := ofType(topology.StreamQueue, "nothing")
	classic := ofType(topology.ClassicQueue, "fast, hardly safe, not recommended")
	mirrored := ofType(topology.ClassicQueue, "not so fast, safer, deprecated")
	mirrored.name, mirrored.mirrored = "classic, mirrored", true
	return Comparison{
		Name: "queue-types",
		Shows: "Each type of queue: what a producer gets confirmed, the longest time without a confirm when the " +
			"node that leads the queue is killed, and how much of what waits in the queue is lost when that node " +
			"loses its disk.",
		Metrics: []Metric{loadMetrics[0], loadMetrics[1], outageOfType, lostWithDisk},
		Sides: []Side{
			typesSide("4.3", topology.DefaultImage, quorum, stream, classic),
			typesSide("3.10", topology.ImagePrefix+"rabbitmq:3.10", quorum, stream, classic, mirrored),
		},
		Claims: []Claim{
			{Row: "quorum, 4.3", Metric: lostWithDisk.Name},
			{Row: "stream, 4.3", Metric: lostWithDisk.Name},
		},
		Once: true,
	}
}

// queueType is a type of queue.
type queueType struct {
	name string
	// workload is the name of the workload that uses it, which is that of the type in RabbitMQ.
	workload string
	// mirrored queues have a copy on every node, by a policy.
	mirrored bool
	// opinion is what the tutorial's table says of it.
	opinion string
}

func ofType(name, opinion string) queueType {
	return queueType{name: name, workload: name, opinion: opinion}
}

// typesSide measures types of queues on a stack of its own, with another image.
func typesSide(series, image string, types ...queueType) Side {
	measure := func(ctx context.Context, b *Bench) error {
		s, err := b.scratchWith(ctx, "warren:image="+image)
		if err != nil {
			return err
		}
		for _, t := range types {
			values, err := t.measure(ctx, b, s)
			if err != nil {
				return fmt.Errorf("%s: %w", t.name, err)
			}
			b.record(Sample{Row: t.name + ", " + series, Values: values, Opinion: t.opinion})
		}
		return nil
	}
	return Side{Name: series, Measure: measure}
}

func (t queueType) measure(ctx context.Context, b *Bench, s *scratchStack) (map[string]float64, error) {
	c := s.cluster
	if t.mirrored {
		if err := mirror(ctx, c); err != nil {
			return nil, err
		}
	}
	l := usualLoad
	l.Queue = t.workload
	loaded, err := b.measureLoads(ctx, c, l)
	if err != nil {
		return nil, err
	}
	values := loaded[0].Values
	killed, err := t.during(ctx, c, func(queue string) error {
		_, err := injectFor(ctx, c, "leader-killed", queue, killedFor)
		return err
	})
	if err != nil {
		return nil, err
	}
	var removed time.Time
	replaced, err := t.during(ctx, c, func(queue string) error {
		leader, err := c.Leader(ctx, traffic.VHost, queue)
		if err != nil {
			return err
		}
		removed = time.Now()
		return s.replaceVolume(ctx, leader)
	})
	if err != nil {
		return nil, err
	}
	values[outageOfType.Name] = checker.Check(killed, nil).Overall.Confirms.Longest.Length().Seconds()
	values[lostWithDisk.Name] = lostOfStored(replaced, removed)
	return values, nil
}

// lostOfStored returns how much was lost, in percent, of what waited to be consumed at a moment.
func lostOfStored(h history.History, at time.Time) float64 {
	h.Publishes = slices.DeleteFunc(slices.Clone(h.Publishes), func(p history.Publish) bool {
		return p.Path != history.Stored || p.Done > at.Sub(h.Started)
	})
	v := checker.Check(h, nil)
	return 100 * float64(v.Lost.Count) / float64(max(1, v.Acknowledged))
}

// during has messages flow through a queue of this type while something is done to its leader, and returns
// what happened to them. Another producer fills a second queue on the same node, which nobody consumes until
// the end.
func (t queueType) during(
	ctx context.Context, c *cluster.Cluster, do func(queue string) error,
) (history.History, error) {
	if err := waitRecovered(ctx, c); err != nil {
		return history.History{}, err
	}
	workload, err := traffic.FindWorkload(t.workload)
	if err != nil {
		return history.History{}, err
	}
	queue := workload.Queue
	queue.Name = fmt.Sprintf("%stype-%d", queuePrefix, time.Now().UnixNano())
	queue.Node = c.Nodes()[1].NodeName
	if err := declareQueues(ctx, c, queue.Family()...); err != nil {
		return history.History{}, err
	}
	h, _, err := traffic.Around{
		Config: traffic.Config{
			Queue: queue.Name, Workload: workload, Paths: traffic.Paths(c.Outputs()), Rate: deploymentRate,
			Size: 256, Stored: traffic.Stored{Queue: queue.Stored().Name, Endpoints: c.Outputs().AMQPURLs},
		},
		Name: "queue type", Before: undisturbed, After: undisturbed,
		Timeout: stallTimeout, Drain: scenario.DefaultLimits().Drain,
	}.Do(ctx, func() error { return do(queue.Name) })
	for _, q := range queue.Family() {
		err = errors.Join(err, q.Delete(ctx, c))
	}
	return h, err
}

// undisturbed is how long messages flow before and after a fault.
const undisturbed = 5 * time.Second

// killedFor is how long a killed node stays down.
const killedFor = 6 * time.Second

// mirror gives every classic queue of the benchmarks a copy on each node.
func mirror(ctx context.Context, c *cluster.Cluster) error {
	return c.AskAny(ctx, func(api *rabbithole.Client) error {
		response, err := api.PutPolicy(traffic.VHost, queuePrefix+"mirrored", rabbithole.Policy{
			Pattern: "^" + queuePrefix, ApplyTo: "queues",
			Definition: rabbithole.PolicyDefinition{"ha-mode": "all", "ha-sync-mode": "automatic"},
		})
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
}
