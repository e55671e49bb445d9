//go:build cluster

package clients_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	. "warren/clients"
)

// discard is a handler that accepts every message and does nothing with it.
func discard(context.Context, Delivery) error { return nil }

//cluster:shared
func TestDeletedQueue(t *testing.T) {
	uri := readOutputs(t).AMQPURL
	queue := declareQueue(t, uri, nil)
	var states stateLog
	var handled atomic.Int64
	_, stop := startConsumer(t, []string{uri}, queue, func(context.Context, Delivery) error {
		handled.Add(1)
		return nil
	}, WithStateChange(states.record))
	publishAll(t, uri, queue, "before")
	eventually(t, func() bool { return handled.Load() == 1 }, "the first message should be handled")

	_, err := dialBroker(t, uri).QueueDelete(queue, false, false, false)
	require.NoError(t, err)
	eventually(t, func() bool { return errors.Is(states.lastError(), ErrQueueNotFound) },
		"the consumer should report why it is waiting")

	declareNamedQueue(t, uri, queue, nil)
	publishAll(t, uri, queue, "after")
	eventually(t, func() bool { return handled.Load() == 2 },
		"the consumer should resume after the queue is recreated")
	require.NoError(t, stop())
}

//cluster:shared
func TestRequiredQueue(t *testing.T) {
	c, err := NewConsumer([]string{readOutputs(t).AMQPURL}, "no such queue", discard, WithRequiredQueue())
	require.NoError(t, err)
	require.ErrorIs(t, c.Run(testContext(t, testTimeout)), ErrQueueNotFound)
}

// Poison messages are dead-lettered. A message that always fails is dead-lettered at the delivery limit,
// and a message that fails with ErrDeadLetter is dead-lettered immediately.
//
//cluster:shared
func TestPoison(t *testing.T) {
	const limit = 3
	uri := readOutputs(t).AMQPURL
	deadLetterQueue := declareQueue(t, uri, nil)
	queue := declareQueue(t, uri, amqp.Table{
		"x-delivery-limit": limit, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": deadLetterQueue,
	})
	var mu sync.Mutex
	tries := make(map[string]int)
	_, stop := startConsumer(t, []string{uri}, queue, func(_ context.Context, d Delivery) error {
		mu.Lock()
		defer mu.Unlock()
		body := string(d.Body)
		tries[body]++
		switch body {
		case "fails":
			return errors.New("simulated failure")
		case "panics":
			panic("simulated failure")
		case "rejected":
			return fmt.Errorf("permanent failure: %w", ErrDeadLetter)
		case "fails once":
			if tries[body] == 1 {
				return errors.New("not yet")
			}
		}
		return nil
	})
	publishAll(t, uri, queue, "fails", "panics", "rejected", "fails once", "good")

	channel := dialBroker(t, uri)
	deadLettered := make(map[string]bool)
	eventually(t, func() bool {
		if d, ok, err := channel.Get(deadLetterQueue, true); err == nil && ok {
			deadLettered[string(d.Body)] = true
		}
		return len(deadLettered) == 3
	}, "three messages should be dead-lettered")
	require.Equal(t, map[string]bool{"fails": true, "panics": true, "rejected": true}, deadLettered)
	eventually(t, func() bool {
		mu.Lock()
		defer mu.Unlock()
		return tries["fails once"] == 2 && tries["good"] == 1
	}, "the other messages should be handled")
	require.NoError(t, stop())
	require.Equal(t, 1, tries["rejected"])
	for _, poison := range []string{"fails", "panics"} {
		require.Equal(t, limit+1, tries[poison],
			"%s: expected the first delivery plus as many redeliveries as the limit allows", poison)
	}
	remaining, err := channel.QueueDeclarePassive(queue, true, false, false, false, nil)
	require.NoError(t, err)
	require.Zero(t, remaining.Messages)
}

// Shutdown waits for the running handlers and acknowledges their messages. The remaining messages are
// requeued, and count as redelivered but not as failed.
//
//cluster:shared
func TestGracefulShutdown(t *testing.T) {
	uri := readOutputs(t).AMQPURL
	queue := declareQueue(t, uri, nil)
	publishAll(t, uri, queue, "1", "2", "3", "4", "5", "6", "7", "8", "9", "10")

	started := make(chan struct{}, 10)
	release := make(chan struct{})
	c, stop := startConsumer(t, []string{uri}, queue, func(ctx context.Context, _ Delivery) error {
		started <- struct{}{}
		select {
		case <-release:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}, WithConcurrency(2))
	// Wait until both concurrent handlers are running, with messages 1 and 2.
	<-started
	<-started
	stopped := make(chan error)
	go func() { stopped <- stop() }()
	select {
	case err := <-stopped:
		t.Fatalf("Run did not wait for the handlers: %v", err)
	case <-time.After(200 * time.Millisecond):
	}
	close(release)
	require.NoError(t, <-stopped)
	require.EqualValues(t, 2, c.Stats().Handled)

	// A second consumer receives the eight messages that the first one did not handle.
	var bodies []string
	var handled atomic.Int64
	_, stop = startConsumer(t, []string{uri}, queue, func(_ context.Context, d Delivery) error {
		bodies = append(bodies, string(d.Body))
		handled.Add(1)
		return nil
	})
	eventually(t, func() bool { return handled.Load() == 8 }, "the unhandled messages should be delivered again")
	require.NoError(t, stop())
	require.ElementsMatch(t, []string{"3", "4", "5", "6", "7", "8", "9", "10"}, bodies)
}

// If a handler exceeds the shutdown timeout, its context is cancelled and Run returns an error.
//
//cluster:shared
func TestShutdownTimeout(t *testing.T) {
	uri := readOutputs(t).AMQPURL
	queue := declareQueue(t, uri, nil)
	publishAll(t, uri, queue, "endless")
	started := make(chan struct{}, 1)
	cancelled := make(chan struct{})
	_, stop := startConsumer(t, []string{uri}, queue, func(ctx context.Context, _ Delivery) error {
		started <- struct{}{}
		<-ctx.Done()
		close(cancelled)
		return ctx.Err()
	}, WithShutdownTimeout(100*time.Millisecond))
	<-started
	require.ErrorContains(t, stop(), "did not finish: timed out after 100ms")
	<-cancelled
}
