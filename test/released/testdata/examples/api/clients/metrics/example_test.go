package metrics_test

import (
	"context"
	"fmt"
	"log"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"warren/clients"
	"warren/clients/metrics"
)

var (
	endpoints = []string{"amqp://app:secret@haproxy:5672/"}
	handle    = func(context.Context, clients.Delivery) error { return nil }
)

// Export the metrics of a producer and a consumer to Prometheus.
func Example() {
	m := metrics.NewCollector()
	prometheus.MustRegister(m)
	producer, err := clients.NewProducer(endpoints, clients.WithPublishHook(m.TimeConfirms))
	if err != nil {
		log.Fatal(err)
	}
	consumer, err := clients.NewConsumer(endpoints, "orders", handle, clients.WithHandleHook(m.TimeHandling))
	if err != nil {
		log.Fatal(err)
	}
	m.AddProducer("orders", producer)
	m.AddConsumer("orders", consumer)
	http.Handle("GET /metrics", promhttp.Handler())
	log.Fatal(http.ListenAndServe(":9100", nil))
}

// A hook of your own can call the collector's hook, for example to combine metrics with logging or tracing.
func ExampleCollector_TimeConfirms() {
	m := metrics.NewCollector()
	hook := func(ctx context.Context, message *clients.Message) func(error) {
		done := m.TimeConfirms(ctx, message)
		return func(err error) {
			done(err)
			fmt.Println(message.ID, "confirmed:", err == nil)
		}
	}

	// With clients.WithPublishHook(hook), a producer makes these calls for each message.
	done := hook(context.Background(), &clients.Message{ID: "order-1"})
	done(nil)
	// Output: order-1 confirmed: true
}
