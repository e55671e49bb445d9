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

// endpoint is where the user of the old cluster reaches a virtual host of either cluster.
func endpoint(c *cluster.Cluster, vhost string) string {
	u, _ := url.Parse(c.Outputs().AMQPURL) // Warren has written it
	u.User, u.Path, u.RawPath = url.UserPassword(user, password), "/"+vhost, ""
	return u.String()
}

// programs are producers and consumers as people have them: they declare their queues without a type, connect
// again after an error, and move by a change of their address.
type programs struct {
	t        *testing.T
	recorder *history.Recorder
	// producers and consumers are the clusters that these use.
	producers, consumers atomic.Pointer[cluster.Cluster]
	stops                []func()
}

func newPrograms(t *testing.T, at *cluster.Cluster) *programs {
	p := &programs{t: t, recorder: history.NewRecorder(t.Name(), history.LoadBalancer)}
	p.producers.Store(at)
	p.consumers.Store(at)
	p.recorder.TrafficStarts()
	return p
}

// run works on a channel until the test ends or stop is called, in whichever cluster at names.
func (p *programs) run(
	at *atomic.Pointer[cluster.Cluster], vhost string, work func(*amqp.Channel) error,
) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for wait.Sleep(ctx, 100*time.Millisecond) == nil {
			c := at.Load()
			connection, err := amqp.Dial(endpoint(c, vhost))
			if err != nil {
				continue
			}
			go func() {
				for at.Load() == c && !connection.IsClosed() && wait.Sleep(ctx, 50*time.Millisecond) == nil {
				}
				_ = connection.CloseDeadline(time.Now().Add(time.Second))
			}()
			channel, err := connection.Channel()
			if err == nil {
				err = work(channel)
			}
			if refused, ok := errors.AsType[*amqp.Error](err); ok && refused.Code == amqp.PreconditionFailed {
				p.t.Errorf("a program is refused: %v", err)
				return
			}
			_ = connection.CloseDeadline(time.Now().Add(time.Second))
		}
	})
	stop = func() { cancel(); running.Wait() }
	p.t.Cleanup(stop)
	return stop
}

// publish publishes some messages with the user's ID, and waits for their confirms.
func (p *programs) publish(channel *amqp.Channel, path, queue string, ids ...string) (err error) {
	attempts, confirms := make([]history.Attempt, len(ids)), make([]*amqp.DeferredConfirmation, len(ids))
	for i, id := range ids {
		attempts[i] = p.recorder.Attempt(queue, path, id)
		if err == nil {
			confirms[i], err = channel.PublishWithDeferredConfirm("", queue, false, false,
				amqp.Publishing{MessageId: id, UserId: user, DeliveryMode: amqp.Persistent, Body: make([]byte, 100)})
		}
	}
	for i, attempt := range attempts {
		if confirms[i] != nil && confirms[i].Wait() {
			attempt.Done(history.Confirmed, nil)
		} else {
			err = errors.New("no confirm")
			attempt.Done(history.Unknown, err)
		}
	}
	return err
}

// use starts a producer and a consumer of a queue, which declare it with some arguments.
func (p *programs) use(queue rabbitmq.QueueName, arguments amqp.Table) {
	declare := func(channel *amqp.Channel) error {
		_, err := channel.QueueDeclare(queue.Name, true, false, false, false, arguments)
		return err
	}
	sent := 0
	p.stops = append(p.stops, p.run(&p.producers, queue.VHost, func(channel *amqp.Channel) error {
		err := errors.Join(declare(channel), channel.Confirm(false))
		for ; err == nil; time.Sleep(50 * time.Millisecond) {
			sent++
			err = p.publish(channel, history.LoadBalancer, queue.Name, fmt.Sprint(queue.Name, "-", sent))
		}
		return err
	}))
	p.consume(queue, declare)
}

func (p *programs) consume(queue rabbitmq.QueueName, prepare func(*amqp.Channel) error) {
	p.run(&p.consumers, queue.VHost, func(channel *amqp.Channel) error {
		if err := errors.Join(prepare(channel), channel.Qos(500, 0, false)); err != nil {
			return err
		}
		deliveries, err := channel.Consume(queue.Name, "", false, false, false, false, nil)
		if err != nil {
			return err
		}
		for d := range deliveries {
			p.recorder.Received(history.Delivery{
				ID: d.MessageId, Consumer: queue.Name, Path: history.LoadBalancer, Redelivered: d.Redelivered,
			})
			_ = d.Ack(false) // else it comes again
		}
		return nil
	})
}

// fill publishes so many messages to a queue.
func (p *programs) fill(queue rabbitmq.QueueName, messages int) {
	connection, err := amqp.Dial(endpoint(p.producers.Load(), queue.VHost))
	require.NoError(p.t, err)
	defer connection.Close()
	channel, err := connection.Channel()
	require.NoError(p.t, err)
	require.NoError(p.t, channel.Confirm(false))
	var batch []string
	for i := range messages {
		if batch = append(batch, fmt.Sprint(queue.Name, "-", i)); len(batch) == 1000 || i == messages-1 {
			require.NoError(p.t, p.publish(channel, history.Stored, queue.Name, batch...))
			batch = nil
		}
	}
}

// judge stops the producers, empties some queues that had no consumers, and judges all that has happened.
func (p *programs) judge(stall time.Duration, stored ...rabbitmq.QueueName) checker.Result {
	for _, stop := range p.stops {
		stop()
	}
	p.recorder.TrafficStops()
	for _, queue := range stored {
		p.consume(queue, func(*amqp.Channel) error { return nil })
	}
	_ = wait.Progress(p.t.Context(), min(stall, livetest.Patience), time.Second, "the messages",
		func(context.Context) error { // the checker says what is missing
			if missing := p.recorder.Missing(); missing > 0 {
				return wait.At(missing, errors.New("some are missing"))
			}
			return nil
		})
	p.recorder.Drained()
	result := checker.Check(p.recorder.History(), nil)
	p.t.Logf("%d confirmed, %d lost, %d duplicated", result.Acknowledged, result.Lost.Count,
		result.Duplicated.Count)
	return result
}
