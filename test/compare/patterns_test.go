//go:build cluster

package compare

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/internal/wait"
)

// pattern describes a small application: what it declares, publishes and consumes. All its names begin with
// the name of the pattern, so that many patterns can share a virtual host.
type pattern struct {
	// title is the heading of the pattern's row in the table.
	name, title string

	// exchanges contains the type of each exchange, by its name.
	exchanges map[string]string
	queues    map[string]amqp.Table
	bindings  []binding
	// policy, if there is one, applies to the subject.
	policy map[string]any

	// The application publishes two batches of messages, to this exchange and with this routing key.
	exchange, key string
	batchSize     int
	secondBatch   timing
	// customize, if there is one, changes the nth message and its routing key before it is published.
	customize func(n int, key *string, message *amqp.Publishing)
	// publish and consume replace the AMQP 0-9-1 client, if they are set.
	publish publishFunc
	consume consumeFunc
	// prepare, if there is one, is called after each batch has been published.
	prepare func(a *application, b broker) error

	// consumers contains the behavior of each queue's consumer. They start after the command.
	consumers map[string]behavior
	// eventsPerMessage is the number of different deliveries that each message causes.
	eventsPerMessage int

	// subject is the queue in which the messages wait while the command runs.
	subject string
	// delay is how long the messages wait in the subject before they move on by themselves, if they do.
	delay time.Duration
	// work is the queue of the main consumer, and deadLetters is where its rejected messages go.
	work, deadLetters string
	// resendTo is the queue for `resend --to`, if the messages do not say where they came from.
	resendTo string

	// needsRabbitMQ4 is set if RabbitMQ 3.10 does not support the pattern.
	needsRabbitMQ4 bool
	// These mark the patterns for which some commands need additional steps.
	polls, callsDirectly, retriesLater, usesOtherProtocol bool
	// refusal is the only reason for which a command may refuse the pattern.
	refusal *refusal
}

type binding struct {
	exchange, key string
	// destination is a queue, or an exchange if the pattern has no queue of that name.
	destination string
	arguments   amqp.Table
}

// timing says when the second batch of messages is published.
type timing int

const (
	// beforeCommand makes both batches wait in the subject.
	beforeCommand timing = iota
	// intoDestination fills the queue into which the command is about to move the first batch. In an
	// undisturbed run, the first batch has been consumed by then.
	intoDestination
	// afterCommand shows whether new messages are still routed and consumed as before.
	afterCommand
)

// refusal is a reason for a command to leave messages where they are.
type refusal struct {
	// label is shown in the table, and explanation must match what the command prints.
	label       string
	explanation *regexp.Regexp
	// beforeMigration is set if the reason may keep a whole migration from starting. The command then need not
	// name a queue.
	beforeMigration bool
}

func refusedAs(label, explanation string) *refusal {
	return &refusal{label: label, explanation: regexp.MustCompile("(?i)" + explanation)}
}

// delays are the durations that the patterns use in one run.
type delays struct {
	// pending is for delays that begin before the command, and must not run out before it has begun.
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
		retryUnderWay(d),
		retryAfterwards(d),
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
		forgedDeath(),
		priorities("priority-classic", "priorities, classic", classic),
		priorities("priority-quorum", "priorities, quorum", quorum),
		lengthLimit("drop-head", "drop-head, argument", quorum, amqp.Table{"x-max-length": batchSize}, nil),
		lengthLimit("lower-policy", "drop-head, lower policy", classic, amqp.Table{"x-max-length": 1000},
			map[string]any{"max-length": batchSize}),
		lengthLimit("bytes", "drop-head, bytes", classic, nil,
			map[string]any{"max-length-bytes": batchSize*bodySize + bodySize/2}),
		lengthLimit("reject", "reject-publish, policy", quorum, nil,
			map[string]any{"max-length": batchSize, "overflow": "reject-publish"}),
		lengthLimit("reject-dlx", "reject-publish-dlx", classic,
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

// corePatterns are the names of the patterns that run with -short. They contain one example of each way in
// which a command can lose or alter a message.
var corePatterns = []string{
	"topic-classic", "ttl-classic", "expiration-quorum", "held", "attempts", "dlx-direct", "faults", "forged",
	"priority-quorum", "limit-lower-policy", "poller", "caller", "shards", "amqp10",
}

// selectedPatterns returns the patterns that this run of the tests covers.
func selectedPatterns(d delays) []*pattern {
	if !testing.Short() {
		return patterns(d)
	}
	return slices.DeleteFunc(patterns(d), func(p *pattern) bool {
		return !slices.Contains(corePatterns, p.name)
	})
}

// The usual number of messages in a batch, and the usual size of their bodies.
const batchSize, bodySize = 5, 200

// newPattern returns the application that the other patterns modify. It publishes to a topic exchange and
// consumes from a work queue, whose rejected messages go to a dead-letter queue.
func newPattern(name, title, queueType string) *pattern {
	work, dead, events, dlx := name+".work", name+".dead", name+".events", name+".dlx"
	return &pattern{
		name: name, title: title,
		exchanges: map[string]string{events: "topic", dlx: "fanout"},
		queues: map[string]amqp.Table{
			work: {"x-queue-type": queueType, "x-dead-letter-exchange": dlx},
			dead: {"x-queue-type": classic},
		},
		bindings: []binding{
			{exchange: dlx, destination: dead},
			{exchange: events, key: "user.#", destination: work},
		},
		exchange: events, key: "user.created", batchSize: batchSize,
		consumers: map[string]behavior{work: accept, dead: accept}, eventsPerMessage: 1,
		subject: work, work: work, deadLetters: dead,
	}
}

// bind adds a binding without arguments.
func (p *pattern) bind(exchange, key, destination string) {
	p.bindings = append(p.bindings, binding{exchange: exchange, key: key, destination: destination})
}

// addDelayQueue declares a queue in which the messages wait during the command, and returns its name.
func (p *pattern) addDelayQueue(delay time.Duration, arguments amqp.Table) string {
	p.subject, p.delay = p.name+".delay", delay
	p.queues[p.subject] = arguments
	return p.subject
}

// queueTTL publishes to a delay queue with the name of the work queue as the routing key. The delay queue
// dead-letters to the default exchange, so a message that loses its routing key is dropped.
func queueTTL(name, title, queueType string, d delays) *pattern {
	p := newPattern(name, title, queueType)
	p.exchange, p.key = "amq.direct", p.work
	p.bind(p.exchange, p.key, p.addDelayQueue(d.pending, amqp.Table{
		"x-queue-type": queueType, "x-message-ttl": d.pending.Milliseconds(), "x-dead-letter-exchange": "",
	}))
	return p
}

// messageTTL gives each message an expiration, and the delay queue has no TTL of its own.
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

// delayLevels is how Celery and NServiceBus schedule messages. Each level has a topic exchange and a quorum
// queue with a TTL, and one word of the routing key says whether the message waits at that level.
func delayLevels(d delays) *pattern {
	p := newPattern("levels", "delay levels", quorum)
	level1, level0, short := p.name+".level-1", p.name+".level-0", p.name+".short"
	p.exchanges[level1], p.exchanges[level0] = "topic", "topic"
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
	p.bind(p.exchange, "#.billing", p.work)
	p.exchange = level1
	p.customize = func(n int, key *string, _ *amqp.Publishing) { *key = fmt.Sprintf("1.%d.billing", n%2) }
	return p
}

// expiringDelayQueue is how Symfony Messenger delays messages: in a queue that deletes itself ten seconds
// after its messages are due.
func expiringDelayQueue(d delays) *pattern {
	p := newPattern("expires", "expiring delay queue", classic)
	delayQueue := p.addDelayQueue(d.pending, amqp.Table{
		"x-queue-type": classic, "x-message-ttl": d.pending.Milliseconds(),
		"x-expires":              (d.pending + 10*time.Second).Milliseconds(),
		"x-dead-letter-exchange": p.exchange, "x-dead-letter-routing-key": p.key,
	})
	p.exchange, p.key = "amq.direct", delayQueue
	p.bind(p.exchange, p.key, delayQueue)
	return p
}

// retryCycle is common with Spring AMQP. A rejected message waits in a retry queue and then returns to the
// exchange with its own routing key. The consumer reads x-death to recognize a retry.
func retryCycle(name, title, queueType string, ttl time.Duration) *pattern {
	p := newPattern(name, title, queueType)
	p.queues[p.deadLetters] = amqp.Table{
		"x-queue-type": queueType, "x-message-ttl": ttl.Milliseconds(), "x-dead-letter-exchange": p.exchange,
	}
	p.consumers = map[string]behavior{p.work: rejectUntilRetried}
	p.eventsPerMessage = 2
	return p
}

// retryUnderWay has its messages fail before the command.
func retryUnderWay(d delays) *pattern {
	p := retryCycle("retrying", "retry cycle, waiting", classic, d.pending)
	p.subject, p.delay = p.deadLetters, d.pending
	p.prepare = func(a *application, b broker) error {
		a.startConsumers(b)
		defer a.disconnectConsumers()
		return wait.Within(a.ctx, a.patience, pollInterval, "the failures", func(context.Context) error {
			others := func(d delivery) bool { return d.Outcome != rejected }
			failures := len(slices.DeleteFunc(a.received(), others))
			if failures < a.published {
				return fmt.Errorf("%d of %d messages were rejected", failures, a.published)
			}
			// Disconnecting can overtake a rejection on its way to another node.
			waiting, err := b.ready(a.vhost, p.subject)
			if err == nil && waiting < a.published && time.Now().Before(a.due["0"]) {
				return fmt.Errorf("%d of %d messages wait for their retry", waiting, a.published)
			}
			return err
		})
	}
	return p
}

// retryAfterwards has its messages fail after the command.
func retryAfterwards(d delays) *pattern {
	return retryCycle("retry-later", "retry cycle, failing later", quorum, d.afterFailure)
}

// delayedRetries has a consumer hold the messages of a quorum queue that delays every redelivery.
func delayedRetries(d delays) *pattern {
	p := newPattern("held", "delayed retries", quorum)
	p.queues[p.work]["x-delayed-retry-type"] = "all"
	p.queues[p.work]["x-delayed-retry-min"] = d.delayedRetry.Milliseconds()
	p.needsRabbitMQ4, p.retriesLater = true, true
	p.prepare = func(a *application, b broker) error { return a.hold(b, p.work, p.batchSize) }
	return p
}

// unexpiredMessages have an expiration that does not run out during the test.
func unexpiredMessages() *pattern {
	p := newPattern("unexpired", "message TTL, not due", classic)
	p.customize = func(_ int, _ *string, message *amqp.Publishing) { message.Expiration = "86400000" }
	return p
}

// deliveryLimit has a consumer that needs every delivery that its queue allows.
func deliveryLimit() *pattern {
	p := newPattern("attempts", "delivery limit", quorum)
	p.queues[p.work]["x-delivery-limit"] = 1
	p.consumers[p.work] = requeueOnce
	p.eventsPerMessage = 2
	return p
}

// deadLettering has a consumer that rejects every message, into an exchange of the given type.
func deadLettering(exchangeType string, ownKey bool, queueType string) *pattern {
	name, title := "dlx-"+exchangeType, exchangeType+" DLX"
	if ownKey {
		name, title = "keyed-"+exchangeType, title+" with a key"
	}
	p := newPattern(name, title, queueType)
	toDead := &p.bindings[0]
	p.exchanges[toDead.exchange] = exchangeType
	toDead.key = p.key
	if ownKey {
		toDead.key = "failed"
		p.queues[p.work]["x-dead-letter-routing-key"] = toDead.key
	}
	if exchangeType == "headers" {
		toDead.arguments = amqp.Table{"x-match": "all", "tenant": "acme"}
	}
	p.queues[p.deadLetters]["x-queue-type"] = queueType
	p.consumers[p.work] = reject
	p.eventsPerMessage = 2
	return p
}

// errorQueue is how MassTransit, NServiceBus and Spring's RepublishMessageRecoverer handle failures. They
// publish a copy with headers of their own to an error queue, so it has no x-death.
func errorQueue() *pattern {
	p := newPattern("faults", "error queue", quorum)
	delete(p.queues[p.work], "x-dead-letter-exchange")
	p.exchange, p.subject, p.resendTo = p.bindings[0].exchange, p.deadLetters, p.work
	p.customize = func(_ int, _ *string, message *amqp.Publishing) {
		message.Headers["MT-Reason"] = "fault"
		message.Headers["NServiceBus.FailedQ"] = p.work
		message.Headers["x-exception-message"] = "the database is down"
	}
	return p
}

// forgedDeath publishes to a dead-letter queue with an x-death that names an unrelated queue.
func forgedDeath() *pattern {
	p := newPattern("forged", "forged x-death", classic)
	victim := p.name + ".payments"
	p.queues[victim] = amqp.Table{"x-queue-type": classic}
	p.consumers[victim] = accept
	p.exchange, p.subject = p.bindings[0].exchange, p.deadLetters
	p.customize = func(_ int, _ *string, message *amqp.Publishing) {
		message.Headers["x-death"] = []any{amqp.Table{
			"queue": victim, "reason": "rejected", "count": int64(1), "exchange": "",
			"routing-keys": []any{victim}, "time": message.Timestamp,
		}}
	}
	p.refusal = refusedAs("forged", "dead-letter")
	return p
}

// priorities uses pika, because amqp091-go cannot tell a priority of 0 from no priority.
func priorities(name, title, queueType string) *pattern {
	p := newPattern(name, title, queueType)
	if queueType == classic {
		p.queues[p.work]["x-max-priority"] = 9
	}
	p.publish, p.consume = publishWithPika, consumeWithPika
	return p
}

// lengthLimit has a work queue with room for one batch, which already holds one when the command runs.
func lengthLimit(name, title, queueType string, arguments amqp.Table, policy map[string]any) *pattern {
	p := newPattern("limit-"+name, title, queueType)
	maps.Copy(p.queues[p.work], arguments)
	p.policy, p.secondBatch = policy, intoDestination
	p.refusal = refusedAs("full", `\b(full|room|fit|limit|max-length)`)
	return p
}

// polling has a consumer that uses basic.get, as Symfony Messenger does.
func polling() *pattern {
	p := newPattern("poller", "basic.get", classic)
	p.consume, p.polls, p.secondBatch = consumeByPolling, true, afterCommand
	return p
}

// replyQueue is an RPC whose replies go to a durable queue.
func replyQueue() *pattern {
	p := newPattern("rpc", "RPC, reply queue", quorum)
	replies := p.name + ".replies"
	p.queues[replies] = amqp.Table{"x-queue-type": classic}
	p.customize = func(_ int, _ *string, message *amqp.Publishing) { message.ReplyTo = replies }
	p.consumers[p.work], p.consumers[replies] = reply, accept
	p.eventsPerMessage = 2
	return p
}

// directReplyTo is an RPC whose caller stays connected, and waits for replies on its own channel.
func directReplyTo() *pattern {
	p := newPattern("caller", "RPC, direct reply-to", classic)
	p.publish, p.callsDirectly, p.secondBatch = publishAndAwaitReplies, true, afterCommand
	p.consumers[p.work] = reply
	p.eventsPerMessage = 2
	p.refusal = refusedAs("reply-to", `reply`)
	return p
}

// carbonCopies reach the work queue only through their CC header, and are dead-lettered by it too.
func carbonCopies() *pattern {
	p := newPattern("copies", "CC header", classic)
	audit := p.name + ".audit"
	p.queues[audit] = amqp.Table{"x-queue-type": classic}
	p.consumers[audit], p.consumers[p.work] = accept, reject
	p.key = "audit"
	p.bind(p.exchange, p.key, audit)
	toDead := &p.bindings[0]
	p.exchanges[toDead.exchange], toDead.key = "direct", "user.created"
	p.customize = func(_ int, _ *string, message *amqp.Publishing) {
		message.Headers["CC"] = []any{"user.created"}
	}
	p.eventsPerMessage = 3
	return p
}

// consistentHash spreads messages over three queues. Which one gets a key depends on the order in which they
// were bound, so that order is deliberately not alphabetical.
func consistentHash() *pattern {
	p := newPattern("shards", "consistent hash", classic)
	p.exchanges[p.exchange] = "x-consistent-hash"
	p.bindings = p.bindings[:1]
	for _, queue := range []string{p.name + ".z", p.work, p.name + ".a"} {
		p.queues[queue], p.consumers[queue] = p.queues[p.work], accept
		p.bind(p.exchange, "1", queue)
	}
	p.batchSize, p.secondBatch = 20, afterCommand
	p.customize = func(n int, key *string, _ *amqp.Publishing) { *key = fmt.Sprint("customer-", n%p.batchSize) }
	p.refusal = refusedAs("hash", "consistent-hash")
	p.refusal.beforeMigration = true
	return p
}

// largeMessages are close to RabbitMQ's default limit of 16 MiB.
func largeMessages() *pattern {
	p := newPattern("large", "15 MiB messages", quorum)
	p.batchSize = 1
	p.customize = func(n int, _ *string, message *amqp.Publishing) { message.Body = body(n, 15<<20) }
	return p
}

// otherProtocol publishes with another protocol, and consumes with AMQP 1.0, which shows every detail.
func otherProtocol(name, title string, publish publishFunc) *pattern {
	p := newPattern(name, title, quorum)
	p.exchange, p.key = "amq.topic", name+".sensor.temperature" // MQTT publishes to this exchange
	p.bind(p.exchange, name+".#", p.work)
	p.publish, p.consume, p.needsRabbitMQ4 = publish, consumeAMQP10, true
	p.refusal = refusedAs("protocol", `AMQP 1\.0|MQTT`)
	p.refusal.beforeMigration, p.usesOtherProtocol = true, true
	return p
}

// streamProtocol uses RabbitMQ's stream client.
func streamProtocol() *pattern {
	const name, log = "events", "events.log"
	return &pattern{
		name: name, title: "stream client", queues: map[string]amqp.Table{log: {"x-queue-type": stream}},
		batchSize: batchSize, publish: publishToStream, consume: consumeStream,
		consumers: map[string]behavior{log: accept}, eventsPerMessage: 1,
		subject: log, work: log, refusal: refusedAs("stream", "stream"),
	}
}
