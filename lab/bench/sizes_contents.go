package bench

import (
	"cmp"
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

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/report"
	"warren/verify/traffic"
)

// contents are what a cluster holds while it is killed, rolled and repaired.
type contents interface {
	fmt.Stringer
	fill(context.Context, *cluster.Cluster, logFunc) error
	// settle waits until the clients have recovered.
	settle(context.Context) error
	// countLost counts the messages that were confirmed and are gone. It takes the others out of their queues.
	countLost(context.Context, *cluster.Cluster, logFunc) (int, error)
}

// logFunc reports progress.
type logFunc func(format string, args ...any)

// smallMessage is the size of a small message, in bytes.
const smallMessage = 100

// progressInterval is how often a long piece of work says how far it is.
const progressInterval = 30 * time.Second

// sizeQueue is the quorum queue of a backlog, and of what connections publish.
var sizeQueue = traffic.Queue{Name: queuePrefix + "size", Type: topology.QuorumQueue}

// backlog is one quorum queue with numbered messages that nobody consumes.
type backlog struct{ messages, size int }

func (b backlog) String() string {
	return fmt.Sprintf("%s messages of %s B", report.Number(b.messages), report.Number(b.size))
}

func (backlog) settle(context.Context) error { return nil }

// window returns how many messages are on their way at once.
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
	return onChannel(ctx, c.Outputs().AMQPURLs[0], func(channel *amqp.Channel) error {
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

// drain consumes until the messages have arrived whose numbers are set in awaited, or no more come. It
// returns how many have not.
func (b backlog) drain(ctx context.Context, endpoint string, awaited []bool, logf logFunc) (int, error) {
	missing := 0
	for _, is := range awaited {
		if is {
			missing++
		}
	}
	progress := rate.Sometimes{Interval: progressInterval}
	err := onChannel(ctx, endpoint, func(channel *amqp.Channel) error {
		if err := channel.Qos(b.window(), 0, false); err != nil {
			return err
		}
		deliveries, err := channel.Consume(sizeQueue.Name, "", false, false, false, false, nil)
		for err == nil && missing > 0 {
			progress.Do(func() { logf("    %d messages are still to be read", missing) })
			select {
			case d, open := <-deliveries:
				if !open {
					return amqp.ErrClosed
				}
				if n := int(binary.BigEndian.Uint32(d.Body)); n < len(awaited) && awaited[n] {
					awaited[n], missing = false, missing-1
				}
				if d.DeliveryTag%uint64(b.window()/2) == 0 {
					err = d.Ack(true)
				}
			case <-time.After(time.Minute):
				return nil
			}
		}
		return err
	})
	return missing, err
}

// connections are clients that know all nodes and stay connected. Each publishes a message with a new number
// whenever it has connected.
type connections struct {
	count int
	open  atomic.Int64

	mu        sync.Mutex
	confirmed []bool // by number
	endpoints []string
}

func (cs *connections) String() string { return report.Number(cs.count) + " connections" }

func (cs *connections) fill(ctx context.Context, c *cluster.Cluster, _ logFunc) error {
	if err := declareQueues(ctx, c, sizeQueue); err != nil {
		return err
	}
	if cs.resolve(ctx, c); len(cs.endpoints) == 0 {
		return errors.New("no node's container has an address")
	}
	go func() {
		for wait.Sleep(ctx, time.Second) == nil {
			cs.resolve(ctx, c)
		}
	}()
	connecting := make(chan struct{}, 200) // as clients that wait for a random time do not come all at once
	for range cs.count {
		go func() {
			for ctx.Err() == nil {
				connecting <- struct{}{}
				connected := sync.OnceFunc(func() { <-connecting })
				_ = cs.hold(ctx, connected) // whatever has ended it, the client tries again
				connected()
				_ = wait.Sleep(ctx, time.Second)
			}
		}()
	}
	return nil
}

// resolve finds the addresses of the nodes' containers. Clients do not use the published ports: Docker's
// proxy needs up to six file descriptors for each connection, and would run out of them before any node.
func (cs *connections) resolve(ctx context.Context, c *cluster.Cluster) {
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

// hold connects to the next node, publishes, calls connected, and returns when the connection ends.
func (cs *connections) hold(ctx context.Context, connected func()) error {
	cs.mu.Lock()
	n := len(cs.confirmed)
	cs.confirmed = append(cs.confirmed, false)
	endpoint := cs.endpoints[n%len(cs.endpoints)]
	cs.mu.Unlock()
	return onChannel(ctx, endpoint, func(channel *amqp.Channel) error {
		closed := channel.NotifyClose(make(chan *amqp.Error, 1))
		if err := publishNumbered(channel, sizeQueue.Name, n, n+1, smallMessage); err != nil {
			return err
		}
		cs.mu.Lock()
		cs.confirmed[n] = true
		cs.mu.Unlock()
		connected()
		cs.open.Add(1)
		for range closed { // until the connection ends, for whatever reason
		}
		cs.open.Add(-1)
		return nil
	})
}

func (cs *connections) settle(ctx context.Context) error {
	return wait.Within(ctx, 2*stallTimeout, time.Second, "the clients", func(context.Context) error {
		if open := int(cs.open.Load()); open < cs.count {
			return fmt.Errorf("%d of %d are connected", open, cs.count)
		}
		return nil
	})
}

func (cs *connections) countLost(ctx context.Context, c *cluster.Cluster, logf logFunc) (int, error) {
	cs.mu.Lock()
	awaited := slices.Clone(cs.confirmed)
	cs.mu.Unlock()
	// The other nodes have taken over this one's clients, and may have room for no more.
	return backlog{size: smallMessage}.drain(ctx, c.Outputs().AMQPURLs[replacedNode], awaited, logf)
}

// classicQueues are so many durable classic queues with one message each, on the nodes in turn.
type classicQueues int

func (q classicQueues) String() string { return report.Number(int(q)) + " classic queues" }

func (classicQueues) settle(context.Context) error { return nil }

// each does something with every queue, over a connection to its node.
func (q classicQueues) each(
	ctx context.Context, c *cluster.Cluster, do func(channel *amqp.Channel, node int, queue string) error,
) error {
	endpoints := c.Outputs().AMQPURLs
	workers := 4 * len(endpoints)
	group, ctx := errgroup.WithContext(ctx)
	for worker := range workers {
		node := worker % len(endpoints)
		group.Go(func() error {
			return onChannel(ctx, endpoints[node], func(channel *amqp.Channel) (err error) {
				for i := worker; i < int(q) && err == nil; i += workers {
					err = do(channel, node, fmt.Sprintf("%sclassic-%d", queuePrefix, i))
				}
				return err
			})
		})
	}
	return group.Wait()
}

func (q classicQueues) fill(ctx context.Context, c *cluster.Cluster, _ logFunc) error {
	arguments := amqp.Table{
		topology.QueueTypeArgument: topology.ClassicQueue, "x-queue-leader-locator": "client-local"}
	return q.each(ctx, c, func(channel *amqp.Channel, _ int, queue string) error {
		if _, err := channel.QueueDeclare(queue, true, false, false, false, arguments); err != nil {
			return err
		}
		return publishNumbered(channel, queue, 0, 1, smallMessage)
	})
}

// countLost leaves out the queues of the node that got a new volume: nobody else had them.
func (q classicQueues) countLost(ctx context.Context, c *cluster.Cluster, _ logFunc) (int, error) {
	var lost atomic.Int64
	err := q.each(ctx, c, func(channel *amqp.Channel, node int, queue string) error {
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
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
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
