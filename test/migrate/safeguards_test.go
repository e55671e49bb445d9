//go:build cluster

package migrate

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/migrate"
	"warren/test/livetest"
)

// openChannel opens a channel with publisher confirms in the virtual host named "b", as the application's
// user.
func (p clusterPair) openChannel(c *cluster.Cluster) (channel *amqp.Channel, disconnect func()) {
	connection, err := amqp.Dial(endpoint(c, "b"))
	require.NoError(p.t, err)
	disconnect = func() { _ = connection.Close() }
	p.t.Cleanup(disconnect)
	channel, err = connection.Channel()
	require.NoError(p.t, err)
	require.NoError(p.t, channel.Confirm(false))
	return channel, disconnect
}

// declareAndPublish declares a durable queue and publishes messages to it.
func (p clusterPair) declareAndPublish(
	channel *amqp.Channel, queue string, arguments amqp.Table, messages ...amqp.Publishing,
) {
	_, err := channel.QueueDeclare(queue, true, false, false, false, arguments)
	require.NoError(p.t, err)
	for _, message := range messages {
		confirmation, err := channel.PublishWithDeferredConfirm("", queue, false, false, message)
		require.NoError(p.t, err)
		require.True(p.t, confirmation.Wait())
	}
}

// awaitMessages waits until a queue contains the given number of messages.
func (p clusterPair) awaitMessages(c *cluster.Cluster, queue rabbitmq.QueueName, count int) {
	p.t.Helper()
	require.NoError(p.t, wait.Within(p.t.Context(), livetest.RecoveryTimeout, time.Second, "queue "+queue.Name,
		func(ctx context.Context) error {
			stats, err := c.RabbitMQ().QueueWithStats(ctx, c.Nodes()[0].NodeName, queue)
			if err != nil {
				return err
			}
			if stats.Messages != count {
				return fmt.Errorf("the queue contains %d messages, want %d", stats.Messages, count)
			}
			return nil
		}))
}

// awaitUnlinked waits until the migration's status shows that none of the queues in wantByQueue has a link.
// A link is the shovel that moves a queue's messages to the stack. wantByQueue maps a queue name to text
// that must appear in the advice for that queue (the NextStep field).
func (p clusterPair) awaitUnlinked(wantByQueue map[string]string) {
	p.t.Helper()
	p.await(fmt.Sprint(wantByQueue), func(s migrate.Status) bool {
		return countQueues(s, func(q migrate.QueueStatus) bool {
			text, expected := wantByQueue[q.Name]
			return expected && q.Link == "" && strings.Contains(q.NextStep, text)
		}) == len(wantByQueue)
	})
}

// testLinkRules checks which queues a migration refuses to link, that is, to move to the stack with a
// shovel. It covers the rules that depend on statistics and messages from a real cluster.
func testLinkRules(p clusterPair) {
	small := amqp.Publishing{Body: []byte("x")}
	// This message exceeds the stack's size limit of 16 MiB.
	large := amqp.Publishing{Body: make([]byte, 17<<20)}
	longName := strings.Repeat("n", 255)
	oldChannel, disconnectOld := p.openChannel(p.old)
	p.declareAndPublish(oldChannel, "rpc", nil, amqp.Publishing{ReplyTo: "amq.gen-caller"})
	p.declareAndPublish(oldChannel, "delay",
		amqp.Table{"x-message-ttl": 3_600_000, "x-dead-letter-exchange": ""},
		small)
	p.declareAndPublish(oldChannel, "large", nil, small, small, large)
	p.declareAndPublish(oldChannel, "stream", amqp.Table{"x-queue-type": "stream"}, small)
	p.declareAndPublish(oldChannel, longName, nil, small)
	p.declareAndPublish(oldChannel, "late", nil)
	p.declareAndPublish(oldChannel, "polled", nil, small, small)
	_, _, err := oldChannel.Get("polled", true)
	require.NoError(p.t, err)
	// The queue "delay" dead-letters messages with their original routing keys, and a link drops BCC routing
	// keys. Warren cannot detect whether publishers use BCC, so it refuses to start without --accept-changes.
	p.requireRefusal("queue delay in vhost", "start")
	p.migrate("start", "--accept-changes")

	// Give "rpc" a consumer in the stack, so that only its pending RPC request prevents it from being linked.
	newChannel, disconnectNew := p.openChannel(p.new)
	_, err = newChannel.Consume("rpc", "", false, false, false, false, nil)
	require.NoError(p.t, err)
	// --move links a queue that would not be linked otherwise. Only "late" gets a link, because "large"
	// already contains an oversized message.
	awaitExit := p.follow("--move", "large", "--move", "late")
	p.await("the link of the empty queue", func(s migrate.Status) bool {
		return countQueues(s, func(q migrate.QueueStatus) bool { return q.Link != "" }) == 1
	})
	// Publish an oversized message after "late" has been linked. The size check has already run, so the
	// message is detected only when the link fails.
	p.declareAndPublish(oldChannel, "late", nil, large, small, small)
	p.awaitUnlinked(map[string]string{
		"rpc": "carries RPC requests", "delay": "delay queue", "large": "larger than the stack's limit",
		"late": "larger than the stack's limit", "polled": "polled with basic.get",
		longName: "has no consumers in the stack",
	})

	for _, queue := range []string{"large", "late"} {
		_, err = oldChannel.QueueDelete(queue, false, false, false)
		require.NoError(p.t, err)
	}
	// Disconnect all clients, so that "rpc" has no consumers and may be linked. Warren has inspected its
	// message with basic.get, and must not mistake that for an application that polls the queue.
	disconnectNew()
	disconnectOld()
	p.awaitMessages(p.new, rabbitmq.QueueName{VHost: "b", Name: "rpc"}, 1)
	p.awaitMessages(p.new, rabbitmq.QueueName{VHost: "b", Name: longName}, 1)
	p.awaitUnlinked(map[string]string{"delay": "delay queue", "polled": "polled with basic.get"})

	p.migrate("start", "--move", "polled", "--move", "delay")
	awaitExit()
	p.requireRefusal("--leave stream", "finish")
	p.migrate("finish", "--leave", "stream")
}

// testDeletedDestination checks that no message is dropped when a link cannot route to its destination
// queue. During the migration, the test deletes the destination queue in the stack. During the abort, which
// moves the messages back, it unbinds the queue in the old cluster.
func testDeletedDestination(p clusterPair) {
	// catchAll is the queue in which Warren collects the messages that a link cannot route.
	const catchAll = definitions.MigrationName + "-unrouted"
	// This policy would expire the messages in Warren's own queues after 1 ms, if it applied to them.
	p.send(p.old, http.MethodPut, "policies/b/short",
		map[string]any{"pattern": "^warren", "definition": map[string]any{"message-ttl": 1}})
	queue := rabbitmq.QueueName{VHost: "b", Name: "q"}
	p.declare(queue, 0) // 0 is the index of the node to declare it on.
	oldDefinitions := p.definitions(p.old)
	p.migrate("start")
	p.send(p.new, http.MethodDelete, "queues/b/q", nil)
	apps := newWorkload(p.t, p.old)
	apps.fill(queue, 10)
	p.awaitMessages(p.new, rabbitmq.QueueName{VHost: "b", Name: catchAll}, 10)
	p.requireRefusal("queue "+catchAll, "finish")
	p.requireRefusal("queue "+catchAll, "abort")

	// Running start again recreates the queue, and moves the messages there from the catch-all queue.
	p.migrate("start")
	p.awaitMessages(p.new, queue, 10)
	p.awaitMessages(p.new, rabbitmq.QueueName{VHost: "b", Name: catchAll}, 0)

	// A queue that exists only in the stack has no counterpart to move its messages back to, so it blocks the
	// abort.
	newChannel, disconnect := p.openChannel(p.new)
	p.declareAndPublish(newChannel, "new", nil, amqp.Publishing{})
	disconnect()
	p.requireRefusal("queue new in vhost b contains 1 message that would stay in the stack", "abort")
	p.send(p.new, http.MethodDelete, "queues/b/new", nil)

	// While the abort is running, remove the binding between the link's exchange and the old queue, and
	// publish to that exchange. The unroutable message must still reach the old queue, with its routing key.
	const exchange = definitions.MigrationName + "-back q"
	abort := p.command("abort")
	abort.Stdout = p.t.Output()
	abort.Stderr = p.t.Output()
	require.NoError(p.t, abort.Start())
	p.awaitMessages(p.old, queue, 10)
	oldChannel, _ := p.openChannel(p.old)
	require.NoError(p.t, oldChannel.QueueUnbind(queue.Name, "", exchange, nil))
	require.NoError(p.t, oldChannel.Publish(exchange, "key", false, false, amqp.Publishing{}))
	require.NoError(p.t, abort.Wait())
	p.awaitMessages(p.old, queue, 11)
	// Hold the first ten messages unacknowledged, to get to the eleventh.
	for range 10 {
		_, _, err := oldChannel.Get(queue.Name, false)
		require.NoError(p.t, err)
	}
	unrouted, _, err := oldChannel.Get(queue.Name, true)
	require.NoError(p.t, err)
	assert.Equal(p.t, "key", unrouted.RoutingKey)
	require.NoError(p.t, oldChannel.Close()) // This requeues the other messages.
	assert.Empty(p.t, apps.verify(time.Minute, queue).Violations)
	assert.Equal(p.t, oldDefinitions, p.definitions(p.old))
}

// testInterruptedShovelChanges checks that the commands repair what an interrupted request to the management
// API leaves behind: a shovel that is defined but does not run, and a shovel that runs but is not defined.
// The test performs one half of each request on a node, because a killed command rarely hits that moment.
func testInterruptedShovelChanges(p clusterPair) {
	const name = definitions.MigrationName + " q"
	eval := func(format string) {
		_, err := p.new.Run(p.t.Context(), p.new.Nodes()[0].Container, "rabbitmqctl", "eval",
			fmt.Sprintf(format, name))
		require.NoError(p.t, err)
	}
	runningShovels := func() (names []string) {
		var shovels []struct{ Name, State string }
		require.NoError(p.t, p.new.Get(p.t.Context(), p.new.Nodes()[0], "shovels", &shovels))
		for _, shovel := range shovels {
			if shovel.State != "terminated" {
				names = append(names, shovel.Name)
			}
		}
		return names
	}
	queue := rabbitmq.QueueName{VHost: "b", Name: "q"}
	p.declare(queue, 0)
	p.migrate("start")

	eval(`rabbit_shovel_dyn_worker_sup_sup:stop_child({<<"b">>, <<%q>>}).`)
	require.Empty(p.t, runningShovels())
	p.migrate("start")
	apps := newWorkload(p.t, p.old)
	apps.fill(queue, 1000)
	p.awaitMessages(p.new, queue, 1000)

	// If this worker kept running, it would return every message that the abort moves to the old cluster.
	eval(`rabbit_db_rtparams:delete(<<"b">>, <<"shovel">>, <<%q>>).`)
	require.Equal(p.t, []string{name}, runningShovels())
	p.migrate("abort")
	assert.Empty(p.t, runningShovels())
	assert.Empty(p.t, apps.verify(time.Minute, queue).Violations)
}

// testDiskAlarm checks that the commands report a disk alarm instead of waiting for it to clear.
func testDiskAlarm(p clusterPair) {
	setLimit := func(c *cluster.Cluster, limit string) {
		_, err := c.Run(context.Background(), c.Nodes()[0].Container, "rabbitmqctl", "set_disk_free_limit", limit)
		require.NoError(p.t, err)
	}
	awaitAlarms := func(c *cluster.Cluster, wantRaised bool) {
		require.NoError(p.t, wait.Within(context.Background(), livetest.RecoveryTimeout, time.Second, "the alarm",
			func(ctx context.Context) error {
				var nodes []rabbitmq.Node
				err := c.Get(ctx, c.Nodes()[0], "nodes?columns=name,disk_free_alarm", &nodes)
				if err != nil {
					return err
				}
				raised := slices.ContainsFunc(nodes, func(n rabbitmq.Node) bool { return n.DiskAlarm })
				if raised != wantRaised {
					return fmt.Errorf("the disk alarm is %t, want %t", raised, wantRaised)
				}
				return nil
			}))
	}
	withDiskAlarm := func(c *cluster.Cluster, do func()) {
		// No disk has this much free space, so the limit raises the alarm.
		setLimit(c, "1000000GB")
		defer awaitAlarms(c, false)
		defer setLimit(c, "50MB")
		awaitAlarms(c, true)
		do()
	}
	// The migration needs at least one queue to move.
	p.declare(deadLetterQueue, 0)
	initialDefinitions := p.definitions(p.new)
	withDiskAlarm(p.new, func() {
		p.requireRefusal("alarm", "start")
		p.requireRefusal("has a disk alarm", "status")
	})
	assert.Equal(p.t, initialDefinitions, p.definitions(p.new))
	p.migrate("start")
	withDiskAlarm(p.old, func() { p.requireRefusal("has a disk alarm", "abort") })
	p.migrate("abort")
}
