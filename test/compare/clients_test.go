//go:build cluster

package compare

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"reflect"
	"strconv"
	"strings"
	"time"

	amqp10 "github.com/Azure/go-amqp"
	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	streamamqp "github.com/rabbitmq/rabbitmq-stream-go-client/pkg/amqp"
	streamclient "github.com/rabbitmq/rabbitmq-stream-go-client/pkg/stream"

	"warren/internal/wait"
)

// publishFunc publishes the messages with the given numbers, and waits until the broker has confirmed them.
type publishFunc func(a *application, b broker, numbers []int) error

// consumeFunc starts a consumer that records what it receives until stop is called.
type consumeFunc func(a *application, b broker, queue string, consumerBehavior behavior) (stop func(),
	err error)

// behavior decides what a consumer does with a message. seenBefore is true if the consumer has received the
// message before.
type behavior func(message amqp.Delivery, seenBefore bool) (outcome string)

// These are the possible outcomes of a delivery. "answered" means that the consumer published a reply and
// then acknowledged the message.
const (
	accepted = "accepted"
	rejected = "rejected"
	requeued = "requeued"
	answered = "answered"
)

func accept(amqp.Delivery, bool) string { return accepted }
func reject(amqp.Delivery, bool) string { return rejected }
func reply(amqp.Delivery, bool) string  { return answered }

// requeueOnce requeues a message on its first delivery, and accepts it on the next.
func requeueOnce(_ amqp.Delivery, seenBefore bool) string {
	if seenBefore {
		return accepted
	}
	return requeued
}

// rejectUntilRetried rejects a message, unless its x-death header shows that it has already been rejected
// once and has then expired in the retry queue.
func rejectUntilRetried(message amqp.Delivery, _ bool) string {
	reasons := map[any]bool{}
	deaths, _ := message.Headers["x-death"].([]any)
	for _, death := range deaths {
		entry, _ := death.(amqp.Table)
		reasons[entry["reason"]] = true
	}
	if reasons["rejected"] && reasons["expired"] {
		return accepted
	}
	return rejected
}

// messageTimestamp is the timestamp property of all messages.
var messageTimestamp = time.Date(2020, time.February, 3, 4, 5, 6, 0, time.UTC)

// digest describes a message body by its length and hash.
func digest(body []byte) string {
	return fmt.Sprintf("%d bytes with the SHA-256 %x", len(body), sha256.Sum256(body))
}

// formatWithType formats a value together with its type. It follows pointers and descends into tables and
// arrays.
func formatWithType(value any) string {
	switch value := value.(type) {
	case time.Time:
		return value.UTC().String()
	case []byte:
		return fmt.Sprintf("%#v", value)
	}
	v := reflect.ValueOf(value)
	switch v.Kind() {
	case reflect.Pointer:
		return formatWithType(v.Elem().Interface())
	case reflect.Map:
		entries := map[string]string{}
		for key, entry := range v.Seq2() {
			entries[fmt.Sprint(key)] = formatWithType(entry.Interface())
		}
		return fmt.Sprint(entries)
	case reflect.Slice:
		var entries []string
		for _, entry := range v.Seq2() {
			entries = append(entries, formatWithType(entry.Interface()))
		}
		return fmt.Sprint(entries)
	default:
		return fmt.Sprintf("%T(%v)", value, value)
	}
}

// addStruct adds the exported, non-zero fields of the struct properties to the map fields, which describes
// a received message.
func addStruct(fields map[string]string, properties any) {
	v := reflect.Indirect(reflect.ValueOf(properties))
	if !v.IsValid() {
		return
	}
	for field, value := range v.Fields() {
		if field.IsExported() && !value.IsZero() {
			fields[field.Name] = formatWithType(value.Interface())
		}
	}
}

// addMap adds the entries of a map to fields, with a prefix in front of each key.
func addMap[Map ~map[Key]any, Key comparable](fields map[string]string, prefix string, entries Map) {
	for key, value := range entries {
		fields[fmt.Sprint(prefix, " ", key)] = formatWithType(value)
	}
}

// AMQP 0-9-1

// directReplyQueue is the pseudo-queue of RabbitMQ's direct reply-to feature.
const directReplyQueue = "amq.rabbitmq.reply-to"

// messageFields returns the fields of an AMQP 0-9-1 message, except for its body.
func messageFields(message amqp.Delivery) map[string]string {
	// A direct reply-to address is different for each channel, so only its prefix is compared. The arrival of
	// the reply shows whether the address still works.
	withoutChannel := func(address string) string {
		if strings.HasPrefix(address, directReplyQueue) {
			return directReplyQueue
		}
		return address
	}
	fields := map[string]string{"exchange": message.Exchange, "routing key": withoutChannel(message.RoutingKey)}
	addStruct(fields, amqp.Publishing{
		ContentType: message.ContentType, ContentEncoding: message.ContentEncoding,
		DeliveryMode: message.DeliveryMode, Priority: message.Priority, CorrelationId: message.CorrelationId,
		ReplyTo: withoutChannel(message.ReplyTo), Expiration: message.Expiration, MessageId: message.MessageId,
		Timestamp: message.Timestamp, Type: message.Type, UserId: message.UserId, AppId: message.AppId,
	})
	addMap(fields, "header", message.Headers)
	return fields
}

func publishAMQP091(a *application, b broker, numbers []int) error {
	return b.withChannel(a.vhost, func(channel *amqp.Channel) error { return a.send(channel, numbers, "") })
}

// send publishes messages that have every property set, and headers of many types.
func (a *application) send(channel *amqp.Channel, numbers []int, replyTo string) error {
	err := channel.Confirm(false)
	if err != nil {
		return err
	}
	for _, n := range numbers {
		key := a.key
		message := amqp.Publishing{
			Body: body(n, bodySize), DeliveryMode: amqp.Persistent, ContentType: "application/octet-stream",
			ContentEncoding: "identity", Priority: 2, MessageId: fmt.Sprint("message-", n), ReplyTo: replyTo,
			CorrelationId: fmt.Sprint("call-", n), Timestamp: messageTimestamp, Type: "UserCreated", AppId: "shop",
			UserId: applicationUser,
			Headers: amqp.Table{
				"tenant": "acme", "attempt": int32(n), "small": int16(-3), "urgent": true, "ratio": 0.25,
				"since": messageTimestamp, "nothing": nil, "raw": []byte{0, 255}, "x-trace": "abc",
				"price": amqp.Decimal{Scale: 2, Value: 1999}, "nested": amqp.Table{"ids": []any{int64(1), "two"}},
			},
		}
		if a.customize != nil {
			a.customize(n, &key, &message)
		}
		confirmation, err := channel.PublishWithDeferredConfirm(a.exchange, key, false, false, message)
		if err != nil {
			return err
		}
		if !confirmation.Wait() {
			return fmt.Errorf("message %d was not confirmed", n)
		}
	}
	return nil
}

// publishAndAwaitReplies publishes requests, and stays connected to record the direct replies.
func publishAndAwaitReplies(a *application, b broker, numbers []int) error {
	channel, disconnect, err := b.openChannel(a.vhost)
	if err != nil {
		return err
	}
	a.stopOthers = append(a.stopOthers, disconnect)
	replies, err := channel.Consume(directReplyQueue, "", true, false, false, false, nil)
	if err != nil {
		return err
	}
	go func() {
		for message := range replies {
			a.recordDelivery(directReplyQueue, accepted, message.Body, messageFields(message))
		}
	}()
	return a.send(channel, numbers, directReplyQueue)
}

// handler returns a function that records a message and settles it according to a behavior.
func (a *application) handler(
	channel *amqp.Channel, queue string, consumerBehavior behavior,
) func(amqp.Delivery) {
	seen := map[string]bool{}
	return func(message amqp.Delivery) {
		number := messageNumber(message.Body)
		outcome := consumerBehavior(message, seen[number])
		seen[number] = true
		if outcome == answered {
			a.recordStep("reply", channel.Publish("", message.ReplyTo, false, false,
				amqp.Publishing{CorrelationId: message.CorrelationId, Body: message.Body}))
		}
		if outcome == rejected || outcome == requeued {
			a.recordStep("reject", message.Reject(outcome == requeued))
		} else {
			a.recordStep("acknowledge", message.Ack(false))
		}
		a.recordDelivery(queue, outcome, message.Body, messageFields(message))
	}
}

// inBackground calls work in a goroutine. The returned function cancels its context and waits for it.
func inBackground(ctx context.Context, work func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		work(ctx)
	}()
	return func() {
		cancel()
		<-done
	}
}

func consumeAMQP091(a *application, b broker, queue string, consumerBehavior behavior) (func(), error) {
	channel, disconnect, err := b.openChannel(a.vhost)
	if err != nil {
		return nil, err
	}
	const tag = "consumer"
	deliveries, err := channel.Consume(queue, tag, false, false, false, false, nil)
	if err != nil {
		disconnect()
		return nil, err
	}
	handle := a.handler(channel, queue, consumerBehavior)
	return inBackground(a.ctx, func(ctx context.Context) {
		defer disconnect()
		// After the consumer is canceled, the loop still receives the messages that were in flight.
		context.AfterFunc(ctx, func() { _ = channel.Cancel(tag, false) })
		for message := range deliveries {
			handle(message)
		}
	}), nil
}

// consumeByPolling is a consumeFunc that fetches messages with basic.get.
func consumeByPolling(a *application, b broker, queue string, consumerBehavior behavior) (func(), error) {
	channel, disconnect, err := b.openChannel(a.vhost)
	if err != nil {
		return nil, err
	}
	handle := a.handler(channel, queue, consumerBehavior)
	return inBackground(a.ctx, func(ctx context.Context) {
		defer disconnect()
		for wait.Sleep(ctx, pollInterval) == nil {
			message, found, err := channel.Get(queue, false)
			if !a.recordStep("poll "+queue, err) {
				return
			}
			if found {
				handle(message)
			}
		}
	}), nil
}

// pika

// pika returns a command that runs testdata/priorities.py, which uses the Python client pika.
func pika(ctx context.Context, a *application, b broker, args ...string) *exec.Cmd {
	args = append([]string{"testdata/priorities.py"}, args...)
	command := exec.CommandContext(ctx, "/usr/bin/python3", args...)
	command.Env = []string{"URL=" + b.amqpURL(a.vhost)}
	return command
}

func publishWithPika(a *application, b broker, numbers []int) error {
	args := []string{"publish", a.exchange, a.key}
	for _, n := range numbers {
		args = append(args, strconv.Itoa(n))
	}
	output, err := pika(a.ctx, a, b, args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w: %s", err, output)
	}
	return nil
}

func consumeWithPika(a *application, b broker, queue string, _ behavior) (func(), error) {
	return inBackground(a.ctx, func(ctx context.Context) {
		command := pika(ctx, a, b, "consume", queue)
		var stderr strings.Builder
		command.Stderr = &stderr
		stdout, err := command.StdoutPipe()
		if !a.recordStep("pika", err) {
			return
		}
		err = command.Start()
		if !a.recordStep("pika", err) {
			return
		}

		lines := bufio.NewScanner(stdout)
		for lines.Scan() {
			var fields map[string]string
			err := json.Unmarshal(lines.Bytes(), &fields)
			if a.recordStep("pika", err) {
				a.recordDelivery(queue, accepted, []byte(fields["body"]), fields)
			}
		}
		err = command.Wait()
		if ctx.Err() == nil {
			a.recordStep("pika", fmt.Errorf("the consumer exited: %w: %s", err, &stderr))
		}
	}), nil
}

// AMQP 1.0

func amqp10Session(a *application, b broker) (*amqp10.Session, *amqp10.Conn, error) {
	connection, err := amqp10.Dial(a.ctx, "amqp://"+address(b.amqpPort), &amqp10.ConnOptions{
		HostName: "vhost:" + a.vhost, SASLType: amqp10.SASLTypePlain(applicationUser, applicationPassword),
	})
	if err != nil {
		return nil, nil, err
	}
	session, err := connection.NewSession(a.ctx, nil)
	if err != nil {
		return nil, nil, errors.Join(err, connection.Close())
	}
	return session, connection, nil
}

// publishAMQP10 publishes messages with properties and sections that AMQP 0-9-1 does not have.
func publishAMQP10(a *application, b broker, numbers []int) error {
	session, connection, err := amqp10Session(a, b)
	if err != nil {
		return err
	}
	defer connection.Close()
	sender, err := session.NewSender(a.ctx, "/exchanges/"+a.exchange+"/"+a.key, nil)
	if err != nil {
		return err
	}
	for _, n := range numbers {
		err := sender.Send(a.ctx, &amqp10.Message{
			Header:      &amqp10.MessageHeader{Durable: true, Priority: uint8(n)},
			Annotations: amqp10.Annotations{"x-opt-partition": int32(7)},
			Properties: &amqp10.MessageProperties{
				MessageID: uint64(n), CorrelationID: amqp10.UUID{1, 2, 3}, Subject: new("temperature"),
				GroupID: new("sensors"), GroupSequence: new(uint32(n)), CreationTime: &messageTimestamp,
			},
			ApplicationProperties: map[string]any{"tenant": "acme", "reading": uint64(21)},
			Data:                  [][]byte{body(n, bodySize)},
			Footer:                amqp10.Annotations{"x-opt-checksum": "abc"},
		}, nil)
		if err != nil {
			return err
		}
	}
	return nil
}

func consumeAMQP10(a *application, b broker, queue string, _ behavior) (func(), error) {
	session, connection, err := amqp10Session(a, b)
	if err != nil {
		return nil, err
	}
	receiver, err := session.NewReceiver(a.ctx, "/queues/"+queue, nil)
	if err != nil {
		return nil, errors.Join(err, connection.Close())
	}
	return inBackground(a.ctx, func(ctx context.Context) {
		defer connection.Close()
		for {
			message, err := receiver.Receive(ctx, nil)
			if ctx.Err() != nil || !a.recordStep("receive", err) {
				return
			}
			fields := map[string]string{}
			if message.Header != nil {
				// Leave out the other header fields, which reflect how often RabbitMQ has delivered the message. That
				// may differ between the two runs that are compared.
				addStruct(fields, amqp10.MessageHeader{
					Durable: message.Header.Durable, Priority: message.Header.Priority, TTL: message.Header.TTL,
				})
			}
			addStruct(fields, message.Properties)
			addMap(fields, "header", message.Annotations)
			addMap(fields, "application property", message.ApplicationProperties)
			addMap(fields, "footer", message.Footer)
			a.recordStep("accept", receiver.AcceptMessage(a.ctx, message))
			a.recordDelivery(queue, accepted, message.GetData(), fields)
		}
	}), nil
}

// MQTT

func publishMQTT(a *application, b broker, numbers []int) error {
	connection, err := net.Dial("tcp", address(b.mqttPort))
	if err != nil {
		return err
	}
	defer connection.Close()
	client := paho.NewClient(paho.ClientConfig{Conn: connection})
	_, err = client.Connect(a.ctx, &paho.Connect{
		ClientID: "sensor", CleanStart: true, UsernameFlag: true, PasswordFlag: true,
		Username: a.vhost + ":" + applicationUser, Password: []byte(applicationPassword),
	})
	if err != nil {
		return err
	}
	for _, n := range numbers {
		_, err := client.Publish(a.ctx, &paho.Publish{
			QoS: 1, Topic: strings.ReplaceAll(a.key, ".", "/"), Payload: body(n, bodySize),
			Properties: &paho.PublishProperties{
				ContentType: "application/cbor", ResponseTopic: "replies/sensor", CorrelationData: []byte{0, 255},
				User: paho.UserProperties{{Key: "unit", Value: "celsius"}},
			},
		})
		if err != nil {
			return err
		}
	}
	return client.Disconnect(&paho.Disconnect{})
}

// The stream protocol

func streamEnvironment(a *application, b broker) (*streamclient.Environment, error) {
	return streamclient.NewEnvironment(streamclient.NewEnvironmentOptions().
		SetHost(localhost).SetPort(b.streamPort).
		SetAddressResolver(streamclient.AddressResolver{Host: localhost, Port: b.streamPort}).
		SetVHost(a.vhost).SetUser(applicationUser).SetPassword(applicationPassword))
}

func publishToStream(a *application, b broker, numbers []int) error {
	environment, err := streamEnvironment(a, b)
	if err != nil {
		return err
	}
	defer environment.Close()
	producer, err := environment.NewProducer(a.workQueue, nil)
	if err != nil {
		return err
	}
	confirmations := producer.NotifyPublishConfirmation()
	for _, n := range numbers {
		message := streamamqp.NewMessage(body(n, bodySize))
		message.Properties = &streamamqp.MessageProperties{MessageID: uint64(n), Subject: "order", GroupSequence: 3}
		message.ApplicationProperties = map[string]any{"tenant": "acme"}
		err := producer.Send(message)
		if err != nil {
			return err
		}
		// This does not block forever, because the client also sends a status if the confirm times out.
		statuses := <-confirmations
		if len(statuses) != 1 || !statuses[0].IsConfirmed() {
			return fmt.Errorf("message %d was not confirmed", n)
		}
	}
	return producer.Close()
}

func consumeStream(a *application, b broker, queue string, _ behavior) (func(), error) {
	environment, err := streamEnvironment(a, b)
	if err != nil {
		return nil, err
	}
	consumer, err := environment.NewConsumer(queue, func(_ streamclient.ConsumerContext, m *streamamqp.Message) {
		fields := map[string]string{}
		addStruct(fields, m.Properties)
		addMap(fields, "header", m.Annotations)
		addMap(fields, "application property", m.ApplicationProperties)
		a.recordDelivery(queue, accepted, m.GetData(), fields)
	}, streamclient.NewConsumerOptions().SetOffset(streamclient.OffsetSpecification{}.First()))
	if err != nil {
		return nil, errors.Join(err, environment.Close())
	}
	return func() {
		_ = consumer.Close()
		_ = environment.Close()
	}, nil
}
