//go:build cluster

package compare

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/internal/wait"
)

// pattern describes what a small application declares, publishes and consumes. The tests run a Warren
// command ("the command") while the application's messages are waiting, and compare the deliveries with an
// undisturbed run. The names of a pattern's queues and exchanges start with its name, so that many patterns
// can share a virtual host.
type pattern struct {
	// name is the prefix of the pattern's queues and exchanges. title is the heading of the pattern's row in
	// the table in README.md.
	name, title string

	// exchanges maps the name of each exchange to its type.
	exchanges map[string]string
	// queues maps the name of each queue to its arguments.
	queues   map[string]amqp.Table
	bindings []binding
	// policy, if set, is the definition of a policy for the queue named by the field subject.
	policy map[string]any

	// The application publishes two batches of messages, to this exchange and with this routing key.
	exchange, key string
	// batchSize is the number of messages in each batch.
	batchSize int
	// secondBatchTiming specifies when and where the second batch is published.
	secondBatchTiming timing
	// customize, if set, modifies the nth message and its routing key before it is published.
	customize func(n int, key *string, message *amqp.Publishing)
	// publish and consume, if set, replace publishAMQP091 and consumeAMQP091.
	publish publishFunc
	consume consumeFunc
	// prepare, if set, is called after each batch has been published.
	prepare func(a *application, b broker) error

	// consumers contains the behavior of each queue's consumer. The consumers start after the command.
	consumers map[string]behavior
	// eventsPerMessage is the number of distinct deliveries that each message causes. For example, it is 2 for
	// a message that is rejected in the work queue and then accepted in the dead-letter queue.
	eventsPerMessage int

	// subject is the name of the queue that the Warren command under test operates on. The messages wait in
	// this queue while the command runs.
	subject string
	// delay is how long the messages wait in the subject queue before they expire and are dead-lettered. It is
	// zero if they do not expire.
	delay time.Duration
	// workQueue is the queue of the main consumer, and deadLetterQueue receives the messages that this
	// consumer rejects.
	workQueue, deadLetterQueue string
	// resendTo is the queue for `resend --to`, for messages that do not record where they came from.
	resendTo string

	// needsRabbitMQ4 is true if RabbitMQ 3.10 does not support the pattern.
	needsRabbitMQ4 bool
	// These flags mark the patterns for which some commands need additional steps:
	//   - polls: the consumer uses basic.get.
	//   - usesDirectReplyTo: the publisher stays connected to receive replies.
	//   - usesDelayedRetry: a client holds messages unacknowledged, and the queue redelivers them with a delay
	//     after that client disconnects.
	//   - usesOtherProtocol: the publisher uses AMQP 1.0 or MQTT.
	polls, usesDirectReplyTo, usesDelayedRetry, usesOtherProtocol bool
	// refusal is the only reason for which a command may refuse to move the pattern's messages.
	refusal *refusal
}

type binding struct {
	exchange, key string
	// destination is a queue, or an exchange if the pattern has no queue of that name.
	destination string
	arguments   amqp.Table
}

// timing specifies when the second batch of messages is published.
type timing int

const (
	// beforeCommand publishes both batches before the command, so both wait in the subject queue.
	beforeCommand timing = iota
	// intoDestination publishes the second batch to the queue into which the command is about to move the
	// first batch, so that this queue is full. In an undisturbed run, the first batch is consumed before the
	// second is published.
	intoDestination
	// afterCommand publishes the second batch after the command, to show that new messages are still routed
	// and consumed as before.
	afterCommand
)

// refusal is a reason for a command to leave messages where they are.
type refusal struct {
	// label is the short name of the reason in the documentation's table. explanation must match the output of
	// the command.
	label       string
	explanation *regexp.Regexp
	// beforeMigration is true if this reason may prevent the whole migration from starting. The command then
	// does not have to name a queue.
	beforeMigration bool
}

// refusedAs returns a refusal whose explanation is a case-insensitive regular expression.
func refusedAs(label, explanation string) *refusal {
	return &refusal{label: label, explanation: regexp.MustCompile("(?i)" + explanation)}
}

// delays are the durations that the patterns use in one run.
type delays struct {
	// pending is for delays that start before the command, and must not expire until the command has started.
	pending time.Duration
	// afterFailure is for delays that begin when a consumer rejects a message after the command.
	afterFailure time.Duration
	// delayedRetry is for the delayed retries of quorum queues.
	delayedRetry time.Duration
}

const (
	classic = "classic"
	quorum  = "quorum"
	stream  = "stream"
)

// patterns returns all patterns, in the order of the table's rows.
func patterns(d delays) []*pattern {
	return []*pattern{
		newPattern("topic-classic", "routing keys, classic", classic),
		newPattern("topic-quorum", "routing keys, quorum", quorum),
		queueTTL("ttl-classic", "queue TTL, classic", classic, d),
		queueTTL("ttl-quorum", "queue TTL, quorum", quorum, d),
		messageTTL("expiration-classic", "message TTL, classic", classic, d),
		messageTTL("expiration-quorum", "message TTL, quorum", quorum, d),
		delayLevels(d),
		expiringDelayQueue(d),
		retryInProgress(d),
		retryAfterCommand(d),
		delayedRetries(d),
		unexpiredMessages(),
		deliveryLimit(),
		deadLettering("direct", false, classic),
		deadLettering("direct", true, quorum),
		deadLettering("topic", false, quorum),
		deadLettering("topic", true, classic),
		deadLettering("fanout", false, classic),
		deadLettering("fanout", true, quorum),
		deadLettering("headers", false, quorum),
		deadLettering("headers", true, classic),
		errorQueue(),
		forgedDeathHeader(),
		priorities("priority-classic", "priorities, classic", classic),
		priorities("priority-quorum", "priorities, quorum", quorum),
		lengthLimit("drop-head", "max-length argument, drop-head", quorum, amqp.Table{"x-max-length": batchSize},
			nil),
		lengthLimit("lower-policy", "max-length policy lower than x-max-length, drop-head", classic,
			amqp.Table{"x-max-length": 1000},
			map[string]any{"max-length": batchSize}),
		lengthLimit("bytes", "max-length-bytes policy, drop-head", classic, nil,
			map[string]any{"max-length-bytes": batchSize*bodySize + bodySize/2}),
		lengthLimit("reject", "max-length policy, reject-publish", quorum, nil,
			map[string]any{"max-length": batchSize, "overflow": "reject-publish"}),
		lengthLimit("reject-dlx", "max-length argument, reject-publish-dlx", classic,
			amqp.Table{"x-max-length": batchSize, "x-overflow": "reject-publish-dlx"}, nil),
		polling(),
		replyQueue(),
		directReplyTo(),
		carbonCopies(),
		consistentHash(),
		largeMessages(),
		otherProtocol("amqp10", "AMQP 1.0", publishAMQP10),
		otherProtocol("mqtt5", "MQTT 5", publishMQTT),
		streamProtocol(),
	}
}

const (
	// batchSize is the default number of messages in a batch.
	batchSize = 5
	// bodySize is the default size of a message body in bytes.
	bodySize = 200
)

// newPattern returns the basic pattern that the other patterns modify. It publishes to a topic exchange and
// consumes from a work queue, whose rejected messages go to a dead-letter queue.
func newPattern(name, title, queueType string) *pattern {
	workQueue := name + ".work"
	deadLetterQueue := name + ".dead"
	events := name + ".events"
	dlx := name + ".dlx"
	return &pattern{
		name: name, title: title,
		exchanges: map[string]string{events: "topic", dlx: "fanout"},
		queues: map[string]amqp.Table{
			workQueue:       {"x-queue-type": queueType, "x-dead-letter-exchange": dlx},
			deadLetterQueue: {"x-queue-type": classic},
		},
		bindings: []binding{
			{exchange: dlx, destination: deadLetterQueue},
			{exchange: events, key: "user.#", destination: workQueue},
		},
		exchange: events, key: "user.created", batchSize: batchSize,
		consumers: map[string]behavior{workQueue: accept, deadLetterQueue: accept}, eventsPerMessage: 1,
		subject: workQueue, workQueue: workQueue, deadLetterQueue: deadLetterQueue,
	}
}

// bind adds a binding without arguments.
func (p *pattern) bind(exchange, key, destination string) {
	p.bindings = append(p.bindings, binding{exchange: exchange, key: key, destination: destination})
}

// addDelayQueue declares a queue in which the messages wait during the command, and returns its name.
func (p *pattern) addDelayQueue(delay time.Duration, arguments amqp.Table) string {
	p.subject = p.name + ".delay"
	p.delay = delay
	p.queues[p.subject] = arguments
	return p.subject
}

// queueTTL publishes to a delay queue with the name of the work queue as the routing key. The delay queue
// dead-letters to the default exchange, so a message that loses its routing key is dropped.
func queueTTL(name, title, queueType string, d delays) *pattern {
	p := newPattern(name, title, queueType)
	p.exchange = "amq.direct"
	p.key = p.workQueue
	p.bind(p.exchange, p.key, p.addDelayQueue(d.pending, amqp.Table{
		"x-queue-type": queueType, "x-message-ttl": d.pending.Milliseconds(), "x-dead-letter-exchange": "",
	}))
	return p
}

// messageTTL gives each message an expiration. The delay queue has no TTL of its own.
func messageTTL(name, title, queueType string, d delays) *pattern {
	p := newPattern(name, title, quorum)
	events := p.exchange
	p.exchange = name + ".later"
	p.exchanges[p.exchange] = "fanout"
	p.bind(p.exchange, "", p.addDelayQueue(d.pending,
		amqp.Table{"x-queue-type": queueType, "x-dead-letter-exchange": events}))
	p.customize = func(_ int, _ *string, message *amqp.Publishing) {
		message.Expiration = strconv.FormatInt(d.pending.Milliseconds(), 10)
	}
	return p
}

// delayLevels schedules messages as Celery and NServiceBus do. Each level has a topic exchange and a quorum
// queue with a TTL, and one word of the routing key determines whether the message waits at that level.
func delayLevels(d delays) *pattern {
	p := newPattern("levels", "chained delay queues", quorum)
	level1 := p.name + ".level-1"
	level0 := p.name + ".level-0"
	short := p.name + ".short"
	p.exchanges[level1] = "topic"
	p.exchanges[level0] = "topic"
	level := func(ttl time.Duration, next string) amqp.Table {
		return amqp.Table{
			"x-queue-type": quorum, "x-message-ttl": ttl.Milliseconds(), "x-dead-letter-exchange": next,
			"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish",
		}
	}
	p.bind(level1, "1.#", p.addDelayQueue(d.pending, level(d.pending, level0)))
	p.bind(level1, "0.#", level0)
	p.queues[short] = level(time.Second, p.exchange)
	p.bind(level0, "*.1.#", short)
	p.bind(level0, "*.0.#", p.exchange)
	p.bind(p.exchange, "#.billing", p.workQueue)
	p.exchange = level1
	// Every message waits at level 1, and every second message also waits at level 0.
	p.customize = func(n int, key *string, _ *amqp.Publishing) { *key = fmt.Sprintf("1.%d.billing", n%2) }
	return p
}

// expiringDelayQueue delays messages as Symfony Messenger does, in a queue that expires ten seconds after
// its messages are due.
func expiringDelayQueue(d delays) *pattern {
	p := newPattern("expires", "expiring delay queue", classic)
	delayQueue := p.addDelayQueue(d.pending, amqp.Table{
		"x-queue-type": classic, "x-message-ttl": d.pending.Milliseconds(),
		"x-expires":              (d.pending + 10*time.Second).Milliseconds(),
		"x-dead-letter-exchange": p.exchange, "x-dead-letter-routing-key": p.key,
	})
	p.exchange = "amq.direct"
	p.key = delayQueue
	p.bind(p.exchange, p.key, delayQueue)
	return p
}

// retryCycle is a retry pattern that is common with Spring AMQP. A rejected message waits in a retry queue
// and then returns to the exchange with its original routing key. The consumer uses the x-death header to
// recognize a retry.
func retryCycle(name, title, queueType string, ttl time.Duration) *pattern {
	p := newPattern(name, title, queueType)
	p.queues[p.deadLetterQueue] = amqp.Table{
		"x-queue-type": queueType, "x-message-ttl": ttl.Milliseconds(), "x-dead-letter-exchange": p.exchange,
	}
	p.consumers = map[string]behavior{p.workQueue: rejectUntilRetried}
	p.eventsPerMessage = 2
	return p
}

// retryInProgress is a retry cycle whose messages fail before the command runs.
func retryInProgress(d delays) *pattern {
	p := retryCycle("retrying", "retry cycle, failed before the command", classic, d.pending)
	p.subject = p.deadLetterQueue
	p.delay = d.pending
	p.prepare = func(a *application, b broker) error {
		a.startConsumers(b)
		defer a.disconnectConsumers()
		return wait.Within(a.ctx, a.idleTimeout, pollInterval, "the failures", func(context.Context) error {
			isNotRejected := func(d delivery) bool { return d.Outcome != rejected }
			failures := len(slices.DeleteFunc(a.received(), isNotRejected))
			if failures < a.published {
				return fmt.Errorf("%d of %d messages were rejected", failures, a.published)
			}
			// Wait until the messages are in the retry queue, because disconnecting can overtake a rejection that is
			// still on its way to another node. Stop waiting once the delay of the first message (number "0") has
			// ended, because the messages then leave the retry queue again.
			waiting, err := b.readyCount(a.vhost, p.subject)
			if err == nil && waiting < a.published && time.Now().Before(a.due["0"]) {
				return fmt.Errorf("%d of %d messages are waiting for their retry", waiting, a.published)
			}
			return err
		})
	}
	return p
}

// retryAfterCommand is a retry cycle whose messages fail after the command has run.
func retryAfterCommand(d delays) *pattern {
	return retryCycle("retry-later", "retry cycle, fails after the command", quorum, d.afterFailure)
}

// delayedRetries uses a quorum queue that delays every redelivery. A consumer holds its messages
// unacknowledged.
func delayedRetries(d delays) *pattern {
	p := newPattern("held", "delayed retries", quorum)
	p.queues[p.workQueue]["x-delayed-retry-type"] = "all"
	p.queues[p.workQueue]["x-delayed-retry-min"] = d.delayedRetry.Milliseconds()
	p.needsRabbitMQ4 = true
	p.usesDelayedRetry = true
	p.prepare = func(a *application, b broker) error { return a.holdUnacknowledged(b, p.workQueue, p.batchSize) }
	return p
}

// unexpiredMessages publishes messages with an expiration that is longer than the test.
func unexpiredMessages() *pattern {
	p := newPattern("unexpired", "message TTL, not yet expired", classic)
	// The expiration is 24 hours, in milliseconds.
	p.customize = func(_ int, _ *string, message *amqp.Publishing) { message.Expiration = "86400000" }
	return p
}

// deliveryLimit has a consumer that needs every delivery attempt that its queue allows.
func deliveryLimit() *pattern {
	p := newPattern("attempts", "delivery limit", quorum)
	p.queues[p.workQueue]["x-delivery-limit"] = 1
	p.consumers[p.workQueue] = requeueOnce
	p.eventsPerMessage = 2
	return p
}

// deadLettering has a consumer that rejects every message. The messages are dead-lettered to an exchange of
// the given type, with a dead-letter routing key if hasRoutingKey is true.
func deadLettering(exchangeType string, hasRoutingKey bool, queueType string) *pattern {
	name := "dlx-" + exchangeType
	title := exchangeType + " DLX"
	if hasRoutingKey {
		name = "keyed-" + exchangeType
		title += " with a routing key"
	}
	p := newPattern(name, title, queueType)
	// The first binding that newPattern creates is that of the dead-letter queue.
	deadLetterBinding := &p.bindings[0]
	p.exchanges[deadLetterBinding.exchange] = exchangeType
	deadLetterBinding.key = p.key
	if hasRoutingKey {
		deadLetterBinding.key = "failed"
		p.queues[p.workQueue]["x-dead-letter-routing-key"] = deadLetterBinding.key
	}
	if exchangeType == "headers" {
		deadLetterBinding.arguments = amqp.Table{"x-match": "all", "tenant": "acme"}
	}
	p.queues[p.deadLetterQueue]["x-queue-type"] = queueType
	p.consumers[p.workQueue] = reject
	p.eventsPerMessage = 2
	return p
}

// errorQueue handles failures as MassTransit, NServiceBus and Spring's RepublishMessageRecoverer do. They
// publish a copy of the message with their own headers to an error queue, so the copy has no x-death
// header.
func errorQueue() *pattern {
	p := newPattern("faults", "error queue", quorum)
	delete(p.queues[p.workQueue], "x-dead-letter-exchange")
	// Publish directly to the exchange that the error queue is bound to.
	p.exchange = p.bindings[0].exchange
	p.subject = p.deadLetterQueue
	p.resendTo = p.workQueue
	p.customize = func(_ int, _ *string, message *amqp.Publishing) {
		message.Headers["MT-Reason"] = "fault"
		message.Headers["NServiceBus.FailedQ"] = p.workQueue
		message.Headers["x-exception-message"] = "the database is down"
	}
	return p
}

// forgedDeathHeader publishes directly to a dead-letter queue, with an x-death header that names an
// unrelated queue.
func forgedDeathHeader() *pattern {
	p := newPattern("forged", "forged x-death", classic)
	victim := p.name + ".payments"
	p.queues[victim] = amqp.Table{"x-queue-type": classic}
	p.consumers[victim] = accept
	// Publish directly to the dead-letter exchange.
	p.exchange = p.bindings[0].exchange
	p.subject = p.deadLetterQueue
	p.customize = func(_ int, _ *string, message *amqp.Publishing) {
		message.Headers["x-death"] = []any{amqp.Table{
			"queue": victim, "reason": "rejected", "count": int64(1), "exchange": "",
			"routing-keys": []any{victim}, "time": message.Timestamp,
		}}
	}
	p.refusal = refusedAs("forged", "dead-letter")
	return p
}

// priorities publishes messages with priorities. It uses pika, because amqp091-go cannot distinguish
// priority 0 from no priority.
func priorities(name, title, queueType string) *pattern {
	p := newPattern(name, title, queueType)
	if queueType == classic {
		p.queues[p.workQueue]["x-max-priority"] = 9
	}
	p.publish = publishWithPika
	p.consume = consumeWithPika
	return p
}

// lengthLimit uses a work queue that has room for exactly one batch. The queue into which the command moves
// the messages is already full.
func lengthLimit(name, title, queueType string, arguments amqp.Table, policy map[string]any) *pattern {
	p := newPattern("limit-"+name, title, queueType)
	maps.Copy(p.queues[p.workQueue], arguments)
	p.policy = policy
	p.secondBatchTiming = intoDestination
	p.refusal = refusedAs("full", `\b(full|room|fit|limit|max-length)`)
	return p
}

// polling has a consumer that uses basic.get, as Symfony Messenger does.
func polling() *pattern {
	p := newPattern("poller", "basic.get", classic)
	p.consume = consumeByPolling
	p.polls = true
	p.secondBatchTiming = afterCommand
	return p
}

// replyQueue is an RPC pattern whose replies go to a durable queue.
func replyQueue() *pattern {
	p := newPattern("rpc", "RPC, reply queue", quorum)
	replies := p.name + ".replies"
	p.queues[replies] = amqp.Table{"x-queue-type": classic}
	p.customize = func(_ int, _ *string, message *amqp.Publishing) { message.ReplyTo = replies }
	p.consumers[p.workQueue] = reply
	p.consumers[replies] = accept
	p.eventsPerMessage = 2
	return p
}

// directReplyTo is an RPC pattern whose caller stays connected and waits for replies on its own channel.
func directReplyTo() *pattern {
	p := newPattern("caller", "RPC, direct reply-to", classic)
	p.publish = publishAndAwaitReplies
	p.usesDirectReplyTo = true
	p.secondBatchTiming = afterCommand
	p.consumers[p.workQueue] = reply
	p.eventsPerMessage = 2
	p.refusal = refusedAs("reply-to", `reply`)
	return p
}

// carbonCopies publishes messages that reach the work queue only through their CC header. Dead-lettering
// them depends on that header too.
func carbonCopies() *pattern {
	p := newPattern("copies", "CC header", classic)
	audit := p.name + ".audit"
	p.queues[audit] = amqp.Table{"x-queue-type": classic}
	p.consumers[audit] = accept
	p.consumers[p.workQueue] = reject
	p.key = "audit"
	p.bind(p.exchange, p.key, audit)
	deadLetterBinding := &p.bindings[0]
	p.exchanges[deadLetterBinding.exchange] = "direct"
	deadLetterBinding.key = "user.created"
	p.customize = func(_ int, _ *string, message *amqp.Publishing) {
		message.Headers["CC"] = []any{"user.created"}
	}
	// Each message is delivered to the audit queue, to the work queue, and then to the dead-letter queue.
	p.eventsPerMessage = 3
	return p
}

// consistentHash spreads messages over three queues. The mapping of keys to queues depends on the order in
// which the queues were bound, so that order is deliberately not alphabetical.
func consistentHash() *pattern {
	p := newPattern("shards", "consistent hash", classic)
	p.exchanges[p.exchange] = "x-consistent-hash"
	// Keep only the binding of the dead-letter queue.
	p.bindings = p.bindings[:1]
	for _, queue := range []string{p.name + ".z", p.workQueue, p.name + ".a"} {
		p.queues[queue] = p.queues[p.workQueue]
		p.consumers[queue] = accept
		// In a consistent-hash exchange, the binding key is the queue's weight.
		p.bind(p.exchange, "1", queue)
	}
	p.batchSize = 20
	p.secondBatchTiming = afterCommand
	p.customize = func(n int, key *string, _ *amqp.Publishing) { *key = fmt.Sprint("customer-", n%p.batchSize) }
	p.refusal = refusedAs("hash", "consistent-hash")
	p.refusal.beforeMigration = true
	return p
}

// largeMessages publishes messages that are close to RabbitMQ's default size limit of 16 MiB.
func largeMessages() *pattern {
	p := newPattern("large", "15 MiB messages", quorum)
	p.batchSize = 1
	p.customize = func(n int, _ *string, message *amqp.Publishing) { message.Body = body(n, 15<<20) }
	return p
}

// otherProtocol publishes with a protocol other than AMQP 0-9-1. It consumes with AMQP 1.0, which exposes
// every detail of a message.
func otherProtocol(name, title string, publish publishFunc) *pattern {
	p := newPattern(name, title, quorum)
	// RabbitMQ routes MQTT messages through amq.topic.
	p.exchange = "amq.topic"
	p.key = name + ".sensor.temperature"
	p.bind(p.exchange, name+".#", p.workQueue)
	p.publish = publish
	p.consume = consumeAMQP10
	p.needsRabbitMQ4 = true
	p.refusal = refusedAs("protocol", `AMQP 1\.0|MQTT`)
	p.refusal.beforeMigration = true
	p.usesOtherProtocol = true
	return p
}

// streamProtocol uses RabbitMQ's stream client.
func streamProtocol() *pattern {
	const name = "events"
	const log = "events.log"
	return &pattern{
		name: name, title: "stream client", queues: map[string]amqp.Table{log: {"x-queue-type": stream}},
		batchSize: batchSize, publish: publishToStream, consume: consumeStream,
		consumers: map[string]behavior{log: accept}, eventsPerMessage: 1,
		subject: log, workQueue: log, refusal: refusedAs("stream", "stream"),
	}
}
