// Command compose is the application in compose.yaml. With the argument "publish", it publishes a numbered
// greeting every second. With "consume", it prints the greetings.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"warren/clients"
)

const (
	// urlFile is where Compose mounts the secret amqp-url.
	urlFile = "/run/secrets/amqp-url"
	queue   = "greetings"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(args []string) error {
	if len(args) != 1 || args[0] != "publish" && args[0] != "consume" {
		return errors.New("usage: app publish|consume")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	url, err := os.ReadFile(urlFile)
	if err != nil {
		return err
	}
	// The client reconnects whenever its node stops, and logs that.
	client, err := clients.NewClient([]string{strings.TrimSpace(string(url))},
		clients.WithLogger(slog.Default()))
	if err != nil {
		return err
	}
	defer client.Close(context.WithoutCancel(ctx))

	// Only a quorum queue is replicated.
	if _, err := client.DeclareQueue(ctx, clients.Queue{Name: queue, Type: clients.Quorum}); err != nil {
		return err
	}
	if args[0] == "publish" {
		return publish(ctx, client)
	}
	return consume(ctx, client)
}

// publish publishes greetings until ctx is done.
func publish(ctx context.Context, client *clients.Client) error {
	producer, err := client.NewProducer()
	if err != nil {
		return err
	}
	for number := 1; ; number++ {
		greeting := fmt.Sprint("hello ", number)
		// Publish returns once RabbitMQ has confirmed the message. It sends the message again if necessary.
		if err := producer.Publish(ctx, clients.Message{RoutingKey: queue, Body: []byte(greeting)}); err != nil {
			return err
		}
		fmt.Println("published", greeting)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Second):
		}
	}
}

// consume prints greetings until ctx is done. After a failure, it can receive a greeting twice.
func consume(ctx context.Context, client *clients.Client) error {
	consumer, err := client.NewConsumer(queue, func(_ context.Context, delivery clients.Delivery) error {
		fmt.Println("received", string(delivery.Body))
		return nil
	})
	if err != nil {
		return err
	}
	return consumer.Run(ctx)
}
