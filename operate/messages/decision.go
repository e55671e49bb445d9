package messages

import (
	"time"

	"warren/internal/rabbitmq"
)

// Decision specifies what a [Transfer] does with a message. Use [Keep], [Remove], [MoveTo], [Enqueue],
// [Resume], [SendTo] or [SendBack] to create one.
type Decision struct {
	action action
	// queue is the destination. For the expire action, it is the queue in which the message expires.
	queue rabbitmq.QueueName
	// edit lists the changes that are made to the message on the way.
	edit edit
	// reason depends on the action. For keep, it explains why the message is kept. For sendBack, it is the
	// reason why the message was dead-lettered.
	reason string
}

// action is the kind of a Decision.
type action int

const (
	// keep leaves a message in the source queue.
	keep action = iota
	// move moves a message to the destination queue.
	move
	// sendBack returns a dead-lettered message to the queue that it came from. The message is moved only if
	// that destination queue would really dead-letter it into the source queue.
	sendBack
	// expire dead-letters a message as its queue would, or discards it if it cannot be routed.
	expire
	// remove deletes a message.
	remove
	// skip drops a message from its source, because the transfer's receipt already lists it.
	skip
)

// edit lists the changes that warren_transfer.erl makes to a message before it delivers or routes it. In
// addition, the delivery count of every message is reset to zero.
type edit struct {
	// ForgetDeaths removes the message's dead-lettering history.
	ForgetDeaths bool `json:"forgetDeaths,omitempty"`
	// RoutingKeys, if not empty, replaces the message's routing keys.
	RoutingKeys [][]byte `json:"routingKeys,omitempty"`
	// TTL is the message's new time to live, in milliseconds.
	TTL *int64 `json:"ttl,omitempty"`
	// ArrivesNow resets the message's arrival time, which restarts its TTL.
	ArrivesNow bool `json:"arrivesNow,omitempty"`
	// DeadLetter applies the changes that a queue makes when it dead-letters a message.
	DeadLetter *deadLetter `json:"deadLetter,omitempty"`
}

// deadLetter names the queue that dead-letters a message, and the reason, which is one of DeathReasons.
type deadLetter struct {
	Queue  rabbitmq.QueueName `json:"queue"`
	Reason string             `json:"reason"`
}

// Keep leaves a message in its queue. If the reason is not empty, the message is counted under that reason
// in [Result.Kept].
func Keep(reason string) Decision { return Decision{action: keep, reason: reason} }

// Remove deletes a message.
func Remove() Decision { return Decision{action: remove} }

// MoveTo moves a message to a queue unchanged. The message also keeps the time at which it arrived in its
// original queue, from which [Resume] can later work out when the message expires.
func MoveTo(queue rabbitmq.QueueName) Decision { return Decision{action: move, queue: queue} }

// Enqueue moves a message to a queue unchanged, as if it had just been published there. Any TTL of the
// message or the queue restarts.
func Enqueue(queue rabbitmq.QueueName) Decision {
	return Decision{action: move, queue: queue, edit: edit{ArrivesNow: true}}
}

// MaxLateness is the longest time by which [Resume] lets a restarted TTL delay the dead-lettering of a
// message.
const MaxLateness = time.Hour

// Resume treats a message as if it had been in q ever since it arrived in its original queue.
//
// If the message has expired by now, it is dead-lettered as q would have done, but with publisher confirms.
// It is discarded if q has no dead-letter exchange, or if that exchange cannot route it.
//
// Otherwise the message is moved to q. A queue restarts the TTL of every message that it receives, and the
// only way to shorten the TTL is the message's expiration property, which is visible to consumers. The
// message is therefore normally left unchanged, and expires later than it would have. Its expiration is set
// to its remaining time only if its dead-lettering would otherwise be delayed by more than [MaxLateness].
func Resume(q Queue, m Message, now time.Time) Decision {
	deadline, expires := q.Deadline(m)
	if expires && !deadline.After(now) {
		deadLetterEdit := edit{DeadLetter: &deadLetter{Queue: q.QueueName, Reason: "expired"}}
		return Decision{action: expire, queue: q.QueueName, edit: deadLetterEdit}
	}
	d := Enqueue(q.QueueName)
	// Restarting the TTL delays the expiry by the time that the message has already waited.
	if expires && q.DeadLetterExchange != nil && now.Sub(m.Arrived) > MaxLateness {
		d.edit.TTL = new(deadline.Sub(now).Milliseconds())
	}
	return d
}

// maxRoutingKey is the maximum length of a routing key in AMQP 0-9-1, in bytes.
const maxRoutingKey = 255

// SendTo moves a failed message to a queue for another attempt, and clears its dead-lettering history. If
// routingKeys is not empty, it replaces the message's routing keys.
func SendTo(queue rabbitmq.QueueName, routingKeys []string) Decision {
	d := Enqueue(queue)
	d.edit.ForgetDeaths = true
	for _, key := range routingKeys {
		// The key comes from a header, which any publisher can set. An oversized key would close the connection
		// of every consumer that receives the message. The reason is worded in the plural because [Result.Kept]
		// counts all such messages under it.
		if len(key) > maxRoutingKey {
			return Keep("their headers contain a routing key that is longer than 255 bytes")
		}
		d.edit.RoutingKeys = append(d.edit.RoutingKeys, []byte(key))
	}
	return d
}

// SendBack is like [SendTo] for the queue that dead-lettered the message, and restores the routing keys and
// the TTL that the message had there. Because a publisher can forge an x-death header, the transfer first
// checks with RabbitMQ that this queue would dead-letter the message into the source queue. If not, the
// message stays in the source. It also stays there if the queue has no consumers and is not permanent (see
// [Queue.CheckPermanent]).
func SendBack(vhost string, death Death) Decision {
	d := SendTo(rabbitmq.QueueName{VHost: vhost, Name: death.Queue}, death.RoutingKeys)
	if d.action == keep {
		return d
	}
	d.action = sendBack
	if death.TTL != nil {
		d.edit.TTL = new(death.TTL.Milliseconds())
	}
	d.reason = death.Reason
	return d
}

// DeathReasons are the reasons for which RabbitMQ dead-letters a message.
var DeathReasons = []string{"rejected", "expired", "maxlen", "delivery_limit"}
