package migrate

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/topology"
)

var oldSeries = topology.Series{Major: 3, Minor: 10}

// testQueue returns a running classic queue named q, with messages of 100 bytes each.
func testQueue(series topology.Series, messages int) queue {
	return queue{
		VHost: "/", Name: "q", Type: topology.ClassicQueue, State: "running", exists: true, series: series,
		Messages: messages, Ready: messages, Bytes: int64(100 * messages),
		Arguments: map[string]any{}, Policy: map[string]any{},
	}
}

// makeDelayQueue turns a queue into a delay queue, whose messages wait until they expire and are then
// dead-lettered. It does so by setting a message TTL and a dead-letter exchange.
func makeDelayQueue(q *queue) {
	q.Arguments["x-message-ttl"] = 9.0
	q.Arguments["x-dead-letter-exchange"] = ""
}

// TestDecide tests the rules for when a queue of the old cluster is linked, that is, when a shovel moves
// its messages to the queue of the same name in the stack. In a situation, "from" is the old queue and "to"
// is the stack's queue. A sample is an inspection of the old queue's first messages with basic.get.
func TestDecide(t *testing.T) {
	type change func(*situation)
	var (
		vhostInUse      = func(s *situation) { s.vhostInUse = true }
		consumedInStack = func(s *situation) { s.to.consumers = 1 }
		linked          = func(s *situation) { s.linked = true }
		moveRequested   = func(s *situation) { s.requested = true }
		sampled         = func(s *situation) { s.sample.Taken = true }
		empty           = func(s *situation) { s.from.Messages, s.from.Ready, s.from.Bytes = 0, 0, 0 }
		hasPublishers   = func(s *situation) { s.from.Stats.Publishes.Rate = 1 }
		wasPolled       = func(s *situation) { s.from.Stats.Get = 3 }
		rpc             = func(s *situation) { s.sample = sample{Taken: true, ReplyTo: directReplyTo} }
		delayQueue      = func(s *situation) {
			makeDelayQueue(&s.from)
			makeDelayQueue(&s.to)
		}
		quorum        = func(s *situation) { s.from.Type = topology.QuorumQueue }
		deliveryLimit = func(s *situation) {
			quorum(s)
			s.from.Policy["delivery-limit"] = 5.0
		}
		// 20 MiB in total, which is more than the maxMessageSize of 16 MiB that check sets. The queue could
		// therefore contain a message that is too large.
		largeBacklog    = func(s *situation) { s.from.Bytes = 20 << 20 }
		rejectsWhenFull = func(s *situation) {
			s.to.Arguments["x-max-length"] = 99.0
			s.to.Arguments["x-overflow"] = "reject-publish"
		}
	)
	// series sets the RabbitMQ release series of the old cluster. oldSetting and newSetting set a policy key
	// of the old queue and of the stack's queue.
	series := func(major, minor int) change {
		return func(s *situation) { s.from.series = topology.Series{Major: major, Minor: minor} }
	}
	oldSetting := func(name string, value any) change {
		return func(s *situation) { s.from.Policy[name] = value }
	}
	newSetting := func(name string, value any) change {
		return func(s *situation) { s.to.Policy[name] = value }
	}
	const wantLink = "" // The reason is empty when a queue should be linked.
	// check applies the changes to a situation with ten messages in the old queue, an empty queue in the stack
	// and no clients. It then requires the decision's reason to contain the given text.
	check := func(name, reason string, changes ...change) {
		t.Run(name, func(t *testing.T) {
			s := situation{from: testQueue(oldSeries, 10), to: testQueue(topology.NewestSeries, 0)}
			s.maxMessageSize = 16 << 20
			for _, apply := range changes {
				apply(&s)
			}
			got := decide(s)
			assert.Equal(t, reason == wantLink, got.link, "%+v", got)
			assert.Contains(t, got.reason, reason)
		})
	}

	check("no clients", wantLink)
	check("no clients, empty", wantLink, empty)
	check("old consumers", "move its consumers", linked, moveRequested,
		func(s *situation) { s.from.consumers = 1 })
	check("clients, not consumed", "it has no consumers in the stack", vhostInUse)
	check("clients, requested", wantLink, vhostInUse, moveRequested)
	check("clients, already linked", wantLink, vhostInUse, linked)

	check("polled earlier", "has been polled", wasPolled)
	check("polled only by the sample", wantLink, wasPolled, func(s *situation) { s.from.ownGets = 3 })
	check("polled in the stack", wantLink, wasPolled, func(s *situation) { s.to.Stats.GetEmpty = 1 })
	check("polled now", "poll it", moveRequested, wasPolled,
		func(s *situation) { s.from.Stats.GetRate.Rate = 1 })
	check("sampled just now", wantLink, linked, wasPolled, func(s *situation) { s.from.Stats.GetRate.Rate = 1 })
	check("polling consumer returns", "poll it", linked, wasPolled,
		func(s *situation) { s.from.Stats.GetEmptyRate.Rate = 1 })

	check("delay queue", "delay queue", delayQueue)
	check("delay queue, requested", wantLink, delayQueue, moveRequested)
	check("delay queue that expires", "delay queue that expires", delayQueue, moveRequested,
		newSetting("expires", 19.0))
	check("work queue with a TTL", wantLink, delayQueue, consumedInStack)

	check("not sampled yet", "have not been checked", vhostInUse, consumedInStack)
	check("nothing to sample", "--follow", vhostInUse, consumedInStack, empty)
	check("no RPC", wantLink, vhostInUse, consumedInStack, sampled)
	check("RPC", "RPC requests, and replies to amq.rabbitmq.reply-to", vhostInUse, consumedInStack, rpc)
	check("RPC, callers gone", wantLink, consumedInStack, rpc)
	check("sample refused", "(401)", vhostInUse, consumedInStack, sampled,
		func(s *situation) { s.sample.Failure = "401" })
	check("delivery limit", "cannot be checked", vhostInUse, consumedInStack, deliveryLimit)
	check("default delivery limit", "cannot be checked", vhostInUse, consumedInStack, quorum, series(4, 0))
	check("dead-lettered messages may exceed the limit", "cannot be checked", vhostInUse, consumedInStack,
		deliveryLimit,
		series(4, 3))
	check("requeues do not count", wantLink, vhostInUse, consumedInStack, quorum, series(4, 3), sampled,
		oldSetting("delivery-limit", 1e6))

	check("exactly fits", wantLink, newSetting("max-length", 10))
	check("policy limit lower than the argument", "max-length of 9", linked, moveRequested, rejectsWhenFull,
		newSetting("max-length", 9))
	// The ten messages have 1,000 bytes in total.
	check("too many bytes", "max-length-bytes", newSetting("max-length-bytes", 999))
	check("rejecting", wantLink, rejectsWhenFull, hasPublishers)
	check("rejecting, delivery limit", "would use up", moveRequested, rejectsWhenFull, deliveryLimit,
		hasPublishers)
	check("rejecting, high delivery limit", "would use up", rejectsWhenFull, quorum, series(4, 3),
		oldSetting("delivery-limit", 1e6), hasPublishers)
	check("rejecting, unlimited deliveries", wantLink, rejectsWhenFull, quorum, series(4, 3),
		oldSetting("delivery-limit", -1), hasPublishers)
	check("rejecting, delivery limit, no producers", wantLink, rejectsWhenFull, deliveryLimit)

	check("shorter TTL", "shorter message TTL", newSetting("message-ttl", 5))
	check("no DLX", "does not dead-letter", oldSetting("dead-letter-exchange", ""))
	check("different dead-letter routing key", "does not dead-letter", delayQueue, consumedInStack,
		newSetting("dead-letter-routing-key", "k"))
	check("no priorities", "priorities", oldSetting("max-priority", 5))
	check("expires", "would expire", newSetting("expires", 5))
	check("expires, consumed", wantLink, consumedInStack, newSetting("expires", 5))
	check("not declared", "not in the stack", linked, func(s *situation) { s.to = queue{} })
	check("destination is a stream", "is a stream", moveRequested,
		func(s *situation) { s.to.Type = topology.StreamQueue })
	check("auto-delete", "single client", moveRequested, func(s *situation) { s.from.AutoDelete = true })
	check("old queue down", "cannot count", func(s *situation) { s.from.Messages = unknownCount })
	check("new queue down", "cannot count", linked, deliveryLimit,
		func(s *situation) { s.to.Messages = unknownCount })
	check("new queue down, high delivery limit", "cannot count", linked, quorum, series(4, 3),
		oldSetting("delivery-limit", 1e6), func(s *situation) { s.to.Messages = unknownCount })

	check("sizes not checked", "have not been checked", moveRequested, largeBacklog)
	check("sizes checked", wantLink, largeBacklog, sampled)
	check("sizes not all checked", "could not be checked for messages that are too large", largeBacklog,
		sampled, func(s *situation) { s.sample.Failure = "only 3 of 10 messages" })
	check("sizes not all checked, requested", wantLink, largeBacklog, sampled, moveRequested,
		func(s *situation) { s.sample.Failure = "only 3 of 10 messages" })
	check("one message too large", "max_message_size", linked, largeBacklog,
		func(s *situation) { s.sample.Largest = 17 << 20 })
	// The ten messages average 17 MiB, and the limit is 16 MiB.
	check("too large on average", "max_message_size", moveRequested,
		func(s *situation) { s.from.Bytes = 170 << 20 })
	// 134217728 bytes (128 MiB) is the default limit of the old cluster's release series.
	check("may be too large, delivery limit", "max_message_size = 134217728", largeBacklog, deliveryLimit)
}

func TestALinkSurvivesANodeThatIsDown(t *testing.T) {
	up := testQueue(oldSeries, 1)
	down := testQueue(oldSeries, unknownCount)
	assert.True(t, decide(situation{from: down, to: up, linked: true}).link)
	assert.True(t, decide(situation{from: up, to: down, linked: true}).link)
}
