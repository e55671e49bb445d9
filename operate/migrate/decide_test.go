package migrate

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/topology"
)

var oldSeries = topology.Series{Major: 3, Minor: 10}

// testQueue returns a running classic queue named q.
func testQueue(series topology.Series, messages int) queue {
	return queue{
		VHost: "/", Name: "q", Type: topology.ClassicQueue, State: "running", exists: true, series: series,
		Messages: messages, Ready: messages, Bytes: int64(100 * messages),
		Arguments: map[string]any{}, Policy: map[string]any{},
	}
}

func makeDelayQueue(q *queue) {
	q.Arguments["x-message-ttl"], q.Arguments["x-dead-letter-exchange"] = 9.0, ""
}

func TestDecide(t *testing.T) {
	type change func(*situation)
	var (
		inUse     = func(s *situation) { s.vhostInUse = true }
		consumed  = func(s *situation) { s.to.consumers = 1 }
		linked    = func(s *situation) { s.linked = true }
		requested = func(s *situation) { s.requested = true }
		sampled   = func(s *situation) { s.sample.Taken = true }
		empty     = func(s *situation) { s.from.Messages, s.from.Ready, s.from.Bytes = 0, 0, 0 }
		published = func(s *situation) { s.from.Stats.Publishes.Rate = 1 }
		wasPolled = func(s *situation) { s.from.Stats.Get = 3 }
		rpc       = func(s *situation) { s.sample = sample{Taken: true, ReplyTo: directReplyTo} }
		delays    = func(s *situation) { makeDelayQueue(&s.from); makeDelayQueue(&s.to) }
		quorum    = func(s *situation) { s.from.Type = topology.QuorumQueue }
		limited   = func(s *situation) { quorum(s); s.from.Policy["delivery-limit"] = 5.0 }
		big       = func(s *situation) { s.from.Bytes = 20 << 20 }
		rejecting = func(s *situation) {
			s.to.Arguments["x-max-length"], s.to.Arguments["x-overflow"] = 99.0, "reject-publish"
		}
	)
	series := func(major, minor int) change {
		return func(s *situation) { s.from.series = topology.Series{Major: major, Minor: minor} }
	}
	const link = "" // the reason of a queue that is linked
	for name, test := range map[string]struct {
		changes []change
		reason  string
	}{
		"no clients":              {nil, link},
		"no clients, empty":       {[]change{empty}, link},
		"old consumers":           {[]change{linked, requested, consumed, func(s *situation) { s.from.consumers = 1 }}, "move its consumers"},
		"clients, not consumed":   {[]change{inUse}, "nobody consumes from it in the stack"},
		"clients, requested":      {[]change{inUse, requested}, link},
		"clients, already linked": {[]change{inUse, linked}, link},

		"polled earlier":            {[]change{wasPolled}, "has been polled"},
		"polled only by the sample": {[]change{wasPolled, func(s *situation) { s.from.ownGets = 3 }}, link},
		"polled in the stack":       {[]change{wasPolled, func(s *situation) { s.to.Stats.GetEmpty = 1 }}, link},
		"polled now":                {[]change{requested, wasPolled, func(s *situation) { s.from.Stats.GetRate.Rate = 1 }}, "poll it"},
		"sampled just now":          {[]change{linked, wasPolled, func(s *situation) { s.from.Stats.GetRate.Rate = 1 }}, link},
		"a poller comes back":       {[]change{linked, wasPolled, func(s *situation) { s.from.Stats.GetEmptyRate.Rate = 1 }}, "poll it"},

		"delay queue":            {[]change{delays}, "delay queue"},
		"delay queue, requested": {[]change{delays, requested}, link},
		"work queue with a TTL":  {[]change{delays, consumed}, link},

		"not sampled yet":        {[]change{inUse, consumed}, "have not been checked"},
		"nothing to sample":      {[]change{inUse, consumed, empty}, "--follow"},
		"no RPC":                 {[]change{inUse, consumed, sampled}, link},
		"RPC":                    {[]change{inUse, consumed, rpc}, "RPC requests, and replies to amq.rabbitmq.reply-to"},
		"RPC, callers gone":      {[]change{consumed, rpc}, link},
		"sample refused":         {[]change{inUse, consumed, sampled, func(s *situation) { s.sample.Failure = "401" }}, "(401)"},
		"delivery limit":         {[]change{inUse, consumed, limited}, "cannot be checked"},
		"default delivery limit": {[]change{inUse, consumed, quorum, series(4, 0)}, "cannot be checked"},
		"requeues do not count":  {[]change{inUse, consumed, limited, series(4, 3), sampled}, link},

		"exactly fits":           {[]change{func(s *situation) { s.to.Policy["max-length"] = 10.0 }}, link},
		"policy below argument":  {[]change{linked, requested, rejecting, func(s *situation) { s.to.Policy["max-length"] = 9.0 }}, "max-length of 9"},
		"too many bytes":         {[]change{func(s *situation) { s.to.Bytes, s.to.Policy["max-length-bytes"] = 1, 1000.0 }}, "max-length-bytes"},
		"rejecting":              {[]change{rejecting, published}, link},
		"rejecting, limit":       {[]change{requested, rejecting, limited, published}, "would use up"},
		"rejecting, limit, idle": {[]change{rejecting, limited}, link},

		"shorter TTL":    {[]change{func(s *situation) { s.to.Policy["message-ttl"] = 5.0 }}, "shorter message TTL"},
		"no DLX":         {[]change{func(s *situation) { s.from.Policy["dead-letter-exchange"] = "" }}, "does not dead-letter"},
		"another key":    {[]change{delays, consumed, func(s *situation) { s.to.Policy["dead-letter-routing-key"] = "k" }}, "does not dead-letter"},
		"no priorities":  {[]change{func(s *situation) { s.from.Arguments["x-max-priority"] = 5.0 }}, "priorities"},
		"expires":        {[]change{func(s *situation) { s.to.Policy["expires"] = 5.0 }}, "would expire"},
		"expires, used":  {[]change{consumed, func(s *situation) { s.to.Policy["expires"] = 5.0 }}, link},
		"not declared":   {[]change{linked, func(s *situation) { s.to = queue{} }}, "not in the stack"},
		"now a stream":   {[]change{requested, func(s *situation) { s.to.Type = topology.StreamQueue }}, "is a stream"},
		"auto-delete":    {[]change{requested, func(s *situation) { s.from.AutoDelete = true }}, "single client"},
		"old queue down": {[]change{func(s *situation) { s.from.Messages = unknown }}, "cannot count"},
		"new queue down": {[]change{linked, limited, func(s *situation) { s.to.Messages = unknown }}, "cannot count"},

		"sizes not checked":       {[]change{requested, big}, "have not been checked"},
		"sizes checked":           {[]change{big, sampled}, link},
		"one message too large":   {[]change{linked, big, func(s *situation) { s.sample.Largest = 17 << 20 }}, "max_message_size"},
		"too large on average":    {[]change{requested, func(s *situation) { s.from.Bytes = 170 << 20 }}, "max_message_size"},
		"may be too large, limit": {[]change{big, limited}, "max_message_size = 134217728"},
	} {
		s := situation{from: testQueue(oldSeries, 10), to: testQueue(topology.NewestSeries, 0), maxMessageSize: 16 << 20}
		for _, apply := range test.changes {
			apply(&s)
		}
		got := decide(s)
		assert.Equal(t, test.reason == link, got.link, "%s: %+v", name, got)
		assert.Contains(t, got.reason, test.reason, name)
	}
}

func TestALinkSurvivesANodeThatIsDown(t *testing.T) {
	up, down := testQueue(oldSeries, 1), testQueue(oldSeries, unknown)
	assert.True(t, decide(situation{from: down, to: up, linked: true}).link)
	assert.True(t, decide(situation{from: up, to: down, linked: true}).link)
}
