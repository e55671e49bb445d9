package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"warren/internal/plan"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/report"
	"warren/verify/traffic"
)

// clusterContents represents the messages, queues or connections that a cluster is filled with before the
// benchmark measures how long repairs take, such as replacing the volume of a node.
type clusterContents interface {
	fmt.Stringer
	// fill creates the messages, queues or connections in the cluster.
	fill(context.Context, *cluster.Cluster, logFunc) error
	// waitUntilBack waits until all replicas and clients are back.
	waitUntilBack(context.Context, *cluster.Cluster) error
	// countLost consumes the remaining messages and returns the number of confirmed messages that are missing.
	countLost(context.Context, *cluster.Cluster, logFunc) (int, error)
}

// logFunc reports progress.
type logFunc func(format string, args ...any)

// smallMessageSize is the size of a small message, in bytes.
const smallMessageSize = 100

// progressInterval is the time between progress reports of a long operation.
const progressInterval = 30 * time.Second

// sizeQueue is the quorum queue that two implementations of clusterContents publish to: backlog and
// connections.
var sizeQueue = traffic.Queue{Name: queuePrefix + "size", Type: topology.QuorumQueue}

// backlog is a single quorum queue without consumers. It contains the given number of numbered messages,
// each of size bytes.
type backlog struct{ messages, size int }

func (b backlog) String() string {
	return fmt.Sprintf("%s messages of %s B", report.Number(b.messages), report.Number(b.size))
}

func (backlog) waitUntilBack(ctx context.Context, c *cluster.Cluster) error {
	return waitRecovered(ctx, c)
}

// window returns the maximum number of messages in flight: as many as fit into 16 MiB, but at most 2,000.
func (b backlog) window() int { return min(2000, 16<<20/b.size) }

func (b backlog) fill(ctx context.Context, c *cluster.Cluster, logf logFunc) error {
	q := sizeQueue
	q.Node = c.Nodes()[0].NodeName
	if err := declareQueues(ctx, c, q); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(stallTimeout, func() {
		cancel(fmt.Errorf("nothing was confirmed for %s: an alarm may block publishers", stallTimeout))
	})
	defer watchdog.Stop()
	progress := rate.Sometimes{Interval: progressInterval}
	return withChannel(ctx, c.Outputs().AMQPURLs[0], func(channel *amqp.Channel) error {
		for first := 0; first < b.messages; first += b.window() {
			progress.Do(func() { logf("    published %d of %s", first, b) })
			if err := publishNumbered(channel, q.Name, first, min(first+b.window(), b.messages), b.size); err != nil {
				return err
			}
			watchdog.Reset(stallTimeout)
		}
		return nil
	})
}

func (b backlog) countLost(ctx context.Context, c *cluster.Cluster, logf logFunc) (int, error) {
	leader, err := c.Leader(ctx, traffic.VHost, sizeQueue.Name)
	if err != nil {
		return 0, err
	}
	endpoint := c.Outputs().AMQPURLs[slices.Index(c.Nodes(), leader)]
	return b.drain(ctx, endpoint, slices.Repeat([]bool{true}, b.messages), logf)
}

// drain consumes until every message whose number is true in awaited has arrived, or until nothing arrives
// for a minute. It returns the number of awaited messages that did not arrive.
func (b backlog) drain(ctx context.Context, endpoint string, awaited []bool, logf logFunc) (int, error) {
	missing := 0
	for _, isAwaited := range awaited {
		if isAwaited {
			missing++
		}
	}
	progress := rate.Sometimes{Interval: progressInterval}
	err := withChannel(ctx, endpoint, func(channel *amqp.Channel) error {
		if err := channel.Qos(b.window(), 0, false); err != nil {
			return err
		}
		deliveries, err := channel.Consume(sizeQueue.Name, "", false, false, false, false, nil)
		if err != nil {
			return err
		}
		for missing > 0 {
			progress.Do(func() { logf("    %d messages are still to be read", missing) })
			select {
			case d, open := <-deliveries:
				if !open {
					return amqp.ErrClosed
				}
				if n := int(binary.BigEndian.Uint32(d.Body)); n < len(awaited) && awaited[n] {
					awaited[n] = false
					missing--
				}
				// Acknowledge in batches of half the prefetch.
				if d.DeliveryTag%uint64(b.window()/2) == 0 {
					if err := d.Ack(true); err != nil {
						return err
					}
				}
			case <-time.After(time.Minute):
				return nil
			}
		}
		return nil
	})
	return missing, err
}

// connections is a set of long-lived clients that can connect to any node. Each client publishes one
// message with a new number every time it connects.
type connections struct {
	clientCount int          // the number of clients
	openCount   atomic.Int64 // the number of clients that are currently connected

	mu        sync.Mutex
	confirmed []bool // indexed by message number
	endpoints []string
}

func (cs *connections) String() string { return report.Number(cs.clientCount) + " connections" }

func (cs *connections) fill(ctx context.Context, c *cluster.Cluster, _ logFunc) error {
	if err := declareQueues(ctx, c, sizeQueue); err != nil {
		return err
	}
	cs.refreshEndpoints(ctx, c)
	if len(cs.endpoints) == 0 {
		return errors.New("no node's container has an address")
	}
	go func() {
		for wait.Sleep(ctx, time.Second) == nil {
			cs.refreshEndpoints(ctx, c)
		}
	}()
	// Limit concurrent connection attempts, to imitate clients that reconnect after a random delay.
	connecting := make(chan struct{}, 200)
	for range cs.clientCount {
		go func() {
			for ctx.Err() == nil {
				connecting <- struct{}{}
				connected := sync.OnceFunc(func() { <-connecting })
				_ = cs.holdConnection(ctx, connected) // The client reconnects after any error.
				connected()
				_ = wait.Sleep(ctx, time.Second)
			}
		}()
	}
	return nil
}

// refreshEndpoints looks up the addresses of the node containers. The clients avoid the published ports,
// because Docker's proxy needs up to six file descriptors per connection and would run out before any node
// does.
func (cs *connections) refreshEndpoints(ctx context.Context, c *cluster.Cluster) {
	var endpoints []string
	for i, node := range c.Nodes() {
		inspected, err := c.Inspect(ctx, node.Container)
		uri, uriErr := amqp.ParseURI(c.Outputs().AMQPURLs[i])
		if err != nil || uriErr != nil || !inspected.State.Running {
			continue
		}
		for _, network := range inspected.NetworkSettings.Networks {
			uri.Host, uri.Port = fmt.Sprint(network.IPAddress), topology.AMQPPort
		}
		endpoints = append(endpoints, uri.String())
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if len(endpoints) > 0 {
		cs.endpoints = endpoints
	}
}

// holdConnection connects to the next node, publishes a message, calls connected, and blocks until the
// connection closes.
func (cs *connections) holdConnection(ctx context.Context, connected func()) error {
	cs.mu.Lock()
	n := len(cs.confirmed)
	cs.confirmed = append(cs.confirmed, false)
	endpoint := cs.endpoints[n%len(cs.endpoints)]
	cs.mu.Unlock()
	return withChannel(ctx, endpoint, func(channel *amqp.Channel) error {
		closed := channel.NotifyClose(make(chan *amqp.Error, 1))
		if err := publishNumbered(channel, sizeQueue.Name, n, n+1, smallMessageSize); err != nil {
			return err
		}
		cs.mu.Lock()
		cs.confirmed[n] = true
		cs.mu.Unlock()
		connected()
		cs.openCount.Add(1)
		for range closed { // Block until the connection closes.
		}
		cs.openCount.Add(-1)
		return nil
	})
}

// waitUntilBack does not wait for a healthy cluster. The clients of a restarted node move to the other nodes
// and stay there, so a node can remain at its connection limit, which makes it unhealthy.
func (cs *connections) waitUntilBack(ctx context.Context, c *cluster.Cluster) error {
	const goal = "the clients and replicas"
	return wait.Within(ctx, 2*stallTimeout, time.Second, goal, func(ctx context.Context) error {
		if open := int(cs.openCount.Load()); open < cs.clientCount {
			return fmt.Errorf("%d of %d clients are connected", open, cs.clientCount)
		}
		state, err := c.ObserveFromNode(ctx, c.Nodes()[0])
		if err != nil {
			return err
		}
		if damage := plan.FindDamage(state, c.Desired()); len(damage) > 0 {
			return errors.New(damage[0].Text())
		}
		return nil
	})
}

func (cs *connections) countLost(ctx context.Context, c *cluster.Cluster, logf logFunc) (int, error) {
	cs.mu.Lock()
	awaited := slices.Clone(cs.confirmed)
	cs.mu.Unlock()
	// Connect to the node whose volume was replaced. The other nodes have taken over its clients and may not
	// accept more connections.
	return backlog{size: smallMessageSize}.drain(ctx, c.Outputs().AMQPURLs[replacedNodeIndex], awaited, logf)
}

// classicQueues is a number of durable classic queues that contain one message each. They are distributed
// across the nodes round-robin.
type classicQueues int

func (q classicQueues) String() string { return report.Number(int(q)) + " classic queues" }

func (classicQueues) waitUntilBack(ctx context.Context, c *cluster.Cluster) error {
	return waitRecovered(ctx, c)
}

// forEach calls do for every queue, with a channel to the node that hosts the queue.
func (q classicQueues) forEach(
	ctx context.Context, c *cluster.Cluster, do func(channel *amqp.Channel, node int, queue string) error,
) error {
	endpoints := c.Outputs().AMQPURLs
	workers := 4 * len(endpoints)
	group, ctx := errgroup.WithContext(ctx)
	for worker := range workers {
		node := worker % len(endpoints)
		group.Go(func() error {
			return withChannel(ctx, endpoints[node], func(channel *amqp.Channel) error {
				for i := worker; i < int(q); i += workers {
					if err := do(channel, node, fmt.Sprintf("%sclassic-%d", queuePrefix, i)); err != nil {
						return err
					}
				}
				return nil
			})
		})
	}
	return group.Wait()
}

func (q classicQueues) fill(ctx context.Context, c *cluster.Cluster, _ logFunc) error {
	arguments := amqp.Table{
		topology.QueueTypeArgument: topology.ClassicQueue, "x-queue-leader-locator": "client-local"}
	return q.forEach(ctx, c, func(channel *amqp.Channel, _ int, queue string) error {
		if _, err := channel.QueueDeclare(queue, true, false, false, false, arguments); err != nil {
			return err
		}
		return publishNumbered(channel, queue, 0, 1, smallMessageSize)
	})
}

// countLost skips the queues on the node whose volume was replaced, because classic queues are not
// replicated.
func (q classicQueues) countLost(ctx context.Context, c *cluster.Cluster, _ logFunc) (int, error) {
	var lost atomic.Int64
	err := q.forEach(ctx, c, func(channel *amqp.Channel, node int, queue string) error {
		if node == replacedNodeIndex {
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

// withChannel calls work with a channel in confirm mode. It closes the connection when work returns or ctx
// is done.
func withChannel(ctx context.Context, endpoint string, work func(*amqp.Channel) error) error {
	connection, channel, err := openChannel(endpoint, sizeQueue.Name, nil)
	if err != nil {
		return err
	}
	disconnect := func() { _ = connection.CloseDeadline(time.Now().Add(time.Second)) }
	defer disconnect()
	defer context.AfterFunc(ctx, disconnect)()
	if err := channel.Confirm(false); err != nil {
		return err
	}
	if err := work(channel); err != nil {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		return err
	}
	return nil
}

// publishNumbered publishes persistent messages with the numbers first to end-1, and waits for their
// confirms.
func publishNumbered(channel *amqp.Channel, queue string, first, end, size int) error {
	body := make([]byte, size)
	var confirmations []*amqp.DeferredConfirmation
	for n := first; n < end; n++ {
		binary.BigEndian.PutUint32(body, uint32(n))
		confirmation, err := channel.PublishWithDeferredConfirm("", queue, false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent, Body: body})
		if err != nil {
			return fmt.Errorf("publishing to %s: %w", queue, err)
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
