package traffic

import (
	"context"
	"errors"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients"
	"warren/internal/wait"
	"warren/topology"
	"warren/verify/history"
)

// storedPrefetch makes short work of what has been stored.
const storedPrefetch = 500

// startConsumer starts a consumer that takes messages of a queue over a path until consuming ends. If the
// queue dead-letters them, it refuses them, and another consumer takes them there.
func (t *Traffic) startConsumer(path Path, queue string) error {
	name := "consumer " + path.Name
	if !t.config.Workload.Queue.DeadLetters || path.Name == history.Stored {
		return t.consume(name, path, queue, t.handle(name, path))
	}
	refuse := func(_ context.Context, d clients.Delivery) error {
		t.received("refusing "+name, path, d, true)
		return clients.ErrDeadLetter
	}
	return errors.Join(
		t.consume("refusing "+name, path, queue, refuse),
		t.consume(name, path, queue+deadSuffix, t.handle(name, path)))
}

// errOnPurpose is what a handler fails with that is to fail.
var errOnPurpose = errors.New("failed on purpose")

// handle records what a consumer receives.
func (t *Traffic) handle(name string, path Path) clients.Handler {
	return func(_ context.Context, d clients.Delivery) error {
		fails := t.config.Workload.FailOnce && d.DeliveryCount == 0 && path.Name != history.Stored
		t.received(name, path, d, fails)
		if fails {
			return errOnPurpose
		}
		return nil
	}
}

func (t *Traffic) received(name string, path Path, d clients.Delivery, unfinished bool) {
	t.recorder.Received(history.Delivery{
		ID: identify(d.Message), Consumer: name, Path: path.Name, Redelivered: d.Redelivered,
		Unfinished: unfinished, Failures: d.DeliveryCount})
}

// deliveryOf is what counts of a delivery to a plain client.
func deliveryOf(d amqp.Delivery) clients.Delivery {
	return clients.Delivery{Message: clients.Message{ID: d.MessageId, Body: d.Body}, Redelivered: d.Redelivered}
}

// consume consumes a queue until consuming ends.
func (t *Traffic) consume(name string, path Path, queue string, handle clients.Handler) error {
	options := []clients.ConsumerOption{
		clients.WithConnectionName("warren verify " + name), clients.WithTLSConfig(t.config.TLS),
		clients.WithStateChange(t.clientState(name))}
	if path.Name == history.Stored {
		options = append(options, clients.WithPrefetch(storedPrefetch))
	}
	if t.config.Workload.Queue.Type == topology.StreamQueue {
		options = append(options, clients.WithStreamOffset("first"))
	}
	if t.config.Workload.FailOnce {
		options = append(options, clients.WithRetryByQueue())
	}
	c, err := clients.NewConsumer(path.Endpoints, queue, handle, options...)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	t.consumers.Go(func() {
		if err := c.Run(t.consuming); err != nil && t.consuming.Err() == nil {
			t.failed(fmt.Errorf("%s ended: %w", name, err))
		}
	})
	return nil
}

// clientState records the changes of a client's connection. That it is connecting is left out: it always is,
// unless it is something else.
func (t *Traffic) clientState(name string) func(clients.StateChange) {
	record := t.stateChange(name)
	return func(s clients.StateChange) {
		switch s.To {
		case clients.Connecting:
		case clients.Connected:
			record("connected to "+s.Endpoint, nil)
		default:
			record(s.To.String(), s.Err)
		}
	}
}

// stateChange records a new state of a client, and why it came about.
func (t *Traffic) stateChange(name string) func(state string, err error) {
	return func(state string, err error) {
		if err != nil {
			state += ": " + err.Error()
		}
		t.recorder.Event(history.Client, name, state)
	}
}

// earlyWork is how long a consumer that acknowledges early works on a message. At the usual rate it does not
// keep up, so that it always has received more than it has worked on.
const earlyWork = 12 * time.Millisecond

// startEarlyConsumer starts a consumer that has the broker take every message for consumed once it was sent
// (basic.consume with no-ack), as many an application does. What it has received and not worked on is lost
// with its connection.
func (t *Traffic) startEarlyConsumer(path Path, queue string) {
	name := "consumer " + path.Name
	t.reconnect(t.consuming, &t.consumers, name, path, func(b *plainConn) error {
		return b.each(queue, true, func(d amqp.Delivery) bool {
			time.Sleep(earlyWork)
			t.received(name, path, deliveryOf(d), false)
			return true
		})
	})
}

const (
	// hangingPrefetch is how many messages a consumer takes before it hangs.
	hangingPrefetch = 10
	// hangTime is how long it does.
	hangTime = 2 * time.Second
)

// startHangingConsumer starts a consumer that takes some messages, does nothing with them for a while, and
// vanishes; then it comes again. It ends with the producers, so that others get what it had.
func (t *Traffic) startHangingConsumer(producing context.Context, path Path, queue string) {
	name := "hanging consumer " + path.Name
	t.reconnect(producing, &t.producers, name, path, func(b *plainConn) error {
		defer b.vanish()
		if err := b.Qos(hangingPrefetch, 0, false); err != nil {
			return err
		}
		taken := 0
		err := b.each(queue, false, func(d amqp.Delivery) bool {
			t.received(name, path, deliveryOf(d), true)
			taken++
			return taken < hangingPrefetch
		})
		if err != nil {
			return err
		}
		return wait.Sleep(producing, hangTime)
	})
}
