//go:build cluster

package failover

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/livetest"
)

// Messages expire from a queue with RabbitMQ's default strategy, at most once, while the leader of their
// target moves from node to node, as it does in a rolling restart. Each must arrive exactly once.
//
//cluster:shared
func TestDeadLettersSurviveChangesOfLeader(t *testing.T) {
	c := livetest.Open(t)
	node := c.Nodes()[0]
	target := declareLedBy(t, c, node, "warren-test-work", amqp.Table{}).Queue
	source := declareLedBy(t, c, node, "warren-test-delay", amqp.Table{
		"x-message-ttl": 10, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": target,
	}).Queue
	publisher := connect(t, c, node)

	moved := make(chan error, 1)
	go func() {
		_, err := c.Run(t.Context(), node.Container, "rabbitmqctl", "eval", fmt.Sprintf(`
			[begin
				{ok, Queue} = rabbit_amqqueue:lookup(%s),
				rabbit_quorum_queue:transfer_leadership(Queue, Node),
				timer:sleep(100)
			end || _ <- lists:seq(1, 10), Node <- nodes() ++ [node()]].`, resource(target)))
		moved <- err
	}()
	sent := 0
	for ; len(moved) == 0; sent++ {
		require.True(t, publisher.publish("", source, strconv.Itoa(sent)))
	}
	require.NoError(t, <-moved)

	assert.EventuallyWithT(t, func(t *assert.CollectT) {
		queue, err := publisher.QueueDeclarePassive(target, true, false, false, false, nil)
		require.NoError(t, err)
		assert.Equal(t, sent, queue.Messages)
	}, patience, 200*time.Millisecond)
	t.Logf("%d messages were dead-lettered", sent)
}
