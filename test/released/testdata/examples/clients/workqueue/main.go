// Command workqueue handles orders, four at a time. When it is interrupted, it stops accepting orders,
// finishes the orders in progress, and requeues the others.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"warren/test/released/testdata/examples/clients/internal/cluster"

	"warren/clients"
)

func main() {
	queue := flag.String("queue", "shop-orders", "the queue to declare and consume from")
	limit := flag.Int64("most", 0, "stop after this many orders; 0 means no limit")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, stop, *queue, *limit); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, stop context.CancelFunc, queue string, limit int64) error {
	endpoints, err := cluster.Endpoints()
	if err != nil {
		return err
	}
	client, err := clients.NewClient(endpoints, clients.WithConnectionName("shop work queue"),
		clients.WithLogger(slog.Default()))
	if err != nil {
		return err
	}
	defer client.Close(context.WithoutCancel(ctx))
	if err := cluster.DeclareOrders(ctx, client, queue); err != nil {
		return err
	}
	var handled atomic.Int64
	consumer, err := client.NewConsumer(queue, func(ctx context.Context, d clients.Delivery) error {
		if err := handle(ctx, d); err != nil {
			return err
		}
		if handled.Add(1) == limit {
			stop()
		}
		return nil
	}, clients.WithConcurrency(4), clients.WithDeduplication(10_000),
		clients.WithShutdownTimeout(20*time.Second))
	if err != nil {
		return err
	}
	err = consumer.Run(ctx) // returns nil if every handled order was acknowledged
	fmt.Printf("handled %d orders\n", handled.Load())
	return err
}

// handle stands in for shipping an order, and only validates it. Returning nil acknowledges the order,
// returning ErrDeadLetter sends it to the dead-letter queue, and any other error retries it after a delay.
func handle(_ context.Context, d clients.Delivery) error {
	var order struct {
		Order *int `json:"order"`
	}
	if err := json.Unmarshal(d.Body, &order); err != nil || order.Order == nil {
		return fmt.Errorf("message %s is not an order: %w", d.ID, clients.ErrDeadLetter)
	}
	return nil
}
