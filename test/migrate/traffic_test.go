//go:build cluster

package migrate

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livetest"
	"warren/verify/checker"
	"warren/verify/history"
)

// endpoint returns the AMQP URL that the applications use for a virtual host of either cluster.
func endpoint(c *cluster.Cluster, vhost string) string {
	u, _ := url.Parse(c.Outputs().AMQPURL) // Warren generated the URL, so it is valid.
	u.User = url.UserPassword(user, password)
	u.Path = "/" + vhost
	u.RawPath = ""
	return u.String()
}

// workload simulates typical producers and consumers. They declare their queues without a type, reconnect
// after an error, and move to another cluster by changing their URL.
type workload struct {
	t        *testing.T
	recorder *history.Recorder
	// producerCluster and consumerCluster are the clusters that the producers and the consumers currently
	// connect to.
	producerCluster, consumerCluster atomic.Pointer[cluster.Cluster]
	// stopProducers contains a function for each producer that stops it.
	stopProducers []func()
}

// newWorkload returns a workload without clients. If the test will call startClients, paths must contain
// history.LoadBalancer, so that verify fails if those clients published nothing.
func newWorkload(t *testing.T, target *cluster.Cluster, paths ...string) *workload {
	w := &workload{t: t, recorder: history.NewRecorder(t.Name(), paths...)}
	w.producerCluster.Store(target)
	w.consumerCluster.Store(target)
	w.recorder.TrafficStarts()
	return w
}

// run repeatedly calls work with a channel to the cluster that target points to, until the test ends or
// stop is called. It reconnects after an error, and when target is changed to point to another cluster.
func (w *workload) run(
	target *atomic.Pointer[cluster.Cluster], vhost string, work func(*amqp.Channel) error,
) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for wait.Sleep(ctx, 100*time.Millisecond) == nil {
			c := target.Load()
			connection, err := amqp.Dial(endpoint(c, vhost))
			if err != nil {
				continue
			}
			go func() {
				// Close the connection when the target changes or the client is stopped.
				for target.Load() == c && !connection.IsClosed() {
					if err := wait.Sleep(ctx, 50*time.Millisecond); err != nil {
						break
					}
				}
				_ = connection.CloseDeadline(time.Now().Add(time.Second))
			}()
			channel, err := connection.Channel()
			if err == nil {
				err = work(channel)
			}
			if amqpErr, ok := errors.AsType[*amqp.Error](err); ok && amqpErr.Code == amqp.PreconditionFailed {
				w.t.Errorf("the broker rejected an application's request: %v", err)
				return
			}
			_ = connection.CloseDeadline(time.Now().Add(time.Second))
		}
	})
	stop = func() {
		cancel()
		wg.Wait()
	}
	w.t.Cleanup(stop)
	return stop
}

// publish publishes one message for each ID, with the user_id property set, and waits for the confirms.
// path is the label under which the history records the messages, such as history.LoadBalancer. It does not
// affect how they are sent.
func (w *workload) publish(channel *amqp.Channel, path, queue string, ids ...string) (err error) {
	attempts := make([]history.Attempt, len(ids))
	confirms := make([]*amqp.DeferredConfirmation, len(ids))
	for i, id := range ids {
		attempts[i] = w.recorder.Attempt(queue, path, id)
		if err == nil {
			confirms[i], err = channel.PublishWithDeferredConfirm("", queue, false, false,
				amqp.Publishing{MessageId: id, UserId: user, DeliveryMode: amqp.Persistent, Body: make([]byte, 100)})
		}
	}
	for i, attempt := range attempts {
		if confirms[i] != nil && confirms[i].Wait() {
			attempt.Done(history.Confirmed, nil)
		} else {
			err = errors.New("the message was not confirmed")
			attempt.Done(history.Unknown, err)
		}
	}
	return err
}

// startClients starts a producer and a consumer for a queue. Both declare the queue with the given
// arguments.
func (w *workload) startClients(queue rabbitmq.QueueName, arguments amqp.Table) {
	declare := func(channel *amqp.Channel) error {
		_, err := channel.QueueDeclare(queue.Name, true, false, false, false, arguments)
		return err
	}
	sent := 0
	w.stopProducers = append(w.stopProducers,
		w.run(&w.producerCluster, queue.VHost, func(channel *amqp.Channel) error {
			if err := declare(channel); err != nil {
				return err
			}
			if err := channel.Confirm(false); err != nil {
				return err
			}
			for {
				sent++
				err := w.publish(channel, history.LoadBalancer, queue.Name, fmt.Sprint(queue.Name, "-", sent))
				if err != nil {
					return err
				}
				time.Sleep(50 * time.Millisecond)
			}
		}))
	w.consume(queue, declare)
}

// consume starts a consumer that records the deliveries from a queue. It calls prepare on each new channel.
func (w *workload) consume(queue rabbitmq.QueueName, prepare func(*amqp.Channel) error) {
	w.run(&w.consumerCluster, queue.VHost, func(channel *amqp.Channel) error {
		if err := prepare(channel); err != nil {
			return err
		}
		if err := channel.Qos(500, 0, false); err != nil {
			return err
		}
		deliveries, err := channel.Consume(queue.Name, "", false, false, false, false, nil)
		if err != nil {
			return err
		}
		for d := range deliveries {
			w.recorder.Received(history.Delivery{
				ID: d.MessageId, Consumer: queue.Name, Path: history.LoadBalancer, Redelivered: d.Redelivered,
			})
			_ = d.Ack(false) // If this fails, the message is redelivered.
		}
		return nil
	})
}

// fill publishes the given number of messages to a queue.
func (w *workload) fill(queue rabbitmq.QueueName, messages int) {
	connection, err := amqp.Dial(endpoint(w.producerCluster.Load(), queue.VHost))
	require.NoError(w.t, err)
	defer connection.Close()
	channel, err := connection.Channel()
	require.NoError(w.t, err)
	require.NoError(w.t, channel.Confirm(false))
	var batch []string
	for i := range messages {
		batch = append(batch, fmt.Sprint(queue.Name, "-", i))
		if len(batch) == 1000 || i == messages-1 {
			require.NoError(w.t, w.publish(channel, history.Stored, queue.Name, batch...))
			batch = nil
		}
	}
}

// verify stops the producers, and starts consumers for the queues in stored, which have had no consumers so
// far. It waits until all messages have arrived, or until none has arrived for the given timeout, and then
// checks the recorded history.
func (w *workload) verify(stallTimeout time.Duration, stored ...rabbitmq.QueueName) checker.Result {
	for _, stop := range w.stopProducers {
		stop()
	}
	w.recorder.TrafficStops()
	for _, queue := range stored {
		w.consume(queue, func(*amqp.Channel) error { return nil })
	}
	// The error is ignored, because the checker reports which messages are missing.
	_ = wait.WhileProgressing(w.t.Context(), min(stallTimeout, livetest.RecoveryTimeout), time.Second,
		"the messages",
		func(context.Context) error {
			if missing := w.recorder.Missing(); missing > 0 {
				return wait.AtStage(missing, errors.New("some messages are missing"))
			}
			return nil
		})
	w.recorder.Drained()
	result := checker.Check(w.recorder.History(), nil)
	w.t.Logf("%d confirmed, %d lost, %d duplicated", result.Confirmed, result.Lost.Count,
		result.Duplicated.Count)
	return result
}
