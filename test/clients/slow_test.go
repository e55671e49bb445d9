//go:build cluster

package clients_test

import (
	"context"
	"fmt"
	"net/url"
	"strconv"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	. "warren/clients"
	"warren/topology"
)

// Clients with default settings make progress on a slow broker, and cause no failed deliveries.
//
//cluster:shared
//cluster:long
func TestSlowBrokerLosesNothing(t *testing.T) {
	outputs := readOutputs(t)
	// The cases mostly wait, so run all of them at once. t.Parallel would run only one per core.
	var cases sync.WaitGroup
	defer cases.Wait()
	run := func(name string, test func(*testing.T)) { cases.Go(func() { t.Run(name, test) }) }

	quorum := consumerKind{arguments: amqp.Table{"x-delivery-limit": 1}}
	singleActive := consumerKind{arguments: amqp.Table{"x-delivery-limit": 1, "x-single-active-consumer": true}}
	for name, kind := range map[string]consumerKind{"quorum": quorum, "single-active": singleActive} {
		run("leader-1.6s-"+name, func(t *testing.T) { testSlowLeader(t, outputs, kind, 1600*time.Millisecond, 10) })
		run("leader-5s-"+name, func(t *testing.T) { testSlowLeader(t, outputs, kind, 5*time.Second, 100) })
	}
	for _, delay := range []time.Duration{900 * time.Millisecond, 2 * time.Second, 5 * time.Second} {
		for name, kind := range map[string]consumerKind{
			"quorum":        quorum,
			"single-active": singleActive,
			"classic":       {amqp.Table{"x-queue-type": "classic"}, nil},
			"exclusive":     {amqp.Table{"x-queue-type": "classic"}, []ConsumerOption{WithExclusive()}},
			"stream":        {amqp.Table{"x-queue-type": "stream"}, []ConsumerOption{WithStreamOffset("first")}},
		} {
			name = fmt.Sprintf("proxy-%v-%s", delay, name)
			run(name, func(t *testing.T) { testSlowResponses(t, outputs, kind, delay, delay) })
			run(name+"-suddenly", func(t *testing.T) { testSlowResponses(t, outputs, kind, 0, delay) })
		}
		run(fmt.Sprintf("proxy-%v-requests", delay), func(t *testing.T) { testSlowRequest(t, outputs, delay) })
	}
}

// consumerKind is a kind of queue, together with the options of its consumer.
type consumerKind struct {
	arguments amqp.Table
	opts      []ConsumerOption
}

// delayCheckouts is an Erlang expression that makes the leader of a queue sleep before every checkout
// command, which is what basic.consume and basic.cancel send. It takes the name of the queue and
// the delay in milliseconds.
const delayCheckouts = `
{ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"/">>, queue, <<%q>>)),
{Name, _} = amqqueue:get_pid(Queue),
{ok, _, Leader} = ra:members({Name, node()}),
IsCheckout = fun Check(Term) ->
	Term =:= checkout orelse is_tuple(Term) andalso lists:any(Check, tuple_to_list(Term))
end,
ok = sys:install(Leader, {fun(State, Event, _) ->
	element(1, Event) =:= in andalso IsCheckout(Event) andalso timer:sleep(%d),
	State
end, none}).`

// testSlowLeader consumes from a queue whose leader is slow to accept a subscription.
func testSlowLeader(
	t *testing.T, outputs topology.Outputs, kind consumerKind, delay time.Duration, count int,
) {
	queue := declareQueue(t, outputs.AMQPURLs[0], kind.arguments)
	publishNumbers(t, newTestProducer(t, outputs.AMQPURLs), queue, 0, count)
	newEngine(t).exec(outputs.Nodes[0].Container,
		"rabbitmqctl", "eval", fmt.Sprintf(delayCheckouts, queue, delay.Milliseconds()))
	began := time.Now()
	var states stateLog
	handle, awaitHandled := expectFirstDeliveries(t)
	_, stop := startConsumer(t, []string{outputs.AMQPURL}, queue, handle, WithStateChange(states.record))
	awaitHandled(count)
	t.Logf("handled %d messages in %v", count, time.Since(began))
	require.Greater(t, time.Since(began), delay, "the leader should have been slow")
	eventually(t, func() bool { return states.count(Connected) > 0 }, "the consumer should subscribe")
	require.NoError(t, stop())
}

// testSlowResponses publishes and consumes a batch of messages with each of the given response delays.
func testSlowResponses(t *testing.T, outputs topology.Outputs, kind consumerKind, delays ...time.Duration) {
	const batch = 40 // more than the prefetch
	queue := declareQueue(t, outputs.AMQPURL, kind.arguments)
	proxy, endpoints := startSlowProxy(t, outputs.AMQPURL, delays[0])
	handle, awaitHandled := expectFirstDeliveries(t)
	consumer, stop := startConsumer(t, endpoints, queue, handle, kind.opts...)
	p := newTestProducer(t, endpoints)
	for i, delay := range delays {
		began := time.Now()
		proxy.responseDelay.Store(int64(delay))
		publishNumbers(t, p, queue, i*batch, batch)
		awaitHandled((i + 1) * batch)
		t.Logf("with a delay of %v, a batch took %v", delay, time.Since(began))
	}
	require.NoError(t, stop())
	t.Logf("reconnects: producer %d, consumer %d", p.Stats().Reconnects, consumer.Stats().Reconnects)
}

// testSlowRequest inspects a queue, sends a request and responds to it, all on one slow connection.
func testSlowRequest(t *testing.T, outputs topology.Outputs, delay time.Duration) {
	queue := declareQueue(t, outputs.AMQPURL, nil)
	_, endpoints := startSlowProxy(t, outputs.AMQPURL, delay)
	ctx := testContext(t, 2*testTimeout)
	client, err := NewClient(endpoints)
	require.NoError(t, err)
	defer func() { assert.NoError(t, client.Close(ctx)) }()
	requester := client.NewRequester()
	defer requester.Close(ctx)
	p, err := client.NewProducer()
	require.NoError(t, err)
	defer p.Close(ctx)
	consumer, err := client.NewConsumer(queue, Respond(p, func(context.Context, Delivery) (Message, error) {
		return Message{}, nil
	}))
	require.NoError(t, err)
	var running sync.WaitGroup
	defer running.Wait()
	runCtx, stop := context.WithCancel(ctx)
	defer stop()
	running.Go(func() { assert.NoError(t, consumer.Run(runCtx)) })

	_, err = client.InspectQueue(ctx, queue)
	require.NoError(t, err)
	_, err = requester.Request(ctx, Message{RoutingKey: queue})
	require.NoError(t, err)
}

// startSlowProxy starts a proxy that delays the responses of the broker at uri.
func startSlowProxy(t *testing.T, uri string, delay time.Duration) (p *proxy, endpoints []string) {
	endpoint := changeURI(t, uri, func(u *url.URL) {
		p = startProxy(t, u.Host)
		u.Host = p.address()
	})
	p.responseDelay.Store(int64(delay))
	return p, []string{endpoint}
}

// publishNumbers publishes count messages whose IDs are consecutive numbers, and waits for their confirms.
func publishNumbers(t *testing.T, p *Producer, queue string, first, count int) {
	var confirmations []*Confirmation
	for i := range count {
		c, err := p.PublishAsync(t.Context(), Message{RoutingKey: queue, ID: strconv.Itoa(first + i)})
		require.NoError(t, err)
		confirmations = append(confirmations, c)
	}
	for _, c := range confirmations {
		require.NoError(t, c.Wait(t.Context()))
	}
}

// expectFirstDeliveries returns a handler that fails the test if a message has had a failed delivery, and a
// function that waits until a number of different messages have been handled.
func expectFirstDeliveries(t *testing.T) (handle Handler, awaitHandled func(count int)) {
	var mu sync.Mutex
	handled := make(map[string]bool)
	handle = func(_ context.Context, d Delivery) error {
		assert.Zero(t, d.DeliveryCount, "failed deliveries of message %s", d.ID)
		mu.Lock()
		defer mu.Unlock()
		handled[d.ID] = true
		return nil
	}
	return handle, func(count int) {
		eventually(t, func() bool {
			mu.Lock()
			defer mu.Unlock()
			return len(handled) == count
		}, "every message should be handled")
	}
}
