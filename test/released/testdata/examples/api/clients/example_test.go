package clients_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"

	"warren/clients"
)

// Publish a message and check its outcome.
func ExampleProducer_Publish() {
	producer, err := clients.NewProducer(
		[]string{"amqp://app:secret@rabbit1:5672/", "amqp://app:secret@rabbit2:5672/",
			"amqp://app:secret@rabbit3:5672/"},
		clients.WithLogger(slog.Default()),
	)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer producer.Close(context.Background())

	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	err = producer.Publish(ctx, clients.Message{
		Exchange: "ha_exchange", RoutingKey: "ha_route", ContentType: "application/json", Body: []byte(`{"id": 1}`),
	})
	switch {
	case err == nil:
		fmt.Println("the message is in the queue")
	// Test for ErrChannelException first, because such an error can also match ErrUnconfirmed.
	case errors.Is(err, clients.ErrChannelException):
		fmt.Println("the broker refused the message: check the exchange and the user's permissions")
	case errors.Is(err, clients.ErrUnconfirmed):
		fmt.Println("the outcome is unknown: publish the message again with the same ID")
	case errors.Is(err, clients.ErrNacked):
		fmt.Println("the message was nacked: the queue is probably full")
	case errors.Is(err, clients.ErrUnroutable):
		fmt.Println("the message is unroutable: no queue is bound")
	}
}

// Publish many messages without waiting, and check their outcomes in another goroutine.
func ExampleProducer_PublishAsync() {
	// The window is the maximum number of messages that can be waiting for a confirm.
	const window = 1000
	producer, err := clients.NewProducer([]string{"amqp://app:secret@haproxy:5672/"},
		clients.WithWindow(window))
	if err != nil {
		fmt.Println(err)
		return
	}
	ctx := context.Background()
	published := make(chan *clients.Confirmation, window)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for c := range published {
			<-c.Done()
			if err := c.Err(); err != nil {
				fmt.Println(c.MessageID(), err)
			}
		}
	}()
	for i := range 10_000 {
		c, err := producer.PublishAsync(ctx, clients.Message{RoutingKey: "orders", Body: fmt.Append(nil, i)})
		if err != nil {
			fmt.Println(err)
			break
		}
		published <- c
	}
	close(published)
	<-done
	if err := producer.Close(ctx); err != nil {
		fmt.Println(err)
	}
}

// Declare queues and publish on a shared connection.
func ExampleClient() {
	client, err := clients.NewClient([]string{"amqp://app:secret@rabbit1:5672/",
		"amqp://app:secret@rabbit2:5672/"}, clients.WithLogger(slog.Default()))
	if err != nil {
		fmt.Println(err)
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	defer client.Close(ctx)
	// Orders that fail too often are dead-lettered to a separate queue. With the at-least-once strategy, an
	// order stays in the original queue until the dead-letter queue has confirmed it. Disabling the delivery
	// limit of the dead-letter queue requires RabbitMQ 4.0 or later.
	deadLetterQueue := clients.Queue{Name: "orders-dead", Arguments: map[string]any{"x-delivery-limit": -1}}
	orders := clients.Queue{Name: "orders", Arguments: map[string]any{
		"x-dead-letter-exchange": "", "x-dead-letter-routing-key": deadLetterQueue.Name,
		"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish",
	}}
	for _, queue := range []clients.Queue{deadLetterQueue, orders} {
		if _, err := client.DeclareQueue(ctx, queue); err != nil {
			fmt.Println(err)
			return
		}
	}
	producer, err := client.NewProducer()
	if err != nil {
		fmt.Println(err)
		return
	}
	defer producer.Close(ctx)
	if err := producer.Publish(ctx, clients.Message{RoutingKey: "orders", Body: []byte("one")}); err != nil {
		fmt.Println(err)
	}
}

// Send a request and wait for the reply.
func ExampleRequester_Request() {
	client, err := clients.NewClient([]string{"amqp://app:secret@haproxy:5672/"})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer client.Close(context.Background())
	requester := client.NewRequester()
	defer requester.Close(context.Background())
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	reply, err := requester.Request(ctx, clients.Message{RoutingKey: "prices", Body: []byte("apples")})
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(string(reply.Body))
}

// Reply to requests.
func ExampleRespond() {
	client, err := clients.NewClient([]string{"amqp://app:secret@haproxy:5672/"})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer client.Close(context.Background())
	producer, err := client.NewProducer()
	if err != nil {
		fmt.Println(err)
		return
	}
	quotePrice := func(_ context.Context, request clients.Delivery) (clients.Message, error) {
		return clients.Message{Body: fmt.Appendf(nil, "%s cost 3", request.Body)}, nil
	}
	consumer, err := client.NewConsumer("prices", clients.Respond(producer, quotePrice))
	if err != nil {
		fmt.Println(err)
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	if err := consumer.Run(ctx); err != nil {
		fmt.Println(err)
	}
}

// Count outcomes and propagate a trace context, using any metrics or tracing library.
func ExampleWithPublishHook() {
	outcomes := map[bool]int{}
	hook := func(ctx context.Context, m *clients.Message) func(error) {
		headers := maps.Clone(m.Headers)
		if headers == nil {
			headers = make(map[string]any)
		}
		headers["traceparent"] = traceparent(ctx)
		m.Headers = headers
		return func(err error) { outcomes[err == nil]++ }
	}
	producer, err := clients.NewProducer([]string{"amqp://app:secret@haproxy:5672/"},
		clients.WithPublishHook(hook))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer producer.Close(context.Background())
}

// traceparent is a placeholder for extracting the trace context with OpenTelemetry.
func traceparent(context.Context) string {
	return "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
}

// Stay connected to the node that hosts the queue's leader. Any management API client can look up the
// leader.
func ExampleWithAffinity() {
	api, err := rabbithole.NewClient("http://rabbit1:15672", "app", "secret")
	if err != nil {
		fmt.Println(err)
		return
	}
	api.SetTimeout(5 * time.Second)
	locateLeader := func(context.Context) (string, error) {
		queue, err := api.GetQueue("/", "orders")
		if err != nil {
			return "", err
		}
		return queue.Leader, nil
	}
	producer, err := clients.NewProducer([]string{"amqp://app:secret@haproxy:5672/"},
		clients.WithAffinity(locateLeader))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer producer.Close(context.Background())
}

// Consume a queue until the context is done.
func ExampleConsumer_Run() {
	handle := func(ctx context.Context, d clients.Delivery) error {
		if len(d.Body) == 0 {
			return fmt.Errorf("empty order: %w", clients.ErrDeadLetter) // dead-letters the message
		}
		fmt.Println(d.ID, string(d.Body))
		return nil // acknowledges the message
	}
	consumer, err := clients.NewConsumer([]string{"amqp://app:secret@haproxy:5672/"}, "orders", handle,
		clients.WithConcurrency(4), clients.WithDeduplication(10_000))
	if err != nil {
		fmt.Println(err)
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	if err := consumer.Run(ctx); err != nil {
		fmt.Println(err)
	}
}

// A message that RabbitMQ would not accept fails without being sent.
func ExampleProducer_Publish_invalidMessage() {
	producer, err := clients.NewProducer([]string{"amqp://app:secret@rabbit1:5672/"})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer producer.Close(context.Background())

	err = producer.Publish(context.Background(), clients.Message{RoutingKey: "orders", Expiration: "tomorrow"})
	fmt.Println(errors.Is(err, clients.ErrInvalidMessage))
	// Output: true
}
