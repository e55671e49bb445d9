// Command request demonstrates the request/reply pattern by querying a service for prices. For simplicity,
// the service runs in the same process.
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
	queue := flag.String("queue", "prices", "the queue to declare for the price service")
	count := flag.Int("count", 10, "how many prices to request")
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
	client, err := clients.NewClient(endpoints, clients.WithConnectionName("shop prices"),
		clients.WithLogger(slog.Default()))
	if err != nil {
		return err
	}
	defer client.Close(context.WithoutCancel(ctx))
	// A classic queue is enough for requests, because the requester can retry.
	_, err = client.DeclareQueue(ctx, clients.Queue{Name: queue, Type: clients.Classic})
	if err != nil {
		return err
	}
	serveCtx, stop := context.WithCancel(ctx)
	serveErr := make(chan error, 1)
	go func() { serveErr <- serve(serveCtx, client, queue) }()
	err = requestPrices(ctx, client, queue, count)
	stop()
	return errors.Join(err, <-serveErr)
}

// serve replies to requests until ctx is done.
func serve(ctx context.Context, client *clients.Client, queue string) error {
	producer, err := client.NewProducer()
	if err != nil {
		return err
	}
	defer producer.Close(context.WithoutCancel(ctx))
	price := func(_ context.Context, request clients.Delivery) (clients.Message, error) {
		return clients.Message{Body: fmt.Appendf(nil, "%s costs %d", request.Body, 10*len(request.Body))}, nil
	}
	consumer, err := client.NewConsumer(queue, clients.Respond(producer, price), clients.WithConcurrency(4))
	if err != nil {
		return err
	}
	return consumer.Run(ctx)
}

// requestPrices sends requests and prints the replies.
func requestPrices(ctx context.Context, client *clients.Client, queue string, count int) error {
	requester := client.NewRequester()
	defer requester.Close(context.WithoutCancel(ctx))
	for i := range count {
		requestCtx, cancel := context.WithTimeout(ctx, 10*time.Second)
		reply, err := requester.Request(requestCtx,
			clients.Message{RoutingKey: queue, Body: fmt.Append(nil, "article ", i)})
		cancel()
		if err != nil {
			return err
		}
		fmt.Println(string(reply.Body))
	}
	return nil
}
