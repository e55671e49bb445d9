package messages

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"io"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
	"warren/topology"
)

var now = time.Unix(1_000_000, 0)

// arrivedAgo returns a message that entered its queue the given time before now.
func arrivedAgo(ago time.Duration) Message { return Message{Arrived: now.Add(-ago)} }

func TestDeadlineUsesTheShorterTTL(t *testing.T) {
	m := arrivedAgo(0)
	q := Queue{}
	_, expires := q.Deadline(m)
	assert.False(t, expires)
	// Each pair contains the TTL of the message and the TTL of the queue.
	for _, ttls := range [][2]*time.Duration{
		{new(time.Second), nil}, {nil, new(time.Second)},
		{new(time.Second), new(time.Hour)}, {new(time.Hour), new(time.Second)},
	} {
		m.TTL = ttls[0]
		q.MessageTTL = ttls[1]
		deadline, _ := q.Deadline(m)
		assert.Equal(t, now.Add(time.Second), deadline)
	}
	_, expires = q.Deadline(Message{})
	assert.False(t, expires, "a message of unknown age must never be treated as expired")
}

func TestResume(t *testing.T) {
	// Resume decides how a saved message is put back into a queue. This queue has a TTL of three hours. A
	// message that arrived a minute ago is moved and its TTL restarts. One that arrived two hours ago gets its
	// remaining hour as its TTL, and one that arrived three hours ago is dead-lettered.
	retryQueue := Queue{MessageTTL: new(3 * time.Hour), DeadLetterExchange: new("")}
	assert.Equal(t, Decision{action: move, edit: edit{ArrivesNow: true}},
		Resume(retryQueue, arrivedAgo(time.Minute), now))
	assert.Equal(t, time.Hour.Milliseconds(), *Resume(retryQueue, arrivedAgo(2*time.Hour), now).edit.TTL,
		"restarting the TTL would make the message two hours late")
	assert.Equal(t, expire, Resume(retryQueue, arrivedAgo(3*time.Hour), now).action)

	retryQueue.DeadLetterExchange = nil
	assert.Nil(t, Resume(retryQueue, arrivedAgo(2*time.Hour), now).edit.TTL,
		"without a dead-letter exchange, a late expiry is harmless")
}

func TestOversizedRoutingKeyIsRefused(t *testing.T) {
	assert.Equal(t, sendBack, SendBack("/", Death{RoutingKeys: []string{strings.Repeat("k", 255)}}).action)
	assert.Equal(t, keep, SendBack("/", Death{RoutingKeys: []string{strings.Repeat("k", 256)}}).action)
}

func TestCapacityIsReservedInAllTargetsOrNone(t *testing.T) {
	a := rabbitmq.QueueName{VHost: "/", Name: "a"}
	b := rabbitmq.QueueName{VHost: "/", Name: "b"}
	queues := queueSet{
		a: {QueueName: a, Ready: 1, Unacknowledged: 1, MaxLength: new(int64(3))},
		b: {QueueName: b, Type: topology.ClassicQueue, MaxBytes: new(int64(20))},
	}
	itemFor := func(targets ...rabbitmq.QueueName) *batchItem {
		return &batchItem{Message: Message{Size: 10, metadataSize: 5}, Decision: MoveTo(targets[0]),
			targets: targets}
	}
	// Queue a has room for one more message, and queue b for two. The first message goes to both, and fills a.
	// The second message does not fit into a, so it must not use up room in b. The third message then fills b,
	// and the fourth is kept.
	batch := []*batchItem{itemFor(a, b), itemFor(b, a), itemFor(b), itemFor(b)}
	reserveCapacity(batch, queues)
	result := Result{Kept: map[string]int{}}
	for _, item := range batch {
		result.count(item)
	}
	assert.Equal(t, Result{Moved: 2, Kept: map[string]int{
		`queue "a" in vhost / is full`: 1, `queue "b" in vhost / is full`: 1,
	}}, result)
}

func TestDiskCapacityCheck(t *testing.T) {
	// With 100 bytes free and a disk alarm at 60, there is room for 40.
	known := disk{Node: "rabbit@rabbit1", Free: new(int64(100)), Limit: new(int64(60))}
	assert.NoError(t, known.checkCapacity(40))
	assert.ErrorContains(t, known.checkCapacity(41), "rabbit1, which has 40 B left")
	assert.ErrorContains(t, disk{Node: "rabbit@rabbit1"}.checkCapacity(0), "cannot determine")
}

func TestNeedsHigherLimit(t *testing.T) {
	// The possible outcomes: the queue's delivery limit is left as it is, it is raised for the duration of a
	// transfer, or the transfer is refused because the limit is low and cannot be raised.
	const (
		leave  = "leave"
		raise  = "raise"
		refuse = "refuse"
	)
	type settings = map[string]any
	for name, test := range map[string]struct {
		series     string
		limit      int64
		definition rabbitmq.Queue
		want       string
	}{
		"the default":                   {"4.3", 20, rabbitmq.Queue{}, raise},
		"a series that counts requeues": {"4.0", 20, rabbitmq.Queue{}, refuse},
		"a high limit": {"4.0", 1e6, rabbitmq.Queue{Policy: settings{"delivery-limit": 1e6}},
			leave},
		"a low policy": {"4.3", 5, rabbitmq.Queue{Policy: settings{"delivery-limit": 5}}, refuse},
		"a low argument": {"4.3", 5, rabbitmq.Queue{Arguments: settings{"x-delivery-limit": 5}},
			refuse},
		"an operator's own policy": {"4.3", 20, rabbitmq.Queue{OperatorPolicy: "limits"}, refuse},
		"another command's policy": {"4.3", 1e6, rabbitmq.Queue{OperatorPolicy: policyName(now)}, raise},
	} {
		series, err := topology.ParseSeries(test.series)
		require.NoError(t, err)
		raises, err := needsHigherLimit(Queue{DeliveryLimit: &test.limit}, test.definition, series)
		assert.Equal(t, test.want == raise, raises, name)
		assert.Equal(t, test.want == refuse, err != nil, name)
	}
}

// The temporary node of a backup runs on data from an archive, so its responses are untrusted.
func TestResponsesCannotExhaustMemory(t *testing.T) {
	frame := func(size uint32, content string) []byte {
		return append(binary.BigEndian.AppendUint32(nil, size), content...)
	}
	manyBlobs := `{"blobs":1000000000}`
	for wantErr, response := range map[string][]byte{
		"a frame of":                 frame(1<<31, ""),
		"announced 1000000000 blobs": frame(uint32(len(manyBlobs)), manyBlobs),
	} {
		client, server := net.Pipe()
		go func() { _, _ = io.Copy(io.Discard, server) }()
		go func() { _, _ = io.Copy(server, bytes.NewReader(response)) }()
		_, err := newSession(client).call(t.Context(), "take", nil, nil, nil)
		assert.ErrorContains(t, err, wantErr)
		assert.NoError(t, client.Close())
	}
}

func TestTheLongestTTLThatRabbitMQAcceptsIsKept(t *testing.T) {
	const tenYears = 10 * 365 * 24 * time.Hour
	expiration, err := json.Marshal([]byte(strconv.FormatInt(tenYears.Milliseconds(), 10)))
	require.NoError(t, err)
	var fields messageFields
	require.NoError(t, json.Unmarshal([]byte(`{"Death": {"Expiration": `+string(expiration)+`}}`), &fields))

	assert.Equal(t, new(tenYears), fields.toMessage(nil).Death.TTL)
}

func TestMessagesAreNotSentBackToAQueueThatCouldBeDeleted(t *testing.T) {
	name := rabbitmq.QueueName{VHost: "/", Name: "work"}
	sendBackToWork := SendBack("/", Death{Queue: "work", Reason: "rejected"})
	decide := func(d Decision, q Queue) *batchItem {
		item := &batchItem{Decision: d}
		item.setDestination(&q)
		return item
	}
	q := Queue{QueueName: name, Durable: true}
	assert.Len(t, decide(sendBackToWork, q).targets, 1)

	q.Expires = new(time.Minute)
	kept := decide(sendBackToWork, q)
	assert.Equal(t, keep, kept.action)
	assert.Empty(t, kept.targets)
	assert.Contains(t, kept.reason, "if it has no consumer for 1m0s")
	assert.Len(t, decide(Enqueue(name), q).targets, 1, "a restore must still fill an expiring delay queue")

	q.Consumers = 1
	assert.Len(t, decide(sendBackToWork, q).targets, 1)
}

func TestSwitchingToANodeKeepsTheOthersInTurn(t *testing.T) {
	b := &Broker{nodes: []topology.NodeOutput{{NodeName: "a"}, {NodeName: "b"}, {NodeName: "c"}}}
	connected, _ := net.Pipe()
	b.session = newSession(connected)
	for _, name := range []string{"c", "", "unknown"} {
		require.NoError(t, b.switchTo(name))
		assert.NotNil(t, b.session, "switching to %q must keep the connection to c", name)
	}
	require.NoError(t, b.switchTo("b"))
	assert.Nil(t, b.session)
	assert.Equal(t, []topology.NodeOutput{{NodeName: "b"}, {NodeName: "c"}, {NodeName: "a"}}, b.nodes)
}
