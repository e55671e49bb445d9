package shovel

import (
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"

	"warren/internal/rabbitmq"
	"warren/topology"
)

type settings = map[string]any

func TestALetterGoesOnlyWhereItLastDied(t *testing.T) {
	died := time.Unix(1000, 0)
	deaths := []any{amqp.Table{"queue": "work", "reason": "rejected", "time": died},
		amqp.Table{"queue": "retry"}}
	l := letterOf(amqp.Delivery{MessageId: "7", UserId: "app", Headers: amqp.Table{
		"x-death": deaths, "CC": []any{"other"}, "x-delivery-count": 21, "own": 1,
	}})
	assert.Equal(t, Letter{"work", "rejected", died, amqp.Publishing{
		MessageId: "7", UserId: "app", Headers: amqp.Table{"x-death": deaths, "own": 1},
	}}, l)
	later := died.Add(time.Second)
	assert.True(t, Selection{Queue: "work", Reason: "rejected", IDs: []string{"6", "7"},
		Before: later}.matches(l))
	for _, s := range []Selection{
		{Queue: "retry"}, {Reason: "expired"}, {IDs: []string{"6"}}, {Before: died}, {After: later},
		{Among: map[Digest]bool{Letter{}.Digest(): true}},
	} {
		assert.False(t, s.matches(l), "%+v", s)
	}
	assert.False(t, Selection{Before: later}.matches(letterOf(amqp.Delivery{})), "its age is not known")
}

func TestNoQueueIsLookedAtThatWouldDropMessages(t *testing.T) {
	const leave, lift, refuse = "leave", "lift", "refuse"
	for name, test := range map[string]struct {
		series, want string
		q            rabbitmq.Queue
	}{
		"the default":              {"4.3", lift, rabbitmq.Queue{}},
		"where looks count":        {"4.0", refuse, rabbitmq.Queue{}},
		"before there was one":     {"3.10", leave, rabbitmq.Queue{}},
		"none":                     {"4.0", leave, rabbitmq.Queue{Arguments: settings{"x-delivery-limit": -1.0}}},
		"a high one":               {"4.3", leave, rabbitmq.Queue{Policy: settings{"delivery-limit": 1e6}}},
		"it deletes itself":        {"3.10", refuse, rabbitmq.Queue{AutoDelete: true}},
		"a low one":                {"4.3", refuse, rabbitmq.Queue{Policy: settings{"delivery-limit": 20.0}}},
		"an operator's own policy": {"4.3", refuse, rabbitmq.Queue{OperatorPolicy: "limits"}},
		"another command's": {"4.3", lift,
			rabbitmq.Queue{OperatorPolicy: liftPrefix + "1", Policy: settings{"delivery-limit": 1e6}}},
	} {
		series, _ := topology.ParseSeries(test.series)
		test.q.Type = topology.QuorumQueue
		lifts, err := needsLift(test.q, series)
		assert.Equal(t, test.want == lift, lifts, name)
		assert.Equal(t, test.want == refuse, err != nil, name)
	}
}

func TestDeadLetterQueuesAreFound(t *testing.T) {
	queues := []rabbitmq.Queue{
		{Name: "orders", Policy: settings{"dead-letter-exchange": "", "dead-letter-routing-key": "dead"}},
		{Name: "jobs", Arguments: settings{"x-dead-letter-exchange": "dlx"}},
		{Name: "retry", Arguments: settings{"x-message-ttl": 5.0, "x-dead-letter-exchange": "nowhere"}},
		{Name: "dead"}, {Name: "parked"}, {Name: "other"},
	}
	var bindings []binding
	for _, q := range queues {
		bindings = append(bindings, binding{Destination: q.Name, Type: "queue", Key: q.Name})
	}
	for _, name := range []string{"parked", "retry"} {
		bindings = append(bindings, binding{Source: "dlx", Destination: name, Type: "queue", Key: "any"})
	}
	assert.Equal(t, []rabbitmq.QueueName{{Name: "dead"}, {Name: "parked"}}, deadLetterQueues(queues, bindings))
}

func TestAFullQueueMustNotDropItsOwnMessages(t *testing.T) {
	limited := settings{"x-max-length": 5.0}
	assert.Equal(t, 5, dropLimit(rabbitmq.Queue{Arguments: limited}))
	assert.Greater(t, dropLimit(rabbitmq.Queue{Arguments: limited,
		Policy: settings{"overflow": "reject-publish"}}), 5)
}
