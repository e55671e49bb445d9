package main

import (
	"context"
	"errors"
	"fmt"

	"warren/clients"
)

// testQueue is the queue that `warren produce` and `warren consume` use unless the user names a destination.
// It belongs to these two commands, so they never exchange messages with an application by accident.
const testQueue = "warren-test-messages"

// declareTestQueue declares testQueue unless it exists.
func declareTestQueue(ctx context.Context, urls []string, options ...clients.Option) error {
	client, err := clients.NewClient(urls, options...)
	if err != nil {
		return err
	}
	// The queue is its own dead-letter target. These arguments take precedence over any policy that would
	// dead-letter test messages to an application's queue.
	_, err = client.DeclareQueue(ctx, clients.Queue{Name: testQueue, Arguments: map[string]any{
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": testQueue,
		"x-dead-letter-strategy":    "at-most-once",
	}})
	if err != nil {
		err = fmt.Errorf("%w. To use another queue than %s, name it with --queue", err, testQueue)
	}
	return errors.Join(err, client.Close(context.WithoutCancel(ctx)))
}
