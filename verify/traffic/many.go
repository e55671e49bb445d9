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

// manyConnections is among how many producers, and as many consumers, the queues are shared out at most.
const manyConnections = 20

// ManyQueues is the workload in which so many quorum queues share the rate of one path.
func ManyQueues(n int) Workload {
	return Workload{
		Name: "many-queues",
		Description: fmt.Sprintf("Plain amqp091-go clients spread the messages over %d quorum queues, and "+
			"connect again after %s without a confirm.", n, checker.PlainConfirmTimeout),
		Queue: Queue{Type: topology.QuorumQueue, Count: n},
	}
}

// MinRate is the number of messages a second that keeps n queues active: each gets one every five seconds. A
// queue that gets none while a fault lasts shows no pause, however long it is down.
func MinRate(n int) float64 { return float64(n) / 5 }

// startMany starts the clients of ManyQueues. The queues of the first connection are consumed all the time.
// The others keep their messages until the producers stop, so that the cluster has something to lose.
func (t *Traffic) startMany(producing context.Context, path Path) {
	queues := Queue{Name: t.config.Queue, Count: t.config.Workload.Queue.Count}.Family()
	interval := time.Duration(float64(len(queues)) * float64(time.Second) / t.config.Rate)
	var all []*paced
	for i, q := range queues {
		due := time.Now().Add(interval * time.Duration(i) / time.Duration(len(queues)))
		all = append(all, &paced{queue: q.Name, due: due, interval: interval})
	}
	for share := range slices.Chunk(all, (len(all)+manyConnections-1)/manyConnections) {
		consumer := "consumer " + share[0].queue
		consume := func(b *plainConn) error {
			return together(t.consuming, b, share, func(_ context.Context, q *paced) error {
				return b.each(q.queue, false, func(d amqp.Delivery) bool {
					t.received(consumer, path, deliveryOf(d), false)
					return d.Ack(false) == nil
				})
			})
		}
		t.consumers.Go(func() {
			if share[0] != all[0] {
				<-producing.Done()
			}
			t.reconnect(t.consuming, &t.consumers, consumer, path, consume)
		})
		t.reconnect(producing, &t.producers, "producer "+share[0].queue, path, func(b *plainConn) error {
			if err := b.Confirm(false); err != nil {
				return fmt.Errorf("ask for confirms: %w", err)
			}
			return together(producing, b, share, func(ctx context.Context, q *paced) error {
				return t.publishPaced(ctx, b, path, q)
			})
		})
	}
}

// together works on all queues at once. The first to end ends the connection, and so the others.
func together(
	ctx context.Context, b *plainConn, queues []*paced, work func(context.Context, *paced) error,
) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	defer context.AfterFunc(ctx, b.vanish)()
	var workers sync.WaitGroup
	for _, q := range queues {
		workers.Go(func() { end(work(ctx, q)) })
	}
	workers.Wait()
	return context.Cause(ctx)
}

// paced is a queue that gets a message in each interval, over one connection after the other.
type paced struct {
	queue    string
	due      time.Time
	interval time.Duration
	sent     int
}

var errNoConfirm = errors.New("no confirm")

// publishPaced publishes one message at a time until ctx ends or a confirm does not come. What is not
// confirmed is followed by another message soon, so that the end of a pause is seen.
func (t *Traffic) publishPaced(ctx context.Context, b *plainConn, path Path, q *paced) error {
	for next := q.due; wait.Sleep(ctx, time.Until(next)) == nil; {
		q.sent++
		id := fmt.Sprintf("%s/%06d", q.queue, q.sent)
		done := t.recorder.Attempt(q.queue, path.Name, id).Done
		late := time.AfterFunc(checker.PlainConfirmTimeout, b.vanish) // which also ends a publish that blocks
		confirmation, err := b.PublishWithDeferredConfirm("", q.queue, false, false, amqp.Publishing{
			MessageId: id, DeliveryMode: amqp.Persistent, Body: body(id, t.config.Size)})
		acked := err == nil && confirmation.Wait()
		late.Stop()
		switch {
		case acked:
			done(history.Confirmed, nil)
			q.due = q.due.Add((time.Since(q.due)/q.interval + 1) * q.interval) // what was missed is left out
			next = q.due
		case err != nil || b.IsClosed():
			done(history.Unknown, errNoConfirm)
			return errNoConfirm
		default:
			done(history.Nacked, nil)
			next = time.Now().Add(retryInterval)
		}
	}
	return nil
}
