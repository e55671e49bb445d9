package clients

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients/internal/transport"
)

// Since RabbitMQ 4.0, a quorum queue without a stated delivery limit has a limit of 20, and drops the
// messages that exceed it unless it has a dead-letter exchange. This file keeps a consumer's failures from
// getting a message there. Declaring queues without a limit would not do: it would not help an existing
// queue, and other programs could no longer declare the same queue without that argument.

// maxCountedFailures is the delivery count from which a consumer protects a message. AMQP does not reveal
// policies, so the consumer has to exceed a limit in a policy for that limit to take effect. This value
// exceeds the limits up to 10, and leaves nine deliveries for restarts and lost connections.
const maxCountedFailures = 11

// needsProtection reports whether further failures of a message must not be counted, because RabbitMQ's
// default delivery limit could drop it.
func (c *Consumer) needsProtection(ctx context.Context, sub *subscription, d *amqp.Delivery) bool {
	if deliveryCount(d) < maxCountedFailures || c.cfg.limitByQueue || !hasDefaultLimit(sub.Conn) {
		return false
	}
	sub.limitMu.Lock()
	defer sub.limitMu.Unlock()
	if sub.limitKnown {
		return !sub.limitStated
	}
	stated, err := c.statesLimit(ctx, sub.Conn)
	// The arguments of a queue never change, and a subscription ends with its queue.
	sub.limitStated, sub.limitKnown = stated, err == nil || isChannelException(err)
	if !stated {
		c.cfg.logger.Warn("retrying failed messages indefinitely, because the queue may drop them otherwise",
			"queue", c.queue, "error", err,
			"hint", "pass WithLimitByQueue if the queue has a dead-letter exchange or a delivery limit")
	}
	return !stated
}

// hasDefaultLimit reports whether the broker drops messages at a delivery limit that nobody has stated.
func hasDefaultLimit(conn *transport.Conn) bool {
	major, _, known := parseVersion(conn.Property("version"))
	return known && major >= 4 && conn.Property(limitsProperty) != explicitLimits
}

// maxQueueArguments is more than the number of arguments that a quorum queue supports.
const maxQueueArguments = 32

// statesLimit reports whether the arguments of the consumer's quorum queue contain a delivery limit or a
// dead-letter exchange. It requires the configure permission.
//
// AMQP 0-9-1 cannot read the arguments of a queue, but a declaration that does not match them is refused with
// the first difference. statesLimit adds that argument and tries again, until the declaration matches.
func (c *Consumer) statesLimit(ctx context.Context, conn *transport.Conn) (bool, error) {
	// RabbitMQ does not compare x-max-age for a quorum queue, but refuses to create a queue with this value. A
	// queue that has just been deleted therefore stays deleted.
	arguments := amqp.Table{amqp.QueueTypeArg: string(Quorum), "x-max-age": "never create"}
	// callOnce would wait indefinitely for a blocked connection.
	ctx, cancel := context.WithTimeout(ctx, transport.Patience)
	defer cancel()
	for range maxQueueArguments {
		_, err := callOnce(ctx, c.opener.connector, conn, "read the arguments of "+c.queue,
			conn.Latency.Extend(callTimeout), func(ch *amqp.Channel) (amqp.Queue, error) {
				return ch.QueueDeclare(c.queue, true, false, false, false, arguments)
			})
		if !errors.Is(declareError(err), ErrNotEquivalent) {
			return false, err
		}
		name, value := parseDifference(brokerReply(err).Reason)
		switch {
		case name == "x-delivery-limit" || name == "x-dead-letter-exchange":
			return true, nil
		case value == nil:
			return false, err
		}
		arguments[name] = value
	}
	return false, fmt.Errorf("queue %s has more than %d arguments", c.queue, maxQueueArguments)
}

// These patterns match the beginning and the end of the reason for which RabbitMQ refuses a declaration.
var (
	differentNamePattern  = regexp.MustCompile(`inequivalent arg '([^']+)'`)
	differentValuePattern = regexp.MustCompile(`received none but current is the value '(.*)' of type '(\w+)'$`)
)

// parseDifference returns the argument that a refused declaration lacked. The value is nil if the reason does
// not contain it, as when RabbitMQ has truncated the reason because the queue's name is long.
func parseDifference(reason string) (name string, value any) {
	if match := differentNamePattern.FindStringSubmatch(reason); match != nil {
		name = match[1]
	}
	match := differentValuePattern.FindStringSubmatch(reason)
	if match == nil {
		return name, nil
	}
	text, kind := match[1], match[2]
	switch kind {
	case "longstr":
		return name, text
	case "bool":
		return name, text == "true"
	}
	number, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return name, nil
	}
	return name, number
}
