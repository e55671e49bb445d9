//go:build cluster

package clients_test

import (
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"net/url"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	. "warren/clients"
	"warren/test/livetest"
)

// soakDuration is the duration of TestMemoryStaysFlat.
var soakDuration = flag.Duration("soak", 30*time.Second, "how long to watch the clients' memory")

// The test publishes 100,000 messages through the load balancer while each node is killed and restarted in
// turn, and the load balancer is restarted. Every message must be confirmed, and handled exactly once.
//
//cluster:shared
func TestEveryMessageIsHandledOnceUnderFaults(t *testing.T) {
	const (
		messages = 100_000
		interval = time.Second / 1000 // paces the messages so that publishing outlasts the faults
	)
	outputs := readOutputs(t)
	endpoints := []string{outputs.AMQPURL}
	queue := declareQueue(t, outputs.AMQPURLs[0], nil)

	var mu sync.Mutex
	handled := make(map[uint64]int)
	consumer, stop := startConsumer(t, endpoints, queue, func(_ context.Context, d Delivery) error {
		mu.Lock()
		defer mu.Unlock()
		handled[binary.BigEndian.Uint64(d.Body)]++
		return nil
	}, WithDeduplication(messages), WithConcurrency(4), WithPrefetch(256))
	p := newTestProducer(t, endpoints, WithPublishTimeout(5*time.Minute))

	// Each body contains a unique number, so that the test does not rely on the IDs that deduplication uses.
	finish := publishSteadily(t, p, interval, messages, func(n int) Message {
		return Message{RoutingKey: queue, Body: binary.BigEndian.AppendUint64(nil, uint64(n))}
	})

	dockerEngine := newEngine(t)
	for _, node := range outputs.Nodes {
		dockerEngine.kill(node.Container)
		dockerEngine.start(node.Container)
		require.Eventually(t, func() bool { return onlineReplicas(outputs, queue) == len(outputs.Nodes) },
			5*time.Minute, time.Second, "%s should come back", node.Name)
	}
	dockerEngine.restart(outputs.LoadBalancer.Container)
	confirmations := finish()
	for i, c := range confirmations {
		require.NoError(t, c.Wait(testContext(t, testTimeout)), "message %d", i)
	}

	consumed := func() int {
		mu.Lock()
		defer mu.Unlock()
		return len(handled)
	}
	eventually(t, func() bool { return consumed() == len(confirmations) },
		"every confirmed message should be consumed")
	require.NoError(t, stop())
	for n, times := range handled {
		require.Equal(t, 1, times, "message %d", n)
	}

	stats := p.Stats()
	t.Logf("producer %+v", stats)
	t.Logf("consumer %+v", consumer.Stats())
	require.EqualValues(t, len(confirmations), stats.Accepted)
	require.Equal(t, stats.Accepted, stats.Confirmed)
	require.Zero(t, stats.Returned+stats.Nacked+stats.ChannelExceptions+stats.Unconfirmed+int64(stats.InFlight))
	require.EqualValues(t, stats.Confirmed, consumer.Stats().Handled)
	require.Positive(t, stats.Reconnects, "the faults should have caused reconnects")
}

// publishSteadily publishes one message per interval until finish is called. If fewer than atLeast messages
// have been published by then, it publishes the remainder as fast as possible. finish waits for that, and
// returns the confirmations of all messages.
func publishSteadily(t *testing.T, p *Producer, interval time.Duration, atLeast int,
	message func(n int) Message) (finish func() []*Confirmation) {
	t.Helper()
	var confirmations []*Confirmation
	finishing := make(chan struct{})
	done := make(chan struct{})
	go func() {
		defer close(done)
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for n := 0; ; n++ {
			select {
			case <-t.Context().Done():
				return
			case <-ticker.C:
			case <-finishing:
				if n >= atLeast {
					return
				}
			}
			c, err := p.PublishAsync(context.Background(), message(n))
			if !assert.NoError(t, err) {
				return
			}
			confirmations = append(confirmations, c)
		}
	}()
	t.Cleanup(func() { <-done }) // if the test fails early, its context stops the goroutine
	return func() []*Confirmation {
		close(finishing)
		<-done
		return confirmations
	}
}

// When the leaders of many queues fail together, each queue holds its own election. A producer that
// publishes to all of them must find every new leader, even though confirms from some queues suggest that
// the channel is healthy.
//
//cluster:shared
func TestEveryQueueFindsItsNewLeader(t *testing.T) {
	const (
		queues         = 12
		interval       = time.Millisecond
		confirmTimeout = time.Minute
		// longestWait is how long a message may wait for its confirm. The producer can only meet this limit by
		// republishing on a new channel. If it stayed on the old channel, where other queues keep confirming, it
		// would wait for four times confirmTimeout before it gave up on the message's confirm.
		longestWait = 30 * time.Second
	)
	outputs := readOutputs(t)
	var names []string
	for range queues {
		names = append(names, declareQueue(t, outputs.AMQPURLs[0], nil)) // the leader is on the declaring node
	}
	p := newTestProducer(t, outputs.AMQPURLs, WithConfirmTimeout(confirmTimeout))
	for _, name := range names {
		require.NoError(t, p.Publish(testContext(t, testTimeout), Message{RoutingKey: name}))
	}

	finish := publishSteadily(t, p, interval, 0,
		func(n int) Message { return Message{RoutingKey: names[n%queues]} })

	dockerEngine := newEngine(t)
	dockerEngine.kill(outputs.Nodes[0].Container)
	defer func() {
		dockerEngine.start(outputs.Nodes[0].Container)
		for _, name := range names {
			require.Eventually(t, func() bool { return onlineReplicas(outputs, name) == len(outputs.Nodes) },
				5*time.Minute, time.Second)
		}
	}()
	for _, name := range names {
		require.NoError(t, p.Publish(testContext(t, longestWait), Message{RoutingKey: name}), "to %s", name)
	}
	var longest time.Duration
	for _, c := range finish() {
		require.NoError(t, c.Wait(testContext(t, longestWait)))
		longest = max(longest, c.Latency())
	}
	t.Logf("%+v; the longest wait for a confirm was %v", p.Stats(), longest)
	require.Positive(t, p.Stats().Reconnects, "killing the node should have caused a reconnect")
}

// No goroutines or connections are leaked over 1,000 reconnects.
//
//cluster:long
//cluster:shared
func TestNoLeakOverManyReconnects(t *testing.T) {
	const reconnects = 1000
	outputs := readOutputs(t)
	queue := declareQueue(t, outputs.AMQPURL, nil)
	ignored := goleak.IgnoreCurrent()

	t.Run("reconnect", func(t *testing.T) {
		u, err := url.Parse(outputs.AMQPURL)
		require.NoError(t, err)
		proxy := startProxy(t, u.Host)
		endpoints := []string{changeURI(t, outputs.AMQPURL, func(u *url.URL) { u.Host = proxy.address() })}

		received := make(chan struct{}, 1)
		_, stop := startConsumer(t, endpoints, queue, func(context.Context, Delivery) error {
			select {
			case received <- struct{}{}:
			default:
			}
			return nil
		})
		p := newTestProducer(t, endpoints)
		var goroutines int
		for i := range reconnects + 1 {
			if i > 0 {
				require.Positive(t, proxy.closeConnections())
			}
			require.NoError(t, p.Publish(testContext(t, testTimeout), Message{RoutingKey: queue}),
				"after %d reconnects", i)
			<-received
			if i == reconnects/10 {
				// Take the baseline after a warm-up of a tenth of the reconnects.
				goroutines = runtime.NumGoroutine()
			}
			// Expect one connection each for the producer and the consumer. Poll, because a connection that is being
			// replaced may still be closing.
			require.Eventually(t, func() bool { return proxy.connections() <= 2 }, testTimeout, time.Millisecond,
				"after %d reconnects", i)
		}
		require.GreaterOrEqual(t, p.Stats().Reconnects, int64(reconnects))
		// The tolerance of 20 goroutines is far less than a leak of one goroutine per reconnect would add.
		require.InDelta(t, goroutines, runtime.NumGoroutine(), 20, "goroutines are leaking")
		require.NoError(t, stop())
	})
	goleak.VerifyNone(t, ignored)
}

// Memory use does not grow while the broker is unreachable half of the time.
//
//cluster:shared
func TestMemoryStaysFlat(t *testing.T) {
	outputs := readOutputs(t)
	queue := declareQueue(t, outputs.AMQPURL, nil)
	u, err := url.Parse(outputs.AMQPURL)
	require.NoError(t, err)
	proxy := startProxy(t, u.Host)
	endpoints := []string{changeURI(t, outputs.AMQPURL, func(u *url.URL) { u.Host = proxy.address() })}

	consumer, stop := startConsumer(t, endpoints, queue, discard, WithDeduplication(1000))
	p := newTestProducer(t, endpoints)
	ctx, cancel := context.WithTimeout(context.Background(), *soakDuration)
	defer cancel()
	var publishers sync.WaitGroup
	publishers.Go(func() {
		body := make([]byte, 1024)
		for ctx.Err() == nil {
			_, _ = p.PublishAsync(ctx, Message{RoutingKey: queue, Body: body}) // expected to fail during an outage
			time.Sleep(2 * time.Millisecond)
		}
	})

	const rounds = 10 // the broker is unreachable for the second half of each round
	var heap []uint64
	for range rounds {
		for _, refuses := range []bool{false, true} {
			proxy.setRefusing(refuses)
			time.Sleep(*soakDuration / rounds / 2)
		}
		heap = append(heap, heapInUse())
	}
	proxy.setRefusing(false)
	publishers.Wait()
	// Publish one more message and wait for the consumer to make progress. This gives the queue time to
	// redeliver the messages that were handled but not acknowledged before the last outage.
	handled := consumer.Stats().Handled
	require.NoError(t, p.Publish(testContext(t, testTimeout), Message{RoutingKey: queue}))
	eventually(t, func() bool { return consumer.Stats().Handled > handled }, "the consumer should come back")
	require.NoError(t, stop())
	t.Logf("%+v; heap at the end of each outage: %v", p.Stats(), heap)
	require.Positive(t, p.Stats().Confirmed)
	// Compare with an early round, after the warm-up, and allow 2 MiB of growth.
	require.Less(t, heap[rounds-1], heap[rounds/5]+2<<20, "the heap grew between %v and the end of the test",
		*soakDuration/5)
}

// heapInUse returns the size of the live heap, in bytes.
func heapInUse() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// Consumers must not keep resubscribing while their queue has no majority. RabbitMQ applies all the
// subscription attempts when the majority returns. Each abandoned subscription then receives messages,
// which count as failed deliveries, and the queue drops a message that exceeds its delivery limit.
//
//cluster:long
//cluster:shared
func TestSubscribingWithoutAMajorityDropsNothing(t *testing.T) {
	const consumers, outage = 3, 30 * time.Second
	outputs := readOutputs(t)
	leaderURL := outputs.AMQPURLs[0]
	queue := declareQueue(t, leaderURL, map[string]any{
		"x-queue-leader-locator": "client-local",
		// With this limit, two dead consumers are enough to drop a message.
		"x-delivery-limit": 1,
	})
	bodies := []string{"a", "b", "c", "d", "e"}
	publishAll(t, leaderURL, queue, bodies...)
	livetest.SyncRaDirectory(t, livetest.Connect(t, outputs))

	dockerEngine := newEngine(t)
	for _, node := range outputs.Nodes[1:] {
		dockerEngine.kill(node.Container)
	}
	var handled sync.Map
	for range consumers {
		startConsumer(t, []string{leaderURL}, queue, func(_ context.Context, d Delivery) error {
			handled.Store(string(d.Body), true)
			return nil
		})
	}
	time.Sleep(outage)
	for _, node := range outputs.Nodes[1:] {
		dockerEngine.start(node.Container)
	}
	require.Eventually(t, func() bool { return onlineReplicas(outputs, queue) == len(outputs.Nodes) },
		5*time.Minute, time.Second, "the nodes should come back")
	for _, body := range bodies {
		eventually(t, func() bool {
			_, ok := handled.Load(body)
			return ok
		}, body+" should be handled")
	}
}

// An outage costs a plain client that stays subscribed no deliveries. If Warren's consumers lose their
// connections, the failed deliveries of their new attempts must not grow with the number of consumers.
//
//cluster:shared
//cluster:long
func TestOutageWithManyConsumersDropsNothing(t *testing.T) {
	// A message can fail once with its subscription. The rest is a margin.
	const lowLimit = 4
	outputs := readOutputs(t)
	leaderURL := outputs.AMQPURLs[0]
	t.Run("the connections stay open", func(t *testing.T) {
		consumeThroughAnOutage(t, leaderURL, lowLimit, func() {})
	})
	t.Run("the connections are closed", func(t *testing.T) {
		u, err := url.Parse(leaderURL)
		require.NoError(t, err)
		proxy := startProxy(t, u.Host)
		proxyURL := changeURI(t, leaderURL, func(u *url.URL) { u.Host = proxy.address() })
		consumeThroughAnOutage(t, proxyURL, lowLimit, func() { proxy.closeConnections() })
	})
	t.Run("through the load balancer", func(t *testing.T) {
		// As above, all consumers must be on the surviving node, because consumers that die with their node cost
		// deliveries too. The other nodes listen again when they are restarted.
		for _, node := range outputs.Nodes[1:] {
			newEngine(t).exec(node.Container, "rabbitmqctl", "suspend_listeners")
		}
		consumeThroughAnOutage(t, outputs.AMQPURL, lowLimit, func() {})
	})
}

// consumeThroughAnOutage kills all nodes but the first, which leads the queue, and calls afterKill. It starts
// them again after 40 seconds, and requires that every message is handled.
func consumeThroughAnOutage(t *testing.T, consumerURL string, deliveryLimit int, afterKill func()) {
	const consumers, messages = 30, 40
	outputs := readOutputs(t)
	leaderURL := outputs.AMQPURLs[0]
	queue := declareQueue(t, leaderURL, map[string]any{
		"x-queue-leader-locator": "client-local",
		"x-delivery-limit":       deliveryLimit,
	})
	publisher := dialBroker(t, leaderURL)
	require.NoError(t, publisher.Confirm(false))
	publish := func(id int) *amqp.DeferredConfirmation {
		confirmation, err := publisher.PublishWithDeferredConfirm("", queue, true, false,
			amqp.Publishing{MessageId: strconv.Itoa(id), DeliveryMode: amqp.Persistent})
		require.NoError(t, err)
		return confirmation
	}
	var handled sync.Map
	var states stateLog
	for range consumers {
		startConsumer(t, []string{consumerURL}, queue, func(_ context.Context, d Delivery) error {
			handled.Store(d.ID, true)
			return nil
		}, WithStateChange(states.record))
	}
	eventually(t, func() bool { return states.count(Connected) >= consumers }, "all should subscribe")
	// The first message registers the publisher with the queue, which needs a majority.
	confirmations := []*amqp.DeferredConfirmation{publish(0)}
	require.True(t, confirmations[0].Wait())
	livetest.SyncRaDirectory(t, livetest.Connect(t, outputs))

	dockerEngine := newEngine(t)
	for _, node := range outputs.Nodes[1:] {
		dockerEngine.kill(node.Container)
	}
	afterKill()
	for id := 1; id < messages; id++ {
		time.Sleep(time.Second)
		confirmations = append(confirmations, publish(id))
	}
	for _, node := range outputs.Nodes[1:] {
		dockerEngine.start(node.Container)
	}
	require.Eventually(t, func() bool { return onlineReplicas(outputs, queue) == len(outputs.Nodes) },
		5*time.Minute, time.Second, "the nodes should come back")
	for id, confirmation := range confirmations {
		confirmed, err := confirmation.WaitContext(testContext(t, testTimeout))
		require.NoError(t, err)
		require.True(t, confirmed, "message %d should be confirmed", id)
		eventually(t, func() bool {
			_, ok := handled.Load(strconv.Itoa(id))
			return ok
		}, fmt.Sprintf("message %d should be handled", id))
	}
}
