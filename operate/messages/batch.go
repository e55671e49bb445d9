package messages

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/topology"
)

// item is a message of a batch, with the decision about it.
type item struct {
	Message
	Decision
	// targets are the queues that have to confirm the message before it leaves the source.
	targets []rabbitmq.QueueName
	// unconfirmed says that a target has neither confirmed nor rejected the message.
	unconfirmed bool
}

func (it *item) keep(format string, args ...any) {
	it.Decision, it.targets = Keep(fmt.Sprintf(format, args...)), nil
}

// carryOut decides about the pending messages, puts them into their destinations, and then acknowledges them
// in the source. After an error, the messages that are not done are still pending.
func (r *run) carryOut(ctx context.Context) error {
	batch := r.decide()
	queues, err := r.describeDestinations(ctx, batch)
	if err != nil {
		return err
	}
	if err := r.route(ctx, batch, queues); err != nil {
		return err
	}
	reserveRoom(batch, queues)
	if err := r.put(ctx, batch); err != nil {
		return err
	}
	if err := r.acknowledge(ctx, batch); err != nil {
		return err
	}
	if len(r.pending) > 0 {
		// A new connection finds the current leaders of the queues.
		return errors.Join(fmt.Errorf("the destination has not confirmed %s",
			topology.Plural(len(r.pending), "message")), r.To.Close())
	}
	return nil
}

func (r *run) decide() []*item {
	var batch []*item
	leaving := r.result.left()
	for _, m := range r.pending {
		it := &item{Message: m, Decision: Keep("")}
		if r.Limit == 0 || leaving < r.Limit {
			it.Decision = r.Decide(m)
		}
		if it.action != keep {
			leaving++
		}
		batch = append(batch, it)
	}
	return batch
}

// queueSet contains the queues that a batch uses. A queue that does not exist is nil.
type queueSet map[rabbitmq.QueueName]*Queue

// add describes a queue, unless the set already contains it.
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

// describeDestinations describes the queues that the decisions name, and keeps the messages for queues that
// do not exist.
func (r *run) describeDestinations(ctx context.Context, batch []*item) (queueSet, error) {
	queues := queueSet{}
	for _, it := range batch {
		if it.action == keep || it.action == remove {
			continue
		}
		if err := queues.add(ctx, r.To, it.queue); err != nil {
			return nil, err
		}
		switch {
		case queues[it.queue] == nil:
			it.keep("%s does not exist", describeName(it.queue))
		case queues[it.queue].Type == "other":
			it.keep("%s is the special queue of a plugin", describeName(it.queue))
		case it.action != expire:
			it.targets = []rabbitmq.QueueName{it.queue}
		}
	}
	return queues, nil
}

// route asks RabbitMQ where queues would dead-letter messages to. The answer gives the targets of an expired
// message, and shows whether a message that is sent back can really have come from that queue.
func (r *run) route(ctx context.Context, batch []*item, queues queueSet) error {
	var routed []*item
	var edits []edit
	var blobs [][]byte
	for _, it := range batch {
		if it.action != expire && it.action != sendBack {
			continue
		}
		dying := it.edit
		if it.action == sendBack {
			dying.DeadLetter = &deadLetter{Queue: it.queue, Reason: DeathReasons[0]}
			if slices.Contains(DeathReasons, it.reason) {
				dying.DeadLetter.Reason = it.reason
			}
		}
		routed, edits, blobs = append(routed, it), append(edits, dying), append(blobs, it.stored)
	}
	if len(routed) == 0 {
		return nil
	}
	var response struct{ Routes [][]string }
	if _, err := r.To.call(ctx, "route", request{"edits": edits}, blobs, &response); err != nil {
		return err
	}
	if len(response.Routes) != len(routed) {
		return errors.New("the node has not routed every message")
	}
	for i, it := range routed {
		if it.action == sendBack {
			if !slices.Contains(response.Routes[i], r.Queue.Name) {
				it.keep("their header x-death names %s, which does not dead-letter them into this queue",
					describeName(it.queue))
			}
			continue
		}
		if len(response.Routes[i]) == 0 && queues[it.queue].DeadLettersAtLeastOnce {
			// Such a queue keeps an expired message until there is a route for it.
			it.action, it.edit = move, edit{TTL: new(int64(0))}
			it.targets = []rabbitmq.QueueName{it.queue}
		}
		for _, name := range response.Routes[i] {
			target := rabbitmq.QueueName{VHost: it.queue.VHost, Name: name}
			if err := queues.add(ctx, r.To, target); err != nil {
				return err
			}
			it.targets = append(it.targets, target)
		}
	}
	return nil
}

// reserveRoom adds the messages of a batch to the counts of their targets, and keeps those that do not fit.
func reserveRoom(batch []*item, queues queueSet) {
	for _, it := range batch {
		for _, name := range it.targets {
			q := queues[name]
			if q == nil {
				it.keep("%s does not exist", describeName(name))
			} else if q.CheckRoom(1, q.sizeOf(it.Message)) != nil {
				it.keep("%s is full", q)
			}
		}
		for _, name := range it.targets {
			queues[name].Ready++
			queues[name].Bytes += queues[name].sizeOf(it.Message)
		}
	}
}

// put delivers the messages to their targets, and waits for the confirms. It keeps rejected messages.
func (r *run) put(ctx context.Context, batch []*item) error {
	type publish struct {
		Queue rabbitmq.QueueName `json:"queue"`
		Edit  edit               `json:"edit"`
		item  *item
	}
	var publishes []publish
	var blobs [][]byte
	for _, it := range batch {
		for _, target := range it.targets {
			publishes, blobs = append(publishes, publish{target, it.edit, it}), append(blobs, it.stored)
		}
	}
	if len(publishes) == 0 {
		return nil
	}
	if err := r.To.checkAlarms(ctx, "memory", "disk"); err != nil {
		if errors.Is(err, ErrAlarm) && r.result.left() == 0 {
			return wait.Abort(err) // Nothing has been changed yet.
		}
		return err
	}
	var response struct{ Outcomes []string }
	if _, err := r.To.call(ctx, "put", request{"publishes": publishes}, blobs, &response); err != nil {
		return err
	}
	if len(response.Outcomes) != len(publishes) {
		return errors.New("the node has not answered every publish")
	}
	for i, p := range publishes {
		switch response.Outcomes[i] {
		case "confirmed":
		case "rejected":
			p.item.keep("%s has rejected them", describeName(p.Queue))
		default:
			p.item.unconfirmed = true
		}
	}
	return nil
}

// acknowledge removes the messages that are done from the source, and counts the batch. If the
// acknowledgement fails, the source delivers the messages again, and they are counted then.
func (r *run) acknowledge(ctx context.Context, batch []*item) error {
	ids := []int64{}
	var removed []Message
	for _, it := range batch {
		if it.action != keep && !it.unconfirmed {
			ids = append(ids, it.id)
		}
		if it.action == remove {
			removed = append(removed, it.Message)
		}
	}
	if len(removed) > 0 && r.BeforeRemove != nil {
		if err := r.BeforeRemove(removed); err != nil {
			return wait.Abort(err)
		}
	}
	if _, err := r.From.call(ctx, "acknowledge", request{"ids": ids}, nil, nil); err != nil {
		return err
	}
	r.pending = nil
	for _, it := range batch {
		if it.unconfirmed {
			r.pending = append(r.pending, it.Message)
		} else {
			r.result.count(it)
		}
	}
	return nil
}

func (r *Result) count(it *item) {
	switch {
	case it.action == keep:
		if it.reason != "" {
			r.Kept[it.reason]++
		}
	case it.action == remove:
		r.Removed++
	case it.action != expire:
		r.Moved++
	case len(it.targets) == 0:
		r.Discarded++
	default:
		r.DeadLettered++
		for _, target := range it.targets {
			r.DeadLetteredTo[target.Name]++
		}
	}
}
