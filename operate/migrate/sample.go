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
	// maxSampleMessages and maxSampleBytes limit how much a node of the old cluster has to load for one
	// sample. Since 4.3.8, the management API returns no more than these bytes by default.
	maxSampleMessages = 100
	maxSampleBytes    = 64 << 20
	// directReplyTo is the prefix of the reply addresses that belong to a channel instead of a queue.
	directReplyTo = "amq.rabbitmq.reply-to"
)

// sample is the result of inspecting the first messages of a queue in the old cluster. It shows whether the
// queue carries RPC requests or oversized messages. Each run of Start samples a queue at most once.
type sample struct {
	Queue definitions.ID `json:"queue"`
	// Gets counts the basic.get calls of all samples of this queue so far. RabbitMQ's statistics include these
	// calls, so without this count they would look like an application that polls the queue.
	Gets int `json:"gets"`
	// Taken is true if messages were inspected, or if RabbitMQ refused to return them. It is false if the
	// queue has not been sampled yet or was empty.
	Taken bool `json:"taken,omitempty"`
	// ReplyTo describes a reply address that exists only in the old cluster, if a message had one.
	ReplyTo string `json:"replyTo,omitempty"`
	// Largest is the size in bytes of the largest message body that was sampled, or that the stack rejected as
	// too large.
	Largest int64 `json:"largest,omitempty"`
	// Failure is the error that RabbitMQ returned instead of the messages, or says that it withheld some.
	Failure string `json:"failure,omitempty"`

	// withheld is the number of basic.get calls that were requested for this sample, but not made.
	withheld int
}

// canSample reports whether messages can be fetched with basic.get and requeued without harm.
func (q queue) canSample() bool {
	refusesGet := q.Type == topology.QuorumQueue && q.Arguments["x-single-active-consumer"] == true
	return !q.dropsRequeued() && !refusesGet && !rabbitmq.IsUnaddressable(q.VHost) &&
		!rabbitmq.IsUnaddressable(q.Name)
}

// sampleSize returns the number of messages to fetch for a sample.
func (q queue) sampleSize() int {
	return max(1, min(q.Ready, maxSampleMessages, int(maxSampleBytes/max(1, q.averageSize()))))
}

// sampleOf returns the queue's entry in the migration's persistent record, adding one if necessary.
func (r *record) sampleOf(id definitions.ID) *sample {
	i := slices.IndexFunc(r.Samples, func(s sample) bool { return s.Queue == id })
	if i < 0 {
		i = len(r.Samples)
		r.Samples = append(r.Samples, sample{Queue: id})
	}
	return &r.Samples[i]
}

// takeSamples samples the given queues of the old cluster. It stores the results in the migration's
// persistent record, and also in snap, the caller's view of the two clusters.
func (m *Migration) takeSamples(ctx context.Context, snap *snapshot, queues []queue) error {
	if len(queues) == 0 {
		return nil
	}
	// Record the basic.get calls before making them. Otherwise, a run after a crash would attribute them to a
	// polling consumer.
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
		result, err := m.takeSample(ctx, snap.old, q)
		if err != nil {
			return fmt.Errorf("sampling the messages of %s in the old cluster: %w", q.id(), err)
		}
		samples = append(samples, result)
	}
	return m.updateRecord(ctx, func(r *record) {
		for _, result := range samples {
			entry := r.sampleOf(result.Queue)
			result.Gets = entry.Gets - result.withheld
			*entry = result
		}
		snap.setRecord(*r)
	})
}

// sampledMessage is a message as returned by the management API.
type sampledMessage struct {
	Size int64 `json:"payload_bytes"`
	// Behind is the number of messages that were ready in the queue after this one had been fetched.
	Behind int `json:"message_count"`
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

func (m *Migration) takeSample(ctx context.Context, old clusterView, q queue) (sample, error) {
	messages, err := peek(ctx, m.Old, q.id(), q.sampleSize())
	if status, refused := errors.AsType[*rabbitmq.StatusError](err); refused {
		return sample{Queue: q.id(), Taken: true, Failure: status.Error()}, nil
	}
	if err != nil {
		return sample{}, err
	}
	return summarizeSample(old, q.id(), messages).cutShort(q.sampleSize(), messages), nil
}

// cutShort returns the sample as a failure if RabbitMQ has returned fewer messages than were requested,
// although the queue had more. It does so without an error when it reaches its limit of bytes.
func (s sample) cutShort(requested int, messages []sampledMessage) sample {
	if n := len(messages); n > 0 && n < requested && messages[n-1].Behind > 0 {
		s.Failure = fmt.Sprintf("the management API returned only %d of %d messages", n, requested)
		s.withheld = requested - n
	}
	return s
}

// summarizeSample turns the messages fetched from a queue into a sample.
func summarizeSample(old clusterView, id definitions.ID, messages []sampledMessage) sample {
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

// oversizeErrorPattern matches RabbitMQ's error for a message that is too large.
var oversizeErrorPattern = regexp.MustCompile(`message size (\d+) is larger`)

// rejectedSize returns the size of the oversized message that made the link (a queue's shovel) fail, or 0
// if the link did not fail for that reason.
func (l link) rejectedSize() int64 {
	match := oversizeErrorPattern.FindStringSubmatch(l.problem)
	if match == nil {
		return 0
	}
	size, _ := strconv.ParseInt(match[1], 10, 64) // The pattern matches only digits.
	return size
}

// recordRejectedSizes finds the links that failed because the stack rejected a message as too large, and
// records each message's size in the sample of its queue. Without that record, such a link would fail and
// restart forever.
func (m *Migration) recordRejectedSizes(ctx context.Context, snap *snapshot) error {
	for id, l := range snap.links {
		if l.back || l.rejectedSize() <= snap.samples[id].Largest {
			continue
		}
		err := m.updateRecord(ctx, func(r *record) {
			r.sampleOf(id).Largest = l.rejectedSize()
			snap.setRecord(*r)
		})
		if err != nil {
			return err
		}
	}
	return nil
}
