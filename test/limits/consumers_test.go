//go:build cluster

package limits

import (
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/topology"
)

//cluster:long
func TestAConsumerWithoutAPrefetchLimitKillsNoNode(t *testing.T) {
	const queue, backlog, batch = "backlog", 600_000, 5000
	c := deploy(t, "4.3")
	began := time.Now()
	url := c.Outputs().AsAdministrator().AMQPURL
	producer := connect(t, url, 1)
	_, err := producer.channel.QueueDeclare(queue, true, false, false, false, nil)
	require.NoError(t, err)
	for range backlog / batch {
		for range batch - 1 {
			require.NoError(t, producer.channel.Publish("", queue, false, false, amqp.Publishing{Body: []byte("x")}))
		}
		require.NoError(t, producer.publish(t.Context(), queue)) // Its confirm paces the producer.
	}

	deliveries, err := connect(t, url, 1).channel.Consume(queue, "", false, false, false, false, nil)
	require.NoError(t, err)
	for range topology.DefaultPrefetch {
		<-deliveries
	}
	require.NoError(t, wait.Sleep(t.Context(), 10*time.Second))

	state, err := producer.channel.QueueDeclarePassive(queue, true, false, false, false, nil)
	require.NoError(t, err)
	assert.Equal(t, backlog-topology.DefaultPrefetch, state.Messages)
	assertUnharmed(t, c, began)
}
