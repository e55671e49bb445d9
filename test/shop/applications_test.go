//go:build cluster

package shop

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/clients"
	"warren/internal/engine"
	"warren/internal/wait"
	"warren/topology"
)

// application is a publisher and a consumer with a queue between them.
type application struct {
	queue string
	// declare declares what the application needs. It runs on each new connection.
	declare func(*amqp.Channel) error
	// message returns the message with the given number.
	message func(number string) amqp.Publishing
	// consume handles messages until ctx is done, and reports the number of each.
	consume func(ctx context.Context, handled func(number string))
	// losesWhileBusy is true if the application's queue is not durable, and therefore ends with its node. Its
	// messages are still counted.
	losesWhileBusy bool
}

// jobTime is how long a consumer needs for a message. It keeps a busy queue from being empty for long.
const jobTime = 40 * time.Millisecond

// withDefaults returns a message with default properties, which make it transient.
func withDefaults(number string) amqp.Publishing { return amqp.Publishing{Body: []byte(number)} }

func declareQueue(name string, durable bool, arguments amqp.Table) func(*amqp.Channel) error {
	return func(channel *amqp.Channel) error {
		_, err := channel.QueueDeclare(name, durable, false, false, false, arguments)
		return err
	}
}

// plain returns an application that uses amqp091-go without a prefetch limit. Its queue is created on the
// given node.
func (s *shop) plain(queue string, durable bool, node int) *application {
	a := &application{queue: queue, message: withDefaults, losesWhileBusy: !durable}
	a.declare = declareQueue(queue, durable, amqp.Table{"x-queue-leader-locator": "client-local"})
	a.consume = s.plainConsumer(a, func(amqp.Delivery) bool { return true })
	s.onNode(node, a.declare)
	return a
}

// plainConsumer acknowledges the messages for which succeeds returns true, and rejects the others.
func (s *shop) plainConsumer(
	a *application, succeeds func(amqp.Delivery) bool,
) func(context.Context, func(string)) {
	return func(ctx context.Context, handled func(string)) {
		s.keepConnected(ctx, func(channel *amqp.Channel) error {
			if err := a.declare(channel); err != nil {
				return err
			}
			deliveries, err := channel.Consume(a.queue, "", false, false, false, false, nil)
			if err != nil {
				return err
			}
			for delivery := range deliveries {
				if err := wait.Sleep(ctx, jobTime); err != nil {
					return err
				}
				if !succeeds(delivery) {
					err = delivery.Reject(false)
				} else if err = delivery.Ack(false); err == nil {
					handled(string(delivery.Body))
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
	}
}

// retryLoop fails every tenth message once. A queue with a TTL then dead-letters it back to the work queue.
// The work queue is on the last node, and the delay queue on delayNode.
func (s *shop) retryLoop(queue, queueType string, delayNode int) *application {
	deadLetterTo := func(target string) amqp.Table {
		return amqp.Table{
			"x-queue-type": queueType, "x-queue-leader-locator": "client-local",
			"x-dead-letter-exchange": "", "x-dead-letter-routing-key": target,
		}
	}
	delay := deadLetterTo(queue)
	delay["x-message-ttl"] = 1000
	a := &application{queue: queue, message: withDefaults, declare: func(channel *amqp.Channel) error {
		return errors.Join(declareQueue(queue, true, deadLetterTo(queue+".retry"))(channel),
			declareQueue(queue+".retry", true, delay)(channel))
	}}
	a.consume = s.plainConsumer(a, func(delivery amqp.Delivery) bool {
		return delivery.Headers["x-death"] != nil || delivery.Body[len(delivery.Body)-1] != '0'
	})
	s.onNode(delayNode, declareQueue(queue+".retry", true, delay))
	s.onNode(2, a.declare)
	return a
}

// goClient uses Warren's Go client with its defaults, and a queue from the definitions file.
func (s *shop) goClient(t *testing.T, queue string) *application {
	return &application{
		queue: queue, message: withDefaults, declare: func(*amqp.Channel) error { return nil },
		consume: func(ctx context.Context, handled func(string)) {
			consumer, err := clients.NewConsumer([]string{s.outputs.AMQPURL}, queue,
				func(_ context.Context, delivery clients.Delivery) error {
					handled(string(delivery.Body))
					return nil
				})
			if assert.NoError(t, err) {
				_ = consumer.Run(ctx) // A message that is not handled fails the test.
			}
		},
	}
}

// celery runs a real Celery worker. The test sends the tasks itself, because Celery asks for no confirms.
func (s *shop) celery(t *testing.T) *application {
	program, err := os.ReadFile("testdata/tasks.py")
	require.NoError(t, err)
	a := &application{queue: "celery", declare: declareQueue("celery", true, nil)}
	a.message = func(number string) amqp.Publishing {
		return amqp.Publishing{
			DeliveryMode: amqp.Persistent, ContentType: "application/json", ContentEncoding: "utf-8",
			Headers: amqp.Table{"task": "invoice", "id": rand.Text()},
			Body:    fmt.Appendf(nil, "[[%s], {}, {}]", number),
		}
	}
	a.consume = func(ctx context.Context, handled func(string)) {
		worker, err := s.stack.Docker.RunDetached(ctx, &container.Config{
			Image: "warren/celery:5.5", WorkingDir: "/tmp", Env: []string{"AMQP_URL=" + s.outputs.AMQPURL},
			Cmd: []string{"python3", "-m", "celery", "--app", "tasks", "worker"},
			// The label makes the test remove the container together with the stack, even if it is interrupted.
			Labels: map[string]string{topology.LabelStack: s.outputs.Stack},
		}, &container.HostConfig{
			NetworkMode: "host",
			// Celery exits if the node of its queue is down when it connects.
			RestartPolicy: container.RestartPolicy{Name: container.RestartPolicyOnFailure},
		}, engine.File{Path: "/tmp/tasks.py", Content: string(program)})
		if !assert.NoError(t, err) {
			return
		}
		defer func() { assert.NoError(t, s.stack.Docker.Discard(context.WithoutCancel(ctx), worker)) }()
		for wait.Sleep(ctx, 5*time.Second) == nil {
			log, _ := s.stack.Docker.Logs(ctx, worker, 1_000_000) // After an error, the next round reads it again.
			for _, match := range handledTask.FindAllStringSubmatch(log, -1) {
				handled(match[1])
			}
		}
	}
	s.onNode(0, a.declare)
	return a
}

var handledTask = regexp.MustCompile(`handled (\d+)`)

// subscribe keeps an exclusive and an auto-delete queue with a message that is never acknowledged.
func (s *shop) subscribe(ctx context.Context) {
	s.keepConnected(ctx, func(channel *amqp.Channel) error {
		for _, exclusive := range []bool{true, false} {
			queue, err := channel.QueueDeclare("", false, !exclusive, exclusive, false, nil)
			if err != nil {
				return err
			}
			if _, err := channel.Consume(queue.Name, "", false, false, false, false, nil); err != nil {
				return err
			}
			if err := channel.Publish("", queue.Name, false, false, withDefaults("news")); err != nil {
				return err
			}
		}
		if reason := <-channel.NotifyClose(make(chan *amqp.Error, 1)); reason != nil {
			return reason
		}
		return nil
	})
}
