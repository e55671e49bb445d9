//go:build cluster

package clients_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	. "warren/clients"
	"warren/test/livetest"
)

// A quorum queue delivers through the replica on the consumer's node, even if that replica has stopped. The
// consumer then receives nothing, although the queue assigns it messages up to its prefetch. The node's
// agent restarts the replica, which must release these messages without any action by the consumer.
//
//cluster:long
//cluster:shared
func TestConsumersResumeWhenAStoppedReplicaIsRepaired(t *testing.T) {
	const (
		messages = 100
		prefetch = 10
	)
	outputs := readOutputs(t)
	leaderURL, followerURL := outputs.AMQPURLs[0], outputs.AMQPURLs[1]
	follower := outputs.Nodes[1].Container
	deadLetters := declareQueue(t, leaderURL, nil)
	queue := declareQueue(t, leaderURL, amqp.Table{
		"x-queue-leader-locator":    "client-local",
		"x-message-ttl":             time.Hour.Milliseconds(),
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": deadLetters,
	})
	livetest.SyncRaDirectory(t, livetest.Connect(t, outputs))

	dockerEngine := newEngine(t)
	stopReplica := fmt.Sprintf("ok = ra:stop_server(quorum_queues, {'%%2F_%s', node()}).", queue)
	dockerEngine.exec(follower, "rabbitmqctl", "eval", stopReplica)

	var mu sync.Mutex
	handled := make(map[string]bool)
	handle := func(_ context.Context, d Delivery) error {
		mu.Lock()
		defer mu.Unlock()
		handled[string(d.Body)] = true
		return nil
	}
	countHandled := func() int {
		mu.Lock()
		defer mu.Unlock()
		return len(handled)
	}
	stalled, _ := startConsumer(t, []string{followerURL}, queue, handle, WithPrefetch(prefetch))
	startConsumer(t, []string{leaderURL}, queue, handle)
	ch := dialBroker(t, leaderURL)
	eventually(t, func() bool {
		q, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil)
		return err == nil && q.Consumers == 2
	}, "both consumers should subscribe")

	bodies := make([]string, messages)
	for i := range bodies {
		bodies[i] = strconv.Itoa(i)
	}
	publishAll(t, leaderURL, queue, bodies...)
	eventually(t, func() bool { return countHandled() == messages }, "every message should be handled")
	require.Positive(t, stalled.Stats().Delivered)
	require.Zero(t, stalled.Stats().Reconnects)
	require.Eventually(t, func() bool { return onlineReplicas(outputs, queue) == len(outputs.Nodes) },
		5*time.Minute, time.Second, "the replica should come back")
	dead, err := dialBroker(t, leaderURL).QueueDeclarePassive(deadLetters, true, false, false, false, nil)
	require.NoError(t, err)
	require.Zero(t, dead.Messages, "no message should be dead-lettered")
}
