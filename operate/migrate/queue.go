package migrate

import (
	"cmp"
	"fmt"
	"strings"

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/operate/messages"
	"warren/topology"
)

// unknown stands for a number of messages that RabbitMQ cannot report at the moment.
const unknown = -1

// queue is a queue of either cluster, as the management API lists it with its statistics.
type queue struct {
	VHost      string         `json:"vhost"`
	Name       string         `json:"name"`
	Type       string         `json:"type"`
	State      rabbitmq.State `json:"state"`
	AutoDelete bool           `json:"auto_delete"`
	Exclusive  bool           `json:"exclusive"`
	Arguments  map[string]any `json:"arguments"`
	// Policy is the policy and the operator policy, as RabbitMQ has merged them.
	Policy map[string]any `json:"effective_policy_definition"`
	// Messages and Bytes include unacknowledged messages, and dead-lettered messages that a quorum queue has
	// not yet handed over. Messages may be unknown.
	Messages int   `json:"messages"`
	Bytes    int64 `json:"message_bytes"`
	Ready    int   `json:"messages_ready"`
	// Growth is the rate at which Messages changes.
	Growth rate `json:"messages_details"`
	Stats  struct {
		Publishes    rate `json:"publish_details"`
		Get          int  `json:"get"`
		GetNoAck     int  `json:"get_no_ack"`
		GetEmpty     int  `json:"get_empty"`
		GetRate      rate `json:"get_details"`
		GetNoAckRate rate `json:"get_no_ack_details"`
		GetEmptyRate rate `json:"get_empty_details"`
	} `json:"message_stats"`

	exists bool
	// series is the release series of the queue's cluster.
	series topology.Series
	// consumers counts the consumers of applications, but not those of links.
	consumers int
	// ownGets is how often Warren itself has used basic.get on the queue, to sample its messages.
	ownGets int
}

// queueColumns are the fields of queue, in the form that the management API expects.
const queueColumns = "vhost,name,type,state,auto_delete,exclusive,arguments,effective_policy_definition," +
	"messages,message_bytes,messages_ready,messages_details,message_stats.publish_details," +
	"message_stats.get,message_stats.get_no_ack,message_stats.get_empty," +
	"message_stats.get_details,message_stats.get_no_ack_details,message_stats.get_empty_details"

// deadLettersByOwnKeys reports whether the queue dead-letters a message with the routing keys that it was
// published with. These include the keys of its BCC header, which no consumer and no link receives.
func (q queue) deadLettersByOwnKeys() bool {
	return q.has("dead-letter-exchange") && !q.has("dead-letter-routing-key")
}

// rate is a change per second.
type rate struct{ Rate float64 }

func queueID(vhost, name string) definitions.ID {
	return definitions.ID{Kind: definitions.Queue, VHost: vhost, Name: name}
}

func (q queue) id() definitions.ID { return queueID(q.VHost, q.Name) }

// immovable says why a shovel cannot move the queue's messages. It is empty if a shovel can.
func (q queue) immovable() string {
	switch {
	case q.Type == topology.StreamQueue:
		return "is a stream, whose messages and offsets cannot be moved"
	case q.belongsToClient():
		return "belongs to a single client, so its messages cannot be moved"
	}
	return ""
}

// belongsToClient reports whether the queue exists only for the client that declared it.
func (q queue) belongsToClient() bool {
	return q.Exclusive || q.AutoDelete || strings.HasPrefix(q.Name, "amq.") ||
		strings.HasPrefix(q.Name, "federation: ")
}

// wasPolled reports whether an application has ever used basic.get on the queue.
func (q queue) wasPolled() bool { return q.Stats.Get+q.Stats.GetNoAck+q.Stats.GetEmpty > q.ownGets }

// isPolled reports whether an application has used basic.get on the queue in the last few seconds.
func (q queue) isPolled() bool {
	return q.wasPolled() && q.Stats.GetRate.Rate+q.Stats.GetNoAckRate.Rate+q.Stats.GetEmptyRate.Rate > 0
}

func (q queue) isPublishedTo() bool { return q.Stats.Publishes.Rate > 0 }

// isIdle reports whether the queue is empty and nobody uses it.
func (q queue) isIdle() bool {
	return q.Messages == 0 && q.consumers == 0 && !q.isPolled() && !q.isPublishedTo()
}

// limit returns a numeric setting such as max-length or message-ttl. RabbitMQ applies the lowest of the
// argument and the policies. A negative number means no limit.
func (q queue) limit(name string) (limit int64, limited bool) {
	for _, value := range []any{q.Arguments["x-"+name], q.Policy[name]} {
		n, isNumber := definitions.NormalNumber(value).(int64)
		if isNumber && n >= 0 && (!limited || n < limit) {
			limit, limited = n, true
		}
	}
	return limit, limited
}

// text returns a setting for which the argument overrides the policies.
func (q queue) text(name string) (value string, isSet bool) {
	value, isSet = q.Arguments["x-"+name].(string)
	if !isSet {
		value, isSet = q.Policy[name].(string)
	}
	return value, isSet
}

// has reports whether an argument or a policy sets something.
func (q queue) has(name string) bool { return q.Arguments["x-"+name] != nil || q.Policy[name] != nil }

// isDelayQueue reports whether all messages expire after a time and are then dead-lettered. That is how
// applications schedule retries.
func (q queue) isDelayQueue() bool { return q.has("message-ttl") && q.has("dead-letter-exchange") }

func (q queue) hasLengthLimit() bool { return q.has("max-length") || q.has("max-length-bytes") }

// rejectsWhenFull reports whether the queue refuses new messages at its length limit.
func (q queue) rejectsWhenFull() bool {
	overflow, _ := q.text("overflow")
	if q.Type == topology.QuorumQueue { // For quorum queues, the policy overrides the argument.
		fromPolicy, _ := q.Policy["overflow"].(string)
		overflow = cmp.Or(fromPolicy, overflow)
	}
	return q.hasLengthLimit() && strings.HasPrefix(overflow, "reject")
}

func (q queue) hasDeliveryLimit() bool {
	if q.Type != topology.QuorumQueue {
		return false
	}
	_, limited := q.limit("delivery-limit")
	return limited || !q.has("delivery-limit") && q.series.LimitsDeliveries()
}

// dropsRequeued reports whether giving a message back with basic.nack can make the queue drop it. Before 4.3,
// that counts as a delivery. From 4.3 on it does not, but a dead-lettered message brings its failed
// deliveries along, so it can be over a low limit already.
func (q queue) dropsRequeued() bool {
	limit, isExplicit := q.limit("delivery-limit")
	isHigh := isExplicit && limit >= messages.SafeDeliveryLimit
	return q.hasDeliveryLimit() && (q.series.DropsReturnedMessages() || !isHigh)
}

// expiresUnused reports whether RabbitMQ is going to delete the queue. Publishing does not prevent that.
func (q queue) expiresUnused() bool { return q.has("expires") && q.consumers == 0 && !q.isPolled() }

// exceededLimit names the length limit that the queue would exceed if it got all messages of another queue.
// It is empty if they fit.
func (q queue) exceededLimit(other queue) string {
	if other.Messages <= 0 {
		return ""
	}
	if limit, limited := q.limit("max-length"); limited && int64(q.Messages+other.Messages) > limit {
		return fmt.Sprintf("max-length of %d", limit)
	}
	if limit, limited := q.limit("max-length-bytes"); limited && q.Bytes+other.Bytes > limit {
		return fmt.Sprintf("max-length-bytes of %d", limit)
	}
	return ""
}

// averageSize returns the average size of the queue's message bodies, or 0 if it is empty.
func (q queue) averageSize() int64 {
	if q.Messages <= 0 {
		return 0
	}
	return q.Bytes / int64(q.Messages)
}

// difference says how the destination would treat a message worse than the source does, as a phrase that
// continues "the destination". It is empty if there is no such difference.
func difference(from, to queue) string {
	fromTTL, fromExpires := from.limit("message-ttl")
	toTTL, toExpires := to.limit("message-ttl")
	fromPriority, _ := from.limit("max-priority")
	toPriority, _ := to.limit("max-priority")
	switch {
	case toExpires && (!fromExpires || toTTL < fromTTL):
		return "has a shorter message TTL"
	case from.has("dead-letter-exchange") && deadLetterTarget(from) != deadLetterTarget(to):
		return "does not dead-letter to the same exchange with the same routing key"
	case fromPriority > toPriority:
		return "does not have the same priorities"
	}
	return ""
}

// deadLetterTarget describes where a queue sends dead-lettered messages, in a form that can be compared.
func deadLetterTarget(q queue) [4]any {
	exchange, hasExchange := q.text("dead-letter-exchange")
	key, hasKey := q.text("dead-letter-routing-key")
	return [4]any{exchange, hasExchange, key, hasKey}
}
