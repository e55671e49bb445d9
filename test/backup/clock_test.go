//go:build cluster

package backup

import (
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
	"warren/internal/testimage"
	"warren/operate/messages"
	"warren/topology"
)

// scheduled returns a message that RabbitMQ 4.4 holds back until the given time.
func scheduled(at time.Time) amqp.Publishing {
	return amqp.Publishing{
		DeliveryMode: amqp.Persistent, Headers: amqp.Table{"x-opt-delivery-time": at.UnixMilli()},
	}
}

// assertScheduled asserts that a queue has exactly count messages, and that it delivers none of them. Before
// RabbitMQ 4.4, they are ordinary messages.
func (s *backupFixture) assertScheduled(queue string, count int) {
	s.T.Helper()
	broker := messages.OnCluster(s.c)
	defer broker.Close()
	q, err := broker.Describe(s.T.Context(), rabbitmq.QueueName{VHost: "/", Name: queue})
	require.NoError(s.T, err)
	assert.Equal(s.T, count, q.Messages(), queue)
	if schedules() {
		assert.Zero(s.T, s.readyCount(queue), queue)
	}
}

// schedules reports whether the image under test has scheduled messages.
func schedules() bool {
	return testimage.Series().Compare(topology.Series{Major: 4, Minor: 4}) >= 0
}

// subscribe acknowledges the messages of a queue until the returned function is called.
func (s *backupFixture) subscribe(node int, queue string) (deliveries <-chan amqp.Delivery, stop func()) {
	channel, stop, err := s.openChannel(node)
	require.NoError(s.T, err)
	deliveries, err = channel.Consume(queue, "", true, false, false, false, nil)
	require.NoError(s.T, err)
	return deliveries, stop
}

//cluster:long
func TestMessagesAndQueuesKeepTheirTimes(t *testing.T) {
	// A restore keeps messages from expiring for an hour, so these times are on both sides of that.
	const soon, tomorrow = 1200, 1300
	s := newBackupFixture(t, 3)
	s.declare(0, "old", nil)
	s.send("old", soon, scheduled(time.Now().Add(40*time.Minute)))
	s.send("old", tomorrow, scheduled(time.Now().Add(24*time.Hour)))

	s.step("move-queue", func() { s.checkScheduledMove(soon + tomorrow) })
	s.step("a restart", s.checkExpiryDuringRestart)

	// These messages are moved during a restore, because the first message of their queue is about to expire.
	s.declare(0, "expired", nil)
	s.declare(0, "expiring", delayQueue("expired", 30*time.Minute))
	s.send("expiring", 1, amqp.Publishing{DeliveryMode: amqp.Persistent})
	s.send("expiring", 10, scheduled(time.Now().Add(24*time.Hour)))
	s.declare(0, "session", amqp.Table{"x-queue-type": "classic", "x-expires": (2 * time.Hour).Milliseconds()})
	s.send("session", 5, amqp.Publishing{DeliveryMode: amqp.Persistent})
	s.Run(s.archiveCommand("backup", "all", "--yes")...)

	s.step("restore", func() {
		s.Run("warren", "down")
		s.T.Log(s.Run(s.archiveCommand("restore", "all")...))
		s.connect()
		s.waitHealthy()
		s.assertScheduled("new", soon+tomorrow)
		assert.Equal(s.T, 5, s.readyCount("session"))
		s.settle("expiring", 1, func(d amqp.Delivery) error { return d.Ack(false) })
		s.assertScheduled("expiring", 10)
	})
	s.step("restore --queue", func() {
		s.rabbitmqctl("delete_queue", "new")
		s.declare(0, "new", nil)
		for range 2 {
			s.T.Log(s.Run(s.archiveCommand("restore", "all", "--queue", "new")...))
			s.assertScheduled("new", soon+tomorrow)
		}
	})
}

// checkScheduledMove moves the queue "old", which has count messages that are due much later.
func (s *backupFixture) checkScheduledMove(count int) {
	if !schedules() {
		s.Run("warren", "move-queue", "old", "new", "--type", "quorum")
		s.assertScheduled("new", count)
		return
	}
	s.MustFail("which a classic queue would deliver at once",
		"warren", "move-queue", "old", "at-once", "--type", "classic", "--accept-changes")

	due := time.Now().Add(time.Minute).Truncate(time.Millisecond)
	s.send("old", 1, scheduled(due))
	early, stopOld := s.subscribe(1, "old")
	defer stopOld()
	s.T.Log(s.Run("warren", "move-queue", "old", "new", "--type", "quorum"))
	s.assertScheduled("old", 0)

	deliveries, stopNew := s.subscribe(2, "new")
	defer stopNew()
	select {
	case <-early:
		assert.Fail(s.T, "the consumer of the old queue has received a message")
	case <-deliveries:
		assert.False(s.T, time.Now().Before(due), "the message has arrived early")
	case <-time.After(2 * time.Minute):
		assert.Fail(s.T, "the message has not arrived")
	}
	stopNew()
	s.awaitCount("old", 0)
	s.assertScheduled("new", count)
}

// checkExpiryDuringRestart stops the node of a classic queue for longer than the queue may be unused.
func (s *backupFixture) checkExpiryDuringRestart() {
	const expires = 45 * time.Second
	s.declare(1, "brief", amqp.Table{
		"x-queue-type": "classic", "x-queue-leader-locator": "client-local", "x-expires": expires.Milliseconds(),
	})
	s.send("brief", 3, amqp.Publishing{DeliveryMode: amqp.Persistent})
	channel, disconnect, err := s.openChannel(1)
	require.NoError(s.T, err)
	defer disconnect()
	_, err = channel.Consume("brief", "", false, false, false, false, nil)
	require.NoError(s.T, err)

	node := s.c.Nodes()[1].Name
	s.Run("warren", "stop", node, "--yes")
	time.Sleep(expires)
	s.Run("warren", "start", node)
	assert.Equal(s.T, 3, s.readyCount("brief"), "a queue that was in use must wait for its consumers")
	s.rabbitmqctl("delete_queue", "brief")
}
