package bench

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/definitions"
	"warren/internal/parallel"
	"warren/internal/wait"
	"warren/topology"
)

const (
	commandMessageSize = 256
	// inFlight is the publishers' window and the consumers' prefetch, on both sides.
	inFlight = 1000
)

// lane contains the queues of one side. Its messages are moved from a classic queue to a quorum queue for
// work, rejected into a dead-letter queue, resent, and consumed. Each comparison fills its source if the one
// before it has not run.
type lane string

const (
	warrenLane lane = queuePrefix + "a"
	plainLane  lane = queuePrefix + "b"
)

// laneQueue is a queue of a lane.
type laneQueue struct {
	name      string
	arguments amqp.Table
}

func (l lane) old() laneQueue { return l.deadLettering(".old", topology.ClassicQueue) }

// work has no delivery limit, like every quorum queue that move-queue derives from a classic queue.
func (l lane) work() laneQueue {
	q := l.deadLettering(".work", topology.QuorumQueue)
	q.arguments["x-delivery-limit"] = int64(-1)
	return q
}

func (l lane) dead() laneQueue {
	return laneQueue{string(l) + ".dead", amqp.Table{topology.QueueTypeArgument: topology.QuorumQueue}}
}

func (l lane) deadLettering(suffix, queueType string) laneQueue {
	return laneQueue{string(l) + suffix, amqp.Table{
		topology.QueueTypeArgument: queueType,
		"x-dead-letter-exchange":   "", "x-dead-letter-routing-key": l.dead().name,
	}}
}

// declare declares the queue if it is missing, and returns the number of its ready messages.
func (q laneQueue) declare(channel *amqp.Channel) (int, error) {
	declared, err := channel.QueueDeclare(q.name, true, false, false, false, q.arguments)
	return declared.Messages, err
}

// onChannel calls work with a channel through the load balancer, which is also what Warren's clients use.
func (w *workbench) onChannel(ctx context.Context, work func(*amqp.Channel) error) error {
	return wait.WithTimeout(ctx, stallTimeout, func(ctx context.Context) error {
		return withChannel(ctx, w.cluster.Outputs().AMQPURL, work)
	})
}

// fill declares a queue, and publishes as many messages as it lacks.
func (w *workbench) fill(ctx context.Context, q laneQueue) error {
	return w.onChannel(ctx, func(channel *amqp.Channel) error {
		ready, err := q.declare(channel)
		for first := ready; err == nil && first < w.size.messages; first += inFlight {
			err = publishNumbered(channel, q.name, first, min(first+inFlight, w.size.messages), commandMessageSize)
		}
		return err
	})
}

// holds returns a step that waits until a queue has exactly the given number of ready messages.
func (w *workbench) holds(ctx context.Context, q laneQueue, count int) func() error {
	return func() error {
		return w.onChannel(ctx, func(channel *amqp.Channel) error {
			return wait.Within(ctx, stallTimeout, pollInterval, q.name, func(context.Context) error {
				ready, err := q.declare(channel)
				if err != nil {
					return wait.Abort(err)
				}
				if ready != count {
					return fmt.Errorf("it has %d messages instead of %d", ready, count)
				}
				return nil
			})
		})
	}
}

// hasMoved returns a step that waits until all messages have left one queue and are in another.
func (w *workbench) hasMoved(ctx context.Context, from, to laneQueue) func() error {
	return func() error {
		_, err := timed(w.holds(ctx, to, w.size.messages), w.holds(ctx, from, 0))
		return err
	}
}

// receive consumes all messages of a full queue, and calls settle for each of them.
func (w *workbench) receive(ctx context.Context, q laneQueue, settle func(amqp.Delivery) error) error {
	return w.onChannel(ctx, func(channel *amqp.Channel) error {
		if err := channel.Qos(inFlight, 0, false); err != nil {
			return err
		}
		deliveries, err := channel.Consume(q.name, q.name, false, false, false, false, nil)
		if err != nil {
			return err
		}
		for range w.size.messages {
			delivery, open := <-deliveries
			if !open {
				return amqp.ErrClosed
			}
			if err := settle(delivery); err != nil {
				return err
			}
		}
		// The node holds back settlements while a quorum queue is busy, and would drop them with the channel.
		return channel.Cancel(q.name, false)
	})
}

// inBothLanes prepares the two lanes.
func inBothLanes(prepare func(lane) error) error {
	return parallel.Each([]lane{warrenLane, plainLane}, prepare)
}

// enableShovels enables the plugin in the running nodes. As a setting of the stack, it would slow down the
// first deployment, which would then validate it.
func (w *workbench) enableShovels(ctx context.Context) error {
	return parallel.Each(w.cluster.Nodes(), func(node topology.NodeOutput) error {
		_, err := w.cluster.Run(ctx, node.Container, "rabbitmq-plugins", "enable", "rabbitmq_shovel")
		return err
	})
}

// shovel returns the side that moves all messages with a shovel, which deletes itself afterwards.
func (w *workbench) shovel(ctx context.Context, from, to laneQueue) side {
	value := definitions.Canonical(object{
		"src-uri": "amqp://", "src-queue": from.name, "src-delete-after": "queue-length",
		"dest-uri": "amqp://", "dest-queue": to.name, "ack-mode": "on-confirm",
	})
	container := w.cluster.Nodes()[0].Container
	declare := func() error {
		return w.onChannel(ctx, func(channel *amqp.Channel) error {
			_, err := to.declare(channel)
			return err
		})
	}
	return inSteps(declare,
		w.dockerStep(ctx, "exec", container, "rabbitmqctl", "set_parameter", "shovel", from.name, value),
		w.hasMoved(ctx, from, to))
}

func (w *workbench) moveQueue(ctx context.Context) (timing, error) {
	if err := w.enableShovels(ctx); err != nil {
		return timing{}, err
	}
	err := inBothLanes(func(l lane) error {
		err := w.onChannel(ctx, func(channel *amqp.Channel) error {
			_, err := channel.QueueDelete(l.work().name, false, false, false) // An earlier round has filled it.
			return err
		})
		return errors.Join(err, w.fill(ctx, l.old()))
	})
	if err != nil {
		return timing{}, err
	}
	from, to := warrenLane.old(), warrenLane.work()
	warren := w.warrenSide(ctx, "move-queue", from.name, to.name, "--type", "quorum")
	return compare(thenCheck(w.hasMoved(ctx, from, to), warren),
		w.shovel(ctx, plainLane.old(), plainLane.work()))
}

// fillDeadLetters rejects a full work queue into the dead-letter queue, unless that is full already.
func (w *workbench) fillDeadLetters(ctx context.Context, l lane) error {
	var ready int
	err := w.onChannel(ctx, func(channel *amqp.Channel) (err error) {
		ready, err = l.dead().declare(channel)
		return err
	})
	if err != nil || ready > 0 {
		return err
	}
	if err := w.fill(ctx, l.work()); err != nil {
		return err
	}
	// One rejection covers all earlier deliveries. Every size is a multiple of this number.
	const rejectedTogether = 100
	err = w.receive(ctx, l.work(), func(d amqp.Delivery) error {
		if d.DeliveryTag%rejectedTogether != 0 {
			return nil
		}
		return d.Nack(true, false)
	})
	if err != nil {
		return err
	}
	return w.hasMoved(ctx, l.work(), l.dead())()
}

func (w *workbench) listDeadLetters(ctx context.Context) (timing, error) {
	if err := inBothLanes(func(l lane) error { return w.fillDeadLetters(ctx, l) }); err != nil {
		return timing{}, err
	}
	count := strconv.Itoa(w.size.head())
	warren := w.warrenSide(ctx, "dead-letters", "list", "--queue", warrenLane.dead().name, "--count", count,
		"--messages", "--json")
	plain := func() error {
		var messages []object
		request := object{"count": w.size.head(), "ackmode": "ack_requeue_true", "encoding": "auto"}
		err := w.cluster.RabbitMQ().Do(ctx, w.cluster.Nodes()[0].NodeName, stallTimeout, http.MethodPost,
			"queues/%2F/"+plainLane.dead().name+"/get", request, &messages)
		if err == nil && len(messages) != w.size.head() {
			return fmt.Errorf("the API has returned %d messages instead of %s", len(messages), count)
		}
		return err
	}
	isFull := func(l lane) func() error { return w.holds(ctx, l.dead(), w.size.messages) }
	return compare(
		thenCheck(isFull(warrenLane), expecting("bodyBase64", w.size.head(), warren)),
		thenCheck(isFull(plainLane), w.plainClient(ctx, plain)))
}

func (w *workbench) resend(ctx context.Context) (timing, error) {
	if err := w.enableShovels(ctx); err != nil {
		return timing{}, err
	}
	if err := inBothLanes(func(l lane) error { return w.fillDeadLetters(ctx, l) }); err != nil {
		return timing{}, err
	}
	from, to := warrenLane.dead(), warrenLane.work()
	warren := w.warrenSide(ctx, "dead-letters", "resend", "--queue", from.name, "--all")
	return compare(thenCheck(w.hasMoved(ctx, from, to), warren),
		w.shovel(ctx, plainLane.dead(), plainLane.work()))
}

func (w *workbench) consume(ctx context.Context) (timing, error) {
	if err := inBothLanes(func(l lane) error { return w.fill(ctx, l.work()) }); err != nil {
		return timing{}, err
	}
	warren := w.warrenSide(ctx, "consume", "--queue", warrenLane.work().name,
		"--count", strconv.Itoa(w.size.messages), "--prefetch", strconv.Itoa(inFlight))
	plain := func() error {
		return w.receive(ctx, plainLane.work(), func(d amqp.Delivery) error { return d.Ack(false) })
	}
	return compare(
		thenCheck(w.holds(ctx, warrenLane.work(), 0), warren),
		thenCheck(w.holds(ctx, plainLane.work(), 0), w.plainClient(ctx, plain)))
}

func (w *workbench) produce(ctx context.Context) (timing, error) {
	err := inBothLanes(func(l lane) error {
		return w.onChannel(ctx, func(channel *amqp.Channel) error {
			if _, err := l.work().declare(channel); err != nil {
				return err
			}
			_, err := channel.QueuePurge(l.work().name, false)
			return err
		})
	})
	if err != nil {
		return timing{}, err
	}
	warren := w.warrenSide(ctx, "produce", "--queue", warrenLane.work().name, "--rate", "0",
		"--count", strconv.Itoa(w.size.messages), "--size", strconv.Itoa(commandMessageSize),
		"--window", strconv.Itoa(inFlight))
	plain := func() error { return w.fill(ctx, plainLane.work()) }
	return compare(
		thenCheck(w.holds(ctx, warrenLane.work(), w.size.messages), warren),
		thenCheck(w.holds(ctx, plainLane.work(), w.size.messages), w.plainClient(ctx, plain)))
}

// plainClient returns the side of a client that, like Warren's, first gets its credentials from the stack.
func (w *workbench) plainClient(ctx context.Context, run func() error) side {
	readURL := func() error {
		_, err := w.plainOutput(ctx)()
		return err
	}
	return inSteps(readURL, run)
}

// pollInterval is how often the length of a queue is read while messages are on their way.
const pollInterval = 100 * time.Millisecond
