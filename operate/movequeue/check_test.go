package movequeue

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/operate/messages"
	"warren/topology"
)

// queueNamed returns a durable quorum queue without limits, which each test modifies as needed.
func queueNamed(name string) messages.Queue {
	return messages.Queue{
		QueueName: rabbitmq.QueueName{VHost: "/", Name: name}, Type: topology.QuorumQueue, Durable: true,
		Overflow: "drop-head",
	}
}

func TestSourcesThatCannotBeMoved(t *testing.T) {
	assert.NoError(t, checkSource(queueNamed("old")))
	assert.ErrorContains(t, checkSource(messages.Queue{Type: topology.StreamQueue}), "it is a stream")
	assert.ErrorContains(t, checkSource(messages.Queue{AutoDelete: true}), "when its last client disconnects")
}

func TestMovesThatWouldLoseOrChangeMessagesAreRefused(t *testing.T) {
	type queue = messages.Queue
	for _, test := range []struct {
		change  func(from, to *queue)
		wantErr string
		// acceptable is true if --accept-changes allows the move.
		acceptable bool
	}{
		{func(_, to *queue) { to.Expires = new(time.Minute) }, "no consumer for 1m0s", false},
		{func(_, to *queue) { to.AutoDelete = true }, "when its last client disconnects", false},
		{func(_, to *queue) { to.Durable = false }, "is not durable", false},
		{func(from, to *queue) {
			from.Ready = 3
			to.Ready = 3
			to.MaxLength = new(int64(5))
		}, "3 more do not fit", false},
		{func(from, to *queue) {
			from.Ready = 1
			from.Bytes = 9
			to.MaxBytes = new(int64(5))
		}, "max-length-bytes", false},
		{func(from, _ *queue) { from.DeadLetterExchange = new("") }, `is "" for old, but not set for new`, true},
		{func(_, to *queue) { to.DeadLetterRoutingKey = new("key") }, "dead-letter-routing-key is not set", true},
		{func(_, to *queue) { to.MessageTTL = new(time.Second) }, "message-ttl is not set for old, but 1s", true},
		{func(_, to *queue) { to.DeliveryLimit = new(int64(20)) }, "delivery-limit is not set", true},
		{func(from, _ *queue) {
			from.MaxLength = new(int64(5))
			from.Overflow = "reject-publish"
		}, "overflow", true},
		{func(from, _ *queue) { from.DeadLettersAtLeastOnce = true }, "is at-least-once for old", true},
		{func(from, _ *queue) { from.DelayedRetry = "all, 1 to 2 ms" }, "delayed-retry-type is all", true},
		{func(from, to *queue) {
			from.Ready = 1
			from.MessageTTL = new(24 * time.Hour)
			from.DeadLetterExchange = new("")
			to.MessageTTL = from.MessageTTL
			to.DeadLetterExchange = from.DeadLetterExchange
		}, "up to 24h0m0s later", true},
		{func(_, to *queue) { to.Type = topology.StreamQueue }, "new is a stream", true},
	} {
		from := queueNamed("old")
		to := queueNamed("new")
		move := Move{VHost: "/", From: "old", To: "new"}
		noDefinitions := &definitions.Application{}
		assert.NoError(t, move.check(from, to, noDefinitions))
		test.change(&from, &to)
		assert.ErrorContains(t, move.check(from, to, noDefinitions), test.wantErr)
		move.AcceptChanges = true
		assert.Equal(t, test.acceptable, move.check(from, to, noDefinitions) == nil, test.wantErr)
	}
}

func TestARequestedChangeNeedsNoAcceptance(t *testing.T) {
	to := queueNamed("new")
	to.MessageTTL = new(time.Second)
	// Arguments contains the arguments that the operator has changed on purpose.
	move := Move{VHost: "/", From: "old", To: "new", Arguments: map[string]string{"x-message-ttl": "1000"}}
	assert.NoError(t, move.check(queueNamed("old"), to, &definitions.Application{}))
}

// A consistent-hash exchange may route keys differently once a binding has been replaced, so moving its
// bindings needs --accept-changes. A topic exchange has no such state.
func TestBindingsOfStatefulExchangesAreAChange(t *testing.T) {
	check := func(exchangeType string) error {
		actual := definitions.New(slices.Values([]definitions.Item{
			definitions.NewItem(definitions.Exchange, map[string]any{"vhost": "/", "name": "e", "type": exchangeType}),
			definitions.NewItem(definitions.Binding, map[string]any{
				"vhost": "/", "source": "e", "destination": "old", "destination_type": "queue", "routing_key": "1",
			}),
		}))
		return Move{VHost: "/", From: "old", To: "new"}.check(queueNamed("old"), queueNamed("new"), actual)
	}
	assert.NoError(t, check("topic"))
	assert.ErrorContains(t, check("x-consistent-hash"), "The exchange e has the type x-consistent-hash")
}

// Successor derives the definition of the new queue from the old one. An empty override removes an
// argument. x-expires and x-max-priority are dropped. The overflow mode becomes the closest one that quorum
// queues have, and the default delivery limit of quorum queues is disabled with -1.
func TestSuccessorsInheritArguments(t *testing.T) {
	old := definitions.NewItem(definitions.Queue, map[string]any{"vhost": "/", "name": "old",
		"arguments": map[string]any{
			"x-max-priority": 5, "x-max-length": 10, "x-message-ttl": 9, "x-expires": 9,
			"x-overflow": "reject-publish-dlx",
		}})
	overrides := map[string]string{
		"x-message-ttl": "", "x-max-length": "20", "x-dead-letter-exchange": "amq.fanout",
	}
	queue, dropped := Successor(old, "new", topology.QuorumQueue, overrides, topology.NewestSeries)
	assert.Equal(t, []string{"x-expires", "x-max-priority"}, dropped)
	assert.Equal(t, map[string]any{
		"x-queue-type": "quorum", "x-max-length": int64(20), "x-overflow": "reject-publish",
		"x-dead-letter-exchange": "amq.fanout", "x-delivery-limit": int64(-1),
	}, queue.Object("arguments"))
}

// An interrupted move has already declared the new queue, so a corrected argument cannot take effect.
func TestAnExistingQueueMustHaveTheRequestedArguments(t *testing.T) {
	check := func(existingTTL any, requestedTTL string) error {
		arguments := map[string]any{}
		if existingTTL != nil {
			arguments["x-message-ttl"] = existingTTL
		}
		existing := definitions.NewItem(definitions.Queue,
			map[string]any{"vhost": "/", "name": "new", "arguments": arguments})
		old := definitions.NewItem(definitions.Queue, map[string]any{"vhost": "/", "name": "old"})
		overrides := map[string]string{"x-message-ttl": requestedTTL}
		requested, _ := Successor(old, "new", topology.QuorumQueue, overrides, topology.NewestSeries)
		move := Move{
			VHost: "/", From: "old", To: "new", newQueue: &requested, Arguments: overrides,
			AcceptChanges: true,
		}
		actual := definitions.New(slices.Values([]definitions.Item{existing}))
		return move.check(queueNamed("old"), queueNamed("new"), actual)
	}
	assert.ErrorContains(t, check(int64(3600), "3600000"), "x-message-ttl (existing: 3600, requested: 3600000)")
	assert.ErrorContains(t, check(nil, "3600"), "existing: not set, requested: 3600")
	assert.ErrorContains(t, check(int64(3600), ""), "existing: 3600, requested: not set")
	assert.NoError(t, check(int64(3_600_000), "3600000"))
	assert.NoError(t, check(float64(3_600_000), "3600000"))
	assert.NoError(t, check(nil, ""))
}

func TestALowerLengthLimitIsAChange(t *testing.T) {
	check := func(before, after *int64, requested ...string) error {
		from := queueNamed("old")
		from.MaxLength = before
		from.MaxBytes = before
		to := queueNamed("new")
		to.MaxLength = after
		to.MaxBytes = after
		move := Move{VHost: "/", From: "old", To: "new", Arguments: map[string]string{}}
		for _, name := range requested {
			move.Arguments[name] = "10"
		}
		return move.check(from, to, &definitions.Application{})
	}
	low := new(int64(10))
	high := new(int64(1000))
	assert.ErrorContains(t, check(high, low), "max-length is 1000 for old, but 10 for new")
	assert.ErrorContains(t, check(high, low), "max-length-bytes is 1000 for old, but 10 for new")
	assert.ErrorContains(t, check(nil, low), "max-length is not set for old, but 10 for new")
	assert.NoError(t, check(high, low, "x-max-length", "x-max-length-bytes"))
	assert.NoError(t, check(low, low))
	assert.NoError(t, check(low, high))
	assert.NoError(t, check(low, nil))
}

// A killed move leaves behind the operator policy that raised the delivery limit of the old queue.
func TestATemporaryDeliveryLimitIsNotAChange(t *testing.T) {
	check := func(policyName, pattern string, newLimit int64) error {
		policy := definitions.NewItem(definitions.OperatorPolicy, map[string]any{
			"vhost": "/", "name": policyName, "pattern": pattern,
			"definition": map[string]any{"delivery-limit": 1_000_000},
		})
		from := queueNamed("old")
		from.DeliveryLimit = new(int64(1_000_000))
		to := queueNamed("new")
		to.DeliveryLimit = &newLimit
		actual := definitions.New(slices.Values([]definitions.Item{policy}))
		return Move{VHost: "/", From: "old", To: "new"}.check(from, to, actual)
	}
	const temporary = "warren-delivery-limit-20260101T000000.000000"
	assert.NoError(t, check(temporary, "^old$", 20))
	assert.NoError(t, check(temporary, "^old$", 1_000_000))
	assert.ErrorContains(t, check(temporary, "^old$", 5), "delivery-limit is 20 for old, but 5 for new")
	assert.ErrorContains(t, check(temporary, "^other$", 20), "delivery-limit is 1000000 for old")
	assert.ErrorContains(t, check("permanent", "^old$", 20), "delivery-limit is 1000000 for old")
}

func TestATransferOnlyCountsAsQuietIfAnArrivalWouldShow(t *testing.T) {
	assert.True(t, keepsArrivals(messages.Queue{Ready: 5}, 5))
	assert.False(t, keepsArrivals(messages.Queue{Ready: 5}, 6), "the transfer has moved an arrival")
	assert.False(t, keepsArrivals(messages.Queue{Ready: 5, Consumers: 1}, 5), "a consumer may have taken it")
	withTTL := messages.Queue{Ready: 5, MessageTTL: new(time.Second)}
	assert.False(t, keepsArrivals(withTTL, 5), "it may have expired")
}
