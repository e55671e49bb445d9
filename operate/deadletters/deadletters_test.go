package deadletters

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/operate/messages"
)

// settings stands for any table of names and values: message properties, headers, queue arguments or a
// policy.
type settings = map[string]any

func TestSelectionsMatchEveryFieldThatIsSet(t *testing.T) {
	deadLetteredAt := time.Unix(1000, 0)
	later := deadLetteredAt.Add(time.Second)
	m := messages.Message{
		Properties: settings{"message_id": "7"},
		Death:      &messages.Death{Queue: "work", Reason: "rejected", Time: deadLetteredAt},
	}
	all := Selection{Queue: "work", Reason: "rejected", IDs: []string{"6", "7"}, Before: later}
	assert.True(t, all.matches(m))
	for _, s := range []Selection{
		{Queue: "retry"}, {Reason: "expired"}, {IDs: []string{"6"}}, {Before: deadLetteredAt}, {After: later},
		{digests: map[digest]bool{digestOf(messages.Message{}): true}},
	} {
		assert.False(t, s.matches(m), "%+v", s)
	}
	assert.False(t, Selection{Before: later}.matches(messages.Message{}),
		"a message without an x-death header has no known age")
}

func TestDigestIgnoresDeliveryCounts(t *testing.T) {
	digestWith := func(headers settings) digest {
		return digestOf(messages.Message{Properties: settings{"headers": headers}})
	}
	// "own" stands for a header that the application has set. "x-acquired-count" is a delivery count that
	// RabbitMQ sets.
	assert.Equal(t, digestWith(settings{"own": 1}), digestWith(settings{"own": 1, "x-acquired-count": 2}))
	assert.NotEqual(t, digestWith(settings{"own": 1}), digestWith(settings{"own": 2}))
}

func TestOriginalRoutingKeys(t *testing.T) {
	m := messages.Message{RoutingKeys: []string{"error"}}
	assert.Empty(t, originalRoutingKeys(m))
	m.Death = &messages.Death{RoutingKeys: []string{"retry"}}
	assert.Equal(t, []string{"retry"}, originalRoutingKeys(m))
	// After a client has republished the message, its x-death header no longer describes the latest failure.
	m.Death.Republished = true
	assert.Empty(t, originalRoutingKeys(m))
	// Spring AMQP records the original routing key in this header when it republishes a failed message.
	m.Properties = settings{"headers": settings{"x-original-routingKey": "user.created"}}
	assert.Equal(t, []string{"user.created"}, originalRoutingKeys(m))
}

func TestUnsafeDestinationsAreRefused(t *testing.T) {
	assert.NoError(t, checkDestination(messages.Queue{Durable: true}))
	assert.NoError(t, checkDestination(messages.Queue{Durable: true, AutoDelete: true, Consumers: 1}))
	assert.ErrorContains(t, checkDestination(messages.Queue{Durable: true, AutoDelete: true}), "last client")
	assert.ErrorContains(t, checkDestination(messages.Queue{Durable: true, Type: "stream"}), "is a stream")
}

func TestAResentMessageKeepsItsBCCKeys(t *testing.T) {
	// deadLettered returns a message with the given current routing keys. It was published with the routing
	// key "key", the CC key "cc" and the BCC key "bcc". Its x-death header lists only the first two, because
	// RabbitMQ omits BCC keys from that header.
	deadLettered := func(keys ...string) messages.Message {
		return messages.Message{RoutingKeys: keys, Death: &messages.Death{RoutingKeys: []string{"key", "cc"}}}
	}
	assert.Equal(t, []string{"key", "cc", "bcc"}, keysAtDeath(deadLettered("key", "cc", "bcc")))
	// The queue has replaced the message's keys with its dead-letter routing key, so the BCC keys are gone.
	assert.Equal(t, []string{"key", "cc"}, keysAtDeath(deadLettered("dead")), "the queue has replaced the keys")
}

func TestAnEmptySelectionRemovesNothing(t *testing.T) {
	for _, s := range []Selection{{}, {IDs: []string{}}} {
		_, err := Queue{}.Delete(t.Context(), s, "", nil)
		assert.ErrorContains(t, err, "or pass --all")
		_, err = Queue{}.transfer(t.Context(), s, nil, nil)
		assert.ErrorContains(t, err, "or pass --all")
	}
	for _, s := range []Selection{
		{All: true}, {Queue: "work"}, {Reason: "expired"}, {IDs: []string{"7"}}, {Count: 1},
		{Before: time.Now()}, {After: time.Now()},
	} {
		assert.NoError(t, s.checkExplicit(), "%+v", s)
	}
}
