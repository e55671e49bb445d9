package migrate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"warren/definitions"
	"warren/definitions/live"
	"warren/internal/rabbitmq"
	"warren/topology"
)

const (
	// maxSampleMessages and maxSampleBytes bound what a node of the old cluster loads for one sample.
	maxSampleMessages = 100
	maxSampleBytes    = 128 << 20
	// directReplyTo is the prefix of the reply addresses that belong to a channel instead of a queue.
	directReplyTo = "amq.rabbitmq.reply-to"
)

// sample is what the first messages of an old queue have shown. Each run of start takes at most one.
type sample struct {
	Queue definitions.ID `json:"queue"`
	// Gets counts the basic.get calls of all samples so far, which the statistics attribute to consumers.
	Gets  int  `json:"gets"`
	Taken bool `json:"taken,omitempty"`
	// ReplyTo describes a reply address that exists only in the old cluster, if a message had one.
	ReplyTo string `json:"replyTo,omitempty"`
	// Largest is the size of the largest message body.
	Largest int64 `json:"largest,omitempty"`
	// Failure is the reason for which RabbitMQ refused to show the messages.
	Failure string `json:"failure,omitempty"`
}

// canSample reports whether messages can be fetched with basic.get and requeued without harm.
func (q queue) canSample() bool {
	refusesGet := q.Type == topology.QuorumQueue && q.Arguments["x-single-active-consumer"] == true
	return !q.dropsRequeued() && !refusesGet && !rabbitmq.HasNoPath(q.VHost) && !rabbitmq.HasNoPath(q.Name)
}

// sampleSize returns the number of messages to fetch for a sample.
func (q queue) sampleSize() int {
	return max(1, min(q.Ready, maxSampleMessages, int(maxSampleBytes/max(1, q.averageSize()))))
}

// sampleOf returns the queue's entry in the record, which it adds if necessary.
func (r *record) sampleOf(id definitions.ID) *sample {
	i := slices.IndexFunc(r.Samples, func(s sample) bool { return s.Queue == id })
	if i < 0 {
		i = len(r.Samples)
		r.Samples = append(r.Samples, sample{Queue: id})
	}
	return &r.Samples[i]
}

// takeSamples samples some old queues, and stores the results in the record and in the snapshot.
func (m *Migration) takeSamples(ctx context.Context, seen *snapshot, queues []queue) error {
	if len(queues) == 0 {
		return nil
	}
	// The calls are recorded first. Otherwise, a run after a crash would attribute them to a polling consumer.
	err := m.updateRecord(ctx, func(r *record) {
		for _, q := range queues {
			r.sampleOf(q.id()).Gets += q.sampleSize()
		}
	})
	if err != nil {
		return err
	}
	var samples []sample
	for _, q := range queues {
		taken, err := m.takeSample(ctx, seen.old, q)
		if err != nil {
			return fmt.Errorf("look at the messages of %s in the old cluster: %w", q.id(), err)
		}
		samples = append(samples, taken)
	}
	return m.updateRecord(ctx, func(r *record) {
		for _, taken := range samples {
			entry := r.sampleOf(taken.Queue)
			taken.Gets = entry.Gets
			*entry = taken
		}
		seen.setRecord(*r)
	})
}

// sampledMessage is a message as the management API shows it.
type sampledMessage struct {
	Size int64 `json:"payload_bytes"`
	// Properties is an object, or an empty list if the message has no properties.
	Properties json.RawMessage `json:"properties"`
}

// peek fetches the first messages of a queue through the management API, which requeues them.
func peek(ctx context.Context, state *live.State, id definitions.ID, count int) ([]sampledMessage, error) {
	request := map[string]any{"count": count, "ackmode": "ack_requeue_true", "encoding": "base64", "truncate": 1}
	var messages []sampledMessage
	err := state.Post(ctx, live.Path("queues", id.VHost, id.Name, "get"), request, &messages)
	return messages, err
}

func (m *Migration) takeSample(ctx context.Context, old side, q queue) (sample, error) {
	messages, err := peek(ctx, m.Old, q.id(), q.sampleSize())
	if status, refused := errors.AsType[*rabbitmq.StatusError](err); refused {
		return sample{Queue: q.id(), Taken: true, Failure: status.Error()}, nil
	}
	if err != nil {
		return sample{}, err
	}
	return summarize(old, q.id(), messages), nil
}

// summarize turns the messages fetched from a queue into a sample.
func summarize(old side, id definitions.ID, messages []sampledMessage) sample {
	result := sample{Queue: id, Taken: len(messages) > 0}
	for _, message := range messages {
		result.Largest = max(result.Largest, message.Size)
		var properties struct {
			ReplyTo string `json:"reply_to"`
		}
		if err := json.Unmarshal(message.Properties, &properties); err != nil {
			continue
		}
		replyQueue, exists := old.queues[queueID(id.VHost, properties.ReplyTo)]
		switch {
		case strings.HasPrefix(properties.ReplyTo, directReplyTo):
			result.ReplyTo = directReplyTo
		case exists && replyQueue.belongsToClient(), strings.HasPrefix(properties.ReplyTo, "amq.gen-"):
			result.ReplyTo = "a caller's temporary queue"
		}
	}
	return result
}

// oversizeError matches the error with which RabbitMQ refuses a message that is too large.
var oversizeError = regexp.MustCompile(`message size (\d+) is larger`)

// refusedSize returns the size of the message at which a link has failed, or 0 if that is not its problem.
func (l link) refusedSize() int64 {
	match := oversizeError.FindStringSubmatch(l.problem)
	if match == nil {
		return 0
	}
	size, _ := strconv.ParseInt(match[1], 10, 64) // The pattern admits only digits.
	return size
}

// recordRefusedSizes records the messages that the stack has refused as too large. Their links would
// otherwise fail and restart forever.
func (m *Migration) recordRefusedSizes(ctx context.Context, seen *snapshot) error {
	for id, l := range seen.links {
		if l.back || l.refusedSize() <= seen.samples[id].Largest {
			continue
		}
		err := m.updateRecord(ctx, func(r *record) {
			r.sampleOf(id).Largest = l.refusedSize()
			seen.setRecord(*r)
		})
		if err != nil {
			return err
		}
	}
	return nil
}
