//go:build cluster

package clients_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	. "warren/clients"
	"warren/test/livetest"
	"warren/verify/fault"
)

// A consumer that has a list of nodes leaves its node if, and only if, the other nodes have lost that node.
//
//cluster:shared
//cluster:long
func TestConsumerLeavesALostNode(t *testing.T) {
	// moveLimit allows for the 6.25 s in which the nodes detect a frozen node, and for one check.
	const moveLimit = 10 * time.Second
	outputs := readOutputs(t)
	c := livetest.Connect(t, outputs)
	own, urls := outputs.Nodes[0], outputs.AMQPURLs
	livetest.WaitHealthy(t, c)

	// consumeFromOwnNode returns a consumer that has just received a message on the first node.
	consumeFromOwnNode := func(t *testing.T) *Consumer {
		queue := declareQueue(t, urls[0], amqp.Table{"x-queue-leader-locator": "client-local"})
		consumer, _ := startConsumer(t, urls, queue, discard)
		publishAll(t, urls[1], queue, "before")
		eventually(t, func() bool { return consumer.Stats().Handled == 1 }, "the message should be handled")
		return consumer
	}
	awaitMove := func(t *testing.T, consumer *Consumer) {
		began := time.Now()
		eventually(t, func() bool { return consumer.Stats().Reconnects == 1 }, "the consumer should move")
		t.Logf("the consumer subscribed on another node after %v", time.Since(began))
		assert.Less(t, time.Since(began), moveLimit)
	}

	t.Run("a short pause", func(t *testing.T) {
		consumer := consumeFromOwnNode(t)
		hangUps := func() int {
			log, err := newEngine(t).client.Logs(t.Context(), own.Container, 0)
			require.NoError(t, err)
			return strings.Count(log, "client unexpectedly closed") + strings.Count(log, "accepting AMQP")
		}
		before := hangUps()
		require.NoError(t, c.Pause(t.Context(), own.Container))
		time.Sleep(2 * time.Second)
		require.NoError(t, c.Unpause(t.Context(), own.Container))
		time.Sleep(5 * time.Second)
		assert.Zero(t, consumer.Stats().Reconnects)
		assert.Equal(t, before, hangUps(), "the checks must not fill the log")
	})
	t.Run("the node is frozen", func(t *testing.T) {
		consumer := consumeFromOwnNode(t)
		require.NoError(t, c.Pause(t.Context(), own.Container))
		defer livetest.WaitHealthy(t, c)
		defer func() { assert.NoError(t, c.Unpause(context.Background(), own.Container)) }()
		awaitMove(t, consumer)
	})
	t.Run("the node is partitioned", func(t *testing.T) {
		classic := declareQueue(t, urls[0],
			amqp.Table{"x-queue-type": "classic", "x-queue-leader-locator": "client-local"})
		publishAll(t, urls[0], classic, "local")
		consumer := consumeFromOwnNode(t)
		isolate, err := fault.Find("node-partitioned")
		require.NoError(t, err)
		injection, err := isolate.Inject(t.Context(), c, fault.Target{Node: own})
		require.NoError(t, err)
		defer livetest.WaitHealthy(t, c)
		defer func() { assert.NoError(t, injection.Heal(context.Background())) }()
		awaitMove(t, consumer)

		// The isolated node does not know this queue, and must not report it as missing.
		unknown := declareQueue(t, urls[1], amqp.Table{"x-queue-type": "classic"})
		publishAll(t, urls[1], unknown, "new")
		var handled atomic.Int64
		startConsumer(t, urls, unknown, countInto(&handled), WithRequiredQueue())
		startConsumer(t, urls[:1], classic, countInto(&handled))
		require.Eventually(t, func() bool { return handled.Load() == 2 }, moveLimit, 20*time.Millisecond,
			"both the new queue and the isolated node's own classic queue should be consumed")
	})
}
