package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/docker/docker/api/types/container"
	rabbithole "github.com/michaelklishin/rabbit-hole/v2"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/fault"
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
func queueTypes() []Comparison {
	quorum := ofType(topology.QuorumQueue, "good speed, very safe, recommended")
	stream := ofType(topology.StreamQueue, "nothing")
	classic := ofType(topology.ClassicQueue, "fast, hardly safe, not recommended")
	mirrored := ofType(topology.ClassicQueue, "not so fast, safer, deprecated")
	mirrored.name, mirrored.mirrored = "classic, mirrored", true
	return []Comparison{{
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
	}}
}

// queueType is a type of queue, with the workload that uses it.
type queueType struct {
	name, workload string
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
	measure := func(ctx context.Context, cs *Clusters) ([]Sample, error) {
		if err := cs.HaveImage(ctx, image); err != nil {
			return nil, err
		}
		s, k, remove, err := runningStack(ctx, cs, "warren:image="+image)
		if err != nil {
			return nil, err
		}
		defer remove()
		var samples []Sample
		for _, t := range types {
			values, err := t.measure(ctx, s, New(k, cs.Settings))
			if err != nil {
				return samples, fmt.Errorf("%s: %w", t.name, err)
			}
			samples = append(samples, Sample{Row: t.name + ", " + series, Values: values, Opinion: t.opinion})
		}
		return samples, nil
	}
	return Side{Name: series, Measure: measure}
}

func (t queueType) measure(
	ctx context.Context, s ownStack, cs *Clusters,
) (map[string]float64, error) {
	k := cs.Warren
	if t.mirrored {
		if err := mirror(ctx, k); err != nil {
			return nil, err
		}
	}
	l := usual
	l.Queue = t.workload
	loaded, err := measureLoads(ctx, cs, l)
	if err != nil {
		return nil, err
	}
	values := loaded[0].Values
	killed, err := t.during(ctx, k, func(queue string) error { return killLeader(ctx, k, queue) })
	if err != nil {
		return nil, err
	}
	var removed time.Time
	replaced, err := t.during(ctx, k, func(queue string) error {
		removed = time.Now()
		if err := removeLeader(ctx, k, queue); err != nil {
			return err
		}
		_, err := s.up(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	values[outageOfType.Name] = checker.Check(killed, nil).Overall.Confirms.Longest.Length().Seconds()
	values[lostWithDisk.Name] = lostOfStored(replaced, removed)
	return values, nil
}

// lostOfStored is how much was lost, in percent, of what waited to be consumed at a moment.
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
	ctx context.Context, k *cluster.Cluster, do func(queue string) error,
) (history.History, error) {
	if err := doctor.WaitRecovered(ctx, k, BootTimeout); err != nil {
		return history.History{}, err
	}
	workload, err := traffic.FindWorkload(t.workload)
	if err != nil {
		return history.History{}, err
	}
	queue := workload.Queue
	queue.Name = fmt.Sprintf("%stype-%d", QueuePrefix, time.Now().UnixNano())
	queue.Node = k.Nodes()[1].NodeName
	for _, q := range queue.Family() {
		if err := DeclareQueue(ctx, q, k); err != nil {
			return history.History{}, err
		}
	}
	h, _, err := traffic.Around{
		Config: traffic.Config{
			Queue: queue.Name, Workload: workload, Paths: traffic.Paths(k.Outputs()), Rate: deploymentRate,
			Size: 256, Stored: traffic.Stored{Queue: queue.Stored().Name, Endpoints: k.Outputs().AMQPURLs},
		},
		Name: "queue type", Before: undisturbed, After: undisturbed,
		Patience: BootTimeout, Drain: scenario.DefaultLimits().Patience,
	}.Do(ctx, func() error { return do(queue.Name) })
	for _, q := range queue.Family() {
		err = errors.Join(err, q.Delete(ctx, k))
	}
	return h, err
}

// undisturbed is how long messages flow before and after a fault.
const undisturbed = 5 * time.Second

// killLeader kills the node that leads a queue, and starts it again.
func killLeader(ctx context.Context, k *cluster.Cluster, queue string) error {
	f, err := fault.Find("leader-killed")
	if err != nil {
		return err
	}
	injection, err := f.Inject(ctx, k, fault.Target{VHost: traffic.VHost, Queue: queue})
	if err != nil {
		return err
	}
	err = wait.Sleep(ctx, scenario.Single(f, 0).Steps[0].Hold)
	return errors.Join(err, injection.Heal(ctx), doctor.WaitRecovered(ctx, k, BootTimeout))
}

// removeLeader removes the node that leads a queue, with its disk.
func removeLeader(ctx context.Context, k *cluster.Cluster, queue string) error {
	node, err := k.Leader(ctx, traffic.VHost, queue)
	if err != nil {
		return err
	}
	engine := k.DockerOf(node.Container)
	return errors.Join(
		engine.ContainerRemove(ctx, node.Container, container.RemoveOptions{Force: true}),
		engine.VolumeRemove(ctx, node.Container+topology.VolumeSuffix, false),
	)
}

// mirror gives every classic queue of the benchmarks a copy on each node.
func mirror(ctx context.Context, k *cluster.Cluster) error {
	return k.AskAny(ctx, func(api *rabbithole.Client) error {
		response, err := api.PutPolicy(traffic.VHost, QueuePrefix+"mirrored", rabbithole.Policy{
			Pattern: "^" + QueuePrefix, ApplyTo: "queues",
			Definition: rabbithole.PolicyDefinition{"ha-mode": "all", "ha-sync-mode": "automatic"},
		})
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
}
