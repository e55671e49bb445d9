// Package traffic sends a steady flow of messages through a cluster, and records the outcome of each
// message in a history. It uses several paths at once. A path is a route by which clients connect, such as
// through the load balancer or directly to one node.
package traffic

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"warren/clients"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/history"
)

// Config describes the traffic to generate.
type Config struct {
	// Queue is the name of an existing queue. Messages are published to it through the default exchange.
	Queue string
	// Workload determines how the queue is used. Workload.Queue.Type must match how the queue was declared.
	Workload Workload
	// Paths lists the routes to the cluster. Each path gets one producer and one consumer.
	Paths []Path
	// Stored optionally names a queue whose messages are not consumed until Drain is called at the end of the
	// run, so that the cluster holds data that it could lose.
	Stored Stored
	// TLS is the clients' TLS configuration, or nil if the stack does not use TLS.
	TLS *tls.Config
	// Cluster provides the management API for declaring policies. If it is nil, no policies are declared.
	Cluster *cluster.Cluster
	// Rate is the number of messages per second that each producer publishes.
	Rate float64
	// Size is the size of a message body in bytes. The minimum is the length of the message ID plus 10.
	Size int
	// Unconfirmed makes the producers publish without confirms and treat every sent message as confirmed. It
	// demonstrates the resulting message loss, and that the checker detects it.
	Unconfirmed bool
	// EarlyAck makes the consumers acknowledge messages before processing them. It demonstrates the resulting
	// message loss, and that the checker detects it.
	EarlyAck bool
	// Plain replaces Warren's client library with amqp091-go and a simple reconnect loop. It only supports
	// workloads whose clients do nothing but publish and consume.
	Plain bool
	// Applications adds publish-and-subscribe and request-reply with temporary queues. It requires Cluster.
	Applications bool
}

// String describes the traffic in a sentence.
func (c Config) String() string {
	// Only the ManyQueues workload sets Count.
	if c.Workload.Queue.Count > 0 {
		return fmt.Sprintf("%g messages a second. %s", c.Rate, strings.TrimSuffix(c.Workload.Description, "."))
	}
	unsafeOptions := ""
	if c.Unconfirmed {
		unsafeOptions = ", without publisher confirms"
	}
	if c.EarlyAck {
		unsafeOptions += ", every consumer acknowledging messages before processing them"
	}
	text := fmt.Sprintf("%d producers and %d consumers, one of each per path, every producer publishing %g "+
		"messages a second%s",
		len(c.Paths), len(c.Paths), c.Rate, unsafeOptions)
	if c.Workload.Description != "" {
		text += ". " + strings.TrimSuffix(c.Workload.Description, ".")
	}
	if c.Applications {
		text += ". Beside them, plain amqp091-go clients used publish-and-subscribe and request-reply with " +
			"temporary queues on every node"
	}
	return text
}

// Stored describes a queue that accumulates messages until Traffic.Drain consumes them at the end of the
// run.
type Stored struct {
	// Queue is the name of an existing queue.
	Queue string
	// Endpoints are used by the queue's producer and, during the drain, by its consumer.
	Endpoints []string
}

func (s Stored) path() Path { return Path{Name: history.Stored, Endpoints: s.Endpoints} }

// publisher publishes messages. publish calls done when the outcome of the message is known, and can block
// while too many messages are in flight.
type publisher interface {
	publish(ctx context.Context, m clients.Message, done func(history.Outcome, error))
	// close waits for the outstanding outcomes until ctx is done.
	close(ctx context.Context) error
}

// Traffic is a running flow of messages.
type Traffic struct {
	recorder *history.Recorder
	config   Config

	stopProducers, stopConsumers context.CancelFunc
	consumerCtx                  context.Context // cancelled by stopConsumers
	producers, consumers         sync.WaitGroup
	publishers                   []publisher

	mu       sync.Mutex
	failures []error
}

// Start starts the consumers and producers. They connect in the background, so an unreachable cluster is
// not an error. Use Ready to wait until messages are flowing.
func Start(config Config, recorder *history.Recorder) (*Traffic, error) {
	t := &Traffic{recorder: recorder, config: config}
	producerCtx, stopProducers := context.WithCancel(context.Background())
	consumerCtx, stopConsumers := context.WithCancel(context.Background())
	t.stopProducers = stopProducers
	t.stopConsumers = stopConsumers
	t.consumerCtx = consumerCtx
	recorder.SetWorkload(config.Workload.Name, config.Workload.audience())

	err := t.start(producerCtx)
	if err != nil {
		return nil, errors.Join(err, t.Close(context.Background()))
	}
	return t, nil
}

func (t *Traffic) start(producerCtx context.Context) error {
	// Only the ManyQueues workload sets Count.
	if t.config.Workload.Queue.Count > 0 {
		t.startManyQueues(producerCtx, t.config.Paths[0])
		return nil
	}
	if t.config.Applications {
		t.startApplications(producerCtx)
	}
	if t.config.Plain {
		t.startPlain(producerCtx)
		return nil
	}
	for _, path := range t.config.Paths {
		if t.config.EarlyAck {
			t.startEarlyAckConsumer(path, t.config.Queue)
			continue
		}
		if err := t.startConsumer(path, t.config.Queue); err != nil {
			return err
		}
		if t.config.Workload.Hanging {
			t.startHangingConsumer(producerCtx, path, t.config.Queue)
		}
		if t.config.Workload.Declaring {
			t.startDeclaring(producerCtx, path)
		}
	}
	for _, path := range t.config.Paths {
		if err := t.startProducer(producerCtx, path, t.config.Queue); err != nil {
			return err
		}
	}
	if t.config.Stored.Queue == "" {
		return nil
	}
	return t.startProducer(producerCtx, t.config.Stored.path(), t.config.Stored.Queue)
}

// Ready waits until a message has been confirmed and delivered on every path. If ctx is done first, the
// error lists the paths without traffic.
func (t *Traffic) Ready(ctx context.Context) error {
	return wait.Until(ctx, 20*time.Millisecond, "traffic on every path", func(context.Context) error {
		if silent := t.recorder.SilentPaths(); len(silent) > 0 {
			return fmt.Errorf("traffic does not flow over %q", silent)
		}
		return nil
	})
}

// StopProducers stops publishing and waits until the outcome of every message is known or ctx is done. Any
// outcome that is still outstanding at that point is recorded as unknown.
func (t *Traffic) StopProducers(ctx context.Context) error {
	t.stopProducers()
	t.producers.Wait()
	var failures []error
	for _, p := range t.publishers {
		failures = append(failures, p.close(ctx))
	}
	// Delete what the declaring clients have left behind. publishers is nil if this is a repeated call.
	if t.config.Workload.Declaring && t.publishers != nil {
		failures = append(failures, wait.Until(ctx, retryInterval, "the cluster", t.deleteDeclared))
	}
	t.publishers = nil
	return errors.Join(failures...)
}

// drainQuietPeriod is how long the consumers must go without a delivery before the queue is considered
// empty.
const drainQuietPeriod = 300 * time.Millisecond

// Drain starts consuming the stored messages, and waits until every confirmed message has been delivered
// and no more messages arrive. It gives up when ctx is done, or when no message has arrived for timeout
// plus any delay that the workload allows. It returns the number of confirmed messages that are missing.
func (t *Traffic) Drain(ctx context.Context, timeout time.Duration) (missing int, err error) {
	guarantee, _ := checker.GuaranteeOf(t.config.Workload.Name) // the checker reports an unknown workload
	timeout += guarantee.ExtraDeliveryPause
	if t.config.Stored.Queue != "" {
		if err := t.startConsumer(t.config.Stored.path(), t.config.Stored.Queue); err != nil {
			return t.recorder.Missing(), err
		}
	}

	delivered := t.recorder.Counts().Delivered
	lastDelivery := time.Now()
	for {
		if count := t.recorder.Counts().Delivered; count != delivered {
			delivered = count
			lastDelivery = time.Now()
		}
		missing = t.recorder.Missing()
		idle := time.Since(lastDelivery)
		if missing == 0 && idle >= drainQuietPeriod || idle >= timeout {
			return missing, nil
		}
		if err := wait.Sleep(ctx, 50*time.Millisecond); err != nil {
			return missing, fmt.Errorf("draining the queue: %w", err)
		}
	}
}

// Close stops all clients. The error includes the errors of any clients that stopped early.
func (t *Traffic) Close(ctx context.Context) error {
	err := t.StopProducers(ctx)
	t.stopConsumers()
	t.consumers.Wait()
	return errors.Join(append(t.failures, err)...)
}

// recordFailure records the error of a client that stopped early.
func (t *Traffic) recordFailure(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.failures = append(t.failures, err)
}

// Path is a route by which clients reach the cluster.
type Path struct {
	// Name identifies the path in the history.
	Name string
	// Endpoints are AMQP URIs. They contain credentials, so they must never be printed.
	Endpoints []string
	// firstNode is the Erlang name of the node on which a plain client tries to start, if it has a preference.
	firstNode string
}

// Paths returns all routes to a stack's cluster: through the load balancers, directly to any node with
// failover, through the virtual address if there is one, and directly to each node without failover.
func Paths(outputs topology.Outputs) []Path {
	paths := []Path{
		{Name: history.LoadBalancer, Endpoints: outputs.BalancedAMQPURLs},
		{Name: history.AnyNode, Endpoints: outputs.AMQPURLs},
	}
	if outputs.VirtualAddress != "" {
		paths = append(paths, Path{Name: history.VirtualAddress, Endpoints: []string{outputs.AMQPURL}})
	}
	for i, node := range outputs.Nodes {
		paths = append(paths, Path{Name: node.Name, Endpoints: outputs.AMQPURLs[i : i+1]})
	}
	return paths
}

// PathNames returns the names of the paths, in order.
func PathNames(paths []Path) []string {
	names := make([]string, len(paths))
	for i, p := range paths {
		names[i] = p.Name
	}
	return names
}

// newMessage returns a message whose body is derived from its ID and size, so that a consumer can detect
// corruption.
func newMessage(queue, id string, size int) clients.Message {
	return clients.Message{ID: id, RoutingKey: queue, ContentType: "text/plain", Body: messageBody(id, size)}
}

// messageBody returns the ID and the size, padded with dots to size bytes. The ID and the size are never
// truncated.
func messageBody(id string, size int) []byte {
	size = max(size, len(id)+len(" 00000000 "))
	b := fmt.Appendf(nil, "%s %08d ", id, size)
	return append(b, bytes.Repeat([]byte{'.'}, size-len(b))...)
}

// historyID returns the ID under which a delivery is recorded. If the body is corrupt, it returns a
// description that matches no published message.
func historyID(m clients.Message) string {
	if bytes.Equal(m.Body, messageBody(m.ID, len(m.Body))) {
		return m.ID
	}
	return fmt.Sprintf("%s with another body (%d bytes)", m.ID, len(m.Body))
}
