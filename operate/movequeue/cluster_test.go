//go:build cluster

package movequeue_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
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

// TestAQueueMovesWhileMessagesFlow moves a classic queue to a quorum queue, and interrupts the move once.
// Messages are published through an exchange throughout, and for a while also directly to the old queue.
//
//cluster:long
//cluster:shared
func TestAQueueMovesWhileMessagesFlow(t *testing.T) {
	c := livetest.Open(t)
	move := setUpMove(t, c)
	producer := newProducer(t, c)
	backlog := publish(t.Context(), t, producer, "", move.From, 5000)

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var publishers sync.WaitGroup
	var viaExchange, direct []string
	publishers.Go(func() { viaExchange = publish(ctx, t, producer, "amq.topic", "moving.on", 0) })

	// Interrupt the first run at its first progress report after the notice about x-max-priority, which
	// quorum queues do not support.
	interruptCtx, interrupt := context.WithCancel(t.Context())
	move.Progress = func(line string) {
		if !strings.HasSuffix(line, ": x-max-priority") {
			interrupt()
		}
	}
	_, err := move.Run(interruptCtx, c, readState(t, c))
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorContains(t, err, "Run the same command again")
	publishers.Go(func() { direct = publish(t.Context(), t, producer, "", move.From, 500) })

	move.Progress = func(line string) { t.Log(line) }
	result, err := move.Run(t.Context(), c, readState(t, c))
	require.NoError(t, err)
	assert.Contains(t, result.NextSteps, "Point the consumers of moving-old at moving-new.")
	stop()
	publishers.Wait()

	t.Logf("%d messages were published through the exchange during the move", len(viaExchange))
	duplicates := receive(t, c, move.To, slices.Concat(backlog, viaExchange, direct))
	t.Logf("%d messages arrived twice", duplicates)
}

// setUpMove declares a classic queue with a binding, and returns a move to a queue that does not exist yet.
func setUpMove(t *testing.T, c *cluster.Cluster) movequeue.Move {
	t.Helper()
	move := movequeue.Move{VHost: "/", From: "moving-old", To: "moving-new", Type: topology.QuorumQueue}
	livetest.DeclareQueue(t, c, move.From, map[string]any{
		topology.QueueTypeArgument: topology.ClassicQueue, "x-max-priority": 5, "x-max-length": 10_000_000,
		"x-overflow": "reject-publish"})
	require.NoError(t, livetest.CallAPI(t.Context(), c, func(api *rabbithole.Client) (*http.Response, error) {
		return api.DeclareBinding("/", rabbithole.BindingInfo{Source: "amq.topic", Destination: move.From,
			DestinationType: "queue", RoutingKey: "moving.#"})
	}))
	t.Cleanup(func() {
		_ = livetest.CallAPI(context.WithoutCancel(t.Context()), c,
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

func newProducer(t *testing.T, c *cluster.Cluster) *clients.Producer {
	t.Helper()
	producer, err := clients.NewProducer(c.Outputs().AMQPURLs, clients.WithTLSConfig(c.TLS()))
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, producer.Close(context.WithoutCancel(t.Context()))) })
	return producer
}

// publish publishes n messages and returns their IDs. If n is 0, it publishes one message at a time until
// ctx is canceled. Every message must be confirmed. An unroutable message counts as a failure, so publish
// also verifies that there is never a moment in which the exchange routes to no queue.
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

// receive consumes from a queue until all of the given messages have arrived, and returns the number of
// duplicates.
func receive(t *testing.T, c *cluster.Cluster, queue string, ids []string) (duplicates int) {
	t.Helper()
	missing := map[string]bool{}
	for _, id := range ids {
		missing[id] = true
	}
	var mutex sync.Mutex // guards missing and duplicates
	consumer, err := clients.NewConsumer(c.Outputs().AMQPURLs, queue,
		func(_ context.Context, d clients.Delivery) error {
			mutex.Lock()
			defer mutex.Unlock()
			if !missing[d.ID] {
				duplicates++
			}
			delete(missing, d.ID)
			return nil
		}, clients.WithTLSConfig(c.TLS()))
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var consuming sync.WaitGroup
	consuming.Go(func() { assert.NoError(t, consumer.Run(ctx)) })
	err = wait.WhileProgressing(t.Context(), time.Minute, time.Second, "all messages",
		func(context.Context) error {
			mutex.Lock()
			defer mutex.Unlock()
			if len(missing) > 0 {
				return wait.AtStage(len(missing), fmt.Errorf("%d of %d are missing", len(missing), len(ids)))
			}
			return nil
		})
	cancel()
	consuming.Wait()
	require.NoError(t, err)
	return duplicates
}
