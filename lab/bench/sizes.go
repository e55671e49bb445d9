package bench

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/docker/docker/api/types/container"
	amqp "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sync/errgroup"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/topology"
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

// contents are what a cluster holds while it is killed, rolled and repaired.
type contents interface {
	fill(context.Context, *cluster.Cluster) error
	// settled returns nil when the clients have recovered.
	settled() error
	// lost counts the messages that were confirmed and are gone. It may take them out of their queues.
	lost(context.Context, *cluster.Cluster) (int, error)
}

// sizes measures what large clusters need, and what watching them costs.
func sizes() []Comparison {
	c := Comparison{
		Name: "sizes/repairs",
		Shows: "Three nodes of 3 GiB are filled. Then one is killed and started, all are rolled, and one gets a " +
			"new volume. Each time lasts until all replicas and clients are back.",
		Metrics: []Metric{peakMemory, timeToFill, timeToBoot, timeToRoll, timeToCopy, lostMessages},
		Once:    true,
	}
	add := func(name string, held contents) {
		c.Sides = append(c.Sides, Side{Name: name,
			Measure: func(ctx context.Context, cs *Clusters) ([]Sample, error) {
				return measureRepairs(ctx, cs, held)
			}})
		c.Claims = append(c.Claims, Claim{Row: name, Metric: lostMessages.Name})
	}
	add("5 million messages of 100 B", backlog{messages: 5_000_000, size: 100})
	add("5 GB in messages of 1 MB", backlog{messages: 5_000, size: 1_000_000})
	add("10,000 connections", &connections{count: 10_000})
	add("10,000 classic queues", classicQueues(10_000))

	const status, listing = "warren status", "one listing by the management API"
	return []Comparison{c, {
		Name:    "sizes/status",
		Shows:   "What it costs to watch 5,000 idle quorum queues.",
		Metrics: []Metric{timeToList, agentMemory},
		Sides: []Side{{Name: status,
			Measure: func(ctx context.Context, cs *Clusters) ([]Sample, error) {
				return measureStatus(ctx, cs, listing)
			}}},
		Claims: []Claim{
			{Row: status, Metric: timeToList.Name, Against: listing, AtMost: 2},
			{Row: status, Metric: agentMemory.Name, AtMost: 100 << 20},
		},
		Once: true,
	}}
}

func measureRepairs(ctx context.Context, cs *Clusters, held contents) ([]Sample, error) {
	s, k, remove, err := runningStack(ctx, cs, largeNodes, "warren:connectionMax=6000")
	if err != nil {
		return nil, err
	}
	defer remove()
	ctx, end := context.WithCancel(ctx)
	defer end()
	killed, replaced := k.Nodes()[0].Container, k.Nodes()[replacedNode].Container
	memory := watchMemory(ctx, k)
	values := map[string]float64{}
	for _, step := range []struct {
		metric Metric
		do     func() error
	}{
		{timeToFill, func() error { return held.fill(ctx, k) }},
		{timeToBoot, func() error { return errors.Join(k.Kill(ctx, killed), k.Start(ctx, killed)) }},
		{timeToRoll, func() error { _, err := s.roll(ctx); return err }},
		{timeToCopy, func() error {
			err := errors.Join(k.Docker().ContainerRemove(ctx, replaced, container.RemoveOptions{Force: true}),
				k.Docker().VolumeRemove(ctx, replaced+"-data", false))
			if err == nil {
				_, err = s.up(ctx)
			}
			return err
		}},
	} {
		began := time.Now()
		err := step.do()
		if err == nil {
			err = doctor.WaitRecovered(ctx, k, BootTimeout)
		}
		if err == nil {
			err = wait.Progress(ctx, BootTimeout, time.Second, "the clients",
				func(context.Context) error { return held.settled() })
		}
		if err != nil {
			return []Sample{{Values: values}}, fmt.Errorf("%s: %w", step.metric.Name, err)
		}
		values[step.metric.Name], values[peakMemory.Name] = time.Since(began).Seconds(), memory()
		cs.Say("  %s: %s, with up to %s", step.metric.Name,
			Format(values[step.metric.Name], Seconds), Format(memory(), Bytes))
	}
	lost, err := held.lost(ctx, k)
	if err == nil {
		values[lostMessages.Name], values[peakMemory.Name] = float64(lost), memory()
	}
	return []Sample{{Values: values}}, err
}

// watchMemory looks at the nodes' containers every second, until ctx ends. The function returns the most
// bytes that one has had, without the page cache, which the kernel takes back when it needs to.
func watchMemory(ctx context.Context, k *cluster.Cluster) func() float64 {
	var most atomic.Uint64
	go func() {
		for wait.Sleep(ctx, time.Second) == nil {
			for _, node := range k.Nodes() {
				answer, err := k.Docker().ContainerStatsOneShot(ctx, node.Container)
				if err != nil {
					continue // it is being replaced
				}
				var stats container.StatsResponse
				_ = json.NewDecoder(answer.Body).Decode(&stats) // or there is nothing to count
				_ = answer.Body.Close()
				used := stats.MemoryStats.Stats
				most.Store(max(most.Load(), used["anon"], used["total_rss"])) // cgroups v2 and v1
			}
		}
	}()
	return func() float64 { return float64(most.Load()) }
}

func measureStatus(ctx context.Context, cs *Clusters, listing string) ([]Sample, error) {
	_, k, remove, err := runningStack(ctx, cs, largeNodes)
	if err != nil {
		return nil, err
	}
	defer remove()
	queues := traffic.Queue{Name: QueuePrefix + "idle", Type: topology.QuorumQueue, Count: 5000}
	if err := declareAll(ctx, k, queues.Family()); err != nil {
		return nil, err
	}
	if err := doctor.WaitRecovered(ctx, k, BootTimeout); err != nil {
		return nil, err
	}
	var samples []Sample
	for range 3 {
		began := time.Now()
		if _, err := k.Management(ctx, k.Nodes()[0]).ListQueues(); err != nil {
			return nil, fmt.Errorf("list the queues: %w", err)
		}
		listed := time.Now()
		if _, err := doctor.Observe(ctx, k); err != nil {
			return nil, err
		}
		samples = append(samples,
			Sample{Row: listing, Values: map[string]float64{timeToList.Name: listed.Sub(began).Seconds()}},
			Sample{Values: map[string]float64{timeToList.Name: time.Since(listed).Seconds()}})
	}
	agents, most := []string{k.Outputs().Formation}, 0.0
	for _, node := range k.Nodes() {
		agents = append(agents, node.Container, node.Membership)
	}
	for _, name := range agents { // the agent is the first process of each
		var kib float64
		line, err := k.Run(ctx, name, "grep", "VmHWM", "/proc/1/status")
		if err == nil {
			_, err = fmt.Sscanf(line, "VmHWM: %g kB", &kib)
		}
		if err != nil {
			return nil, fmt.Errorf("read the memory of the agent in %s: %w", name, err)
		}
		most = max(most, kib*1024)
	}
	return append(samples, Sample{Values: map[string]float64{agentMemory.Name: most}}), nil
}

// sizeQueue is the quorum queue of a backlog, and of what connections publish.
var sizeQueue = traffic.Queue{Name: QueuePrefix + "size", Type: topology.QuorumQueue}

// backlog is one quorum queue with numbered messages that nobody consumes.
type backlog struct{ messages, size int }

func (backlog) settled() error { return nil }

func (b backlog) fill(ctx context.Context, k *cluster.Cluster) error {
	q := sizeQueue
	q.Node = k.Nodes()[0].NodeName
	if err := DeclareQueue(ctx, q, k); err != nil {
		return err
	}
	return onChannel(ctx, k.Outputs().AMQPURLs[0], func(channel *amqp.Channel) error {
		window := min(2000, 16<<20/b.size)
		for first := 0; first < b.messages; first += window {
			if err := publishNumbered(channel, q.Name, first, min(first+window, b.messages), b.size); err != nil {
				return err
			}
		}
		return nil
	})
}

func (b backlog) lost(ctx context.Context, k *cluster.Cluster) (int, error) {
	leader, err := k.Leader(ctx, traffic.VHost, sizeQueue.Name)
	if err != nil {
		return 0, err
	}
	seen, missing := make([]bool, b.messages), b.messages
	endpoint := k.Outputs().AMQPURLs[slices.Index(k.Nodes(), leader)]
	err = onChannel(ctx, endpoint, func(channel *amqp.Channel) error {
		prefetch := uint64(min(2000, 16<<20/b.size))
		if err := channel.Qos(int(prefetch), 0, false); err != nil {
			return err
		}
		deliveries, err := channel.Consume(sizeQueue.Name, "", false, false, false, false, nil)
		for err == nil && missing > 0 {
			select {
			case d, open := <-deliveries:
				if !open {
					return amqp.ErrClosed
				}
				if n := binary.BigEndian.Uint32(d.Body); !seen[n] {
					seen[n], missing = true, missing-1
				}
				if d.DeliveryTag%(prefetch/2) == 0 {
					err = d.Ack(true)
				}
			case <-time.After(drainPatience):
				return nil
			}
		}
		return err
	})
	return missing, err
}

// connections are clients that know all nodes and stay connected. Each publishes its number whenever it has
// connected.
type connections struct {
	count int
	open  atomic.Int64
}

func (c *connections) fill(ctx context.Context, k *cluster.Cluster) error {
	if err := DeclareQueue(ctx, sizeQueue, k); err != nil {
		return err
	}
	endpoints := k.Outputs().AMQPURLs
	connecting := make(chan struct{}, 200) // as clients that wait for a random time do not come all at once
	for i := range c.count {
		go func() {
			for next := i; ctx.Err() == nil; next += 1 + i%2 {
				connecting <- struct{}{}
				connected := sync.OnceFunc(func() { <-connecting })
				_ = onChannel(ctx, endpoints[next%len(endpoints)], func(channel *amqp.Channel) error {
					closed := channel.NotifyClose(make(chan *amqp.Error, 1))
					if err := publishNumbered(channel, sizeQueue.Name, i, i+1, 100); err != nil {
						return err
					}
					connected()
					c.open.Add(1)
					defer c.open.Add(-1)
					return <-closed
				}) // whatever has ended it, the client tries again
				connected()
				_ = wait.Sleep(ctx, time.Second) // the end is seen above
			}
		}()
	}
	return nil
}

func (c *connections) settled() error {
	if open := int(c.open.Load()); open < c.count {
		return fmt.Errorf("%d of %d are connected", open, c.count)
	}
	return nil
}

func (c *connections) lost(ctx context.Context, k *cluster.Cluster) (int, error) {
	return backlog{messages: c.count, size: 100}.lost(ctx, k)
}

// classicQueues are so many durable classic queues with one message each, on the nodes in turn.
type classicQueues int

func (classicQueues) settled() error { return nil }

// each does something with every queue, over a connection to its node.
func (c classicQueues) each(
	ctx context.Context, k *cluster.Cluster, do func(channel *amqp.Channel, node int, queue string) error,
) error {
	endpoints := k.Outputs().AMQPURLs
	workers := 4 * len(endpoints)
	group, ctx := errgroup.WithContext(ctx)
	for worker := range workers {
		node := worker % len(endpoints)
		group.Go(func() error {
			return onChannel(ctx, endpoints[node], func(channel *amqp.Channel) (err error) {
				for i := worker; i < int(c) && err == nil; i += workers {
					err = do(channel, node, fmt.Sprintf("%sclassic-%d", QueuePrefix, i))
				}
				return err
			})
		})
	}
	return group.Wait()
}

func (c classicQueues) fill(ctx context.Context, k *cluster.Cluster) error {
	arguments := amqp.Table{
		topology.QueueTypeArgument: topology.ClassicQueue, "x-queue-leader-locator": "client-local"}
	return c.each(ctx, k, func(channel *amqp.Channel, _ int, queue string) error {
		if _, err := channel.QueueDeclare(queue, true, false, false, false, arguments); err != nil {
			return err
		}
		return publishNumbered(channel, queue, 0, 1, 100)
	})
}

// lost leaves out the queues of the node that got a new volume: nobody else had them.
func (c classicQueues) lost(ctx context.Context, k *cluster.Cluster) (int, error) {
	var lost atomic.Int64
	err := c.each(ctx, k, func(channel *amqp.Channel, node int, queue string) error {
		if node == replacedNode {
			return nil
		}
		_, found, err := channel.Get(queue, true)
		if !found {
			lost.Add(1)
		}
		return err
	})
	return int(lost.Load()), err
}

// onChannel works on a channel in confirm mode. The connection ends with the work, or with ctx.
func onChannel(ctx context.Context, endpoint string, work func(*amqp.Channel) error) error {
	connection, channel, err := bareClient{}.Open(endpoint, sizeQueue.Name, nil)
	if err != nil {
		return err
	}
	disconnect := func() { _ = connection.CloseDeadline(time.Now().Add(time.Second)) }
	defer disconnect()
	defer context.AfterFunc(ctx, disconnect)()
	if err := channel.Confirm(false); err != nil {
		return err
	}
	return work(channel)
}

// publishNumbered publishes the persistent messages from first up to end, and waits for their confirms.
func publishNumbered(channel *amqp.Channel, queue string, first, end, size int) error {
	body := make([]byte, size)
	var confirmations []*amqp.DeferredConfirmation
	for n := first; n < end; n++ {
		binary.BigEndian.PutUint32(body, uint32(n))
		confirmation, err := channel.PublishWithDeferredConfirm("", queue, false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent, Body: body})
		if err != nil {
			return fmt.Errorf("publish to %s: %w", queue, err)
		}
		confirmations = append(confirmations, confirmation)
	}
	for i, confirmation := range confirmations {
		if !confirmation.Wait() {
			return fmt.Errorf("message %d to %s was not confirmed", first+i, queue)
		}
	}
	return nil
}
