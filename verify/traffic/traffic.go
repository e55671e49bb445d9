// Package traffic keeps a steady flow of messages through a cluster, over several paths at once, and records
// the outcome of each in a history.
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

// Config says what traffic to make.
type Config struct {
	// Queue is the name of the queue; it must exist. Messages reach it through the default exchange.
	Queue string
	// Workload is how the queue is used. Its Queue is what the queue was declared as.
	Workload Workload
	// Paths each get a producer and a consumer.
	Paths []Path
	// Stored, if it has a queue, gets messages that nobody consumes until the drain: what the cluster has to
	// lose.
	Stored Stored
	// TLS is how the clients recognise the stack; nil if it has no TLS.
	TLS *tls.Config
	// Cluster has the management API over which policies are declared; nil if there is none to be used.
	Cluster *cluster.Cluster
	// Rate is how many messages a second each producer publishes.
	Rate float64
	// Size is the size of a message in bytes; it is at least that of its id and ten more.
	Size int
	// Unconfirmed makes producers publish without confirms and take "sent" for "confirmed". It shows what that
	// is worth, and that a checker notices.
	Unconfirmed bool
	// EarlyAck makes consumers have messages taken for consumed before they have worked on them. It shows what
	// that costs, and that a checker notices.
	EarlyAck bool
}

// String describes the traffic in a sentence.
func (c Config) String() string {
	if c.Workload.Queue.Count > 0 {
		return fmt.Sprintf("%g messages a second. %s", c.Rate, strings.TrimSuffix(c.Workload.Description, "."))
	}
	confirms := ""
	if c.Unconfirmed {
		confirms = ", without asking for confirms"
	}
	if c.EarlyAck {
		confirms += ", every consumer acknowledging before it works"
	}
	text := fmt.Sprintf("%d producers and %d consumers, one of each per path, every producer publishing %g "+
		"messages a second%s",
		len(c.Paths), len(c.Paths), c.Rate, confirms)
	if c.Workload.Description != "" {
		text += ". " + strings.TrimSuffix(c.Workload.Description, ".")
	}
	return text
}

// Stored is a queue that fills up until the drain.
type Stored struct {
	// Queue is its name; it must exist.
	Queue string
	// Endpoints are those of its producer, and in the end its consumer.
	Endpoints []string
}

func (s Stored) path() Path { return Path{Name: history.Stored, Endpoints: s.Endpoints} }

// publisher publishes one message and calls done when its outcome is known. It may wait while too many are
// under way.
type publisher interface {
	publish(ctx context.Context, m clients.Message, done func(history.Outcome, error))
	// close waits for the outcomes that are not known yet, until ctx ends.
	close(ctx context.Context) error
}

// Traffic is a running flow of messages.
type Traffic struct {
	recorder *history.Recorder
	config   Config

	stopProducers, stopConsumers context.CancelFunc
	consuming                    context.Context // what stopConsumers ends
	producers, consumers         sync.WaitGroup
	publishers                   []publisher

	mu       sync.Mutex
	failures []error
}

// Start starts consumers and producers. The clients connect by themselves, so that a cluster that is not
// reachable is no error here; Ready tells.
func Start(config Config, recorder *history.Recorder) (*Traffic, error) {
	t := &Traffic{recorder: recorder, config: config}
	producing, stopProducers := context.WithCancel(context.Background())
	consuming, stopConsumers := context.WithCancel(context.Background())
	t.stopProducers, t.stopConsumers, t.consuming = stopProducers, stopConsumers, consuming
	recorder.Uses(config.Workload.Name, config.Workload.audience())

	err := t.start(producing)
	if err != nil {
		return nil, errors.Join(err, t.Close(context.Background()))
	}
	return t, nil
}

func (t *Traffic) start(producing context.Context) error {
	if t.config.Workload.Queue.Count > 0 {
		t.startMany(producing, t.config.Paths[0])
		return nil
	}
	for _, path := range t.config.Paths {
		if t.config.EarlyAck {
			t.startEarlyConsumer(path, t.config.Queue)
			continue
		}
		if err := t.startConsumer(path, t.config.Queue); err != nil {
			return err
		}
		if t.config.Workload.Hanging {
			t.startHangingConsumer(producing, path, t.config.Queue)
		}
		if t.config.Workload.Declaring {
			t.startDeclaring(producing, path)
		}
	}
	for _, path := range t.config.Paths {
		if err := t.startProducer(producing, path, t.config.Queue); err != nil {
			return err
		}
	}
	if t.config.Stored.Queue == "" {
		return nil
	}
	return t.startProducer(producing, t.config.Stored.path(), t.config.Stored.Queue)
}

// Ready waits until a message was confirmed and delivered over every path. The error says over which none
// was.
func (t *Traffic) Ready(ctx context.Context) error {
	return wait.Until(ctx, 20*time.Millisecond, "traffic on every path", func(context.Context) error {
		if silent := t.recorder.Silent(); len(silent) > 0 {
			return fmt.Errorf("traffic does not flow over %q", silent)
		}
		return nil
	})
}

// StopProducers stops publishing and waits until the outcome of every message is known, or ctx ends; outcomes
// that are not known then remain unknown.
func (t *Traffic) StopProducers(ctx context.Context) error {
	t.stopProducers()
	t.producers.Wait()
	var failures []error
	for _, p := range t.publishers {
		failures = append(failures, p.close(ctx))
	}
	if t.config.Workload.Declaring && t.publishers != nil {
		failures = append(failures, wait.Until(ctx, retryInterval, "the cluster", t.deleteDeclared))
	}
	t.publishers = nil
	return errors.Join(failures...)
}

// settled is how long the queue must be silent before it counts as empty.
const settled = 300 * time.Millisecond

// Drain consumes what is stored, and waits until every confirmed message was delivered and nothing more
// arrives. It gives up when nothing has arrived for the timeout, or for longer if the workload needs
// that, or when ctx ends. It returns how many confirmed messages are missing.
func (t *Traffic) Drain(ctx context.Context, timeout time.Duration) (missing int, err error) {
	promised, _ := checker.GuaranteeOf(t.config.Workload.Name) // the checker says if it is not known
	timeout += promised.Late
	if t.config.Stored.Queue != "" {
		if err := t.startConsumer(t.config.Stored.path(), t.config.Stored.Queue); err != nil {
			return t.recorder.Missing(), err
		}
	}
	delivered, last := t.recorder.Counts().Delivered, time.Now()
	for {
		if now := t.recorder.Counts().Delivered; now != delivered {
			delivered, last = now, time.Now()
		}
		missing = t.recorder.Missing()
		idle := time.Since(last)
		if missing == 0 && idle >= settled || idle >= timeout {
			return missing, nil
		}
		if err := wait.Sleep(ctx, 50*time.Millisecond); err != nil {
			return missing, fmt.Errorf("drain: %w", err)
		}
	}
}

// Close stops everything that still runs. The error joins those with which clients ended.
func (t *Traffic) Close(ctx context.Context) error {
	err := t.StopProducers(ctx)
	t.stopConsumers()
	t.consumers.Wait()
	return errors.Join(append(t.failures, err)...)
}

// failed keeps an error with which a client ended before its time.
func (t *Traffic) failed(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.failures = append(t.failures, err)
}

// Path is one way to the cluster.
type Path struct {
	// Name is as it appears in the history.
	Name string
	// Endpoints are AMQP URIs with credentials: never print them.
	Endpoints []string
}

// Paths are all ways to a stack's cluster: through the load balancers, by the virtual address if there is
// one, straight to the nodes with a choice of all of them, and straight to each node without a choice.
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

// Names are the paths' names, in order.
func Names(paths []Path) []string {
	names := make([]string, len(paths))
	for i, p := range paths {
		names[i] = p.Name
	}
	return names
}

// newMessage is a message whose body follows from its id and size, so that a consumer can tell whether it
// arrived whole.
func newMessage(queue, id string, size int) clients.Message {
	return clients.Message{ID: id, RoutingKey: queue, ContentType: "text/plain", Body: body(id, size)}
}

// body is the id, the size, and as many dots as make up the size. It is never shorter than the first two.
func body(id string, size int) []byte {
	size = max(size, len(id)+len(" 00000000 "))
	b := fmt.Appendf(nil, "%s %08d ", id, size)
	return append(b, bytes.Repeat([]byte{'.'}, size-len(b))...)
}

// identify returns the id under which a delivery goes into the history: the message's, or a description that
// no publish has if the body is not the one it was sent with.
func identify(m clients.Message) string {
	if bytes.Equal(m.Body, body(m.ID, len(m.Body))) {
		return m.ID
	}
	return fmt.Sprintf("%s with another body (%d bytes)", m.ID, len(m.Body))
}
