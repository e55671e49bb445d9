package doctor

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/internal/rabbitmq"
)

func TestIntendedDropsAreShownButAreNoProblem(t *testing.T) {
	drops, err := rabbitmq.ParseDrops(`HTTP/1.1 200 OK
rabbitmq_global_messages_unroutable_dropped_total{protocol="amqp091"} 1
rabbitmq_global_messages_unroutable_dropped_total{protocol="mqtt50"} 2
rabbitmq_global_messages_unroutable_returned_total{protocol="amqp091"} 100
rabbitmq_global_messages_dead_lettered_expired_total{dead_letter_strategy="disabled"} 4
rabbitmq_global_messages_dead_lettered_expired_total{dead_letter_strategy="at_most_once"} 100
rabbitmq_global_messages_dead_lettered_delivery_limit_total{dead_letter_strategy="disabled"} 5
`)
	require.NoError(t, err)
	status := healthyStatus().observedStatus()
	status.service.deliveryLimits.anyStated = true
	status.Dropped = &Drops{Drops: drops}
	assert.Empty(t, status.Problems())
	notes := Notes(Examination{Status: status})
	require.Len(t, notes, 1)
	assert.Equal(t,
		"Messages dropped since the nodes started: 3 unroutable, 4 expired, 5 over a delivery limit.",
		notes[0].Summary)

	status.service.deliveryLimits.byDefault = []plan.QueueID{{VHost: "/", Name: "jobs"}}
	status.service.deliveryLimits.isRecent = true
	assert.Len(t, status.Problems(), 1)
	assert.True(t, status.Healthy(), "the stated limit can explain the drops")
	status.service.deliveryLimits.anyStated = false
	assert.False(t, status.Healthy())
	status.service.deliveryLimits.isRecent = false
	assert.True(t, status.Healthy(), "old drops are only a warning")

	status.Dropped = &Drops{}
	assert.Empty(t, status.Problems())
	assert.Empty(t, Notes(Examination{Status: status}))
	_, err = rabbitmq.ParseDrops("HTTP/1.1 500 Internal Server Error")
	assert.Error(t, err, "an error must not look like no drops")
}

func TestAStatedDeliveryLimitWinsOverMinusOne(t *testing.T) {
	type settings = map[string]any
	unlimited := settings{"delivery-limit": -1.0}
	limitsOf := func(arguments, policy settings) deliveryLimits {
		return deliveryLimitsOf([]rabbitmq.Queue{{Name: "q", Type: "quorum", Arguments: arguments, Policy: policy}})
	}
	assert.Equal(t, deliveryLimits{byDefault: []plan.QueueID{{Name: "q"}}}, limitsOf(nil, nil))
	assert.Zero(t, limitsOf(nil, unlimited))
	assert.Zero(t, limitsOf(nil, settings{"delivery-limit": 1e6}))
	assert.Zero(t, limitsOf(settings{"x-dead-letter-exchange": ""}, nil))
	assert.Equal(t, deliveryLimits{anyStated: true}, limitsOf(settings{"x-delivery-limit": 3.0}, unlimited))
	assert.Equal(t, deliveryLimits{anyStated: true},
		limitsOf(settings{"x-delivery-limit": -1.0}, settings{"delivery-limit": 0.0}))
}
