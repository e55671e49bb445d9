//go:build cluster

package shop

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/topology"
)

// patience limits each wait for the applications, on a machine that may be slow.
const patience = 2 * time.Minute

// shop is a stack with applications, and the record of their messages.
type shop struct {
	t            *testing.T
	stack        *livestack.Stack
	outputs      topology.Outputs
	cluster      *cluster.Cluster
	applications []*application

	mutex sync.Mutex
	// sent is the number of the last message. confirmed and handled contain numbers by the name of the queue.
	sent               int
	confirmed, handled map[string]map[string]bool
}

func (s *shop) record(book map[string]map[string]bool, queue, number string) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if book[queue] == nil {
		book[queue] = map[string]bool{}
	}
	book[queue][number] = true
}

// publish publishes the next message, and records it if the queue confirms it.
func (s *shop) publish(channel *amqp.Channel, a *application) error {
	s.mutex.Lock()
	s.sent++
	number := strconv.Itoa(s.sent)
	s.mutex.Unlock()
	confirmation, err := channel.PublishWithDeferredConfirm("", a.queue, false, false, a.message(number))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), 10*time.Second)
	defer cancel()
	confirmed, err := confirmation.WaitContext(ctx)
	if confirmed {
		s.record(s.confirmed, a.queue, number)
	}
	return err
}

// withChannel calls use with a channel in confirm mode. Its connection is closed when ctx is done.
func (s *shop) withChannel(ctx context.Context, url string, use func(*amqp.Channel) error) error {
	connection, err := amqp.Dial(url)
	if err != nil {
		return err
	}
	// An error means that the connection is already closed.
	disconnect := func() { _ = connection.CloseDeadline(time.Now().Add(5 * time.Second)) }
	defer disconnect()
	defer context.AfterFunc(ctx, disconnect)()
	channel, err := connection.Channel()
	if err != nil {
		return err
	}
	if err := channel.Confirm(false); err != nil {
		return err
	}
	return use(channel)
}

// onNode calls use with a channel on one node, and requires it to succeed.
func (s *shop) onNode(node int, use func(*amqp.Channel) error) {
	s.t.Helper()
	require.NoError(s.t, s.withChannel(s.t.Context(), s.outputs.AMQPURLs[node], use))
}

// keepConnected calls use with a channel through the load balancer, and reconnects until ctx is done.
func (s *shop) keepConnected(ctx context.Context, use func(*amqp.Channel) error) {
	for ctx.Err() == nil {
		_ = s.withChannel(ctx, s.outputs.AMQPURL, use) // Restarts of nodes close connections.
		_ = wait.Sleep(ctx, time.Second)
	}
}

// inBackground calls run for each application, until the returned function is called or the test ends.
func (s *shop) inBackground(run func(context.Context, *application)) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	for _, a := range s.applications {
		running.Go(func() { run(ctx, a) })
	}
	stop = func() {
		cancel()
		running.Wait()
	}
	s.t.Cleanup(stop)
	return stop
}

func (s *shop) startConsumers() {
	s.inBackground(func(ctx context.Context, a *application) {
		a.consume(ctx, func(number string) { s.record(s.handled, a.queue, number) })
	})
}

// startPublishers publishes somewhat more slowly than the consumers work.
func (s *shop) startPublishers() (stop func()) {
	return s.inBackground(func(ctx context.Context, a *application) {
		s.keepConnected(ctx, func(channel *amqp.Channel) error {
			for wait.Sleep(ctx, jobTime*3/2) == nil {
				if err := s.publish(channel, a); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// counts asks each queue for the number of its messages. The applications must not be consuming.
func (s *shop) counts(t *testing.T) map[string]int {
	counts := map[string]int{}
	for _, a := range s.applications {
		count := func(channel *amqp.Channel) error {
			queue, err := channel.QueueDeclarePassive(a.queue, true, false, false, false, nil)
			counts[a.queue] = queue.Messages
			return err
		}
		assert.NoError(t, s.withChannel(t.Context(), s.outputs.AMQPURLs[0], count), a.queue)
	}
	return counts
}

// requireAllHandled waits until the consumers have handled every confirmed message.
func (s *shop) requireAllHandled(t *testing.T, wasBusy bool) {
	t.Helper()
	allHandled := func(context.Context) error {
		s.mutex.Lock()
		defer s.mutex.Unlock()
		for _, a := range s.applications {
			missing := slices.DeleteFunc(slices.Sorted(maps.Keys(s.confirmed[a.queue])),
				func(number string) bool { return s.handled[a.queue][number] })
			if len(missing) > 0 && (!wasBusy || !a.losesWhileBusy) {
				return fmt.Errorf("%d of the %d confirmed messages of %s are missing", len(missing),
					len(s.confirmed[a.queue]), a.queue)
			}
		}
		return nil
	}
	err := wait.Within(t.Context(), patience, time.Second, "the consumers", allHandled)
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for _, a := range s.applications {
		t.Logf("%s: %d confirmed, %d handled", a.queue, len(s.confirmed[a.queue]), len(s.handled[a.queue]))
	}
	require.NoError(t, err)
}
