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

// unknownCount represents a message count that RabbitMQ cannot currently report.
const unknownCount = -1

// queue is a queue in either cluster, with its statistics, as returned by the management API.
type queue struct {
	VHost      string         `json:"vhost"`
	Name       string         `json:"name"`
	Type       string         `json:"type"`
	State      rabbitmq.State `json:"state"`
	AutoDelete bool           `json:"auto_delete"`
	Exclusive  bool           `json:"exclusive"`
	Arguments  map[string]any `json:"arguments"`
	// Policy is the effective combination of the policy and the operator policy.
	Policy map[string]any `json:"effective_policy_definition"`
	// Messages and Bytes include unacknowledged messages, and dead-lettered messages that a quorum queue has
	// not yet delivered. Messages may be unknownCount.
	Messages int   `json:"messages"`
	Bytes    int64 `json:"message_bytes"`
	Ready    int   `json:"messages_ready"`
	// Growth is the rate at which Messages changes.
	Growth rate `json:"messages_details"`
	// Stats contains the publish rate, and the totals and rates of basic.get calls: those with and without
	// acknowledgement, and those that found the queue empty.
	Stats struct {
		Publishes    rate `json:"publish_details"`
		Get          int  `json:"get"`
		GetNoAck     int  `json:"get_no_ack"`
		GetEmpty     int  `json:"get_empty"`
		GetRate      rate `json:"get_details"`
		GetNoAckRate rate `json:"get_no_ack_details"`
		GetEmptyRate rate `json:"get_empty_details"`
	} `json:"message_stats"`

	// exists is true if the cluster has this queue. The zero value of queue stands for a missing queue.
	exists bool
	// series is the release series of the queue's cluster.
	series topology.Series
	// consumers is the number of consumers that belong to applications. It excludes the consumers of links,
	// which are the shovels that the migration runs.
	consumers int
	// ownGets is the number of basic.get calls that Warren itself has made to sample the queue.
	ownGets int
}

// queueColumns lists the JSON fields of queue, for the columns parameter of the management API.
const queueColumns = "vhost,name,type,state,auto_delete,exclusive,arguments,effective_policy_definition," +
	"messages,message_bytes,messages_ready,messages_details,message_stats.publish_details," +
	"message_stats.get,message_stats.get_no_ack,message_stats.get_empty," +
	"message_stats.get_details,message_stats.get_no_ack_details,message_stats.get_empty_details"

// deadLettersWithOriginalKeys reports whether the queue dead-letters messages with their original routing
// keys, because it has no dead-letter routing key. The original keys include those from a message's BCC
// header. RabbitMQ does not deliver that header, so a link cannot copy those keys.
func (q queue) deadLettersWithOriginalKeys() bool {
	return q.hasSetting("dead-letter-exchange") && !q.hasSetting("dead-letter-routing-key")
}

// rate is a change per second.
type rate struct{ Rate float64 }

func queueID(vhost, name string) definitions.ID {
	return definitions.ID{Kind: definitions.Queue, VHost: vhost, Name: name}
}

func (q queue) id() definitions.ID { return queueID(q.VHost, q.Name) }

// immovableReason explains why a shovel cannot move the queue's messages. It returns "" if they can be
// moved.
func (q queue) immovableReason() string {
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

// isIdle reports whether the queue is empty and has no consumers or publishers.
func (q queue) isIdle() bool {
	return q.Messages == 0 && q.consumers == 0 && !q.isPolled() && !q.isPublishedTo()
}

// numericSetting returns a numeric setting such as max-length or message-ttl. If both the argument and a
// policy set it, RabbitMQ applies the lower value. A negative number means no limit.
func (q queue) numericSetting(name string) (limit int64, limited bool) {
	for _, value := range []any{q.Arguments["x-"+name], q.Policy[name]} {
		n, isNumber := definitions.NormalizeNumber(value).(int64)
		if isNumber && n >= 0 && (!limited || n < limit) {
			limit = n
			limited = true
		}
	}
	return limit, limited
}

// stringSetting returns a string setting. The queue argument takes precedence over the policies.
func (q queue) stringSetting(name string) (value string, isSet bool) {
	value, isSet = q.Arguments["x-"+name].(string)
	if !isSet {
		value, isSet = q.Policy[name].(string)
	}
	return value, isSet
}

// hasSetting reports whether a setting is present in the queue's arguments or policies.
func (q queue) hasSetting(name string) bool {
	return q.Arguments["x-"+name] != nil || q.Policy[name] != nil
}

// isDelayQueue reports whether all messages expire after a time and are then dead-lettered. Applications
// use such queues to schedule retries.
func (q queue) isDelayQueue() bool {
	return q.hasSetting("message-ttl") && q.hasSetting("dead-letter-exchange")
}

func (q queue) hasLengthLimit() bool {
	return q.hasSetting("max-length") || q.hasSetting("max-length-bytes")
}

// rejectsWhenFull reports whether the queue rejects new messages when it reaches its length limit.
func (q queue) rejectsWhenFull() bool {
	overflow, _ := q.stringSetting("overflow")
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
	_, limited := q.numericSetting("delivery-limit")
	return limited || !q.hasSetting("delivery-limit") && q.series.LimitsDeliveries()
}

// dropsRequeued reports whether requeuing a message with basic.nack can make the queue drop the message.
// Before RabbitMQ 4.3, a requeue counts towards the delivery limit. From 4.3 on it does not. However, a
// dead-lettered message keeps the count of failed deliveries from its previous queue, so it may already be
// over a low limit, and is then dropped when it is requeued.
func (q queue) dropsRequeued() bool {
	limit, isExplicit := q.numericSetting("delivery-limit")
	isHigh := isExplicit && limit >= messages.SafeDeliveryLimit
	return q.hasDeliveryLimit() && (q.series.DropsReturnedMessages() || !isHigh)
}

// expiresUnused reports whether RabbitMQ will delete the queue because it is unused. Publishing to a queue
// does not count as use.
func (q queue) expiresUnused() bool {
	return q.hasSetting("expires") && q.consumers == 0 && !q.isPolled()
}

// exceededLimit describes the length limit that the queue would exceed if it received all messages of
// another queue. It returns "" if they fit.
func (q queue) exceededLimit(other queue) string {
	if other.Messages <= 0 {
		return ""
	}
	if limit, limited := q.numericSetting("max-length"); limited && int64(q.Messages+other.Messages) > limit {
		return fmt.Sprintf("max-length of %d", limit)
	}
	if limit, limited := q.numericSetting("max-length-bytes"); limited && q.Bytes+other.Bytes > limit {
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

// behaviorChange describes how the destination queue, to, would treat messages worse than the source queue,
// from. The result is a phrase such as "has a shorter message TTL", or "" if there is no such difference.
func behaviorChange(from, to queue) string {
	fromTTL, fromExpires := from.numericSetting("message-ttl")
	toTTL, toExpires := to.numericSetting("message-ttl")
	fromPriority, _ := from.numericSetting("max-priority")
	toPriority, _ := to.numericSetting("max-priority")
	switch {
	case toExpires && (!fromExpires || toTTL < fromTTL):
		return "has a shorter message TTL"
	case from.hasSetting("dead-letter-exchange") && deadLetterTarget(from) != deadLetterTarget(to):
		return "does not dead-letter to the same exchange with the same routing key"
	case fromPriority > toPriority:
		return "does not have the same priorities"
	}
	return ""
}

// deadLetterTarget describes where a queue sends dead-lettered messages, in a form that can be compared.
func deadLetterTarget(q queue) [4]any {
	exchange, hasExchange := q.stringSetting("dead-letter-exchange")
	key, hasKey := q.stringSetting("dead-letter-routing-key")
	return [4]any{exchange, hasExchange, key, hasKey}
}
