//go:build cluster

package messages

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/topology"
)

// TestTransfers runs the Erlang module on every series of RabbitMQ that there is an image for, because the
// functions that it calls differ between them.
func TestTransfers(t *testing.T) {
	for _, series := range []string{"3.10", "4.0", "4.3"} {
		t.Run(series, func(t *testing.T) {
			n := startNode(t, "warren/rabbitmq:"+series)
			t.Run("commands start at the same time", func(t *testing.T) { testConcurrentStarts(n.in(t)) })
			for _, queueType := range []string{topology.ClassicQueue, topology.QuorumQueue} {
				for name, test := range map[string]func(*node, string){
					"messages move unchanged":               testMessagesMoveUnchanged,
					"limits are never exceeded":             testLimitsAreNeverExceeded,
					"only real dead letters are sent back":  testOnlyRealDeadLettersAreSentBack,
					"a lost connection loses nothing":       testALostConnectionLosesNothing,
					"expired messages go where they belong": testExpiredMessages,
				} {
					t.Run(queueType+"/"+name, func(t *testing.T) { test(n.in(t), queueType) })
				}
			}
			t.Run("messages at the delivery limit", func(t *testing.T) { testMessagesAtTheLimitSurvive(n.in(t)) })
			t.Run("streams", func(t *testing.T) { testStreams(n.in(t)) })
			t.Run("alarms", func(t *testing.T) { testAlarms(n.in(t)) })
		})
	}
}

// node is a single RabbitMQ node without a network.
type node struct {
	t      *testing.T
	docker *engine.Client
	id     string
	broker *Broker
	// connection is a client's connection, and channel is the current test's channel on it.
	connection *amqp.Connection
	channel    *amqp.Channel
	// hasContainers says that the node stores messages as message containers, as it does from 3.13 on.
	hasContainers bool
}

func startNode(t *testing.T, image string) *node {
	docker, err := engine.Connect(topology.Host{})
	require.NoError(t, err)
	id, release, err := docker.RunTethered(context.WithoutCancel(t.Context()),
		&container.Config{Image: image, Hostname: "localhost"},
		&container.HostConfig{NetworkMode: network.NetworkNone})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, errors.Join(release(), docker.Close())) })
	n := &node{t: t, docker: docker, id: id, broker: InContainer(docker, id)}
	n.hasContainers = image != "warren/rabbitmq:3.10"
	go func() { _ = n.run("bash", "-c", "rabbitmq-server >/tmp/log 2>&1") }() // It ends with the container.
	t.Cleanup(func() {
		if t.Failed() {
			result, err := docker.Exec(context.Background(), id, "grep", "-m60", `\[error\]`, "/tmp/log")
			t.Logf("the node's errors (%v):\n%s", err, result.Stdout)
		}
	})
	require.NoError(t, wait.Within(t.Context(), 5*time.Minute, 500*time.Millisecond, "the node",
		func(ctx context.Context) error {
			conn, err := docker.Dial(t.Context(), id, "127.0.0.1:5672")
			if err != nil {
				return err
			}
			login := &amqp.PlainAuth{Username: "guest", Password: "guest"}
			n.connection, err = amqp.Open(conn, amqp.Config{Vhost: "/", SASL: []amqp.Authentication{login}})
			return err
		}))
	return n
}

func (n *node) run(command ...string) error {
	result, err := n.docker.ExecWith(context.Background(), n.id, client.ExecCreateOptions{
		Cmd: command, User: "rabbitmq", Env: []string{"HOME=" + topology.DataPath},
	})
	if err == nil && result.ExitCode != 0 {
		err = errors.New(result.Output())
	}
	return err
}

// in returns the node for a subtest, with a channel of its own.
func (n *node) in(t *testing.T) *node {
	channel, err := n.connection.Channel()
	require.NoError(t, err)
	require.NoError(t, channel.Confirm(false))
	inner := *n
	inner.t, inner.channel = t, channel
	return &inner
}

// queue declares a queue for the duration of the test.
func (n *node) queue(name, queueType string, arguments amqp.Table) rabbitmq.QueueName {
	all := amqp.Table{topology.QueueTypeArgument: queueType}
	for key, value := range arguments {
		all[key] = value
	}
	_, err := n.channel.QueueDeclare(name, true, false, false, false, all)
	require.NoError(n.t, err)
	n.t.Cleanup(func() {
		_, err := n.channel.QueueDelete(name, false, false, false)
		assert.NoError(n.t, err)
	})
	return rabbitmq.QueueName{VHost: "/", Name: name}
}

// publish publishes copies of a message to a queue, with the routing key "user.created".
func (n *node) publish(queue rabbitmq.QueueName, count int, m amqp.Publishing) {
	require.NoError(n.t, n.channel.QueueBind(queue.Name, "", "amq.fanout", false, nil))
	var confirms []*amqp.DeferredConfirmation
	for i := range count {
		m.MessageId, m.DeliveryMode = fmt.Sprint(i), amqp.Persistent
		confirm, err := n.channel.PublishWithDeferredConfirm("amq.fanout", "user.created", false, false, m)
		require.NoError(n.t, err)
		confirms = append(confirms, confirm)
	}
	for _, confirm := range confirms {
		require.True(n.t, confirm.Wait())
	}
	require.NoError(n.t, n.channel.QueueUnbind(queue.Name, "", "amq.fanout", nil))
}

func (n *node) describe(queue rabbitmq.QueueName) Queue {
	q, err := n.broker.Describe(n.t.Context(), queue)
	require.NoError(n.t, err)
	return q
}

// awaitReady waits until a queue contains so many messages, all of them ready.
func (n *node) awaitReady(queue rabbitmq.QueueName, count int) {
	n.t.Helper()
	require.NoError(n.t, wait.Within(n.t.Context(), time.Minute, 20*time.Millisecond, queue.Name,
		func(context.Context) error {
			if q := n.describe(queue); q.Ready != count || q.Unacknowledged != 0 {
				return fmt.Errorf("it has %d ready and %d other messages, not %d", q.Ready, q.Unacknowledged, count)
			}
			return nil
		}))
}

func (n *node) get(queue rabbitmq.QueueName) amqp.Delivery {
	d, found, err := n.channel.Get(queue.Name, false)
	require.NoError(n.t, err)
	require.True(n.t, found)
	return d
}

func (n *node) transfer(from rabbitmq.QueueName, decide func(Message) Decision) Transfer {
	return Transfer{From: n.broker, Queue: from, To: n.broker, Decide: decide}
}

func (n *node) mustRun(t Transfer) Result {
	result, err := t.Run(n.t.Context())
	require.NoError(n.t, err)
	return result
}

func allTo(queue rabbitmq.QueueName) func(Message) Decision {
	return func(Message) Decision { return MoveTo(queue) }
}

// testConcurrentStarts needs a node that does not have the module yet. Erlang keeps two versions of a module,
// so loading it a third time would end the first session.
func testConcurrentStarts(n *node) {
	queue := n.queue("shared", topology.ClassicQueue, nil)
	brokers := []*Broker{InContainer(n.docker, n.id), InContainer(n.docker, n.id), InContainer(n.docker, n.id)}
	var started sync.WaitGroup
	for _, broker := range brokers {
		started.Go(func() {
			_, err := broker.Describe(n.t.Context(), queue)
			assert.NoError(n.t, err)
		})
	}
	started.Wait()
	for _, broker := range brokers {
		_, err := broker.Describe(n.t.Context(), queue)
		assert.NoError(n.t, err)
		assert.NoError(n.t, broker.Close())
	}
}

func testMessagesMoveUnchanged(n *node, queueType string) {
	const count = 2500
	var arguments amqp.Table
	if queueType == topology.ClassicQueue {
		arguments = amqp.Table{"x-max-priority": int32(5)}
	}
	from, to := n.queue("from", queueType, arguments), n.queue("to", queueType, nil)
	other := n.queue("other", queueType, nil)
	sent := amqp.Publishing{
		Body: []byte("body"), Priority: 3, Expiration: "600000", UserId: "guest", ReplyTo: "replies",
		Headers: amqp.Table{
			"CC": []any{other.Name}, "nested": amqp.Table{"bytes": []byte{0xff}, "small": int16(7)},
		},
	}
	n.publish(from, count, sent)

	var seen []Message
	require.NoError(n.t, Scan(n.t.Context(), n.broker, from, nil, func(m Message) bool {
		seen = append(seen, m)
		return len(seen) < 20
	}))
	require.Len(n.t, seen, 20)
	assert.Equal(n.t, "19", seen[19].ID())
	assert.Equal(n.t, sent.Body, seen[0].Body)
	assert.ElementsMatch(n.t, []string{"user.created", other.Name}, seen[0].RoutingKeys)
	n.awaitReady(from, count)

	assert.Equal(n.t, count, n.mustRun(n.transfer(from, allTo(to))).Moved)
	n.awaitReady(from, 0)
	n.awaitReady(to, count)
	n.awaitReady(other, 0)
	got := n.get(to)
	require.NoError(n.t, got.Ack(false))
	assert.Equal(n.t,
		[]any{"user.created", sent.Body, sent.Priority, sent.Expiration, sent.UserId, sent.ReplyTo},
		[]any{got.RoutingKey, got.Body, got.Priority, got.Expiration, got.UserId, got.ReplyTo})
	assert.Subset(n.t, got.Headers, sent.Headers)
}

func testLimitsAreNeverExceeded(n *node, queueType string) {
	from := n.queue("from", queueType, nil)
	n.publish(from, 20, amqp.Publishing{Body: make([]byte, 1000)})
	require.NoError(n.t, n.run("rabbitmqctl", "set_policy", "short", "^short$", `{"max-length": 5}`))
	short := n.queue("short", queueType, amqp.Table{"x-max-length": 1000})
	n.publish(short, 2, amqp.Publishing{Body: []byte("live")})

	result := n.mustRun(n.transfer(from, allTo(short)))
	assert.Equal(n.t, 3, result.Moved)
	assert.Equal(n.t, map[string]int{`queue "short" in vhost / is full`: 17}, result.Kept)
	live := n.get(short)
	require.NoError(n.t, live.Ack(false))
	assert.Equal(n.t, "live", string(live.Body))

	small := n.queue("small", queueType, amqp.Table{"x-max-length-bytes": 4900})
	assert.Equal(n.t, 4, n.mustRun(n.transfer(from, allTo(small))).Moved)
	n.awaitReady(small, 4)

	missing := rabbitmq.QueueName{VHost: "/", Name: "missing"}
	assert.Equal(n.t, map[string]int{`queue "missing" in vhost / does not exist`: 13},
		n.mustRun(n.transfer(from, allTo(missing))).Kept)
	n.awaitReady(from, 13)
}

func testOnlyRealDeadLettersAreSentBack(n *node, queueType string) {
	dead := n.queue("dead", topology.ClassicQueue, nil)
	work := n.queue("work", queueType,
		amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead.Name})
	private := n.queue("private", queueType, nil)
	n.publish(work, 1, amqp.Publishing{Expiration: "600000"})
	require.NoError(n.t, n.get(work).Reject(false))
	n.publish(dead, 1, amqp.Publishing{Headers: amqp.Table{"x-death": []any{amqp.Table{"queue": private.Name}}}})
	n.publish(dead, 1, amqp.Publishing{Headers: amqp.Table{"x-death": "nonsense"}})
	n.awaitReady(dead, 3)

	resend := n.transfer(dead, func(m Message) Decision {
		if m.Death == nil {
			return Keep("no death")
		}
		return SendBack("/", *m.Death)
	})
	resend.Details = true
	result := n.mustRun(resend)
	assert.Equal(n.t, 1, result.Moved)
	assert.Len(n.t, result.Kept, 2)
	n.awaitReady(private, 0)
	again := n.get(work)
	assert.Equal(n.t, "user.created", again.RoutingKey)
	assert.Equal(n.t, "600000", again.Expiration)
	assert.NotContains(n.t, again.Headers, "x-death")
	require.NoError(n.t, again.Reject(false))
	n.awaitReady(dead, 3)
}

func testALostConnectionLosesNothing(n *node, queueType string) {
	from, to := n.queue("from", queueType, nil), n.queue("to", queueType, nil)
	n.publish(from, 200, amqp.Publishing{})
	decided := 0
	result := n.mustRun(n.transfer(from, func(Message) Decision {
		if decided++; decided == 50 {
			require.NoError(n.t, n.broker.session.conn.Close())
		}
		return MoveTo(to)
	}))
	assert.Equal(n.t, 200, result.Moved)
	n.awaitReady(from, 0)
	n.awaitReady(to, 200)
}

// A dead-lettered message brings its failed deliveries along, and RabbitMQ drops it when it is returned to a
// queue whose limit it has reached.
func testMessagesAtTheLimitSurvive(n *node) {
	dead := n.queue("dead", topology.QuorumQueue, amqp.Table{"x-delivery-limit": 0})
	work := n.queue("work", topology.QuorumQueue,
		amqp.Table{"x-delivery-limit": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead.Name})
	n.publish(work, 3, amqp.Publishing{})
	for range 3 {
		require.NoError(n.t, n.get(work).Reject(true))
	}
	n.awaitReady(dead, 3)
	for range 2 {
		n.mustRun(n.transfer(dead, func(Message) Decision { return Keep("") }))
		n.awaitReady(dead, 3)
	}
}

func testExpiredMessages(n *node, queueType string) {
	if !n.hasContainers {
		return // Only restores resume messages, and they need RabbitMQ 4.3.
	}
	saved, work := n.queue("saved", queueType, nil), n.queue("work", queueType, nil)
	require.NoError(n.t, n.channel.QueueBind(work.Name, "user.*", "amq.topic", false, nil))
	retry := n.queue("retry", queueType,
		amqp.Table{"x-message-ttl": 600_000, "x-dead-letter-exchange": "amq.topic"})
	cache := n.queue("cache", queueType, amqp.Table{"x-message-ttl": 600_000})
	resume := func(queue rabbitmq.QueueName, after time.Duration) Result {
		n.publish(saved, 3, amqp.Publishing{})
		q := n.describe(queue)
		return n.mustRun(n.transfer(saved, func(m Message) Decision { return Resume(q, m, time.Now().Add(after)) }))
	}
	assert.Equal(n.t, 3, resume(retry, 0).Moved)
	assert.Equal(n.t, map[string]int{work.Name: 3}, resume(retry, time.Hour).DeadLetteredTo)
	assert.Equal(n.t, 3, resume(cache, time.Hour).Discarded)
	n.awaitReady(saved, 0)
	n.awaitReady(retry, 3)
	n.awaitReady(cache, 0)
	due := n.get(work)
	require.NoError(n.t, due.Ack(false))
	assert.Equal(n.t, "user.created", due.RoutingKey)
	assert.Equal(n.t, retry.Name, due.Headers["x-first-death-queue"])
}

func testStreams(n *node) {
	if !n.hasContainers {
		return // Only restores read streams, and they need RabbitMQ 4.3.
	}
	from, to := n.queue("from", topology.StreamQueue, nil), n.queue("to", topology.StreamQueue, nil)
	n.publish(from, 3000, amqp.Publishing{Body: []byte("body")})
	assert.Equal(n.t, 3000, n.mustRun(n.transfer(from, allTo(to))).Moved)
	next := 0
	require.NoError(n.t, Scan(n.t.Context(), n.broker, to, nil, func(m Message) bool {
		require.Equal(n.t, fmt.Sprint(next), m.ID())
		require.Equal(n.t, []string{"user.created"}, m.RoutingKeys)
		next++
		return true
	}))
	assert.Equal(n.t, 3000, next)
}

func testAlarms(n *node) {
	from, to := n.queue("from", topology.ClassicQueue, nil), n.queue("to", topology.ClassicQueue, nil)
	n.publish(from, 1, amqp.Publishing{})
	require.NoError(n.t, n.broker.CheckResources(n.t.Context(), 1000))
	require.ErrorContains(n.t, n.broker.CheckResources(n.t.Context(), 1<<55), "before its disk alarm")

	require.NoError(n.t, n.run("rabbitmqctl", "set_disk_free_limit", fmt.Sprint(1<<55)))
	_, err := n.transfer(from, allTo(to)).Run(n.t.Context())
	require.ErrorIs(n.t, err, ErrAlarm)
	require.ErrorIs(n.t, n.broker.CheckResources(n.t.Context(), 0), ErrAlarm)
	require.NoError(n.t, n.run("rabbitmqctl", "set_disk_free_limit", "1000000"))
	n.awaitReady(from, 1)
	n.awaitReady(to, 0)
}
