//go:build cluster

package repair

import (
	"path/filepath"
	"strconv"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

// TestRestartsOfClassicDeadLetterTargets checks that a scheduled backup does not restart the node of a
// classic queue for which a delay queue has messages, and that other dead-lettering does not hold it back.
//
//cluster:long
func TestRestartsOfClassicDeadLetterTargets(t *testing.T) {
	s, c := deploy(t, nil)
	channel := connect(t, endpointOf(c, c.Nodes()[2]))
	require.NoError(t, channel.Confirm(false))
	elsewhere := connect(t, endpointOf(c, c.Nodes()[1]))
	// addSource declares a queue with one message, and the classic queue to which it dead-letters. Only the
	// queue "together" is on the same node as its target.
	addSource := func(name, queueType, expiration string, arguments amqp.Table) {
		target := name + "-target"
		_, err := channel.QueueDeclare(target, true, false, false, false,
			amqp.Table{"x-queue-type": topology.ClassicQueue, "x-queue-leader-locator": "client-local"})
		require.NoError(t, err)
		require.NoError(t, channel.QueueBind(target, target, "amq.direct", false, nil))
		arguments["x-queue-type"] = queueType
		arguments["x-queue-leader-locator"] = "client-local"
		arguments["x-dead-letter-exchange"] = "amq.direct"
		arguments["x-dead-letter-routing-key"] = target
		home := elsewhere
		if name == "together" {
			home = channel
		}
		_, err = home.QueueDeclare(name, true, false, false, false, arguments)
		require.NoError(t, err)
		_, err = channel.QueueDeclarePassive(name, true, false, false, false, nil)
		require.NoError(t, err)
		confirmation, err := channel.PublishWithDeferredConfirm("", name, false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent, Expiration: expiration})
		require.NoError(t, err)
		require.True(t, confirmation.Wait())
	}
	const hour = 3_600_000
	addSource("classic", topology.ClassicQueue, "", amqp.Table{"x-message-ttl": hour})
	addSource("quorum", topology.QuorumQueue, "", amqp.Table{"x-message-ttl": hour})
	addSource("classic-own-ttl", topology.ClassicQueue, strconv.Itoa(hour), amqp.Table{})
	addSource("quorum-own-ttl", topology.QuorumQueue, strconv.Itoa(hour), amqp.Table{})
	addSource("together", topology.ClassicQueue, "", amqp.Table{"x-message-ttl": hour})
	addSource("rejections", topology.QuorumQueue, "", amqp.Table{})
	addSource("safe", topology.QuorumQueue, "", amqp.Table{
		"x-message-ttl": hour, "x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish",
	})
	dir := t.TempDir()
	backup := []string{"backup", filepath.Join(dir, "archive"), "--key", filepath.Join(dir, "key"), "--yes"}

	started := startTimes(t, c)
	output, err := s.Warren(backup...).CombinedOutput()
	t.Logf("%s", output)
	require.Error(t, err)
	for _, source := range []string{"quorum", "quorum-own-ttl"} {
		assert.Regexp(t, `1 message of "`+source+`"[^;]* classic queue "`+source+`-target".*--accept-loss`,
			string(output))
	}
	assert.NotRegexp(t, `"rejections"|"safe"|"together"|"classic`, string(output))

	// When all nodes stop, a classic queue cannot postpone its dead letters for another node.
	output, err = s.Warren("stop", "--all", "--yes").CombinedOutput()
	require.Error(t, err, "%s", output)
	assert.Regexp(t, `1 message of "classic" `, string(output))
	assert.Regexp(t, `1 message of "classic-own-ttl" `, string(output))
	assert.NotContains(t, string(output), `"together"`)
	require.Equal(t, started, startTimes(t, c), "no node may be restarted")

	// The classic queues of a drained node still receive dead-lettered messages.
	node := c.Nodes()[2]
	_, err = c.Run(t.Context(), node.Container, "rabbitmq-upgrade", "drain")
	require.NoError(t, err)
	output, err = s.Warren("stop", node.Name, "--yes").CombinedOutput()
	require.Error(t, err, "%s", output)
	assert.Regexp(t, `on the way to the classic queue "quorum-target"`, string(output))
	require.Equal(t, started, startTimes(t, c), "no node may be restarted")
	_, err = c.Run(t.Context(), node.Container, "rabbitmq-upgrade", "revive")
	require.NoError(t, err)

	channel = connect(t, endpointOf(c, node))
	for _, queue := range []string{"quorum", "quorum-own-ttl"} {
		_, err := channel.QueuePurge(queue, false)
		require.NoError(t, err)
	}
	output, err = s.Warren(backup...).CombinedOutput()
	require.NoError(t, err, "%s", output)
	assert.Regexp(t, `While rabbit3 is stopped.*"rejections-target"`, string(output))
	assert.NotRegexp(t, `While rabbit3 is stopped.*"safe-target"`, string(output))
}
