//go:build cluster

package limits

import (
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/doctor"
	"warren/test/livetest"
)

// A consumer that sends no basic.qos, and acknowledges in batches, gets as many messages as from a quorum
// queue of plain RabbitMQ.
//
//cluster:shared
func TestAConsumerWithoutAPrefetchLimit(t *testing.T) {
	const limit = 2000
	c := livetest.Open(t)
	queue := livetest.DeclareQuorumQueue(t, c).Queue
	app := connect(t, c.Outputs().AsAdministrator().AMQPURLs[0], 1)
	for range 2 * limit {
		require.NoError(t, app.channel.Publish("", queue, false, false, amqp.Publishing{}))
	}
	deliveries, err := app.channel.Consume(queue, "", false, false, false, false, nil)
	require.NoError(t, err)
	receiveBatch := func() (last amqp.Delivery) {
		for received := range limit {
			select {
			case last = <-deliveries:
			case <-time.After(time.Minute):
				require.FailNow(t, "the consumer hangs", "after %d messages", received)
			}
		}
		return last
	}
	isNamed := func() bool {
		return slices.ContainsFunc(livetest.Diagnoses(t, c), func(d doctor.Diagnosis) bool {
			return d.Name == "consumer-at-prefetch-limit" && strings.Contains(d.Summary, queue)
		})
	}

	last := receiveBatch()
	assert.True(t, isNamed(), "a consumer that acknowledges nothing")
	require.NoError(t, last.Ack(true))
	receiveBatch()
	assert.False(t, isNamed(), "a consumer that is at the limit, but has acknowledged a batch")
}
