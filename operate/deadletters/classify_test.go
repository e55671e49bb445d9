package deadletters

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/internal/rabbitmq"
	"warren/operate/messages"
)

func TestCandidates(t *testing.T) {
	queues := []rabbitmq.Queue{
		{Name: "orders", Policy: settings{"dead-letter-exchange": "", "dead-letter-routing-key": "failed"}},
		{Name: "jobs", Arguments: settings{"x-dead-letter-exchange": "dlx"}},
		// This delay queue is a target itself, and leads to a work queue.
		{Name: "retry", Arguments: settings{
			"x-message-ttl": 5.0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "work",
		}},
		{Name: "loop", Arguments: settings{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "loop"}},
		{Name: "failed"}, {Name: "parked"}, {Name: "work"}, {Name: "other"},
	}
	bindings := []binding{
		{Source: "dlx", Destination: "retry", DestinationType: "queue", RoutingKey: "any"},
		{Source: "dlx", Destination: "inner", DestinationType: "exchange"},
		{Source: "inner", Destination: "dlx", DestinationType: "exchange"},
		{Source: "inner", Destination: "parked", DestinationType: "queue"},
	}
	assert.Equal(t, []candidate{
		{rabbitmq.QueueName{Name: "failed"}, true}, {rabbitmq.QueueName{Name: "parked"}, true},
		{rabbitmq.QueueName{Name: "work"}, false},
	}, newRoutes(queues, bindings).candidates())
}

func TestOnlyDeadLettersAreAccepted(t *testing.T) {
	died := func(queue, reason string) messages.Message {
		return messages.Message{RoutingKeys: []string{"w"}, Death: &messages.Death{Queue: queue, Reason: reason}}
	}
	ordinary, delayed, rejected := messages.Message{}, died("w.retry", "expired"), died("w", "rejected")
	retried := died("w.retry", "expired")
	retried.Properties = settings{"headers": settings{"x-first-death-queue": "w"}}

	plain := func(name string) messages.Queue {
		return messages.Queue{QueueName: rabbitmq.QueueName{Name: name}}
	}
	routed := func(name string, key *string, ttl *time.Duration) messages.Queue {
		q := plain(name)
		q.DeadLetterExchange, q.DeadLetterRoutingKey, q.MessageTTL = new(""), key, ttl
		return q
	}
	second := new(time.Second)
	known := newRoutes([]rabbitmq.Queue{
		{Name: "later", Arguments: settings{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "w"}},
	}, nil)

	type head = []messages.Message
	for name, test := range map[string]struct {
		queue           messages.Queue
		named, consumed bool
		reason          string
		// head is the content of the queue. want is the objection to its first message.
		head head
		want string
	}{
		"ordinary":                {queue: plain("w"), named: true, head: head{ordinary}, want: neverDeadLettered},
		"rejected":                {queue: plain("x"), head: head{rejected, ordinary}},
		"back in its first queue": {queue: plain("w"), named: true, head: head{retried}, want: beingRetried},
		"in a retry loop": {
			queue: routed("w", new("w.retry"), nil), named: true, reason: "expired", head: head{delayed},
			want: beingRetried,
		},
		"in a delay queue": {queue: routed("w.retry", nil, second), head: head{rejected}, want: beingRetried},
		"in the first of two": {
			queue: routed("x", new("later"), second), head: head{rejected}, want: beingRetried,
		},
		"waiting for an archive": {queue: routed("x", new("archive"), second), head: head{rejected}},
		"with a manual way back": {queue: routed("x", new("w"), nil), head: head{rejected}},

		"expired":                 {queue: plain("w"), head: head{delayed}, want: maybeDelayed},
		"expired, named":          {queue: plain("x"), named: true, head: head{delayed}},
		"expired, telling name":   {queue: plain("orders.dlq"), head: head{delayed}},
		"expired, other name":     {queue: plain("deadlines"), head: head{delayed}, want: maybeDelayed},
		"expired, among failures": {queue: plain("x"), head: head{delayed, rejected}},
		"expired in a work queue": {queue: plain("x"), consumed: true, head: head{delayed, ordinary}},
		"expired, among work": {
			queue: plain("w"), named: true, head: head{delayed, ordinary}, want: maybeDelayed,
		},
		"expired, asked for": {
			queue: plain("w"), named: true, reason: "expired", head: head{delayed, ordinary},
		},
	} {
		c := classifier{
			queue: test.queue, routes: known, named: test.named, counts: map[kind]int{}, isConsumed: map[string]bool{},
		}
		for _, m := range test.head {
			c.add(m)
		}
		if test.consumed {
			c.isConsumed["w.retry"] = true
		}
		assert.Equal(t, test.want, c.objection(test.head[0], Selection{Reason: test.reason}), name)
		if test.reason == "" {
			assert.Equal(t, test.want == "", c.hasDeadLetters(), name)
		}
	}
}
