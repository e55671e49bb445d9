package movequeue

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"warren/definitions"
	"warren/internal/english"
	"warren/operate/messages"
	"warren/topology"
)

// checkSource returns an error if the messages of a queue cannot be moved, regardless of the destination.
func checkSource(from messages.Queue) error {
	if from.Type == topology.StreamQueue {
		return errors.New("it is a stream, and reading a stream does not empty it. Publish new messages to " +
			"another stream, let the consumers finish reading this one, and then delete it")
	}
	if from.Exclusive || from.AutoDelete {
		return errors.New("RabbitMQ deletes it, with its messages, when its last client disconnects")
	}
	return nil
}

// check returns an error that lists every reason not to move the messages from one queue to the other.
// actual contains the definitions that the cluster currently has.
func (m Move) check(from, to messages.Queue, actual *definitions.Application) error {
	problems := []error{checkCapacity(from, to)}
	if err := to.CheckPermanent(); err != nil {
		problems = append(problems, fmt.Errorf("%w. Choose a permanent queue", err))
	}
	if from.Scheduled > 0 && !to.Schedules {
		problems = append(problems, fmt.Errorf("%s has %s, which a %s queue would deliver at once. Choose a "+
			"quorum queue, or wait until they are due", from, english.Plural(from.Scheduled, "scheduled message"),
			to.Type))
	}
	if m.newQueue != nil && m.newQueue.QueueType() != "" && m.newQueue.QueueType() != to.Type {
		problems = append(problems, fmt.Errorf("%s already exists as a %s queue. Choose another name", to, to.Type))
	}
	problems = append(problems, m.checkRequestedArguments(actual))
	if changes := m.behaviorChanges(from, to, actual); len(changes) > 0 && !m.AcceptChanges {
		problems = append(problems, fmt.Errorf("messages would be treated differently than before:\n  %s\n"+
			"Correct the arguments of %s or the patterns of your policies, or pass --accept-changes",
			strings.Join(changes, "\n  "), m.To))
	}
	return errors.Join(problems...)
}

// checkRequestedArguments returns an error if the new queue exists with other arguments than the operator
// requested. This happens when a move is interrupted, and is then run again with a corrected argument.
func (m Move) checkRequestedArguments(actual *definitions.Application) error {
	existing, exists := actual.Find(m.ID(m.To))
	if m.newQueue == nil || !exists {
		return nil
	}
	var differences []string
	for _, name := range slices.Sorted(maps.Keys(m.Arguments)) {
		if name == topology.QueueTypeArgument {
			continue // The type is checked separately.
		}
		found := formatArgument(existing, name)
		requested := formatArgument(*m.newQueue, name)
		if found != requested {
			differences = append(differences,
				fmt.Sprintf("%s (existing: %s, requested: %s)", name, found, requested))
		}
	}
	if len(differences) == 0 {
		return nil
	}
	return fmt.Errorf("%s already exists with other arguments, which RabbitMQ cannot change:\n  %s\n"+
		"Choose another name. If an earlier run has already moved bindings or messages to %s, move that "+
		"queue to the new name first", existing.ID, strings.Join(differences, "\n  "), m.To)
}

// formatArgument formats an argument of a queue so that equal numbers have the same text, whether they are
// stored as integers or as floating-point numbers.
func formatArgument(queue definitions.Item, name string) string {
	switch value := queue.Object("arguments")[name].(type) {
	case nil:
		return "not set"
	case string:
		return strconv.Quote(value)
	case float64:
		return strconv.FormatFloat(value, 'f', -1, 64)
	default:
		return fmt.Sprint(value)
	}
}

func checkCapacity(from, to messages.Queue) error {
	if err := to.CheckCapacity(from.Ready+from.Scheduled, from.Bytes); err != nil {
		return fmt.Errorf("%w. Raise the limit, or let consumers make room first", err)
	}
	return nil
}

// behaviorChanges returns a sentence for each way in which messages would be treated differently after the
// move, except for the changes that the operator requested.
func (m Move) behaviorChanges(from, to messages.Queue, actual *definitions.Application) []string {
	var changes []string
	compare := func(setting, before, after string) {
		if _, requested := m.Arguments["x-"+setting]; before != after && !requested {
			changes = append(changes, fmt.Sprintf("%s is %s for %s, but %s for %s.", setting, before, m.From, after,
				m.To))
		}
	}
	compare("dead-letter-exchange", formatSetting("%q", from.DeadLetterExchange),
		formatSetting("%q", to.DeadLetterExchange))
	compare("dead-letter-routing-key", formatSetting("%q", from.DeadLetterRoutingKey),
		formatSetting("%q", to.DeadLetterRoutingKey))
	compare("message-ttl", formatSetting("%s", from.MessageTTL), formatSetting("%s", to.MessageTTL))
	if formatSetting("%d", from.DeliveryLimit) != formatSetting("%d", to.DeliveryLimit) {
		compare("delivery-limit", formatSetting("%d", regularDeliveryLimit(from, actual)),
			formatSetting("%d", regularDeliveryLimit(to, actual)))
	}
	compare("dead-letter-strategy", deadLetterStrategy(from), deadLetterStrategy(to))
	compare("delayed-retry-type", cmp.Or(from.DelayedRetry, "not set"), cmp.Or(to.DelayedRetry, "not set"))
	// A lower limit matters even if the messages fit now, because later messages can push them out.
	if isLowerLimit(to.MaxLength, from.MaxLength) {
		compare("max-length", formatSetting("%d", from.MaxLength), formatSetting("%d", to.MaxLength))
	}
	if isLowerLimit(to.MaxBytes, from.MaxBytes) {
		compare("max-length-bytes", formatSetting("%d", from.MaxBytes), formatSetting("%d", to.MaxBytes))
	}
	if from.MaxLength != nil || from.MaxBytes != nil || to.MaxLength != nil || to.MaxBytes != nil {
		compare("overflow", from.Overflow, to.Overflow)
	}
	ttl := to.MessageTTL
	hasLongDelay := ttl != nil && *ttl > messages.MaxLateness && to.DeadLetterExchange != nil
	if hasLongDelay && from.MessageTTL != nil && from.Messages() > 0 {
		changes = append(changes, fmt.Sprintf("The TTL of the moved messages restarts, so they are "+
			"dead-lettered up to %s later than planned.", *ttl))
	}
	if to.Type == topology.StreamQueue {
		changes = append(changes, m.To+" is a stream, which converts messages to AMQP 1.0 and drops headers that "+
			"contain tables or arrays.")
	}
	for _, binding := range bindingsOf(actual, m.ID(m.From)) {
		id := definitions.ID{Kind: definitions.Exchange, VHost: m.VHost, Name: binding.Text("source")}
		exchange, _ := actual.Find(id)
		if exchangeType := exchange.Text("type"); !slices.Contains(statelessExchangeTypes, exchangeType) {
			changes = append(changes, fmt.Sprintf("The exchange %s has the type %s, whose routing can change, or "+
				"repeat old messages, when a binding is replaced.", id.Name, exchangeType))
		}
	}
	return slices.Compact(changes)
}

// statelessExchangeTypes lists the exchange types whose routing depends only on their bindings. The empty
// string stands for RabbitMQ's predeclared exchanges: the definitions omit them, so looking up their type
// finds nothing.
var statelessExchangeTypes = []string{"", "direct", "fanout", "topic", "headers"}

// regularDeliveryLimit returns the delivery limit of a queue without the effect of a temporary operator
// policy, which a killed command may have left behind.
func regularDeliveryLimit(q messages.Queue, actual *definitions.Application) *int64 {
	for _, policy := range actual.OfKind(definitions.OperatorPolicy) {
		if policy.VHost == q.VHost {
			q.DeliveryLimit = q.RegularDeliveryLimit(policy.Name, policy.Text("pattern"))
		}
	}
	return q.DeliveryLimit
}

// isLowerLimit reports whether limit is lower than other. A nil limit is unlimited.
func isLowerLimit(limit, other *int64) bool {
	return limit != nil && (other == nil || *limit < *other)
}

func deadLetterStrategy(q messages.Queue) string {
	if q.DeadLettersAtLeastOnce {
		return "at-least-once"
	}
	return "at-most-once"
}

func formatSetting[T any](format string, setting *T) string {
	if setting == nil {
		return "not set"
	}
	return fmt.Sprintf(format, *setting)
}
