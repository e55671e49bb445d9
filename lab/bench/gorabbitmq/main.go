// Command gorabbitmq is a producer or consumer for the outage benchmarks. It uses the library
// github.com/wagslane/go-rabbitmq in the same way as the library's examples.
// It is a separate module so that only the benchmarks depend on the library.
//
//	gorabbitmq produce QUEUE PREFIX RATE
//	gorabbitmq consume QUEUE
//
// PREFIX is the beginning of each message ID, and RATE is the number of messages per second. RABBITMQ_URLS
// contains the AMQP URIs of the endpoints, separated by spaces. The command prints one event per line to
// standard output: "attempt ID", "confirmed ID", "failed ID REASON" or "delivered ID".
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	rabbitmq "github.com/wagslane/go-rabbitmq"
)

// confirmTimeout is how long to wait for a confirm. The library itself would wait forever.
const confirmTimeout = 10 * time.Second

func main() {
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(args []string) error {
	// The argument false makes the resolver try the URLs in order, without shuffling them.
	conn, err := rabbitmq.NewClusterConn(rabbitmq.NewStaticResolver(strings.Fields(os.Getenv("RABBITMQ_URLS")),
		false))
	if err != nil {
		return err
	}
	switch {
	case len(args) == 4 && args[0] == "produce":
		rate, err := strconv.ParseFloat(args[3], 64)
		if err != nil {
			return err
		}
		return produce(conn, args[1], args[2], rate)
	case len(args) == 2 && args[0] == "consume":
		return consume(conn, args[1])
	}
	return fmt.Errorf("usage: gorabbitmq produce QUEUE PREFIX RATE, or gorabbitmq consume QUEUE")
}

func produce(conn *rabbitmq.Conn, queue, prefix string, rate float64) error {
	publisher, err := rabbitmq.NewPublisher(conn, rabbitmq.WithPublisherOptionsConfirm)
	if err != nil {
		return err
	}
	ticker := time.NewTicker(time.Duration(float64(time.Second) / rate))
	for n := 1; ; n++ {
		<-ticker.C
		id := fmt.Sprintf("%s/%06d", prefix, n)
		printEvent("attempt", id)
		confirmations, err := publisher.PublishWithDeferredConfirmWithContext(context.Background(), []byte(id),
			[]string{queue},
			rabbitmq.WithPublishOptionsPersistentDelivery, rabbitmq.WithPublishOptionsMandatory)
		switch {
		case err != nil:
			printEvent("failed", id, err)
		case len(confirmations) == 0 || confirmations[0] == nil:
			printEvent("failed", id, "the library returned no confirmation to wait for")
		default:
			go func() {
				ctx, cancel := context.WithTimeout(context.Background(), confirmTimeout)
				defer cancel()
				switch confirmed, err := confirmations[0].WaitContext(ctx); {
				case err != nil:
					printEvent("failed", id, err)
				case !confirmed:
					printEvent("failed", id, "not confirmed")
				default:
					printEvent("confirmed", id)
				}
			}()
		}
	}
}

func consume(conn *rabbitmq.Conn, queue string) error {
	consumer, err := rabbitmq.NewConsumer(conn, queue, rabbitmq.WithConsumerOptionsQueueNoDeclare)
	if err != nil {
		return err
	}
	return consumer.Run(func(d rabbitmq.Delivery) rabbitmq.Action {
		printEvent("delivered", string(d.Body))
		return rabbitmq.Ack
	})
}

// stdoutMutex prevents concurrent events from being interleaved.
var stdoutMutex sync.Mutex

func printEvent(words ...any) {
	stdoutMutex.Lock()
	defer stdoutMutex.Unlock()
	fmt.Println(words...)
}
