package messages

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"warren/internal/progress"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/topology"
)

// Saved is a message in a form that can be written as JSON, and added to a queue again. This is a stored
// format: older files have neither Format, Queue, Exchange, HeaderTypes nor Stored.
type Saved struct {
	Format topology.FormatV1 `json:"format"`
	Message
	// Queue is the queue that the message was taken from.
	Queue rabbitmq.QueueName `json:"queue,omitzero"`
	// Stored is the message in RabbitMQ's internal format. It is only set if the other fields cannot represent
	// the message, and then takes their place.
	Stored []byte `json:"storedBase64,omitempty"`
}

// Save returns the saved form of a message that [Transfer.BeforeRemove] has received.
func (m Message) Save(queue rabbitmq.QueueName) Saved {
	saved := Saved{Message: m, Queue: queue}
	isBinary := func(key string) bool { return !utf8.ValidString(key) }
	if m.Protocol != AMQP091 || slices.ContainsFunc(m.RoutingKeys, isBinary) {
		saved.Stored = m.stored
	}
	return saved
}

// ParseSaved parses the JSON form of a saved message.
func ParseSaved(text []byte) (Saved, error) {
	var parsed struct {
		Saved
		// This field hides the one in Saved, which would round large integers.
		Properties exactJSON `json:"properties"`
	}
	if err := json.Unmarshal(text, &parsed); err != nil {
		return Saved{}, err
	}
	if len(parsed.RoutingKeys) == 0 || parsed.Protocol == "" {
		return Saved{}, errors.New("it has no protocol or no routing keys")
	}
	parsed.Saved.Properties = parsed.Properties
	return parsed.Saved, nil
}

// IsFullBatch reports whether a list of messages with bodies of the given total size is as much as
// [Broker.Rebuild] and [Broker.Add] should get at once.
func IsFullBatch(count, bytes int) bool { return count >= maxBatch || bytes >= maxBatchBytes }

// InvalidError is the index of a saved message that RabbitMQ does not accept.
type InvalidError int

func (InvalidError) Error() string { return "its routing keys, properties or headers are not valid" }

// Rebuild turns saved messages into messages for [Broker.Add]. first is the position of the first message in
// its source. The error can be an [InvalidError].
func (b *Broker) Rebuild(ctx context.Context, saved []Saved, first int) ([]Message, error) {
	descriptions := slices.Clone(saved)
	bodies := make([][]byte, len(saved))
	for i := range descriptions {
		bodies[i], descriptions[i].Body = descriptions[i].Body, nil
	}
	var response struct {
		Messages []messageFields
		Invalid  *int
	}
	blobs, err := b.call(ctx, "rebuild", request{"messages": descriptions}, bodies, &response)
	if err != nil {
		return nil, err
	}
	if response.Invalid != nil {
		return nil, InvalidError(*response.Invalid)
	}
	if len(response.Messages) != len(saved) || len(blobs) != len(saved) {
		return nil, errors.New("the node sent an incomplete batch")
	}
	rebuilt := make([]Message, len(saved))
	for i, fields := range response.Messages {
		rebuilt[i] = fields.toMessage(blobs[i])
		rebuilt[i].position = first + i
	}
	return rebuilt, nil
}

// Add adds a batch of rebuilt messages to a queue, with the guarantees of a [Transfer]. The messages that the
// receipt already lists are counted in [Result.Skipped].
func (b *Broker) Add(
	ctx context.Context, queue rabbitmq.QueueName, batch []Message, receipt *Receipt, report progress.Func,
) (Result, error) {
	r := &transferRun{
		Transfer: Transfer{
			To: b, Receipt: receipt, Progress: report,
			Decide: func(Message) Decision { return Enqueue(queue) },
		},
		result: Result{Kept: map[string]int{}}, pending: batch, lastReport: time.Now(),
	}
	goal := fmt.Sprintf("%s to accept the messages", describeName(queue))
	err := wait.Within(ctx, stallTimeout, time.Second, goal, func(ctx context.Context) error {
		err := r.processBatch(ctx)
		if err != nil && ctx.Err() == nil {
			r.report("Waiting: %v.", err)
		}
		return err
	})
	return r.result, err
}
