//go:build cluster

package messages

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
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
	"warren/internal/testimage"
	"warren/internal/wait"
	"warren/topology"
)

// TestTransfers runs the package's Erlang module, warren_transfer.erl, on several RabbitMQ release series,
// because the internal functions that it calls differ between them.
func TestTransfers(t *testing.T) {
	for _, series := range []string{"3.10", "4.0", testimage.Series().String()} {
		t.Run(series, func(t *testing.T) {
			n := startNode(t, testimage.Of(series))
			t.Run("commands start at the same time", func(t *testing.T) { testConcurrentStarts(n.forTest(t)) })
			for _, queueType := range []string{topology.ClassicQueue, topology.QuorumQueue} {
				for name, test := range map[string]func(*testNode, string){
					"messages move unchanged":                         testMessagesMoveUnchanged,
					"saved messages are added once, and unchanged":    testSavedMessages,
					"a peek touches only the messages that it shows":  testPeek,
					"limits are never exceeded":                       testLimitsAreNeverExceeded,
					"forged x-death headers are not followed":         testForgedDeathsAreNotSentBack,
					"a lost connection loses nothing":                 testALostConnectionLosesNothing,
					"expired messages are dead-lettered or discarded": testExpiredMessages,
				} {
					t.Run(queueType+"/"+name, func(t *testing.T) { test(n.forTest(t), queueType) })
				}
			}
			t.Run("messages at the delivery limit", func(t *testing.T) { testMessagesAtTheLimitSurvive(n.forTest(t)) })
			t.Run("streams", func(t *testing.T) { testStreams(n.forTest(t)) })
			t.Run("low memory", func(t *testing.T) { testLowMemoryEndsAScan(n.forTest(t)) })
			t.Run("a long queue", func(t *testing.T) { testTheHeadOfALongQueue(n.forTest(t)) })
			t.Run("alarms", func(t *testing.T) { testAlarms(n.forTest(t)) })
		})
	}
}

// testNode is a single RabbitMQ node without a network.
type testNode struct {
	t      *testing.T
	docker *engine.Client
	// id is the ID of the node's container.
	id string
	// broker is the package's connection to the node, which is the code under test.
	broker *Broker
	// connection is an ordinary AMQP connection, and channel is the current test's channel on it.
	connection *amqp.Connection
	channel    *amqp.Channel
	// hasMessageContainers is true if the node uses the message container format of RabbitMQ 3.13 and later.
	hasMessageContainers bool
}

func startNode(t *testing.T, image string) *testNode {
	docker, err := engine.Connect(topology.Host{})
	require.NoError(t, err)
	id, release, err := docker.RunTethered(context.WithoutCancel(t.Context()),
		&container.Config{Image: image, Hostname: "localhost"},
		&container.HostConfig{NetworkMode: network.NetworkNone})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, errors.Join(release(), docker.Close())) })
	n := &testNode{t: t, docker: docker, id: id, broker: InContainer(docker, id)}
	n.hasMessageContainers = image != "warren/rabbitmq:3.10"
	// Start RabbitMQ in the background. It exits when the container is removed.
	go func() { _ = n.exec("bash", "-c", "rabbitmq-server >/tmp/log 2>&1") }()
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

// exec runs a command in the node's container as the user rabbitmq.
func (n *testNode) exec(command ...string) error {
	result, err := n.docker.ExecWith(context.Background(), n.id, client.ExecCreateOptions{
		Cmd: command, User: "rabbitmq", Env: []string{"HOME=" + topology.DataPath},
	})
	if err != nil {
		return err
	}
	if result.ExitCode != 0 {
		return errors.New(result.Output())
	}
	return nil
}

// forTest returns a copy of the node for a subtest, with a channel of its own.
func (n *testNode) forTest(t *testing.T) *testNode {
	channel, err := n.connection.Channel()
	require.NoError(t, err)
	require.NoError(t, channel.Confirm(false))
	clone := *n
	clone.t = t
	clone.channel = channel
	return &clone
}

// declareQueue declares a queue for the duration of the test.
func (n *testNode) declareQueue(name, queueType string, arguments amqp.Table) rabbitmq.QueueName {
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

// publish publishes count copies of a message to a queue, with the routing key "user.created" and the
// message IDs 0, 1, and so on. It waits for the confirms.
func (n *testNode) publish(queue rabbitmq.QueueName, count int, m amqp.Publishing) {
	require.NoError(n.t, n.channel.QueueBind(queue.Name, "", "amq.fanout", false, nil))
	var confirms []*amqp.DeferredConfirmation
	for i := range count {
		m.MessageId = fmt.Sprint(i)
		m.DeliveryMode = amqp.Persistent
		confirm, err := n.channel.PublishWithDeferredConfirm("amq.fanout", "user.created", false, false, m)
		require.NoError(n.t, err)
		confirms = append(confirms, confirm)
	}
	for _, confirm := range confirms {
		require.True(n.t, confirm.Wait())
	}
	require.NoError(n.t, n.channel.QueueUnbind(queue.Name, "", "amq.fanout", nil))
}

func (n *testNode) describe(queue rabbitmq.QueueName) Queue {
	q, err := n.broker.Describe(n.t.Context(), queue)
	require.NoError(n.t, err)
	return q
}

// awaitReady waits until a queue contains exactly count messages, all of which are ready.
func (n *testNode) awaitReady(queue rabbitmq.QueueName, count int) {
	n.t.Helper()
	require.NoError(n.t, wait.Within(n.t.Context(), time.Minute, 20*time.Millisecond, queue.Name,
		func(context.Context) error {
			if q := n.describe(queue); q.Ready != count || q.Unacknowledged != 0 {
				return fmt.Errorf("the queue has %d ready and %d unacknowledged messages, want %d ready", q.Ready,
					q.Unacknowledged, count)
			}
			return nil
		}))
}

// get fetches the next message of a queue without acknowledging it. The queue must not be empty.
func (n *testNode) get(queue rabbitmq.QueueName) amqp.Delivery {
	d, found, err := n.channel.Get(queue.Name, false)
	require.NoError(n.t, err)
	require.True(n.t, found)
	return d
}

func (n *testNode) newTransfer(from rabbitmq.QueueName, decide func(Message) Decision) Transfer {
	return Transfer{From: n.broker, Queue: from, To: n.broker, Decide: decide}
}

func (n *testNode) mustRun(t Transfer) Result {
	result, err := t.Run(n.t.Context())
	require.NoError(n.t, err)
	return result
}

func moveAllTo(queue rabbitmq.QueueName) func(Message) Decision {
	return func(Message) Decision { return MoveTo(queue) }
}

// testConcurrentStarts starts three sessions at once, each of which needs the Erlang module
// warren_transfer. It must run first, before that module has been loaded into the node. The sessions must
// not all load the module, because Erlang keeps only two versions of a module, and a third load would kill
// the first session.
func testConcurrentStarts(n *testNode) {
	queue := n.declareQueue("shared", topology.ClassicQueue, nil)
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

func testMessagesMoveUnchanged(n *testNode, queueType string) {
	const count = 2500
	var arguments amqp.Table
	if queueType == topology.ClassicQueue {
		arguments = amqp.Table{"x-max-priority": int32(5)}
	}
	from := n.declareQueue("from", queueType, arguments)
	to := n.declareQueue("to", queueType, nil)
	other := n.declareQueue("other", queueType, nil)
	sent := amqp.Publishing{
		Body: []byte("body"), Priority: 3, Expiration: "600000", UserId: "guest", ReplyTo: "replies",
		Headers: amqp.Table{
			"CC": []any{other.Name}, "nested": amqp.Table{"bytes": []byte{0xff}, "small": int16(7)},
		},
	}
	n.publish(from, count, sent)

	var scanned []Message
	require.NoError(n.t, Scan(n.t.Context(), n.broker, from, nil, func(m Message) bool {
		scanned = append(scanned, m)
		return len(scanned) < 20
	}))
	require.Len(n.t, scanned, 20)
	assert.Equal(n.t, "19", scanned[19].ID())
	assert.Equal(n.t, sent.Body, scanned[0].Body)
	assert.ElementsMatch(n.t, []string{"user.created", other.Name}, scanned[0].RoutingKeys)
	n.awaitReady(from, count)

	assert.Equal(n.t, count, n.mustRun(n.newTransfer(from, moveAllTo(to))).Moved)
	n.awaitReady(from, 0)
	n.awaitReady(to, count)
	// The CC header names the queue "other", but a transfer must not route the messages again.
	n.awaitReady(other, 0)
	got := n.get(to)
	require.NoError(n.t, got.Ack(false))
	assert.Equal(n.t,
		[]any{"user.created", sent.Body, sent.Priority, sent.Expiration, sent.UserId, sent.ReplyTo},
		[]any{got.RoutingKey, got.Body, got.Priority, got.Expiration, got.UserId, got.ReplyTo})
	assert.Subset(n.t, got.Headers, sent.Headers)
}

func testSavedMessages(n *testNode, queueType string) {
	ctx := n.t.Context()
	dead := n.declareQueue("dead", queueType, nil)
	work := n.declareQueue("work", queueType,
		amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead.Name})
	// The types of these values can be told from their JSON form.
	obvious := amqp.Table{
		"text": "grüße", "prefixed": "base64:aGk=", "long": int64(1<<62 + 1), "double": 2.0, "bool": true,
		"void": nil, "bytes": []byte{0xff, 0}, "table": amqp.Table{"list": []any{int64(1), "two", amqp.Table{}}},
	}
	headers := amqp.Table{
		"byte": int8(-3), "short": int16(7), "int": int32(9), "float": float32(0.1), "textBytes": []byte("a"),
		"time": time.Unix(1700000000, 0), "decimal": amqp.Decimal{Scale: 2, Value: 314}, "binaryText": "\xff",
		"nested": []any{amqp.Table{"int": int32(1)}},
	}
	maps.Copy(headers, obvious)
	n.publish(work, 3, amqp.Publishing{
		Body: []byte{0, 0xff, '\n'}, Headers: headers, Priority: 3, Expiration: "600000", UserId: "guest",
		ReplyTo: "replies", CorrelationId: "\xfe", ContentType: "a/b", ContentEncoding: "c", Type: "d", AppId: "e",
		Timestamp: time.Unix(1700000001, 0),
	})
	for range 3 {
		require.NoError(n.t, n.get(work).Reject(false))
	}
	n.awaitReady(dead, 3)
	// take acknowledges the next message, and returns it without the details of its delivery.
	take := func() amqp.Delivery {
		d := n.get(dead)
		require.NoError(n.t, d.Ack(false))
		d.Acknowledger, d.DeliveryTag, d.MessageCount, d.Redelivered = nil, 0, 0, false
		delete(d.Headers, "x-delivery-count")
		delete(d.Headers, "x-acquired-count")
		return d
	}
	var saved []Saved
	remove := n.newTransfer(dead, func(Message) Decision { return Remove() })
	remove.Details = true
	remove.BeforeRemove = func(batch []Message) error {
		for _, m := range batch {
			line, err := json.Marshal(m.Save(dead))
			require.NoError(n.t, err)
			parsed, err := ParseSaved(line)
			require.NoError(n.t, err)
			saved = append(saved, parsed)
		}
		return assert.AnError // Leave the originals in the queue.
	}
	_, err := remove.Run(ctx)
	require.ErrorIs(n.t, err, assert.AnError)
	n.awaitReady(dead, 3)
	originals := []amqp.Delivery{take(), take(), take()}
	original := originals[slices.IndexFunc(originals, func(d amqp.Delivery) bool {
		return d.MessageId == saved[0].ID()
	})]
	n.awaitReady(dead, 0)

	load := func(source string, m Saved) Result {
		batch, err := n.broker.Rebuild(ctx, []Saved{m}, 0)
		require.NoError(n.t, err)
		receipt, err := n.broker.OpenReceipt(ctx, source+queueType, dead)
		require.NoError(n.t, err)
		result, err := n.broker.Add(ctx, dead, batch, receipt, nil)
		require.NoError(n.t, err)
		return result
	}
	assert.Equal(n.t, 1, load("new", saved[0]).Moved)
	assert.Equal(n.t, 1, load("new", saved[0]).Skipped)
	n.awaitReady(dead, 1)
	_, err = n.channel.QueuePurge(dead.Name, false)
	require.NoError(n.t, err)
	assert.Equal(n.t, 1, load("new", saved[0]).Moved)
	assert.Equal(n.t, original, take())

	// The first release saved neither the exchange nor the types of the headers.
	old := saved[0]
	old.Exchange, old.HeaderTypes = "", nil
	assert.Equal(n.t, 1, load("old", old).Moved)
	require.NoError(n.t, Scan(ctx, n.broker, dead, nil, func(m Message) bool {
		assert.Equal(n.t, saved[0].Death.Time.Unix(), m.Death.Time.Unix())
		assert.False(n.t, m.Death.Republished)
		return true
	}))
	n.awaitReady(dead, 1)
	loaded := take()
	assert.Subset(n.t, loaded.Headers, obvious)
	assert.Equal(n.t, original.Headers["x-death"], loaded.Headers["x-death"])
	loaded.Headers = original.Headers
	assert.Equal(n.t, original, loaded)

	old.Properties = map[string]any{"priority": 256}
	_, err = n.broker.Rebuild(ctx, []Saved{saved[0], old}, 0)
	assert.Equal(n.t, InvalidError(1), err)
}

func testPeek(n *testNode, queueType string) {
	queue := n.declareQueue("work", queueType, nil)
	n.publish(queue, 20, amqp.Publishing{Body: []byte("job")})
	peeked, err := Peek(n.t.Context(), n.broker, queue, 3)
	require.NoError(n.t, err)
	require.Len(n.t, peeked, 3)
	assert.Equal(n.t, "job", string(peeked[0].Body))

	n.awaitReady(queue, 20)
	redelivered := 0
	for range 20 {
		d := n.get(queue)
		require.NoError(n.t, d.Ack(false))
		if d.Redelivered {
			redelivered++
		}
	}
	assert.Equal(n.t, 3, redelivered)
}

func testLimitsAreNeverExceeded(n *testNode, queueType string) {
	from := n.declareQueue("from", queueType, nil)
	n.publish(from, 20, amqp.Publishing{Body: make([]byte, 1000)})
	// The queue has a length limit of 1000 in its arguments, and of 5 in a policy. The lower limit applies.
	// The queue already contains two messages, which must not be dropped to make room, so only three more fit.
	require.NoError(n.t, n.exec("rabbitmqctl", "set_policy", "short", "^short$", `{"max-length": 5}`))
	lengthLimited := n.declareQueue("short", queueType, amqp.Table{"x-max-length": 1000})
	n.publish(lengthLimited, 2, amqp.Publishing{Body: []byte("live")})

	result := n.mustRun(n.newTransfer(from, moveAllTo(lengthLimited)))
	assert.Equal(n.t, 3, result.Moved)
	assert.Equal(n.t, map[string]int{`queue "short" in vhost / is full`: 17}, result.Kept)
	existing := n.get(lengthLimited)
	require.NoError(n.t, existing.Ack(false))
	assert.Equal(n.t, "live", string(existing.Body))

	// Four more of the 1000-byte messages fit into 4900 bytes, which leaves 13 of the original 20.
	sizeLimited := n.declareQueue("small", queueType, amqp.Table{"x-max-length-bytes": 4900})
	assert.Equal(n.t, 4, n.mustRun(n.newTransfer(from, moveAllTo(sizeLimited))).Moved)
	n.awaitReady(sizeLimited, 4)

	missing := rabbitmq.QueueName{VHost: "/", Name: "missing"}
	assert.Equal(n.t, map[string]int{`queue "missing" in vhost / does not exist`: 13},
		n.mustRun(n.newTransfer(from, moveAllTo(missing))).Kept)
	n.awaitReady(from, 13)
}

func testForgedDeathsAreNotSentBack(n *testNode, queueType string) {
	deadLetterQueue := n.declareQueue("dead", topology.ClassicQueue, nil)
	work := n.declareQueue("work", queueType,
		amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": deadLetterQueue.Name})
	private := n.declareQueue("private", queueType, nil)
	// Put three messages into the dead-letter queue: one that "work" really dead-lettered, one whose forged
	// x-death header names the queue "private", and one with a malformed header. Only the first may be sent
	// back.
	n.publish(work, 1, amqp.Publishing{Expiration: "600000", Headers: amqp.Table{"wanted": "a", "other": "b"}})
	require.NoError(n.t, n.get(work).Reject(false))
	n.publish(deadLetterQueue, 1,
		amqp.Publishing{Headers: amqp.Table{"x-death": []any{amqp.Table{"queue": private.Name}}}})
	n.publish(deadLetterQueue, 1, amqp.Publishing{Headers: amqp.Table{"x-death": "nonsense"}})
	n.awaitReady(deadLetterQueue, 3)

	resend := n.newTransfer(deadLetterQueue, func(m Message) Decision {
		if m.Death == nil {
			return Keep("no death")
		}
		if m.Death.Queue == work.Name {
			assert.Equal(n.t, map[string]any{"wanted": "a"}, m.Properties["headers"])
		}
		return SendBack("/", *m.Death)
	})
	resend.Headers = []string{"wanted"}
	result := n.mustRun(resend)
	assert.Equal(n.t, 1, result.Moved)
	// Kept counts the messages by reason, and the two remaining messages have different reasons.
	assert.Len(n.t, result.Kept, 2)
	n.awaitReady(private, 0)
	resent := n.get(work)
	assert.Equal(n.t, "user.created", resent.RoutingKey)
	assert.Equal(n.t, "600000", resent.Expiration)
	assert.NotContains(n.t, resent.Headers, "x-death")
	assert.Equal(n.t, "b", resent.Headers["other"])
	require.NoError(n.t, resent.Reject(false))
	n.awaitReady(deadLetterQueue, 3)
}

func testALostConnectionLosesNothing(n *testNode, queueType string) {
	from := n.declareQueue("from", queueType, nil)
	to := n.declareQueue("to", queueType, nil)
	n.publish(from, 200, amqp.Publishing{})
	decisionCount := 0
	result := n.mustRun(n.newTransfer(from, func(Message) Decision {
		decisionCount++
		// Break the connection to the node in the middle of the transfer.
		if decisionCount == 50 {
			require.NoError(n.t, n.broker.session.conn.Close())
		}
		return MoveTo(to)
	}))
	assert.Equal(n.t, 200, result.Moved)
	n.awaitReady(from, 0)
	n.awaitReady(to, 200)
}

// A dead-lettered message keeps its count of failed deliveries. RabbitMQ drops such a message when it is
// requeued in a queue whose delivery limit it has already reached.
func testMessagesAtTheLimitSurvive(n *testNode) {
	deadLetterQueue := n.declareQueue("dead", topology.QuorumQueue, amqp.Table{"x-delivery-limit": 0})
	work := n.declareQueue("work", topology.QuorumQueue,
		amqp.Table{"x-delivery-limit": 0, "x-dead-letter-exchange": "",
			"x-dead-letter-routing-key": deadLetterQueue.Name})
	n.publish(work, 3, amqp.Publishing{})
	// With a delivery limit of 0, the first requeue dead-letters each message.
	for range 3 {
		require.NoError(n.t, n.get(work).Reject(true))
	}
	n.awaitReady(deadLetterQueue, 3)
	// A transfer that keeps every message reads and requeues them all. None may be dropped.
	for range 2 {
		n.mustRun(n.newTransfer(deadLetterQueue, func(Message) Decision { return Keep("") }))
		n.awaitReady(deadLetterQueue, 3)
	}
}

func testExpiredMessages(n *testNode, queueType string) {
	if !n.hasMessageContainers {
		return // Resume is used only for restoring backups, which requires RabbitMQ 4.3.
	}
	saved := n.declareQueue("saved", queueType, nil)
	work := n.declareQueue("work", queueType, nil)
	require.NoError(n.t, n.channel.QueueBind(work.Name, "user.*", "amq.topic", false, nil))
	retry := n.declareQueue("retry", queueType,
		amqp.Table{"x-message-ttl": 600_000, "x-dead-letter-exchange": "amq.topic"})
	cache := n.declareQueue("cache", queueType, amqp.Table{"x-message-ttl": 600_000})
	// resume publishes three new messages to "saved", which stands for a backup. It then restores them into a
	// queue with Resume, as if the given time had passed since they were published.
	resume := func(queue rabbitmq.QueueName, after time.Duration) Result {
		n.publish(saved, 3, amqp.Publishing{})
		q := n.describe(queue)
		return n.mustRun(n.newTransfer(saved,
			func(m Message) Decision { return Resume(q, m, time.Now().Add(after)) }))
	}
	// Both queues have a TTL of ten minutes. After an hour, the messages have expired: "retry" dead-letters
	// them to "work", and "cache" discards them.
	assert.Equal(n.t, 3, resume(retry, 0).Moved)
	assert.Equal(n.t, map[string]int{work.Name: 3}, resume(retry, time.Hour).DeadLetteredTo)
	assert.Equal(n.t, 3, resume(cache, time.Hour).Discarded)
	n.awaitReady(saved, 0)
	n.awaitReady(retry, 3)
	n.awaitReady(cache, 0)
	deadLettered := n.get(work)
	require.NoError(n.t, deadLettered.Ack(false))
	assert.Equal(n.t, "user.created", deadLettered.RoutingKey)
	assert.Equal(n.t, retry.Name, deadLettered.Headers["x-first-death-queue"])
}

func testStreams(n *testNode) {
	if !n.hasMessageContainers {
		return // Streams are read only for restoring backups, which requires RabbitMQ 4.3.
	}
	from := n.declareQueue("from", topology.StreamQueue, nil)
	to := n.declareQueue("to", topology.StreamQueue, nil)
	n.publish(from, 3000, amqp.Publishing{Body: []byte("body")})
	assert.Equal(n.t, 3000, n.mustRun(n.newTransfer(from, moveAllTo(to))).Moved)
	nextID := 0
	require.NoError(n.t, Scan(n.t.Context(), n.broker, to, nil, func(m Message) bool {
		require.Equal(n.t, fmt.Sprint(nextID), m.ID())
		require.Equal(n.t, []string{"user.created"}, m.RoutingKeys)
		nextID++
		return true
	}))
	assert.Equal(n.t, 3000, nextID)
}

// The messages that a scan has read stay in the node's memory, so it must end before it causes an alarm.
func testLowMemoryEndsAScan(n *testNode) {
	const count = 3 * maxBatch
	from := n.declareQueue("from", topology.ClassicQueue, nil)
	n.publish(from, count, amqp.Publishing{})
	visited := 0
	scan := func() error {
		visited = 0
		return Scan(n.t.Context(), n.broker, from, nil, func(Message) bool {
			visited++
			return true
		})
	}
	require.NoError(n.t, scan())

	// Lower the watermark to just above the memory that the node uses.
	require.NoError(n.t, n.exec("rabbitmqctl", "eval", "{Used, _} = vm_memory_monitor:get_memory_use(bytes), "+
		"vm_memory_monitor:set_vm_memory_high_watermark({absolute, round(1.02 * Used)})."))
	err := scan()
	require.ErrorIs(n.t, err, errLowMemory)
	require.ErrorContains(n.t, err, fmt.Sprintf("the first %d of the %d messages", visited, count))
	require.NoError(n.t, n.exec("rabbitmqctl", "set_vm_memory_high_watermark", "0.6"))
	n.awaitReady(from, count)
}

func testTheHeadOfALongQueue(n *testNode) {
	const (
		size    = 10 << 10
		fitting = headMemory / (size + heldMessageMemory)
	)
	from := n.declareQueue("from", topology.ClassicQueue, nil)
	scan := func() error {
		return ScanHead(n.t.Context(), n.broker, from, nil, func(Message) bool { return true })
	}
	n.publish(from, fitting-100, amqp.Publishing{Body: make([]byte, size)})
	require.NoError(n.t, scan())
	n.awaitReady(from, fitting-100)

	n.publish(from, 200, amqp.Publishing{Body: make([]byte, size)})
	require.ErrorIs(n.t, scan(), errHeadMemory)
	n.awaitReady(from, fitting+100)
}

func testAlarms(n *testNode) {
	from := n.declareQueue("from", topology.ClassicQueue, nil)
	to := n.declareQueue("to", topology.ClassicQueue, nil)
	n.publish(from, 1, amqp.Publishing{})
	require.NoError(n.t, n.broker.CheckResources(n.t.Context(), 1000))
	// No disk has 1<<55 bytes (32 PiB) free.
	require.ErrorContains(n.t, n.broker.CheckResources(n.t.Context(), 1<<55), "before its disk alarm")

	// Raise a disk alarm.
	require.NoError(n.t, n.exec("rabbitmqctl", "set_disk_free_limit", fmt.Sprint(1<<55)))
	_, err := n.newTransfer(from, moveAllTo(to)).Run(n.t.Context())
	require.ErrorIs(n.t, err, ErrAlarm)
	require.ErrorIs(n.t, n.broker.CheckResources(n.t.Context(), 0), ErrAlarm)
	require.NoError(n.t, n.exec("rabbitmqctl", "set_disk_free_limit", "1000000"))
	n.awaitReady(from, 1)
	n.awaitReady(to, 0)
}
