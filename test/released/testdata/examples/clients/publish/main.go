// Command publish publishes orders and reports the ones that were not confirmed.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"time"

	"warren/test/released/testdata/examples/clients/internal/cluster"

	"warren/clients"
)

func main() {
	queue := flag.String("queue", "shop-orders", "the queue to declare and publish to")
	count := flag.Int("count", 1000, "how many orders to publish")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, *queue, *count); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, queue string, count int) error {
	endpoints, err := cluster.Endpoints()
	if err != nil {
		return err
	}
	client, err := clients.NewClient(endpoints, clients.WithConnectionName("shop publish"),
		clients.WithLogger(slog.Default()))
	if err != nil {
		return err
	}
	defer client.Close(context.WithoutCancel(ctx))
	if err := cluster.DeclareOrders(ctx, client, queue); err != nil {
		return err
	}
	producer, err := client.NewProducer(clients.WithWindow(window), clients.WithPublishTimeout(time.Minute))
	if err != nil {
		return err
	}
	confirmed, err := publish(ctx, producer, queue, count)
	fmt.Printf("%d of %d orders are in the queue\n", confirmed, count)
	closeErr := producer.Close(context.WithoutCancel(ctx))
	return errors.Join(err, closeErr)
}

// window is the maximum number of unconfirmed orders.
const window = 256

// publish publishes orders without waiting for each confirm, and returns the number of confirmed orders.
func publish(
	ctx context.Context, producer *clients.Producer, queue string, count int,
) (confirmed int, err error) {
	published := make(chan *clients.Confirmation, window)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for c := range published {
			if awaitConfirm(c) {
				confirmed++
			}
		}
	}()
	for i := range count {
		var c *clients.Confirmation
		c, err = producer.PublishAsync(ctx, clients.Message{
			RoutingKey:  queue,
			ContentType: "application/json",
			Type:        "order",
			Body:        fmt.Appendf(nil, `{"order": %d}`, i),
		})
		if err != nil {
			break
		}
		published <- c
	}
	close(published)
	<-done
	return confirmed, err
}

// awaitConfirm waits for the outcome of an order and reports whether it was confirmed. If not, it prints
// what to do.
func awaitConfirm(c *clients.Confirmation) bool {
	<-c.Done() // closed at the latest when the publish timeout expires
	err := c.Err()
	switch {
	case err == nil:
		return true
	case errors.Is(err, clients.ErrChannelException):
		fmt.Println(c.MessageID(), "was refused: fix the application or the user's permissions first:", err)
	case errors.Is(err, clients.ErrUnconfirmed):
		fmt.Println(c.MessageID(), "may or may not be in the queue: publish it again with the same ID")
	default:
		fmt.Println(c.MessageID(), "is not in the queue:", err)
	}
	return false
}
