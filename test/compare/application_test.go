//go:build cluster

package compare

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/internal/wait"
)

// application is one run of a pattern. A pattern describes the queues, messages and consumers of a small
// application, and names one subject queue. The test runs a Warren command while the messages wait in that
// queue. The steps of an application collect their errors instead of returning them, so that one failing
// pattern does not hide the results of the others.
type application struct {
	*pattern
	ctx   context.Context
	vhost string
	// idleTimeout is how long the application waits without progress.
	idleTimeout time.Duration
	// aliases maps each queue into which the Warren command moves messages to the pattern's queue that it
	// replaces. Deliveries are recorded under the name of the pattern's queue.
	aliases map[string]string
	// refused is true if the Warren command under test left the messages where they were and explained why.
	refused bool
	// published is the number of messages published so far. If publishFailed is true, some of them will never
	// arrive.
	published     int
	publishFailed bool

	// stopConsumers contains the functions that disconnect the consumers. stopOthers contains those for all
	// other clients, such as a caller that is waiting for direct replies.
	stopConsumers, stopOthers []func()

	mutex      sync.Mutex
	deliveries []delivery
	// due maps the number of each message to the time at which its delay ends. A consumer must not accept the
	// message before then.
	due map[string]time.Time
	// err combines the errors of all steps so far.
	err error
}

const pollInterval = 250 * time.Millisecond

// recordStep adds err to the application's errors if it is not nil, and reports whether the step succeeded.
func (a *application) recordStep(step string, err error) bool {
	if err != nil {
		a.mutex.Lock()
		defer a.mutex.Unlock()
		a.err = errors.Join(a.err, fmt.Errorf("%s: %w", step, err))
	}
	return err == nil
}

// declare declares the pattern's exchanges, queues, bindings and policy.
func (a *application) declare(b broker) {
	if a.policy != nil {
		a.recordStep("set the policy", b.request(a.ctx, http.MethodPut, "policies/"+a.vhost+"/"+a.name,
			map[string]any{"pattern": "^" + regexp.QuoteMeta(a.subject), "definition": a.policy}, nil))
	}
	// A queue that was just created may not have reached every node yet, in which case binding it fails.
	a.recordStep("declare", wait.Within(a.ctx, a.idleTimeout, time.Second, "the declarations",
		func(context.Context) error { return b.withChannel(a.vhost, a.declareOn) }))
}

func (a *application) declareOn(channel *amqp.Channel) error {
	for name, kind := range a.exchanges {
		err := channel.ExchangeDeclare(name, kind, true, false, false, false, nil)
		if err != nil {
			return err
		}
	}
	for name, arguments := range a.queues {
		_, err := channel.QueueDeclare(name, true, false, false, false, arguments)
		if err != nil {
			return err
		}
	}
	for _, binding := range a.bindings {
		bind := channel.QueueBind
		// A destination that is not one of the queues is an exchange.
		if a.queues[binding.destination] == nil {
			bind = channel.ExchangeBind
		}
		err := bind(binding.destination, binding.key, binding.exchange, false, binding.arguments)
		if err != nil {
			return err
		}
	}
	return nil
}

// startSlots limits how many applications start at once. RabbitMQ gives a client only ten seconds to log
// in, and a login can take longer on a slow machine that is creating all queues at the same time.
var startSlots = make(chan struct{}, 8)

// start declares the pattern's queues and exchanges, and publishes the messages that will wait in the
// subject queue while the command runs.
func (a *application) start(b broker) {
	startSlots <- struct{}{}
	defer func() { <-startSlots }()
	a.declare(b)
	a.publishBatch(b)
	if a.secondBatchTiming == beforeCommand {
		a.publishBatch(b)
	}
}

// publishBatch publishes the next batch of numbered messages, and then calls the pattern's prepare
// function.
func (a *application) publishBatch(b broker) {
	numbers := make([]int, a.batchSize)
	a.mutex.Lock()
	for i := range numbers {
		numbers[i] = a.published + i
		a.due[strconv.Itoa(numbers[i])] = time.Now().Add(a.delay)
	}
	a.mutex.Unlock()
	a.published += len(numbers)
	publish := a.publish
	if publish == nil {
		publish = publishAMQP091
	}
	if !a.recordStep("publish", publish(a, b, numbers)) {
		a.publishFailed = true
		return
	}
	if a.prepare != nil {
		a.recordStep("prepare", a.prepare(a, b))
	}
}

// body returns the body of the nth message. The body starts with n, which identifies the message even if
// all of its properties have been altered.
func body(n, size int) []byte {
	content := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(n)}).Read(content) // Read never fails.
	copy(content, strconv.Itoa(n)+"\n")
	return content
}

func messageNumber(body []byte) string {
	number, _, _ := bytes.Cut(body, []byte("\n"))
	return string(number)
}

// recordDelivery notes that a consumer received a message from a queue, and what the consumer did with the
// message.
func (a *application) recordDelivery(queue, outcome string, body []byte, fields map[string]string) {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	number := messageNumber(body)
	fields["body"] = digest(body)
	// Allow a few milliseconds of tolerance, because RabbitMQ rounds its clock to milliseconds.
	if outcome == accepted && time.Until(a.due[number]) > 10*time.Millisecond {
		// The extra field makes the comparison with the undisturbed run fail.
		fields["arrival"] = "before the delay expired"
	}
	a.deliveries = append(a.deliveries, delivery{event{number, a.originalQueue(queue), outcome}, fields})
}

// originalQueue returns the pattern's queue that the given queue replaces, or the queue itself.
func (a *application) originalQueue(queue string) string { return cmp.Or(a.aliases[queue], queue) }

func (a *application) received() []delivery {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	return slices.Clone(a.deliveries)
}

// consumedQueues returns the queues that have consumers after the command.
func (a *application) consumedQueues() []string {
	queues := slices.AppendSeq(slices.Collect(maps.Keys(a.consumers)), maps.Keys(a.aliases))
	slices.Sort(queues)
	return slices.Compact(queues)
}

// startConsumers connects all consumers to a broker.
func (a *application) startConsumers(b broker) {
	for _, queue := range a.consumedQueues() {
		consumerBehavior := a.consumers[a.originalQueue(queue)]
		if consumerBehavior == nil {
			continue // Delay queues have no consumer.
		}
		consume := a.consume
		if consume == nil || a.originalQueue(queue) != a.workQueue {
			consume = consumeAMQP091
		}
		stop, err := consume(a, b, queue, consumerBehavior)
		if a.recordStep("consume from "+queue, err) {
			a.stopConsumers = append(a.stopConsumers, stop)
		}
	}
}

// disconnectConsumers stops the consumers.
func (a *application) disconnectConsumers() {
	for _, stop := range a.stopConsumers {
		stop()
	}
	a.stopConsumers = nil
}

// disconnect stops all clients. Their unacknowledged messages are requeued.
func (a *application) disconnect() {
	a.disconnectConsumers()
	for _, stop := range a.stopOthers {
		stop()
	}
	a.stopOthers = nil
}

// checkReceived returns an error unless the consumers have recorded all the deliveries that the given
// number of messages must cause. Duplicates are not counted.
func (a *application) checkReceived(messages int) error {
	events := map[event]bool{}
	for _, d := range a.received() {
		events[d.event] = true
	}
	if len(events) >= messages*a.eventsPerMessage {
		return nil
	}
	return wait.AtStage(len(events),
		fmt.Errorf("%d of %d deliveries have arrived", len(events), messages*a.eventsPerMessage))
}

// awaitDeliveries waits until the consumers have received the given number of messages.
func (a *application) awaitDeliveries(messages int) {
	a.recordStep("consume", wait.WhileProgressing(a.ctx, a.idleTimeout, pollInterval, "deliveries",
		func(context.Context) error {
			err := a.checkReceived(messages)
			if err != nil && a.publishFailed {
				return wait.Abort(err)
			}
			return err
		}))
}

// finish publishes the second batch if it has not been published yet, waits until the running consumers
// have received everything, and disconnects them.
func (a *application) finish(b broker) {
	if a.published == a.batchSize {
		a.awaitDeliveries(a.published)
		a.publishBatch(b)
	}
	a.awaitDeliveries(a.published)
	// Drain every queue, so that unexpected messages are recorded too.
	for _, queue := range a.consumedQueues() {
		if !a.isStream() && a.consumers[a.originalQueue(queue)] != nil {
			a.recordStep("drain", a.awaitLength(b, queue, 0))
		}
	}
	a.disconnect()
}

func (a *application) isStream() bool { return a.queues[a.subject]["x-queue-type"] == stream }

// awaitLength waits until a queue contains exactly the given number of ready messages.
func (a *application) awaitLength(b broker, queue string, length int) error {
	return wait.WhileProgressing(a.ctx, a.idleTimeout, 2*pollInterval,
		fmt.Sprintf("%d messages in %s", length, queue),
		func(context.Context) error {
			ready, err := b.readyCount(a.vhost, queue)
			if err != nil || ready == length {
				return err
			}
			return wait.AtStage(ready, fmt.Errorf("the queue has %d ready messages", ready))
		})
}

// checkDelayPending records an error if the delay of the first message has already expired. The command
// would then not encounter any delayed messages, and the run would prove nothing.
func (a *application) checkDelayPending() {
	// Messages are numbered from 0.
	if a.delay > 0 && time.Now().After(a.due["0"]) {
		a.recordStep("the test's delay", fmt.Errorf("%s was too short for this machine", a.delay))
	}
}

// holdUnacknowledged receives count messages from a queue, and leaves them unacknowledged until the
// application disconnects.
func (a *application) holdUnacknowledged(b broker, queue string, count int) error {
	channel, disconnect, err := b.openChannel(a.vhost)
	if err != nil {
		return err
	}
	a.stopOthers = append(a.stopOthers, disconnect)
	err = channel.Qos(count, 0, false)
	if err != nil {
		return err
	}
	deliveries, err := channel.Consume(queue, "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	for range count {
		select {
		case <-deliveries:
		case <-time.After(a.idleTimeout):
			return fmt.Errorf("%s did not deliver %d messages", queue, count)
		}
	}
	return nil
}

// reject fetches count messages from a queue and rejects them, without recording them.
func (a *application) reject(channel *amqp.Channel, queue string, count int) error {
	return wait.WhileProgressing(a.ctx, a.idleTimeout, pollInterval, "messages in "+queue,
		func(context.Context) error {
			for ; count > 0; count-- {
				message, found, err := channel.Get(queue, false)
				if err != nil {
					return wait.Abort(err)
				}
				if !found {
					return wait.AtStage(count, fmt.Errorf("%d messages are missing", count))
				}
				err = message.Reject(false)
				if err != nil {
					return wait.Abort(err)
				}
			}
			return nil
		})
}

// outputShowsRefusal reports whether a command's output shows that the command refused to move this
// application's messages. A line must mention one of the pattern's queues or exchanges, together with the
// reason that the pattern permits for a refusal.
func (a *application) outputShowsRefusal(output string) bool {
	if a.refusal == nil {
		return false
	}
	// Remove the queue and exchange names from a line before matching the reason, because a name such as
	// "limit-bytes.work" would otherwise match by itself.
	names := regexp.MustCompile(`(^|[^\w-])` + regexp.QuoteMeta(a.name) + `\.[\w.-]+`)
	// A line that ends with a colon continues on the next line.
	for line := range strings.Lines(strings.ReplaceAll(output, ":\n", ": ")) {
		if names.MatchString(line) && a.refusal.explanation.MatchString(names.ReplaceAllString(line, " ")) {
			return true
		}
	}
	return false
}

// recordCommandResult records the result of a command that was run for this pattern only. A refusal that
// the pattern permits does not count as an error.
func (a *application) recordCommandResult(output string, err error) {
	if err != nil && a.outputShowsRefusal(output) {
		a.refused = true
		return
	}
	a.recordStep("the command", err)
}
