package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"

	"warren/internal/testimage"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/history"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// These metrics are measured for each queue type in addition to throughput.
var (
	killOutage      = Metric{Name: "pause, node killed", Unit: Seconds}
	diskLossPercent = Metric{Name: "lost, volume replaced", Unit: Percent}
)

// queueTypes measures the speed and safety of each queue type. Mirrored queues require RabbitMQ 3.
func queueTypes() Benchmark {
	quorum := queueType{name: "quorum", workload: topology.QuorumQueue}
	stream := queueType{name: "stream", workload: topology.StreamQueue}
	classic := queueType{name: "classic", workload: topology.ClassicQueue}
	mirrored := queueType{name: "classic, mirrored", workload: topology.ClassicQueue, mirrored: true}
	series := testimage.Series().String()
	return Benchmark{
		Name: "queue-types",
		Description: "For each queue type: the confirm rate of one producer, the longest time without a confirm " +
			"when the leader's node is killed, and the share of queued messages that is lost when that node loses " +
			"its disk.",
		Metrics: []Metric{loadMetrics[0], loadMetrics[1], killOutage, lostMessages, diskLossPercent},
		Variants: []Variant{
			queueTypesVariant(series, testimage.Reference(), quorum, stream, classic),
			queueTypesVariant("3.10", topology.ImagePrefix+"rabbitmq:3.10", quorum, stream, classic, mirrored),
		},
		Targets: []Target{
			{Row: "quorum, " + series, Metric: diskLossPercent.Name},
			{Row: "stream, " + series, Metric: diskLossPercent.Name},
		},
		Repetitions: 1,
	}
}

// queueType describes one of the queue types in the benchmark.
type queueType struct {
	name string
	// workload names the traffic workload for this type. It equals RabbitMQ's name for the queue type.
	workload string
	// mirrored is true if a policy mirrors the queue to every node.
	mirrored bool
}

// queueTypesVariant returns a variant that measures the given queue types on a
// temporary stack that runs image. series is the RabbitMQ release series of that image.
func queueTypesVariant(series, image string, types ...queueType) Variant {
	measure := func(ctx context.Context, b *Bench) error {
		s, err := b.ensureScratch(ctx, "warren:image="+image)
		if err != nil {
			return err
		}
		for _, t := range types {
			values, err := t.measure(ctx, b, s)
			if err != nil {
				return fmt.Errorf("%s: %w", t.name, err)
			}
			b.record(Sample{Row: t.name + ", " + series, Values: values})
		}
		return nil
	}
	return Variant{Name: series, Measure: measure}
}

// measure measures the throughput of this queue type, its outage when the leader's node is killed, and the
// share of its backlog that is lost when that node's volume is replaced.
func (t queueType) measure(ctx context.Context, b *Bench, s *scratchStack) (map[string]float64, error) {
	c := s.cluster
	if t.mirrored {
		if err := enableMirroring(ctx, c); err != nil {
			return nil, err
		}
	}
	l := baseLoad
	l.QueueType = t.workload
	results, err := b.measureLoads(ctx, c, l)
	if err != nil {
		return nil, err
	}
	values := results[0].Values
	killHistory, err := t.recordDuring(ctx, c, func(queue string) error {
		_, err := injectAndHeal(ctx, c, "leader-killed", queue, killedDowntime)
		return err
	})
	if err != nil {
		return nil, err
	}
	var removedAt time.Time
	replaceHistory, err := t.recordDuring(ctx, c, func(queue string) error {
		leader, err := c.Leader(ctx, traffic.VHost, queue)
		if err != nil {
			return err
		}
		removedAt = time.Now()
		return s.replaceVolume(ctx, leader)
	})
	if err != nil {
		return nil, err
	}
	killed := checker.Check(killHistory, nil)
	values[killOutage.Name] = killed.Overall.Confirms.Longest.Length().Seconds()
	values[lostMessages.Name] = float64(killed.Lost.Count)
	values[diskLossPercent.Name] = percentOfBacklogLost(replaceHistory, removedAt)
	return values, nil
}

// percentOfBacklogLost returns the percentage of lost messages among those that were waiting to be consumed
// at the given time.
func percentOfBacklogLost(h history.History, at time.Time) float64 {
	// Count only the messages that were published before that time to the companion queue that is not consumed
	// until the end (see recordDuring). Their path is history.Stored.
	h.Publishes = slices.DeleteFunc(slices.Clone(h.Publishes), func(p history.Publish) bool {
		return p.Path != history.Stored || p.Done > at.Sub(h.Started)
	})
	v := checker.Check(h, nil)
	return 100 * float64(v.Lost.Count) / float64(max(1, v.Confirmed))
}

// recordDuring sends traffic through a queue of this type while disrupt acts on the queue's leader, and
// returns the history. An additional producer fills a second queue on the same node, which is not consumed
// until the end.
func (t queueType) recordDuring(
	ctx context.Context, c *cluster.Cluster, disrupt func(queue string) error,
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
	h, _, err := traffic.Background{
		Config: traffic.Config{
			Queue: queue.Name, Workload: workload, Paths: traffic.Paths(c.Outputs()), Rate: deploymentRate,
			Size: 256, Stored: traffic.Stored{Queue: queue.Stored().Name, Endpoints: c.Outputs().AMQPURLs},
		},
		Name: "queue type", Before: steadyTrafficTime, After: steadyTrafficTime,
		Timeout: stallTimeout, Drain: scenario.DefaultLimits().Drain,
	}.Do(ctx, func() error { return disrupt(queue.Name) })
	for _, q := range queue.Family() {
		err = errors.Join(err, q.Delete(ctx, c))
	}
	return h, err
}

// steadyTrafficTime is how long messages flow before and after a fault.
const steadyTrafficTime = 5 * time.Second

// killedDowntime is how long a killed node stays down.
const killedDowntime = 6 * time.Second

// enableMirroring sets a policy that mirrors every classic benchmark queue to all nodes.
func enableMirroring(ctx context.Context, c *cluster.Cluster) error {
	return c.QueryAnyNode(ctx, func(api *rabbithole.Client) error {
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
