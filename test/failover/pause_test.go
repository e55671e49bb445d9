//go:build cluster

package failover

import (
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/livetest"
)

// A leader's node pauses until a message has been confirmed without it. That must happen before the node
// counts as down, so its subscriber keeps its connection and its queue.
//
//cluster:shared
func TestLeadersMoveBeforeAnyoneIsDisconnected(t *testing.T) {
	c := livetest.Open(t)
	survivor, victim := c.Nodes()[0], c.Nodes()[2]
	queue := declareLedBy(t, c, victim, "warren-test-paused", amqp.Table{}).Queue
	publisher := connect(t, c, survivor)
	listener := subscribe(t, c, victim, subscription{exclusive: true})
	require.True(t, publisher.publish("", queue, "before"))
	// A connection between nodes has a new port whenever it is established.
	connections := func() string {
		return evaluate(t, c, victim, "maps:with(nodes(), maps:from_list(erlang:system_info(dist_ctrl))).")
	}
	before := connections()

	require.NoError(t, c.Pause(t.Context(), victim.Container))
	paused := time.Now()
	confirmed := publisher.publish("", queue, "during")
	t.Logf("the confirm took %s", time.Since(paused))
	require.NoError(t, c.Unpause(t.Context(), victim.Container))

	assert.True(t, confirmed)
	assert.Equal(t, before, connections())
	require.True(t, publisher.publish(exchange, "", "after"))
	assert.Equal(t, "received", listener.outcome("after"))
}
