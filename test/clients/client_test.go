//go:build cluster

package clients_test

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	. "warren/clients"
)

// newClusterClient creates a client and closes it when the test ends.
func newClusterClient(t *testing.T, endpoints []string) *Client {
	t.Helper()
	c, err := NewClient(endpoints)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(testContext(t, testTimeout)) })
	return c
}

// declareForTest declares a queue with a unique name and deletes it when the test ends.
func declareForTest(t *testing.T, c *Client, q Queue) string {
	t.Helper()
	q.Name = fmt.Sprintf("%s-%d", t.Name(), time.Now().UnixNano())
	_, err := c.DeclareQueue(testContext(t, testTimeout), q)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
		defer cancel()
		require.NoError(t, c.DeleteQueue(ctx, q.Name))
	})
	return q.Name
}

// runConsumer runs a consumer on the client's connection until stop is called or the test ends.
func runConsumer(t *testing.T, c *Client, queue string, h Handler,
	opts ...ConsumerOption) (stop func() error) {
	t.Helper()
	consumer, err := c.NewConsumer(queue, h, opts...)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	runErr := make(chan error, 1)
	go func() { runErr <- consumer.Run(ctx) }()
	stop = sync.OnceValue(func() error {
		cancel()
		return <-runErr
	})
	t.Cleanup(func() { _ = stop() })
	return stop
}

//cluster:shared
func TestDeclarations(t *testing.T) {
	c := newClusterClient(t, []string{readOutputs(t).AMQPURL})
	ctx := testContext(t, testTimeout)
	queue := declareForTest(t, c, Queue{Arguments: map[string]any{"x-max-length": 100}})
	_, err := c.DeclareQueue(ctx, Queue{Name: queue, Arguments: map[string]any{"x-max-length": 100}})
	require.NoError(t, err, "an identical declaration must succeed")
	_, err = c.DeclareQueue(ctx, Queue{Name: queue, Type: Classic})
	require.ErrorIs(t, err, ErrNotEquivalent)
	_, err = c.InspectQueue(ctx, "no such queue")
	require.ErrorIs(t, err, ErrQueueNotFound)

	exchange := queue + "-x"
	require.ErrorIs(t, c.InspectExchange(ctx, exchange), ErrExchangeNotFound)
	require.NoError(t, c.DeclareExchange(ctx, Exchange{Name: exchange, Type: "topic"}))
	defer func() { require.NoError(t, c.DeleteExchange(ctx, exchange)) }()
	require.ErrorIs(t, c.DeclareExchange(ctx, Exchange{Name: exchange}), ErrNotEquivalent)
	require.NoError(t, c.InspectExchange(ctx, exchange))
	binding := Binding{Exchange: exchange, Queue: queue, RoutingKey: "orders.*"}
	require.NoError(t, c.Bind(ctx, binding))

	p, err := c.NewProducer()
	require.NoError(t, err)
	defer p.Close(ctx)
	require.NoError(t, p.Publish(ctx, Message{Exchange: exchange, RoutingKey: "orders.new"}))
	require.ErrorIs(t, p.Publish(ctx, Message{Exchange: exchange, RoutingKey: "none"}), ErrUnroutable)
	require.NoError(t, p.Publish(ctx, Message{Exchange: exchange, RoutingKey: "none", NotMandatory: true}))
	eventually(t, func() bool {
		info, err := c.InspectQueue(ctx, queue)
		return err == nil && info.Messages == 1
	}, "the message should be in the queue")
	require.NoError(t, c.Unbind(ctx, binding))
	require.ErrorIs(t, p.Publish(ctx, Message{Exchange: exchange, RoutingKey: "orders.new"}), ErrUnroutable)
	require.NoError(t, c.DeleteQueue(ctx, "no such queue"))
}

//cluster:shared
func TestRequestAndReply(t *testing.T) {
	uri := readOutputs(t).AMQPURL
	c := newClusterClient(t, []string{uri})
	queue := declareForTest(t, c, Queue{Type: Classic})
	p := newTestProducer(t, []string{uri})
	// The responder echoes each request, except that it never replies to the request "silence".
	stop := runConsumer(t, c, queue, Respond(p, func(_ context.Context, d Delivery) (Message, error) {
		if string(d.Body) == "silence" {
			return Message{}, ErrDeadLetter
		}
		return Message{Body: append([]byte("re: "), d.Body...)}, nil
	}), WithConcurrency(8))
	r := c.NewRequester()
	defer func() { require.NoError(t, r.Close(testContext(t, testTimeout))) }()
	var requests sync.WaitGroup
	for i := range 100 {
		requests.Go(func() {
			d, err := r.Request(testContext(t, testTimeout), Message{RoutingKey: queue, Body: fmt.Append(nil, i)})
			require.NoError(t, err)
			require.Equal(t, fmt.Sprint("re: ", i), string(d.Body))
		})
	}
	requests.Wait()
	_, err := r.Request(testContext(t, testTimeout), Message{RoutingKey: "no such queue"})
	require.ErrorIs(t, err, ErrUnroutable)
	_, err = r.Request(testContext(t, time.Second), Message{RoutingKey: queue, Body: []byte("silence")})
	require.ErrorIs(t, err, ErrNoReply)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.NoError(t, stop())
}

// A quorum queue with delayed retry waits before it redelivers a failed message.
//
//cluster:shared
func TestDelayedRetry(t *testing.T) {
	uri := readOutputs(t).AMQPURL
	c := newClusterClient(t, []string{uri})
	queue := declareForTest(t, c, Queue{DelayedRetry: DelayedRetry{Min: time.Second, Max: 10 * time.Second}})
	publishAll(t, uri, queue, "m")
	var mu sync.Mutex
	var tries []time.Time
	runConsumer(t, c, queue, func(context.Context, Delivery) error {
		mu.Lock()
		defer mu.Unlock()
		tries = append(tries, time.Now())
		if len(tries) < 3 {
			return errors.New("not yet")
		}
		return nil
	}, WithRetryByQueue())
	eventually(t, func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(tries) == 3
	}, "the message should be delivered three times")
	// The first retry is delayed by one second and the second by two. Allow 100 ms of tolerance.
	require.Greater(t, tries[1].Sub(tries[0]), 900*time.Millisecond)
	require.Greater(t, tries[2].Sub(tries[1]), 1900*time.Millisecond)
}

// A stream consumer starts at the beginning, and resumes where it left off after a reconnect.
//
//cluster:shared
func TestStream(t *testing.T) {
	const messages = 500
	outputs := readOutputs(t)
	c := newClusterClient(t, outputs.AMQPURLs)
	queue := declareForTest(t, c, Queue{Type: Stream})
	p := newTestProducer(t, []string{outputs.AMQPURL})
	for i := range messages {
		m := Message{RoutingKey: queue, Body: fmt.Append(nil, i)}
		require.NoError(t, p.Publish(testContext(t, testTimeout), m))
	}
	u, err := url.Parse(outputs.AMQPURL)
	require.NoError(t, err)
	proxy := startProxy(t, u.Host)
	proxyURI := changeURI(t, outputs.AMQPURL, func(u *url.URL) { u.Host = proxy.address() })
	var mu sync.Mutex
	var handledBodies []string
	failed := false
	// The handler fails once, after it has handled 100 messages, and breaks the connection halfway through the
	// stream.
	consumer, _ := startConsumer(t, []string{proxyURI}, queue, func(_ context.Context, d Delivery) error {
		mu.Lock()
		defer mu.Unlock()
		if len(handledBodies) == 100 && !failed {
			failed = true
			return errors.New("not yet")
		}
		handledBodies = append(handledBodies, string(d.Body))
		if len(handledBodies) == messages/2 {
			proxy.closeConnections()
		}
		return nil
	}, WithStreamOffset("first"), WithPrefetch(10))
	eventually(t, func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(handledBodies) > 0 && handledBodies[len(handledBodies)-1] == fmt.Sprint(messages-1)
	}, "the consumer should reach the end of the stream")
	require.EqualValues(t, 1, consumer.Stats().Reconnects)
	require.LessOrEqual(t, len(handledBodies), messages+1,
		"only the message that was being handled may be read again")
	seen := map[string]bool{}
	for _, body := range handledBodies {
		seen[body] = true
	}
	require.Len(t, seen, messages)
}

// A consumer whose stream is deleted reads a new stream with the same name from its first message.
//
//cluster:shared
func TestStreamIsDeletedAndDeclaredAgain(t *testing.T) {
	for _, offset := range []string{"first", "next"} {
		t.Run(offset, func(t *testing.T) { testStreamIsDeclaredAgain(t, offset) })
	}
}

func testStreamIsDeclaredAgain(t *testing.T, offset string) {
	uri := readOutputs(t).AMQPURL
	c := newClusterClient(t, []string{uri})
	queue := declareForTest(t, c, Queue{Type: Stream})
	var handled atomic.Int64
	var states stateLog
	runConsumer(t, c, queue, countInto(&handled), WithStreamOffset(offset), WithStateChange(states.record))
	eventually(t, func() bool { return states.count(Connected) > 0 }, "the consumer should subscribe")
	publishAll(t, uri, queue, "1", "2", "3")
	eventually(t, func() bool { return handled.Load() == 3 }, "the old stream should be read")

	require.NoError(t, c.DeleteQueue(testContext(t, testTimeout), queue))
	eventually(t, func() bool { return errors.Is(states.lastError(), ErrQueueNotFound) },
		"the consumer should notice the deletion")
	_, err := c.DeclareQueue(testContext(t, testTimeout), Queue{Name: queue, Type: Stream})
	require.NoError(t, err)
	publishAll(t, uri, queue, "4", "5")

	eventually(t, func() bool { return handled.Load() == 5 }, "the new stream should be read")
}

// countInto returns a handler that increments count for each message.
func countInto(count *atomic.Int64) Handler {
	return func(context.Context, Delivery) error {
		count.Add(1)
		return nil
	}
}

// On a queue with a single active consumer, the second consumer handles nothing until the first one stops,
// even while the first is busy and messages are waiting.
//
//cluster:shared
func TestSingleActiveConsumer(t *testing.T) {
	const messages = 20
	urls := readOutputs(t).AMQPURLs
	for _, kind := range []QueueType{Quorum, Classic} {
		t.Run(string(kind), func(t *testing.T) {
			c := newClusterClient(t, urls)
			queue := declareForTest(t, c,
				Queue{Type: kind, Arguments: map[string]any{"x-single-active-consumer": true}})
			var first, second atomic.Int64
			stopFirst := runConsumer(t, c, queue, func(context.Context, Delivery) error {
				time.Sleep(100 * time.Millisecond)
				first.Add(1)
				return nil
			}, WithPrefetch(1))
			publishAll(t, urls[0], queue, "first")
			eventually(t, func() bool { return first.Load() == 1 }, "the first message should be handled")
			startConsumer(t, urls, queue, countInto(&second), WithProbe(50*time.Millisecond))
			publishAll(t, urls[0], queue, make([]string, messages)...)
			eventually(t, func() bool { return first.Load()+second.Load() == 1+messages }, "all should be handled")
			require.Zero(t, second.Load())
			require.NoError(t, stopFirst())
			publishAll(t, urls[0], queue, "last")
			eventually(t, func() bool { return second.Load() == 1 }, "the second consumer should take over")
		})
	}
}

// While an exclusive consumer is running, other consumers wait. They take over when it stops.
//
//cluster:shared
func TestExclusiveConsumer(t *testing.T) {
	uri := readOutputs(t).AMQPURL
	c := newClusterClient(t, []string{uri})
	queue := declareForTest(t, c, Queue{Type: Classic})
	var first, second atomic.Int64
	stopFirst := runConsumer(t, c, queue, countInto(&first),
		WithExclusive())
	publishAll(t, uri, queue, "1")
	eventually(t, func() bool { return first.Load() == 1 }, "the first message should be handled")
	var states stateLog
	runConsumer(t, c, queue, countInto(&second),
		WithExclusive(),
		WithStateChange(states.record))
	eventually(t, func() bool { return errors.Is(states.lastError(), ErrQueueInUse) },
		"the consumer should report why it is waiting")
	require.NoError(t, stopFirst())
	publishAll(t, uri, queue, "2")
	eventually(t, func() bool { return second.Load() == 1 }, "the second consumer should take over")
}
