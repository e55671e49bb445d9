package migrate

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/topology"
)

var testQueueID = queueID("/", "q")

func parseDefinitions(t *testing.T, text string) *definitions.Application {
	t.Helper()
	app, _, err := definitions.ParseExport(definitions.Source{Name: "test", Text: []byte(text)}, "")
	require.NoError(t, err)
	return app
}

// testSnapshot returns the state of a migration with one queue, "q", which contains the given numbers of
// messages in the old cluster and in the stack. The snapshot has neither links nor catch-all queues. (A
// link is a shovel that moves a queue's messages. A catch-all queue receives the messages that a link
// cannot route.)
func testSnapshot(t *testing.T, oldMessages, stackMessages int) snapshot {
	makeView := func(series topology.Series, messages int) clusterView {
		return clusterView{
			definitions: parseDefinitions(t, `{vhosts: [{name: /}], queues: [{name: q}]}`), series: series,
			queues: map[definitions.ID]queue{testQueueID: testQueue(series, messages)}, catchAll: map[string]queue{},
		}
	}
	return snapshot{
		old: makeView(oldSeries, oldMessages), stack: makeView(topology.NewestSeries, stackMessages),
		target: definitions.Target{Series: topology.NewestSeries}, links: map[definitions.ID]link{},
		record: record{MaxMessageSize: 16 << 20},
	}
}

// addQueue creates a classic queue with one message of 100 bytes, lets change modify the queue, and adds it
// to the view. It replaces a queue of the same name.
func (s clusterView) addQueue(name string, change func(*queue)) {
	q := testQueue(s.series, 1)
	q.Name = name
	change(&q)
	s.queues[q.id()] = q
}

func TestObstaclesToFinishing(t *testing.T) {
	assert.Empty(t, makeStatus(testSnapshot(t, 0, 5), Options{}).Obstacles())
	// Each key is a substring of the obstacle that the change must cause.
	for expected, change := range map[string]func(*snapshot){
		"contains 1 message: it is ready to be linked": func(s *snapshot) { s.old.addQueue("q", func(*queue) {}) },
		"cannot count": func(s *snapshot) { s.old.addQueue("q", func(q *queue) { q.Messages = unknownCount }) },
		"move its producers": func(s *snapshot) {
			s.old.addQueue("q", func(q *queue) {
				q.Messages = 0
				q.Stats.Publishes.Rate = 1
			})
			s.links[testQueueID] = link{}
		},
		"its link is not running: refused": func(s *snapshot) {
			s.old.addQueue("q", func(*queue) {})
			s.links[testQueueID] = link{problem: "refused"}
		},
		"blocked, because n has a disk alarm": func(s *snapshot) {
			s.old.addQueue("q", func(*queue) {})
			s.links[testQueueID] = link{}
			s.stack.nodes = []rabbitmq.Node{{Name: "n", DiskAlarm: true}}
		},
		"migrate abort": func(s *snapshot) { s.links[testQueueID] = link{back: true} },
		"--leave log": func(s *snapshot) {
			s.old.addQueue("log", func(q *queue) { q.Type = topology.StreamQueue })
		},
		"--leave mine": func(s *snapshot) { s.old.addQueue("mine", func(q *queue) { q.Exclusive = true }) },
		"--leave later": func(s *snapshot) {
			s.old.definitions = parseDefinitions(t, `exchanges: [{name: later, type: x-delayed-message}]`)
		},
		"exchange e in vhost /": func(s *snapshot) {
			s.old.definitions = parseDefinitions(t, `exchanges: [{name: e, type: topic}]`)
		},
		"migrate start":    func(s *snapshot) { s.stack.catchAll["/"] = testQueue(oldSeries, 1) },
		"has 1 connection": func(s *snapshot) { s.old.clients = []Client{{User: "u"}} },
	} {
		snap := testSnapshot(t, 0, 0)
		change(&snap)
		assert.Contains(t, fmt.Sprint(makeStatus(snap, Options{}).Obstacles()), expected)
	}
}

func TestLeaveExcludesQueuesAndReportsTheirContents(t *testing.T) {
	snap := testSnapshot(t, 3, 0)
	snap.old.addQueue("log", func(q *queue) { q.Type = topology.StreamQueue })
	remaining, leftovers := makeStatus(snap, Options{}).without(Options{Leave: []string{"log"}}.leaves)
	assert.Regexp(t, `^\[queue q [^\n]*\]$`, fmt.Sprint(remaining.Obstacles()))
	assert.Len(t, remaining.Obstacles(), 1)
	assert.Regexp(t, "queue log .* contains 1 message", fmt.Sprint(leftovers))
}

func TestAnExpiredQueueIsNotMissing(t *testing.T) {
	snap := testSnapshot(t, 0, 0)
	snap.old.definitions = parseDefinitions(t, `{queues: [{name: tmp}], bindings: [{source: amq.topic, destination: tmp}]}`)
	// Both the queue and its binding count as missing from the stack, unless the queue expires by itself.
	assert.Len(t, missingDefinitions(snap), 2)
	snap.old.addQueue("tmp", func(q *queue) { q.Arguments["x-expires"] = 9.0 })
	assert.Empty(t, missingDefinitions(snap))
}

func TestPlan(t *testing.T) {
	snap := testSnapshot(t, 1, 0)
	snap.old.definitions = parseDefinitions(t, `
exchanges: [{name: ring, type: x-consistent-hash}, {name: warren-migration-back q, type: fanout}]
queues: [{name: mine, auto_delete: true}]
bindings: [{source: ring, destination: mine}]
policies: [{name: p, pattern: e, definition: {federation-upstream-set: all}}]
parameters: [{component: shovel, name: s, value: {}}]`)
	snap.old.addQueue("mine", func(q *queue) { q.AutoDelete = true })
	snap.old.addQueue("q", func(q *queue) { q.Bytes = 1 << 30 })
	snap.old.clients = []Client{{User: "u", Protocol: "Web MQTT 3.1.1"}}
	plan := makePlan(snap, Options{})
	assert.Equal(t, map[definitions.Kind]int{definitions.Exchange: 1}, plan.Declares)
	assert.Regexp(t, "shovel s.*single client.*max_message_size.*RPC server.*add rabbitmq_web_mqtt",
		fmt.Sprint(plan.Notes))
	assert.ErrorContains(t, (&Migration{}).checkChanges(plan), "exchange ring")
	assert.NoError(t, (&Migration{Options: Options{AcceptChanges: true}}).checkChanges(plan))
	assert.ErrorContains(t, (&Migration{Options: Options{Move: []string{"q", "typo"}}}).checkMoveFlag(plan),
		"typo")

	snap.record.Accepted = plan.Changes
	assert.Empty(t, unacceptedChanges(snap))
	// From RabbitMQ 3.13 on, the old cluster may store AMQP 1.0 messages natively, which is a further change
	// to accept.
	snap.old.series = topology.Series{Major: 3, Minor: 13}
	assert.Contains(t, fmt.Sprint(unacceptedChanges(snap)), "AMQP 1.0")
}

func TestVHostLimits(t *testing.T) {
	snap := testSnapshot(t, 1, 0)
	assert.Empty(t, exceededVHostLimits(snap, nil))
	snap.old.definitions = parseDefinitions(t, `vhosts: [{name: /, limits: {max-connections: 0, max-queues: 1}}]`)
	// Three limits are exceeded: the links exceed max-connections in each of the two clusters, and the
	// catch-all queue exceeds max-queues in the stack.
	assert.Len(t, exceededVHostLimits(snap, snap.old.definitions.OfKind(definitions.VHostLimits)), 3)
}

func TestALinkKeepsRoutingKeysAndDropsNothing(t *testing.T) {
	snap := testSnapshot(t, 1, 0)
	snap.stack.definitions = parseDefinitions(t, `
policies: [{name: all, pattern: ".*", priority: 7, definition: {expires: 1}}]`)
	// The queue has the longest name that RabbitMQ allows. The link's name must still fit, despite its prefix.
	from := testQueue(oldSeries, 2)
	from.Name = strings.Repeat("n", 255)
	from.Bytes = 16 << 20
	name := linkName(forwardPrefix, from.Name)
	assert.LessOrEqual(t, len(name), 255)

	shovel := snap.shovel(name, from, nil, nil, name)
	assert.NotContains(t, shovel.Object("value"), "dest-queue")
	assert.NotContains(t, shovel.Object("value"), "dest-exchange-key")
	// The queue's two messages average 8 MiB, so eight such messages fit into prefetchBytes (64 MiB).
	assert.EqualValues(t, 8, shovel.Object("value")["src-prefetch-count"])

	items := append(routes(snap.stack, forwardPrefix, []queue{from}), shovel)
	for _, item := range items {
		assert.True(t, item.BelongsToMigration(), item.String())
	}
	all := definitions.New(slices.Values(items))
	exchange, _ := all.Find(definitions.ID{Kind: definitions.Exchange, VHost: "/", Name: name})
	assert.Equal(t, catchAllName, exchange.Object("arguments")["alternate-exchange"])
	require.Len(t, all.OfKind(definitions.Policy), 1)
	// The migration's policy must outrank the existing policy, whose priority is 7.
	assert.EqualValues(t, 8, all.OfKind(definitions.Policy)[0].Priority())
}

func TestSummarize(t *testing.T) {
	old := testSnapshot(t, 1, 0).old
	old.addQueue("replies", func(q *queue) { q.Exclusive = true })
	// Each key contains the properties of a sampled message. The message counts as an RPC request if its reply
	// address is one that can exist only in the old cluster: an exclusive queue, or a direct reply-to address.
	for properties, isRPC := range map[string]bool{
		`[]`: false, `{"reply_to": "q"}`: false, `{"reply_to": "no such queue"}`: false,
		`{"reply_to": "replies"}`: true, `{"reply_to": "amq.rabbitmq.reply-to.g1h2"}`: true,
	} {
		got := summarizeSample(old, testQueueID,
			[]sampledMessage{{Size: 7, Properties: json.RawMessage(properties)}})
		assert.Equal(t, isRPC, got.ReplyTo != "", properties)
		assert.EqualValues(t, 7, got.Largest)
	}
	assert.False(t, summarizeSample(old, testQueueID, nil).Taken)
}

func TestReadableShovelErrors(t *testing.T) {
	const tooLarge = "PRECONDITION_FAILED - message size 17825792 is larger than configured max size 16777216"
	// Each key is an Erlang term that RabbitMQ reports for a failed shovel, and each value is its readable
	// text.
	for term, want := range map[string]string{
		`<<"` + tooLarge + `">>`: tooLarge,
		"{{shutdown,{server_initiated_close,406,\n <<\"" + tooLarge + "\">>}},{gen_server,call}}": tooLarge,
		`"failed to connect to source"`: "failed to connect to source",
		`{missing_queue,<<"q">>}`:       "{missing_queue,q}",
	} {
		assert.Equal(t, want, extractReason(term))
	}
	assert.EqualValues(t, 17825792, link{problem: tooLarge}.rejectedSize())
}

func TestAbortAccountsForEveryQueue(t *testing.T) {
	snap := testSnapshot(t, 0, 0)
	// The old cluster has none of these four queues. Abort waits for "delay" to empty itself, and reports
	// "new" as stranded. It ignores "own", which is in the stack's definitions files, and "elsewhere", whose
	// virtual host is not part of the migration.
	snap.stack.addQueue("delay", makeDelayQueue)
	snap.stack.addQueue("new", func(*queue) {})
	snap.stack.addQueue("own", func(*queue) {})
	snap.stack.addQueue("elsewhere", func(q *queue) { q.VHost = "other" })
	queues := planAbort(snap, definitions.Owned{queueID("/", "own"): ""})
	// Only "q", which exists in both clusters, can be linked back to the old cluster.
	assert.Len(t, queues.linkable, 1)
	_, waitingFor := undrained(snap, queues)
	assert.Contains(t, waitingFor, "queue delay")
	require.Len(t, describeAbortChanges(snap, queues), 1)
	assert.Contains(t, describeAbortChanges(snap, queues)[0], "queue new")
}

func TestAbortDoesNotLinkToAnUnavailableOrFullQueue(t *testing.T) {
	snap := testSnapshot(t, 1, 1)
	from := snap.stack.queues[testQueueID]
	assert.True(t, snap.shouldLinkBack(from))
	assert.Empty(t, abortObstacles(snap, planAbort(snap, nil)))

	snap.old.addQueue("q", func(q *queue) { q.Messages = unknownCount })
	assert.False(t, snap.shouldLinkBack(from))

	// The old queue is now full. Its node also has room for only 50 bytes, and the stack's message has 100.
	snap.old.addQueue("q", func(q *queue) { q.Policy["max-length"] = 1.0 })
	snap.old.nodes = []rabbitmq.Node{{Name: "n", DiskFree: 150, DiskFreeLimit: 100}}
	assert.False(t, snap.shouldLinkBack(from))
	assert.Regexp(t, "do not fit.*room for 50 bytes", fmt.Sprint(abortObstacles(snap, planAbort(snap, nil))))
}

func TestAbortDoesNotLinkToAnExpiringQueue(t *testing.T) {
	snap := testSnapshot(t, 0, 1)
	snap.old.addQueue("q", func(q *queue) { q.Arguments["x-expires"] = 19.0 })
	assert.Contains(t, fmt.Sprint(describeAbortChanges(snap, planAbort(snap, nil))),
		"would expire with these messages")

	// A delay queue has a message TTL and a dead-letter exchange, and so empties itself.
	snap.stack.addQueue("q", makeDelayQueue)
	queues := planAbort(snap, nil)
	assert.Empty(t, queues.linkable)
	assert.Len(t, queues.expiring, 1)
}

func TestUnroutedMessagesWaitForTheirQueue(t *testing.T) {
	old := testSnapshot(t, 0, 0).old
	catchAllQueue := testQueue(oldSeries, 1)
	old.definitions = definitions.New(slices.Values(routes(old, backPrefix, old.sortedQueues())))
	// Messages in the catch-all queue can be delivered only while their destination queue, "q", is available.
	_, ready := old.linkTargets(catchAllQueue, backPrefix)
	assert.True(t, ready)
	old.addQueue("q", func(q *queue) { q.Messages = unknownCount })
	_, ready = old.linkTargets(catchAllQueue, backPrefix)
	assert.False(t, ready)
}

func TestQueuesAffectedByLostBCCKeysAreListed(t *testing.T) {
	queues := map[definitions.ID]queue{}
	// Only "own-keys" dead-letters messages with their original routing keys, which would include any BCC
	// keys.
	for name, arguments := range map[string]map[string]any{
		"plain":    nil,
		"own-keys": {"x-dead-letter-exchange": "dlx"},
		"one-key":  {"x-dead-letter-exchange": "dlx", "x-dead-letter-routing-key": "dead"},
	} {
		q := queue{VHost: "/", Name: name, Type: "classic", Arguments: arguments, exists: true}
		queues[q.id()] = q
	}
	var snap snapshot
	snap.old.queues = queues
	snap.old.definitions = &definitions.Application{}
	assert.Equal(t, []string{
		bccChange, "the loss of BCC keys affects these queues, which have no dead-letter routing key: queue " +
			"own-keys in vhost /",
	}, unacceptedChanges(snap))
	snap.record.Accepted = []string{bccChange}
	assert.Empty(t, unacceptedChanges(snap))
}
