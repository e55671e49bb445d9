// Package cluster contains the connection settings and queue declarations that the examples share.
package cluster

import (
	"context"
	"errors"
	"os"
	"strings"

	"warren/clients"
)

// Endpoints returns the comma-separated AMQP URIs from the environment variable AMQP_URLS.
func Endpoints() ([]string, error) {
	urls := os.Getenv("AMQP_URLS")
	if urls == "" {
		return nil, errors.New("set AMQP_URLS to the AMQP URIs of the cluster, separated by commas")
	}
	return strings.Split(urls, ","), nil
}

// DeclareOrders declares a queue for orders, and a dead-letter queue whose name ends in "-dead". Without
// the dead-letter queue, orders that cannot be handled would be discarded. With the at-least-once strategy,
// which requires reject-publish, an order stays in the original queue until the dead-letter queue has
// confirmed it.
//
// The dead-letter queue has no delivery limit. In RabbitMQ 4.3, dead-lettered messages keep their failure
// count, so with a limit they would be deleted as soon as a consumer requeued them. Disabling the limit
// requires RabbitMQ 4.0 or later.
func DeclareOrders(ctx context.Context, client *clients.Client, queue string) error {
	deadLetterQueue := queue + "-dead"
	noLimit := map[string]any{"x-delivery-limit": -1}
	if _, err := client.DeclareQueue(ctx, clients.Queue{Name: deadLetterQueue, Arguments: noLimit}); err != nil {
		return err
	}
	_, err := client.DeclareQueue(ctx, clients.Queue{Name: queue, Arguments: map[string]any{
		"x-dead-letter-exchange": "", "x-dead-letter-routing-key": deadLetterQueue,
		"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish",
	}})
	return err
}
