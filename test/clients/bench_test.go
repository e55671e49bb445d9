//go:build cluster

package clients_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	. "warren/clients"
)

// benchSeconds is how long each benchmark case publishes, in seconds.
const benchSeconds = 10

// benchCase describes a benchmark case. size is the message size in bytes, and window is the maximum number
// of unconfirmed messages per publisher. pairs is the number of publisher pairs, each of which consists of
// a Producer and a plain amqp091-go publisher.
type benchCase struct{ size, window, pairs int }

func (bench benchCase) String() string {
	return fmt.Sprintf("size=%d/window=%d/clients=%d", bench.size, bench.window, bench.pairs)
}

// BenchmarkProducerAgainstBare compares Producer with an optimal publish loop in plain amqp091-go, which is
// called the bare publisher here. Both publish persistent messages with the same window and properties to
// quorum queues, directly on the leader's node. The benchmark reports both rates and their ratio. The two
// run concurrently under the same conditions, so the ratio is meaningful even on a busy machine.
func BenchmarkProducerAgainstBare(b *testing.B) {
	for _, bench := range []benchCase{
		{1 << 10, 256, 3}, {1 << 10, 256, 1}, {1 << 10, 1, 1}, {1 << 10, 1, 8},
		{64 << 10, 256, 1}, {64 << 10, 16, 3}, {16, 1000, 1},
	} {
		b.Run(bench.String(), func(b *testing.B) { bench.run(b) })
	}
}

func (bench benchCase) run(b *testing.B) {
	nodeURL := readOutputs(b).AMQPURLs[0]
	args := amqp.Table{"x-queue-leader-locator": "client-local", "x-max-length": 10_000}
	body := make([]byte, bench.size)
	ctx := context.Background()
	var bareConfirmed, producerConfirmed atomic.Int64
	for b.Loop() {
		var loops []func(stop <-chan struct{})
		for range bench.pairs {
			loops = append(loops, bench.bareLoop(b, nodeURL, declareQueue(b, nodeURL, args), body, &bareConfirmed))
			p := newTestProducer(b, []string{nodeURL}, WithWindow(bench.window))
			queue := declareQueue(b, nodeURL, args)
			require.NoError(b, p.Publish(ctx, Message{RoutingKey: queue})) // wait for the connection
			loops = append(loops, func(stop <-chan struct{}) {
				bench.publishLoop(stop, &producerConfirmed, func() func() bool {
					c, err := p.PublishAsync(ctx, Message{RoutingKey: queue, Body: body})
					if err != nil {
						return func() bool { return false }
					}
					return func() bool { return c.Wait(ctx) == nil }
				})
			})
		}
		stop := make(chan struct{})
		var running sync.WaitGroup
		for _, loop := range loops {
			running.Go(func() { loop(stop) })
		}
		time.AfterFunc(benchSeconds*time.Second, func() { close(stop) })
		running.Wait()
	}
	seconds := float64(b.N * benchSeconds)
	b.ReportMetric(float64(bareConfirmed.Load())/seconds, "bare-messages/s")
	b.ReportMetric(float64(producerConfirmed.Load())/seconds, "producer-messages/s")
	b.ReportMetric(float64(producerConfirmed.Load())/float64(bareConfirmed.Load()), "ratio")
}

// bareLoop opens a channel with plain amqp091-go, and returns a function that runs publishLoop on that
// channel.
func (bench benchCase) bareLoop(b *testing.B, nodeURL, queue string, body []byte,
	confirmed *atomic.Int64) func(<-chan struct{}) {
	ch := dialBroker(b, nodeURL)
	require.NoError(b, ch.Confirm(false))
	return func(stop <-chan struct{}) {
		bench.publishLoop(stop, confirmed, func() func() bool {
			c, err := ch.PublishWithDeferredConfirm("", queue, true, false, amqp.Publishing{
				MessageId:   "00000000-0000-0000-0000-000000000000",
				ContentType: "application/octet-stream", Timestamp: time.Now(),
				DeliveryMode: amqp.Persistent, Body: body,
			})
			if err != nil {
				return func() bool { return false }
			}
			return c.Wait
		})
	}
}

// publishLoop publishes until stop is closed, with at most l.window unconfirmed messages, and counts the
// confirmed messages. publish sends one message, and returns a function that waits for the confirm and
// reports whether it was positive.
func (bench benchCase) publishLoop(
	stop <-chan struct{}, confirmed *atomic.Int64, publish func() (wait func() bool),
) {
	// window is a ring of the wait functions of the latest messages. Before a slot is reused, the loop waits
	// for the confirm of the message in it.
	window := make([]func() bool, bench.window)
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		default:
		}
		slot := i % bench.window
		if wait := window[slot]; wait != nil && wait() {
			confirmed.Add(1)
		}
		window[slot] = publish()
	}
}
