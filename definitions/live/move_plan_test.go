package live

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// bound is a binding from exchange e to a queue.
func bound(queue, key string) definitions.Item {
	return definitions.BindingsOf([]map[string]any{{
		"source": "e", "vhost": "/", "destination": queue, "destination_type": "queue", "routing_key": key,
	}})[0]
}

// toQuorum moves queue old to queue new, which is a quorum queue.
func toQuorum(t *testing.T) Move {
	t.Helper()
	queue := parse(t, "queues: [{name: new, type: quorum}]").Items[0]
	return Move{VHost: "/", From: "old", To: "new", New: &queue}
}

func queueOf(queueType string, messages int, bindings ...definitions.Item) queueState {
	return queueState{
		there: true, Queue: rabbitmq.Queue{Type: queueType, Durable: true}, Messages: messages, bindings: bindings,
	}
}

func TestNextStepOfAMove(t *testing.T) {
	move := toQuorum(t)
	shovel := []definitions.Item{move.shovel(topology.NewestSeries)}
	a, b := bound("old", "a"), bound("old", "b")
	classic, quorum := topology.ClassicQueue, topology.QuorumQueue
	for name, test := range map[string]struct {
		seen moveState
		want step
	}{
		"new queue is missing": {
			moveState{from: queueOf(classic, 5, a), to: queueState{Queue: rabbitmq.Queue{Type: quorum}}},
			step{create: []definitions.Item{*move.New}}},
		"nothing is bound yet": {
			moveState{from: queueOf(classic, 5, a, b), to: queueOf(quorum, 0)},
			step{create: []definitions.Item{bound("new", "a"), bound("new", "b")}, remove: []definitions.Item{a, b}}},
		"interrupted while binding": {
			moveState{from: queueOf(classic, 5, a, b), to: queueOf(quorum, 0, bound("new", "a"))},
			step{create: []definitions.Item{bound("new", "b")}, remove: []definitions.Item{a, b}}},
		"interrupted while unbinding": {
			moveState{from: queueOf(classic, 5, b), to: queueOf(quorum, 0, bound("new", "a"), bound("new", "b"))},
			step{remove: []definitions.Item{b}}},
		"bound again during the move": {
			moveState{from: queueOf(classic, 5, a), to: queueOf(quorum, 0, bound("new", "a")), shovel: "new"},
			step{remove: []definitions.Item{a}}},
		"no shovel yet": {moveState{from: queueOf(classic, 5), to: queueOf(quorum, 0)}, step{create: shovel}},
		"empty, but not for long": {
			moveState{from: queueOf(classic, 0), to: queueOf(quorum, 0)}, step{create: shovel}},
		"under way": {
			moveState{from: queueOf(classic, 1), to: queueOf(quorum, 4), shovel: "new"},
			step{wait: "old holds 1 message"}},
		"more may come": {
			moveState{from: queueOf(classic, 0), to: queueOf(quorum, 5), shovel: "new"},
			step{wait: "old is empty; waiting to see whether more messages arrive"}},
		"no leader": {
			moveState{from: queueOf(quorum, unknown), to: queueOf(quorum, 5), shovel: "new", quiet: quietPeriod},
			step{wait: "RabbitMQ can't count the messages in old at the moment"}},
		"no more come": {
			moveState{from: queueOf(classic, 0), to: queueOf(quorum, 5), shovel: "new", quiet: quietPeriod},
			step{remove: shovel}},
		"a last message came": {
			moveState{from: queueOf(classic, 1), to: queueOf(quorum, 5), quiet: quietPeriod}, step{create: shovel}},
		"done": {moveState{from: queueOf(classic, 0), to: queueOf(quorum, 5), quiet: quietPeriod}, step{}},
		"old queue was deleted during the move": {
			moveState{to: queueOf(quorum, 5), shovel: "new"}, step{remove: shovel}},
		"new queue is full": {
			moveState{from: queueOf(classic, 5), to: limited(queueOf(quorum, 9), "x-max-length", 9), shovel: "new"},
			step{remove: shovel}},
		"statistics count a message in both queues": {
			moveState{from: queueOf(classic, 5), to: limited(queueOf(quorum, 5), "x-max-length", 9), shovel: "new"},
			step{wait: "old holds 5 messages"}},
	} {
		t.Run(name, func(t *testing.T) {
			test.seen.series, test.seen.age = topology.NewestSeries, newQueueDelay
			next, err := move.next(test.seen)
			require.NoError(t, err)
			assert.Equal(t, test.want, next)
		})
	}
}

// limited has an argument, and refuses messages when it is full.
func limited(queue queueState, argument string, value any) queueState {
	queue.Arguments = map[string]any{"x-overflow": "reject-publish", argument: value}
	return queue
}

// TestAMoveBackEndsTheFirstOne because messages would go in a circle.
func TestAMoveBackEndsTheFirstOne(t *testing.T) {
	move := toQuorum(t)
	next, err := move.next(moveState{
		back: true, from: queueOf(topology.ClassicQueue, 5), to: queueOf(topology.QuorumQueue, 0),
	})
	require.NoError(t, err)
	assert.Equal(t, step{remove: []definitions.Item{move.reversed().shovel(topology.Series{})}}, next)
}

func TestANewQueueIsLeftAloneForAMoment(t *testing.T) {
	seen := moveState{
		series: topology.NewestSeries, from: queueOf(topology.ClassicQueue, 5, bound("old", "a")),
		to: queueOf(topology.QuorumQueue, 0), existed: true, age: newQueueDelay - 1,
	}
	next, err := toQuorum(t).next(seen)
	require.NoError(t, err)
	assert.Equal(t, step{wait: "new is new: waiting a few seconds before using it"}, next)

	seen.to.Policy = map[string]any{"message-ttl": 1000.0}
	next, err = toQuorum(t).next(seen)
	require.NoError(t, err)
	assert.Contains(t, next.wait, "Move the consumers to new now: messages expire there")

	seen.age = newQueueDelay
	next, err = toQuorum(t).next(seen)
	require.NoError(t, err)
	assert.NotEmpty(t, next.create)
}

// Declared again, the new queue would have no bindings.
func TestANewQueueThatVanishedIsNotDeclaredAgain(t *testing.T) {
	move := toQuorum(t)
	seen := moveState{
		series: topology.NewestSeries, from: queueOf(topology.ClassicQueue, 5), existed: true, shovel: "new",
	}
	next, err := move.next(seen)
	require.NoError(t, err)
	assert.Equal(t, step{remove: []definitions.Item{move.shovel(topology.NewestSeries)}}, next)
	seen.shovel = ""
	_, err = move.next(seen)
	require.ErrorContains(t, err, "new is gone, with its bindings and messages")
}

func TestWhatCannotBeMovedIsRefused(t *testing.T) {
	classic, quorum := queueOf(topology.ClassicQueue, 5), queueOf(topology.QuorumQueue, 5)
	autoDelete, exclusive, policy := classic, classic, quorum
	autoDelete.AutoDelete, exclusive.Exclusive = true, true
	policy.Policy = map[string]any{"max-length": 9.0, "overflow": "reject-publish"}
	dropping, expiring, leaving, owned := quorum, quorum, quorum, quorum
	dropping.Policy = map[string]any{"max-length": 1e6}
	expiring.Policy = map[string]any{"expires": 1000.0}
	leaving.AutoDelete, owned.Exclusive = true, true
	transient := classic
	transient.Durable = false
	bytes := classic
	bytes.Bytes = 500
	before43 := topology.Series{Major: 4, Minor: 2}
	described, there := toQuorum(t), Move{VHost: "/", From: "old", To: "new"}
	for name, test := range map[string]struct {
		move Move
		seen moveState
		why  string
	}{
		"missing": {described, moveState{to: quorum},
			"queue old in vhost / is not moved: it does not exist"},
		"stream": {described, moveState{from: queueOf(topology.StreamQueue, 5), to: quorum},
			"it is a stream"},
		"deletes itself": {described, moveState{from: autoDelete, to: quorum}, "when its last client leaves"},
		"of one client":  {described, moveState{from: exclusive, to: quorum}, "when its last client leaves"},
		"goes elsewhere": {described, moveState{from: classic, to: quorum, shovel: "q"},
			"already being moved to q"},
		"to another type": {described, moveState{from: quorum, to: classic},
			"is there already, as a classic queue"},
		"to itself": {Move{VHost: "/", From: "old", To: "old"}, moveState{from: classic, to: classic},
			"needs another name"},
		"to nothing": {there, moveState{from: classic},
			"queue new in vhost / does not exist. Either write it"},
		"no room": {described, moveState{from: classic, to: policy},
			"new has a max-length of 9 and holds 5, and 5 more are to come"},
		"no room for the bytes": {described, moveState{from: bytes,
			to: limited(quorum, "x-max-length-bytes", 400.0)},
			"new has a max-length-bytes of 400"},
		"drops when full": {described, moveState{from: classic, to: dropping}, "drops messages when it is full"},
		"expires":         {described, moveState{from: classic, to: expiring}, "if nobody consumes from it"},
		"expires by argument": {described, moveState{from: classic, to: limited(queueState{Queue: quorum.Queue},
			"x-expires", 1000)}, "if nobody consumes from it"},
		"new one deletes itself":   {described, moveState{from: classic, to: leaving}, "Choose a queue that stays"},
		"new one is of one client": {described, moveState{from: classic, to: owned}, "Choose a queue that stays"},
		"not durable":              {there, moveState{from: classic, to: transient}, "Choose a durable queue"},
		"without mirrors": {there, moveState{series: topology.OldestSeries, from: classic,
			to: classic, age: newQueueDelay},
			"new is a classic queue without mirrors"},
		"returns are dropped": {described, moveState{series: before43, from: quorum,
			to: limited(quorum, "x-overflow", "reject-publish")}, "drops a message that comes back too often"},
	} {
		t.Run(name, func(t *testing.T) {
			if test.seen.series == (topology.Series{}) {
				test.seen.series = topology.NewestSeries
			}
			_, err := test.move.next(test.seen)
			require.ErrorContains(t, err, test.why)
			require.ErrorAs(t, err, new(*notMovedError))
		})
	}
	rejecting := limited(quorum, "x-overflow", "reject-publish")
	_, err := described.next(moveState{series: before43, from: classic, to: rejecting})
	require.NoError(t, err, "a classic queue keeps what comes back")

	mirrored := classic
	mirrored.Policy = map[string]any{"ha-mode": "all"}
	_, err = there.next(
		moveState{series: topology.OldestSeries, from: classic, to: mirrored, age: newQueueDelay})
	require.NoError(t, err)
}

// flow is a model of a cluster in which messages go on to flow while a queue is moved.
type flow struct {
	t         *testing.T
	queues    map[string]map[int]bool
	bindings  map[definitions.ID]definitions.Item
	shovel    string
	published int
}

// publish sends a message through the exchange, or to the old queue by its name.
func (f *flow) publish(byName bool) {
	f.published++
	if byName {
		f.queues["old"][f.published] = true
		return
	}
	require.NotEmpty(f.t, f.bindings, "message %d goes nowhere", f.published)
	for _, binding := range f.bindings {
		f.queues[binding.Text("destination")][f.published] = true
	}
}

// carry has the shovel move some messages.
func (f *flow) carry() {
	if f.shovel == "" {
		return
	}
	carried := 0
	for message := range f.queues["old"] {
		f.queues[f.shovel][message] = true
		delete(f.queues["old"], message)
		if carried++; carried == 5 {
			return
		}
	}
}

func (f *flow) change(item definitions.Item, there bool) {
	switch item.Kind {
	case definitions.Queue:
		f.queues[item.Name] = map[int]bool{}
	case definitions.Binding:
		if delete(f.bindings, item.ID); there {
			f.bindings[item.ID] = item
		}
	case definitions.Parameter:
		if f.shovel = ""; there {
			f.shovel = definitions.Text(item.Object("value")["dest-queue"])
		}
	}
}

func (f *flow) look(quiet time.Duration) moveState {
	seen := moveState{series: topology.NewestSeries, shovel: f.shovel, quiet: quiet, age: newQueueDelay}
	seen.from = queueOf(topology.ClassicQueue, len(f.queues["old"]))
	seen.to = queueOf(topology.QuorumQueue, len(f.queues["new"]))
	seen.to.there = f.queues["new"] != nil
	seen.existed = seen.to.there
	for _, binding := range f.bindings {
		queue := &seen.from
		if binding.Text("destination") == "new" {
			queue = &seen.to
		}
		queue.bindings = append(queue.bindings, binding)
	}
	return seen
}

// TestInterruptedMovesLoseNothing interrupts a move after each of its changes, while messages flow.
func TestInterruptedMovesLoseNothing(t *testing.T) {
	const changes = 8 // a queue, three bindings twice, and a shovel
	for stop := range changes + 1 {
		f := &flow{
			t: t, queues: map[string]map[int]bool{"old": {}}, bindings: map[definitions.ID]definitions.Item{},
		}
		for _, key := range []string{"a", "b", "c"} {
			f.change(bound("old", key), true)
		}
		made, quiet := 0, 0
		for round := 0; ; round++ {
			require.Less(t, round, 100, "the move does not end")
			f.publish(false)
			byName := round < 20
			if byName {
				f.publish(true)
			}
			f.carry()
			if quiet++; byName || len(f.queues["old"]) > 0 {
				quiet = 0
			}
			next, err := toQuorum(t).next(f.look(time.Duration(quiet) * quietPeriod / 4))
			require.NoError(t, err)
			if len(next.create)+len(next.remove) == 0 && next.wait == "" {
				break
			}
			for i, item := range append(next.create, next.remove...) {
				f.change(item, i < len(next.create))
				f.publish(false)
				if made++; made == stop {
					quiet = 0
					break
				}
			}
		}
		require.Greater(t, made, changes, "there are more changes to interrupt")
		assert.Len(t, f.queues["new"], f.published, "messages are lost")
		assert.Empty(t, f.queues["old"])
		assert.Empty(t, f.shovel)
	}
}
