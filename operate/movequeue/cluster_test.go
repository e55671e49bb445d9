//go:build cluster

package movequeue_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/clients"
	"warren/definitions/live"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/movequeue"
	"warren/test/livetest"
	"warren/topology"
)

// TestAQueueMovesWhileMessagesFlow moves a classic queue to a quorum queue, and interrupts that once.
// Messages come through an exchange all the time, and for a while by the old queue's name.
func TestAQueueMovesWhileMessagesFlow(t *testing.T) {
	c := livetest.Open(t)
	move := moving(t, c)
	producer := producerFor(t, c)
	confirmed := publish(t.Context(), t, producer, "", move.From, 5000)

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var flowing sync.WaitGroup
	var through, byName []string
	flowing.Go(func() { through = publish(ctx, t, producer, "amq.topic", "moving.on", 0) })

	interrupted, interrupt := context.WithCancel(t.Context())
	move.Progress = func(string) { interrupt() }
	_, err := move.Run(interrupted, c, readState(t, c))
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorContains(t, err, "Run the same command again")
	flowing.Go(func() { byName = publish(t.Context(), t, producer, "", move.From, 500) })

	move.Progress = func(line string) { t.Log(line) }
	result, err := move.Run(t.Context(), c, readState(t, c))
	require.NoError(t, err)
	assert.Contains(t, result.NextSteps, "Point the consumers of moving-old at moving-new.")
	stop()
	flowing.Wait()

	t.Logf("%d messages came through the exchange during the move", len(through))
	again := receive(t, c, move.To, slices.Concat(confirmed, through, byName))
	t.Logf("%d messages arrived twice", again)
}

// moving declares a classic queue with a binding. Its new queue is not there yet.
func moving(t *testing.T, c *cluster.Cluster) movequeue.Move {
	t.Helper()
	move := movequeue.Move{VHost: "/", From: "moving-old", To: "moving-new"}
	livetest.Queue(t, c, move.From, map[string]any{
		topology.QueueTypeArgument: topology.ClassicQueue, "x-max-priority": 5, "x-max-length": 10_000_000,
		"x-overflow": "reject-publish"})
	require.NoError(t, livetest.Ask(t.Context(), c, func(api *rabbithole.Client) (*http.Response, error) {
		return api.DeclareBinding("/", rabbithole.BindingInfo{Source: "amq.topic", Destination: move.From,
			DestinationType: "queue", RoutingKey: "moving.#"})
	}))
	old, _ := readState(t, c).Actual.Find(move.ID(move.From))
	queue, dropped := movequeue.Successor(old, move.To, topology.QuorumQueue, nil, topology.NewestSeries)
	assert.Equal(t, []string{"x-max-priority"}, dropped)
	move.New = &queue
	t.Cleanup(func() {
		_ = livetest.Ask(context.WithoutCancel(t.Context()), c,
			func(api *rabbithole.Client) (*http.Response, error) { return api.DeleteQueue("/", move.To) })
	})
	return move
}

func readState(t *testing.T, c *cluster.Cluster) *live.State {
	t.Helper()
	state, err := live.Read(t.Context(), c)
	require.NoError(t, err)
	return state
}

func producerFor(t *testing.T, c *cluster.Cluster) *clients.Producer {
	t.Helper()
	producer, err := clients.NewProducer(c.Outputs().AMQPURLs, clients.WithTLSConfig(c.TLS()))
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, producer.Close(context.WithoutCancel(t.Context()))) })
	return producer
}

// publish publishes n messages, or one after another until ctx ends if n is 0, and returns their IDs. Each
// must be confirmed. One that reaches no queue is not, so that the exchange must lead to a queue at any time.
func publish(
	ctx context.Context, t *testing.T, producer *clients.Producer, exchange, key string, n int,
) []string {
	var sent []*clients.Confirmation
	for ctx.Err() == nil && (n == 0 || len(sent) < n) {
		confirmation, err := producer.PublishAsync(t.Context(),
			clients.Message{Exchange: exchange, RoutingKey: key})
		if !assert.NoError(t, err) {
			break
		}
		sent = append(sent, confirmation)
		if n == 0 {
			<-confirmation.Done()
		}
	}
	var ids []string
	for _, confirmation := range sent {
		<-confirmation.Done()
		assert.NoError(t, confirmation.Err())
		ids = append(ids, confirmation.MessageID())
	}
	return ids
}

// receive consumes a queue until all of these messages have arrived, and counts those that arrived again.
func receive(t *testing.T, c *cluster.Cluster, queue string, ids []string) (again int) {
	t.Helper()
	missing := map[string]bool{}
	for _, id := range ids {
		missing[id] = true
	}
	var mutex sync.Mutex // guards missing and again
	consumer, err := clients.NewConsumer(c.Outputs().AMQPURLs, queue,
		func(_ context.Context, d clients.Delivery) error {
			mutex.Lock()
			defer mutex.Unlock()
			if !missing[d.ID] {
				again++
			}
			delete(missing, d.ID)
			return nil
		}, clients.WithTLSConfig(c.TLS()))
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(t, consumer.Run(ctx)) })
	err = wait.Progress(t.Context(), time.Minute, time.Second, "all messages", func(context.Context) error {
		mutex.Lock()
		defer mutex.Unlock()
		if len(missing) > 0 {
			return wait.At(len(missing), fmt.Errorf("%d of %d are missing", len(missing), len(ids)))
		}
		return nil
	})
	cancel()
	running.Wait()
	require.NoError(t, err)
	return again
}
