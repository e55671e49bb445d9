package messages

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"warren/internal/english"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
)

// batchItem is a message in a batch, together with the decision about it.
type batchItem struct {
	Message
	Decision
	// targets are the queues that must confirm the message before it is removed from the source.
	targets []rabbitmq.QueueName
	// unconfirmed is true if a target has neither confirmed nor rejected the message.
	unconfirmed bool
}

// keep changes the decision, so that the message stays in the source for the given reason.
func (item *batchItem) keep(format string, args ...any) {
	item.Decision = Keep(fmt.Sprintf(format, args...))
	item.targets = nil
}

// origin is the queue and the routing keys with which a message claims to have been dead-lettered.
type origin struct {
	queue       rabbitmq.QueueName
	routingKeys string
}

func (item *batchItem) origin() origin {
	return origin{item.queue, fmt.Sprintf("%q", item.edit.RoutingKeys)}
}

// processBatch makes a decision for each pending message, publishes the messages to their destinations, and
// then acknowledges them in the source. After an error, the unfinished messages remain pending.
func (r *transferRun) processBatch(ctx context.Context) error {
	batch := r.decide()
	queues, err := r.describeDestinations(ctx, batch)
	if err != nil {
		return err
	}
	if err := r.route(ctx, batch, queues); err != nil {
		return err
	}
	reserveCapacity(batch, queues)
	if err := r.publish(ctx, batch, queues); err != nil {
		return err
	}
	if err := r.acknowledge(ctx, batch); err != nil {
		return err
	}
	if len(r.pending) > 0 {
		// Reconnect, because a new connection looks up the current queue leaders.
		closeErr := r.To.Close()
		err := fmt.Errorf("the destination has not confirmed %s", english.Plural(len(r.pending), "message"))
		return errors.Join(err, closeErr)
	}
	return nil
}

// decide calls Decide for each pending message. Once r.Limit messages have been or will be removed from the
// source, it keeps the remaining messages without calling Decide. A Limit of 0 means no limit.
func (r *transferRun) decide() []*batchItem {
	var batch []*batchItem
	removed := r.result.removedFromSource()
	for _, m := range r.pending {
		item := &batchItem{Message: m, Decision: Keep("")}
		if r.Receipt != nil && r.Receipt.record.Done.contains(m.position) {
			item.Decision = Decision{action: skip}
		} else if r.Limit == 0 || removed < r.Limit {
			item.Decision = r.Decide(m)
		}
		if item.action != keep {
			removed++
		}
		batch = append(batch, item)
	}
	return batch
}

// queueSet contains the queues that a batch uses. The entry for a queue that does not exist is nil.
type queueSet map[rabbitmq.QueueName]*Queue

// add queries a queue and adds it to the set, unless it is already there.
func (s queueSet) add(ctx context.Context, b *Broker, name rabbitmq.QueueName) error {
	if _, known := s[name]; known {
		return nil
	}
	q, err := b.Describe(ctx, name)
	if errors.Is(err, ErrNoQueue) {
		s[name] = nil
		return nil
	}
	if err != nil {
		return err
	}
	s[name] = &q
	return nil
}

// describeDestinations queries the queues that the decisions refer to, and sets the targets of the
// messages. A message whose destination is missing or unusable stays in the source.
func (r *transferRun) describeDestinations(ctx context.Context, batch []*batchItem) (queueSet, error) {
	queues := queueSet{}
	for _, item := range batch {
		if item.action == keep || item.action == remove || item.action == skip {
			continue
		}
		if err := queues.add(ctx, r.To, item.queue); err != nil {
			return nil, err
		}
		item.setDestination(queues[item.queue])
	}
	return queues, nil
}

// setDestination makes q the target of the message, or keeps the message in the source if q is unusable.
// q is nil if the queue does not exist.
func (item *batchItem) setDestination(q *Queue) {
	if q == nil {
		item.keep("%s does not exist", describeName(item.queue))
		return
	}
	if q.Type == "other" {
		item.keep("%s has a special queue type that belongs to a plugin", describeName(item.queue))
		return
	}
	if !q.Schedules && item.deliveryTime.After(time.Now()) {
		item.keep("they are scheduled for later, and %s would deliver them at once", describeName(item.queue))
		return
	}
	if item.action == sendBack && q.Consumers == 0 {
		if err := q.CheckPermanent(); err != nil {
			item.keep("%v. Start its consumers first, or choose another queue with --to", err)
			return
		}
	}
	if item.action != expire {
		item.targets = []rabbitmq.QueueName{item.queue}
	}
}

// route asks RabbitMQ which queues a message would reach if item.queue dead-lettered it. It does so for two
// kinds of message. For an expired message, these queues become its targets. A message that is being sent
// back claims in its x-death header that item.queue dead-lettered it. That can only be true if these queues
// include the source, so otherwise the message stays in the source. A proven origin is not asked about again.
// A headers exchange may route its messages differently, but a forger can set those headers as well.
func (r *transferRun) route(ctx context.Context, batch []*batchItem, queues queueSet) error {
	var routed []*batchItem
	var edits []edit
	// blobs contains the messages in RabbitMQ's internal format, in the same order as edits.
	var blobs [][]byte
	for _, item := range batch {
		isUnproven := item.action == sendBack && !r.provenOrigins[item.origin()]
		if item.action != expire && !isUnproven {
			continue
		}
		deadLetterEdit := item.edit
		if item.action == sendBack {
			// Use the message's own reason for being dead-lettered if it is a valid one, and otherwise "rejected".
			deadLetterEdit.DeadLetter = &deadLetter{Queue: item.queue, Reason: DeathReasons[0]}
			if slices.Contains(DeathReasons, item.reason) {
				deadLetterEdit.DeadLetter.Reason = item.reason
			}
		}
		routed = append(routed, item)
		edits = append(edits, deadLetterEdit)
		blobs = append(blobs, item.stored)
	}
	if len(routed) == 0 {
		return nil
	}
	var response struct{ Routes [][]string }
	if _, err := r.To.call(ctx, "route", request{"edits": edits}, blobs, &response); err != nil {
		return err
	}
	if len(response.Routes) != len(routed) {
		return errors.New("the node did not return a route for every message")
	}
	if r.provenOrigins == nil || len(r.provenOrigins) > maxBatch {
		r.provenOrigins = map[origin]bool{}
	}
	for i, item := range routed {
		if item.action == sendBack {
			if slices.Contains(response.Routes[i], r.Queue.Name) {
				r.provenOrigins[item.origin()] = true
			} else {
				item.keep("their x-death header names %s, which does not dead-letter them into this queue",
					describeName(item.queue))
			}
			continue
		}
		if len(response.Routes[i]) == 0 && queues[item.queue].DeadLettersAtLeastOnce {
			// With at-least-once dead-lettering, a queue keeps an expired message until it can be routed. So put the
			// message into that queue with a TTL of 0, instead of discarding it.
			item.action = move
			item.edit = edit{TTL: new(int64(0))}
			item.targets = []rabbitmq.QueueName{item.queue}
		}
		for _, name := range response.Routes[i] {
			target := rabbitmq.QueueName{VHost: item.queue.VHost, Name: name}
			if err := queues.add(ctx, r.To, target); err != nil {
				return err
			}
			item.targets = append(item.targets, target)
		}
	}
	return nil
}

// reserveCapacity adds the messages of a batch to the message and byte counts of their targets in queues,
// so that each message is checked against the room that the earlier ones have left. A message that does not
// fit into all of its targets stays in the source.
func reserveCapacity(batch []*batchItem, queues queueSet) {
	for _, item := range batch {
		for _, name := range item.targets {
			q := queues[name]
			if q == nil {
				item.keep("%s does not exist", describeName(name))
			} else if q.CheckCapacity(1, q.sizeOf(item.Message)) != nil {
				item.keep("%s is full", q)
			}
		}
		for _, name := range item.targets {
			queues[name].Ready++
			queues[name].Bytes += queues[name].sizeOf(item.Message)
		}
	}
}

// publish delivers the messages to their targets and waits for the confirms. Rejected messages stay in the
// source.
func (r *transferRun) publish(ctx context.Context, batch []*batchItem, queues queueSet) error {
	type publication struct {
		Queue rabbitmq.QueueName `json:"queue"`
		Edit  edit               `json:"edit"`
		item  *batchItem
	}
	var publishes []publication
	var blobs [][]byte
	for _, item := range batch {
		for _, target := range item.targets {
			publishes = append(publishes, publication{target, item.edit, item})
			blobs = append(blobs, item.stored)
		}
	}
	if len(publishes) == 0 {
		return nil
	}
	if err := r.To.checkAlarms(ctx); err != nil {
		if errors.Is(err, ErrAlarm) && r.result.removedFromSource() == 0 {
			return wait.Abort(err) // Nothing has been changed yet.
		}
		return err
	}
	fields := request{"publishes": publishes}
	if r.Receipt != nil {
		if err := r.Receipt.addTargets(ctx, r.To, batch); err != nil {
			return err
		}
		// The node stores this receipt if all messages are confirmed.
		fields["receipt"] = r.Receipt.storeRequest(r.Receipt.record.after(batch, queues))
	}
	var response struct{ Outcomes []string }
	if _, err := r.To.call(ctx, "put", fields, blobs, &response); err != nil {
		return err
	}
	if len(response.Outcomes) != len(publishes) {
		return errors.New("the node did not return an outcome for every published message")
	}
	for i, p := range publishes {
		switch response.Outcomes[i] {
		case "confirmed":
		case "rejected":
			p.item.keep("%s rejected them", describeName(p.Queue))
		default:
			p.item.unconfirmed = true
		}
	}
	if r.Receipt == nil {
		return nil
	}
	r.Receipt.record = r.Receipt.record.after(batch, queues)
	if !slices.ContainsFunc(response.Outcomes, func(outcome string) bool { return outcome != "confirmed" }) {
		return nil
	}
	_, err := r.To.call(ctx, "store_receipt", r.Receipt.storeRequest(r.Receipt.record), nil, nil)
	return err
}

// acknowledge removes the finished messages from the source, and counts them in the result. Unconfirmed
// messages stay pending. If the acknowledgement fails, nothing is counted, because the source redelivers
// the messages and they are counted then.
func (r *transferRun) acknowledge(ctx context.Context, batch []*batchItem) error {
	ids := []int64{}
	var removed []Message
	for _, item := range batch {
		if item.action != keep && !item.unconfirmed {
			ids = append(ids, item.id)
		}
		if item.action == remove {
			removed = append(removed, item.Message)
		}
	}
	if len(removed) > 0 && r.BeforeRemove != nil {
		if err := r.BeforeRemove(removed); err != nil {
			return wait.Abort(err)
		}
	}
	if r.From != nil { // Broker.Add has no source queue.
		if _, err := r.From.call(ctx, "acknowledge", request{"ids": ids}, nil, nil); err != nil {
			return err
		}
	}
	r.pending = nil
	for _, item := range batch {
		if item.unconfirmed {
			r.pending = append(r.pending, item.Message)
		} else {
			r.result.count(item)
		}
	}
	return nil
}

// count adds a finished message to the counter for its outcome.
func (r *Result) count(item *batchItem) {
	switch {
	case item.action == keep:
		if item.reason != "" {
			r.Kept[item.reason]++
		}
	case item.action == remove:
		r.Removed++
	case item.action == skip:
		r.Skipped++
	case item.action != expire:
		r.Moved++
	case len(item.targets) == 0:
		r.Discarded++
	default:
		r.DeadLettered++
		for _, target := range item.targets {
			r.DeadLetteredTo[target.Name]++
		}
	}
}
