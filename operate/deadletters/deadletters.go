// Package deadletters finds dead-letter queues, and lists, resends, deletes or loads their messages.
package deadletters

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"warren/internal/english"
	"warren/internal/progress"
	"warren/internal/rabbitmq"
	"warren/operate/messages"
	"warren/topology"
)

// These are the only headers that decide whether a message is resent, and how.
const (
	firstDeathQueueHeader = "x-first-death-queue"
	originalKeyHeader     = "x-original-routingKey"
)

// Selection selects messages. A message is selected if it matches all fields that are set.
type Selection struct {
	// Queue is the queue that most recently dead-lettered the message, and Reason is the reason why it did so.
	Queue, Reason string
	// IDs are message IDs.
	IDs []string
	// Before and After bound the time at which the message was dead-lettered.
	Before, After time.Time
	// Count is the maximum number of messages to select, starting at the head of the queue. Zero means no
	// limit.
	Count int
	// All allows messages to be resent or deleted although no other field is set.
	All bool

	// digests restricts the selection to the messages with these digests.
	digests map[digest]bool
}

// checkExplicit returns an error for an empty selection, so that a queue is not emptied by accident.
func (s Selection) checkExplicit() error {
	hasTime := !s.Before.IsZero() || !s.After.IsZero()
	if s.All || s.Queue != "" || s.Reason != "" || len(s.IDs) > 0 || s.Count > 0 || hasTime {
		return nil
	}
	return errors.New("select messages with --from, --reason, --id, --older-than, --newer-than or --count, " +
		"or pass --all")
}

func (s Selection) matches(m messages.Message) bool {
	death := deathOf(m)
	switch {
	case s.Queue != "" && s.Queue != death.Queue:
		return false
	case s.Reason != "" && s.Reason != death.Reason:
		return false
	case len(s.IDs) > 0 && !slices.Contains(s.IDs, m.ID()):
		return false
	case !s.Before.IsZero() && (death.Time.IsZero() || !death.Time.Before(s.Before)):
		return false
	case !s.After.IsZero() && !death.Time.After(s.After):
		return false
	}
	return s.digests == nil || s.digests[digestOf(m)]
}

// deathOf returns the most recent x-death entry of a message. It returns the zero value if the message was
// published directly to the dead-letter queue.
func deathOf(m messages.Message) messages.Death {
	if m.Death == nil {
		return messages.Death{}
	}
	return *m.Death
}

// digest identifies a message by its content.
type digest [sha256.Size]byte

// digestOf returns a digest of a message's routing keys, properties and body. It excludes the headers that
// count deliveries, because reading a message changes them.
func digestOf(m messages.Message) digest {
	properties := maps.Clone(m.Properties)
	if headers, ok := properties["headers"].(map[string]any); ok {
		headers = maps.Clone(headers)
		delete(headers, "x-delivery-count")
		delete(headers, "x-acquired-count")
		properties["headers"] = headers
	}
	return sha256.Sum256(fmt.Appendf(nil, "%q %v %x", m.RoutingKeys, properties, sha256.Sum256(m.Body)))
}

// Queue is a dead-letter queue, or any other queue in which failed messages are collected.
type Queue struct {
	// Broker is the cluster that contains the queue.
	Broker *messages.Broker
	Name   rabbitmq.QueueName
	// Progress receives a report every few seconds.
	Progress progress.Func

	// named is true if the user has named the queue, and false if it was detected.
	named bool
	// readRoutes returns the cluster's dead-letter routes. It reads them only once.
	readRoutes func() (routes, error)
	// examined is the result of examine, if the detection has already called it.
	examined *classifier
}

// Inspect calls visit for each selected message. All messages stay in the queue, but their order may
// change. In a long queue, it only examines the messages at the head, and returns an error if it would have
// to read on. In a queue that the user has not named, it only visits dead letters.
func (q Queue) Inspect(ctx context.Context, s Selection, visit func(messages.Message)) error {
	objection, err := q.objectionUnlessNamed(ctx, s)
	if err != nil {
		return err
	}
	omitted := map[string]int{}
	err = q.scan(ctx, s, messages.ScanHead, func(m messages.Message) bool {
		if reason := objection(m); reason != "" {
			omitted[reason]++
			return false
		}
		visit(m)
		return true
	})
	for _, reason := range slices.Sorted(maps.Keys(omitted)) {
		q.Progress.Printf("Omitted %s of %q: %s.", english.Plural(omitted[reason], "message"), q.Name.Name, reason)
	}
	return err
}

// objectionUnlessNamed returns a function that says why a message is not a dead letter. If the user has named
// the queue, the function accepts every message.
func (q Queue) objectionUnlessNamed(ctx context.Context, s Selection) (func(messages.Message) string, error) {
	if q.named {
		return func(messages.Message) string { return "" }, nil
	}
	c, err := q.examine(ctx)
	return func(m messages.Message) string { return c.objection(m, s) }, err
}

// scanner is [messages.Scan] or [messages.ScanHead].
type scanner func(
	context.Context, *messages.Broker, rabbitmq.QueueName, progress.Func, func(messages.Message) bool,
) error

// scan calls accept for each message that matches s, until it has accepted s.Count messages.
func (q Queue) scan(
	ctx context.Context, s Selection, read scanner, accept func(messages.Message) bool,
) error {
	if _, err := q.describe(ctx); err != nil {
		return err
	}
	selected := 0
	return read(ctx, q.Broker, q.Name, q.Progress, func(m messages.Message) bool {
		if s.matches(m) && accept(m) {
			selected++
		}
		return s.Count == 0 || selected < s.Count
	})
}

// Resend moves each selected message back to the queue that dead-lettered it, and to no other queue. It
// restores the routing key and the TTL that the message had there.
func (q Queue) Resend(ctx context.Context, s Selection) (messages.Result, error) {
	if err := s.checkExplicit(); err != nil {
		return messages.Result{}, err
	}
	if err := q.Broker.CheckResources(ctx, 0); err != nil {
		return messages.Result{}, err
	}
	c, err := q.examine(ctx)
	if err != nil {
		return messages.Result{}, err
	}
	return q.transfer(ctx, s, nil, func(m messages.Message) messages.Decision {
		if m.Death == nil {
			return messages.Keep("they have no x-death header that names a queue")
		}
		// Resending from a delay queue that the user has named only ends the delay early.
		endsDelay := q.named && c.kindOf(m) == waiting
		if reason := c.objection(m, s); reason != "" && !endsDelay {
			return messages.Keep(reason)
		}
		death := *m.Death
		death.RoutingKeys = keysAtDeath(m)
		return messages.SendBack(q.Name.VHost, death)
	})
}

// ResendTo moves each selected message to the given queue in the same virtual host, regardless of which
// queue dead-lettered it. From a queue that the user has not named, it only moves dead letters.
func (q Queue) ResendTo(ctx context.Context, s Selection, queue string) (messages.Result, error) {
	to := rabbitmq.QueueName{VHost: q.Name.VHost, Name: queue}
	if to == q.Name {
		return messages.Result{},
			fmt.Errorf("the messages are already in %q: specify a different queue with --to", queue)
	}
	destination, err := q.Broker.Describe(ctx, to)
	if err != nil {
		return messages.Result{}, err
	}
	if err := checkDestination(destination); err != nil {
		return messages.Result{}, err
	}
	if err := q.Broker.CheckResources(ctx, 0); err != nil {
		return messages.Result{}, err
	}
	objection, err := q.objectionUnlessNamed(ctx, s)
	if err != nil {
		return messages.Result{}, err
	}
	return q.transfer(ctx, s, nil, func(m messages.Message) messages.Decision {
		if reason := objection(m); reason != "" {
			return messages.Keep(reason)
		}
		return messages.SendTo(to, originalRoutingKeys(m))
	})
}

// checkDestination returns an error if a queue would alter the messages, or could be deleted with them.
func checkDestination(to messages.Queue) error {
	if to.Type == topology.StreamQueue {
		return fmt.Errorf("%s is a stream, which would drop headers that contain tables or arrays. Choose a "+
			"classic queue or a quorum queue", to)
	}
	if err := to.CheckPermanent(); err != nil && to.Consumers == 0 {
		return fmt.Errorf("%w. Start its consumers first, or choose another queue", err)
	}
	return nil
}

// originalRoutingKeys returns the routing keys that a message had when it failed, or nil if they are
// unknown. Spring AMQP's RepublishMessageRecoverer records the key in the header x-original-routingKey. If
// an application republished the message to this queue without that header, the keys are unknown: the
// x-death header is then from an earlier retry, and does not describe the latest failure.
func originalRoutingKeys(m messages.Message) []string {
	if key, ok := m.Header(originalKeyHeader).(string); ok {
		return []string{key}
	}
	if m.Death == nil || m.Death.Republished {
		return nil
	}
	return keysAtDeath(m)
}

// keysAtDeath returns the routing keys that a message had in the queue that dead-lettered it. The x-death
// header omits BCC keys. The message's current routing keys still include them, unless the queue replaced
// all keys with its dead-letter routing key.
func keysAtDeath(m messages.Message) []string {
	recorded := m.Death.RoutingKeys
	hasMore := len(recorded) > 0 && len(m.RoutingKeys) > len(recorded)
	if hasMore && slices.Equal(m.RoutingKeys[:len(recorded)], recorded) {
		return m.RoutingKeys
	}
	return recorded
}

// Delete passes a summary of the selected dead letters to confirm. If confirm returns nil, it deletes the
// messages in that summary, which it recognizes by their content. If saveFile is not empty, each message is
// first appended to that file as a line of JSON. Selected messages that are not dead letters stay in the
// queue, and are counted in [messages.Result.Kept].
func (q Queue) Delete(
	ctx context.Context, s Selection, saveFile string, confirm func([]Group) error,
) (messages.Result, error) {
	if err := s.checkExplicit(); err != nil {
		return messages.Result{}, err
	}
	c, err := q.examine(ctx)
	if err != nil {
		return messages.Result{}, err
	}
	objection := func(m messages.Message) string {
		return cmp.Or(c.objection(m, s), objectionToHeader(m))
	}
	counts := counter{}
	kept := map[string]int{}
	confirmed := Selection{digests: map[digest]bool{}}
	// A deletion must reach every message, so it only stops if a node is about to run short of memory.
	err = q.scan(ctx, s, messages.Scan, func(m messages.Message) bool {
		if reason := objection(m); reason != "" {
			kept[reason]++
			return false
		}
		counts.add(q.Name, m)
		confirmed.digests[digestOf(m)] = true
		confirmed.Count++
		return true
	})
	if err != nil {
		return messages.Result{}, err
	}
	if confirmed.Count == 0 {
		return messages.Result{Kept: kept}, nil
	}
	if err := confirm(counts.groups()); err != nil {
		return messages.Result{}, err
	}

	var save func([]messages.Message) error
	if saveFile != "" {
		file, err := openForAppend(saveFile)
		if err != nil {
			return messages.Result{}, err
		}
		defer file.Close()
		save = func(batch []messages.Message) error { return appendMessages(file, q.Name, batch) }
	}
	result, err := q.transfer(ctx, confirmed, save, func(m messages.Message) messages.Decision {
		if objection(m) != "" { // A republished copy has the same digest as the dead letter.
			return messages.Keep("")
		}
		return messages.Remove()
	})
	result.Kept = kept
	return result, err
}

// objectionToHeader returns a reason if RabbitMQ has not written the message's x-death header itself.
func objectionToHeader(m messages.Message) string {
	if deathOf(m).Republished {
		return republished
	}
	return ""
}

// transfer calls decide for each selected message, and leaves all other messages in the queue. If save is
// not nil, it receives each batch of messages before they are removed.
func (q Queue) transfer(
	ctx context.Context, s Selection, save func([]messages.Message) error,
	decide func(messages.Message) messages.Decision,
) (messages.Result, error) {
	if err := s.checkExplicit(); err != nil {
		return messages.Result{}, err
	}
	if _, err := q.describe(ctx); err != nil {
		return messages.Result{}, err
	}
	return messages.Transfer{
		From: q.Broker, Queue: q.Name, To: q.Broker,
		// Only a deletion needs the whole message, to recognize and to save it.
		Details: s.digests != nil, Headers: []string{firstDeathQueueHeader, originalKeyHeader},
		Limit: s.Count, BeforeRemove: save, Progress: q.Progress,
		Decide: func(m messages.Message) messages.Decision {
			if !s.matches(m) {
				return messages.Keep("")
			}
			return decide(m)
		},
	}.Run(ctx)
}

// describe returns the queue's counts and settings. It fails for a stream.
func (q Queue) describe(ctx context.Context) (messages.Queue, error) {
	queue, err := q.Broker.Describe(ctx, q.Name)
	if err == nil && queue.Type == topology.StreamQueue {
		err = fmt.Errorf("%s is a stream, and messages cannot be removed from a stream", queue)
	}
	return queue, err
}
