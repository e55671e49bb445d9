package messages

import (
	"time"

	"warren/internal/rabbitmq"
)

// Decision says what a [Transfer] does with a message. The functions below return decisions.
type Decision struct {
	action action
	// queue is the destination or, for the action expire, the queue in which the message expires.
	queue rabbitmq.QueueName
	edit  edit
	// reason says why the message is kept.
	reason string
}

type action int

const (
	keep action = iota
	move
	// sendBack moves a message if its destination really dead-letters it into the source queue.
	sendBack
	// expire dead-letters a message as its queue would, or discards it if it has nowhere to go.
	expire
	remove
)

// edit contains the changes that warren_transfer.erl makes to a message before it delivers or routes it.
// In addition, every message starts with a delivery count of zero.
type edit struct {
	// ForgetDeaths removes the history of deaths.
	ForgetDeaths bool     `json:"forgetDeaths,omitempty"`
	RoutingKeys  [][]byte `json:"routingKeys,omitempty"`
	// TTL is the message's new time to live, in milliseconds.
	TTL *int64 `json:"ttl,omitempty"`
	// ArrivesNow records that the message's time to live starts again.
	ArrivesNow bool `json:"arrivesNow,omitempty"`
	// DeadLetter changes the message as a queue does when it dead-letters it.
	DeadLetter *deadLetter `json:"deadLetter,omitempty"`
}

type deadLetter struct {
	Queue  rabbitmq.QueueName `json:"queue"`
	Reason string             `json:"reason"`
}

// Keep leaves a message in its queue. [Result.Kept] counts it under the reason, unless the reason is empty.
func Keep(reason string) Decision { return Decision{action: keep, reason: reason} }

// Remove deletes a message.
func Remove() Decision { return Decision{action: remove} }

// MoveTo moves a message into a queue without any change. The message also keeps the time at which it arrived
// in its original queue, so that [Resume] can later put it back there.
func MoveTo(queue rabbitmq.QueueName) Decision { return Decision{action: move, queue: queue} }

// Enqueue moves a message into a queue without any change, as if it were published there now. If the message
// or the queue has a TTL, it starts again.
func Enqueue(queue rabbitmq.QueueName) Decision {
	return Decision{action: move, queue: queue, edit: edit{ArrivesNow: true}}
}

// MaxLateness is how much later than planned a message may be dead-lettered because its TTL has started
// again.
const MaxLateness = time.Hour

// Resume lets a message go on as if it had been in a queue ever since it arrived in its original queue.
//
// If the message has expired by now, it is dead-lettered as the queue would have done it, but with confirms.
// It is discarded if the queue has no dead-letter exchange, or if that exchange routes it nowhere.
//
// Otherwise it is moved into the queue. A queue starts the TTL of every message that it receives, and the
// only way to shorten that TTL is the message's expiration property, which consumers see. So the message is
// normally left unchanged, and expires later than it would have. Only if that would delay its dead-lettering
// by more than [MaxLateness] does it get its remaining time as its expiration.
func Resume(q Queue, m Message, now time.Time) Decision {
	deadline, expires := q.Deadline(m)
	if expires && !deadline.After(now) {
		dying := edit{DeadLetter: &deadLetter{Queue: q.QueueName, Reason: "expired"}}
		return Decision{action: expire, queue: q.QueueName, edit: dying}
	}
	d := Enqueue(q.QueueName)
	if expires && q.DeadLetterExchange != nil && now.Sub(m.Arrived) > MaxLateness {
		d.edit.TTL = new(deadline.Sub(now).Milliseconds())
	}
	return d
}

// maxRoutingKey is the length of the longest routing key that AMQP 0-9-1 can carry, in bytes.
const maxRoutingKey = 255

// SendTo moves a message that has failed into a queue for a new attempt. The message starts without a history
// of deaths. If routingKeys is not empty, it replaces the message's keys.
func SendTo(queue rabbitmq.QueueName, routingKeys []string) Decision {
	d := Enqueue(queue)
	d.edit.ForgetDeaths = true
	for _, key := range routingKeys {
		if len(key) > maxRoutingKey { // It comes from a header, and would close the connection of every consumer.
			return Keep("their headers name a routing key that is longer than 255 bytes")
		}
		d.edit.RoutingKeys = append(d.edit.RoutingKeys, []byte(key))
	}
	return d
}

// SendBack is [SendTo] for the queue in which a message has died, and restores the routing keys and the TTL
// that the message had there. Because a publisher can forge a death, the transfer first asks RabbitMQ whether
// that queue would dead-letter this message into the source queue, and keeps the message otherwise.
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
