package traffic

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/internal/wait"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/history"
)

// maxManyQueuesConnections is the maximum number of groups into which the queues are divided. Each group
// has one producer connection and one consumer connection.
const maxManyQueuesConnections = 20

// ManyQueues returns the workload that spreads the configured message rate over n quorum queues.
func ManyQueues(n int) Workload {
	return Workload{
		Name: "many-queues",
		Description: fmt.Sprintf("Plain amqp091-go clients spread the messages over %d quorum queues, and "+
			"reconnect after %s without a confirm.", n, checker.PlainConfirmTimeout),
		Queue: Queue{Type: topology.QuorumQueue, Count: n},
	}
}

// MinRate returns the total rate, in messages per second, at which each of n queues gets a message every
// five seconds. A lower rate could hide an outage, which cannot be detected for a queue that gets no
// messages during the fault.
func MinRate(n int) float64 { return float64(n) / 5 }

// startManyQueues starts the clients of the ManyQueues workload. The queues are divided into groups, each
// with one producer connection and one consumer connection. The first group is consumed continuously. The
// other groups keep their messages until the producers stop, so that the cluster holds data that it could
// lose.
func (t *Traffic) startManyQueues(producerCtx context.Context, path Path) {
	queues := Queue{Name: t.config.Queue, Count: t.config.Workload.Queue.Count}.Family()
	interval := time.Duration(float64(len(queues)) * float64(time.Second) / t.config.Rate)
	var all []*pacedQueue
	for i, q := range queues {
		// Spread the queues' first messages evenly over one interval.
		due := time.Now().Add(interval * time.Duration(i) / time.Duration(len(queues)))
		all = append(all, &pacedQueue{queue: q.Name, producer: q.Name, due: due, interval: interval})
	}
	for group := range slices.Chunk(all, (len(all)+maxManyQueuesConnections-1)/maxManyQueuesConnections) {
		consumer := "consumer " + group[0].queue
		consume := func(conn *plainConn) error {
			return runForEachQueue(t.consumerCtx, conn, group, func(_ context.Context, q *pacedQueue) error {
				return conn.consumeEach(q.queue, false, func(d amqp.Delivery) bool {
					t.recordDelivery(consumer, path, toDelivery(d), false)
					return d.Ack(false) == nil
				})
			})
		}
		t.consumers.Go(func() {
			// Every group but the first starts consuming only when the producers stop.
			if group[0] != all[0] {
				<-producerCtx.Done()
			}
			t.runWithReconnect(t.consumerCtx, &t.consumers, consumer, path, consume)
		})
		t.runWithReconnect(producerCtx, &t.producers, "producer "+group[0].queue, path,
			func(conn *plainConn) error {
				if err := conn.Confirm(false); err != nil {
					return fmt.Errorf("enabling publisher confirms: %w", err)
				}
				return runForEachQueue(producerCtx, conn, group, func(ctx context.Context, q *pacedQueue) error {
					return t.publishPaced(ctx, conn, path, q)
				})
			})
	}
}

// runForEachQueue calls work concurrently for every queue. As soon as any call returns, runForEachQueue
// drops the connection, which stops the other calls.
func runForEachQueue(
	ctx context.Context, conn *plainConn, queues []*pacedQueue, work func(context.Context, *pacedQueue) error,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(ctx, conn.abort)()
	var workers sync.WaitGroup
	for _, q := range queues {
		workers.Go(func() { cancel(work(ctx, q)) })
	}
	workers.Wait()
	return context.Cause(ctx)
}

// pacedQueue is the publishing schedule of a queue that gets one message per interval. The schedule is
// preserved across reconnects.
type pacedQueue struct {
	queue string
	// producer is the name of the client in the history, and the prefix of its message IDs.
	producer string
	// due is when the next message is to be published.
	due      time.Time
	interval time.Duration
	sent     int
}

var errNoConfirm = errors.New("no confirm")

// publishPaced publishes one message at a time until ctx is done or a confirm times out. After a message
// that is not confirmed, the next message is sent without waiting for the queue's next interval, so that
// the end of the outage is measured accurately.
func (t *Traffic) publishPaced(ctx context.Context, conn *plainConn, path Path, q *pacedQueue) error {
	for next := q.due; wait.Sleep(ctx, time.Until(next)) == nil; {
		q.sent++
		id := fmt.Sprintf("%s/%06d", q.producer, q.sent)
		done := t.recorder.Attempt(q.producer, path.Name, id).Done
		timeout := time.AfterFunc(checker.PlainConfirmTimeout, conn.abort) // also interrupts a blocked publish
		confirmation, err := conn.PublishWithDeferredConfirm("", q.queue, false, false, amqp.Publishing{
			MessageId: id, DeliveryMode: amqp.Persistent, Body: messageBody(id, t.config.Size)})
		acked := err == nil && confirmation.Wait()
		timeout.Stop()
		switch {
		case acked:
			done(history.Confirmed, nil)
			q.due = q.due.Add((time.Since(q.due)/q.interval + 1) * q.interval) // skip the missed intervals
			next = q.due
		case err != nil || conn.IsClosed():
			done(history.Unknown, errNoConfirm)
			return errNoConfirm
		default:
			done(history.Nacked, nil)
			next = time.Now().Add(retryInterval)
		}
	}
	return nil
}
