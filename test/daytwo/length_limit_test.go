//go:build cluster

package daytwo

import (
	"fmt"
	"maps"
	"net/http"
	"testing"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/testimage"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/test/livetest"
)

// Before a node is stopped, Warren queries it for the queues that would drop messages. This test compares the
// result with what a restart really drops, in each tested release series. If a series no longer drops the
// messages, the query is no longer needed for that series.
//
//cluster:long
func TestQueuesThatARestartTruncatesAreFound(t *testing.T) {
	for _, test := range []struct{ series, locator string }{
		{"3.10", "x-queue-master-locator"},
		{"4.0", "x-queue-leader-locator"},
		{testimage.Series().String(), "x-queue-leader-locator"},
	} {
		t.Run(test.series, func(t *testing.T) {
			s := livestack.New(t, map[string]any{"warren:image": testimage.Of(test.series)})
			testTruncatedQueuesAreFound(t, livetest.Connect(t, s.MustUp()), test.locator)
		})
	}
}

// testTruncatedQueuesAreFound declares queues on the first node, and restarts that node. locator is the name
// of the queue argument that determines the node of a classic queue.
func testTruncatedQueuesAreFound(t *testing.T, c *cluster.Cluster, locator string) {
	// Each queue receives this many messages of one byte.
	const messages = 10
	queues := []struct {
		name           string
		arguments      amqp.Table
		policy         rabbithole.PolicyDefinition
		unacknowledged int
		transient      bool
		wantTruncated  bool
	}{
		{name: "no-limit"},
		{name: "transient", transient: true, unacknowledged: 3, wantTruncated: true},
		{name: "transient-quorum", transient: true, arguments: amqp.Table{"x-queue-type": "quorum"}},
		{name: "exactly-full", arguments: amqp.Table{"x-max-length": messages, "x-max-length-bytes": messages}},
		{name: "unacknowledged", arguments: amqp.Table{"x-max-length": 6}, unacknowledged: 5, wantTruncated: true},
		{name: "length-policy", policy: rabbithole.PolicyDefinition{"max-length": 9}, wantTruncated: true},
		{name: "size-policy", policy: rabbithole.PolicyDefinition{"max-length-bytes": 9}, wantTruncated: true},
		{name: "priority", arguments: amqp.Table{"x-max-priority": 3},
			policy: rabbithole.PolicyDefinition{"max-length": 9}, wantTruncated: true},
		{name: "quorum", arguments: amqp.Table{"x-queue-type": "quorum"},
			policy: rabbithole.PolicyDefinition{"max-length": 9}},
	}

	channel := openConfirmChannel(t, c)
	var want []plan.QueueID
	for _, q := range queues {
		arguments := amqp.Table{"x-queue-type": "classic", "x-overflow": "reject-publish", locator: "client-local"}
		maps.Copy(arguments, q.arguments)
		if arguments["x-queue-type"] == "quorum" {
			delete(arguments, locator)
		}
		_, err := channel.QueueDeclare(q.name, true, false, false, false, arguments)
		require.NoError(t, err)
		message := amqp.Publishing{Body: []byte("x")}
		if !q.transient {
			message.DeliveryMode = amqp.Persistent
		}
		for i := range messages {
			confirm, err := channel.PublishWithDeferredConfirm("", q.name, true, false, message)
			require.NoError(t, err)
			require.True(t, confirm.Wait(), q.name)
			if i < q.unacknowledged {
				_, found, err := channel.Get(q.name, false)
				require.NoError(t, err)
				require.True(t, found)
			}
		}
		if q.policy != nil {
			policy := rabbithole.Policy{Pattern: fmt.Sprintf("^%s$", q.name), ApplyTo: "queues", Definition: q.policy}
			require.NoError(t, livetest.CallAPI(t.Context(), c, func(api *rabbithole.Client) (*http.Response, error) {
				return api.PutPolicy("/", q.name, policy)
			}))
		}
		if q.wantTruncated {
			want = append(want, plan.QueueID{VHost: "/", Name: q.name})
		}
	}

	node := c.Nodes()[0]
	losses, err := c.RestartOf(node, observe.Restart{}).Losses(t.Context())
	require.NoError(t, err)
	var found []plan.QueueID
	predicted := map[string]int{}
	for _, loss := range losses {
		found = append(found, loss.QueueID)
		predicted[loss.Name] += loss.Messages
	}
	assert.ElementsMatch(t, want, found)

	require.NoError(t, c.DockerOn(node.Host).Stop(t.Context(), node.Container))
	require.NoError(t, c.Start(t.Context(), node.Container))
	require.NoError(t, c.AwaitServing(t.Context(), node))
	channel = openConfirmChannel(t, c)
	for _, q := range queues {
		restarted, err := channel.QueueDeclarePassive(q.name, true, false, false, false, nil)
		require.NoError(t, err)
		assert.Equal(t, q.wantTruncated, restarted.Messages < messages, "%s has %d messages after the restart",
			q.name, restarted.Messages)
		assert.Equal(t, messages-restarted.Messages, predicted[q.name], q.name)
	}
}

// openConfirmChannel connects to the first node, and returns a channel in confirm mode. The connection is
// closed when the test ends.
func openConfirmChannel(t *testing.T, c *cluster.Cluster) *amqp.Channel {
	t.Helper()
	connection, err := c.DialAMQP(t.Context(), c.Outputs().AMQPURLs[0], nil)
	require.NoError(t, err)
	t.Cleanup(func() { _ = connection.Close() }) // A restart may have closed the connection already.
	channel, err := connection.Channel()
	require.NoError(t, err)
	require.NoError(t, channel.Confirm(false))
	return channel
}
