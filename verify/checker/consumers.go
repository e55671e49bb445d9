package checker

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"warren/verify/history"
)

// handoverGrace is how long two consumers may both handle messages when one takes over from the other. The
// previous consumer still handles the messages that it has already received.
const handoverGrace = time.Second

// checkSingleActiveConsumer finds deliveries to a second consumer while the active consumer was still
// connected and no fault was in effect.
func checkSingleActiveConsumer(h history.History) []Violation {
	var misdelivered Messages
	var active string
	var lastDelivery time.Duration
	var lastFailover time.Duration // when the active consumer last changed for a legitimate reason
	for _, d := range h.Deliveries {
		// Stored messages wait in a separate queue until the end of the run, so this check does not apply to
		// them.
		if d.Path == history.Stored {
			continue
		}
		sinceLastDelivery := history.Span{From: lastDelivery - handoverGrace, To: d.At + handoverGrace}
		switch {
		// Only the last case is a violation. The same consumer may continue, and another may take over at the
		// start or after a disruption.
		case d.Consumer == active:
		case active == "", wasDisrupted(h, active, sinceLastDelivery):
			lastFailover = d.At
		case d.At-lastFailover > handoverGrace:
			misdelivered.add(d.ID)
		}
		active = d.Consumer
		lastDelivery = d.At
	}
	if misdelivered.Count == 0 {
		return nil
	}
	return []Violation{{Kind: TwoActiveConsumers, Messages: misdelivered, Text: fmt.Sprintf(
		"%d messages went to a second consumer while the active consumer was still connected.",
		misdelivered.Count)}}
}

// wasDisrupted reports whether a consumer's connection changed, or a fault was in effect, within a span.
func wasDisrupted(h history.History, consumer string, within history.Span) bool {
	connectionChanged := slices.ContainsFunc(h.Events, func(e history.Event) bool {
		return e.Kind == history.Client && e.Subject == consumer && e.At >= within.From && e.At <= within.To
	})
	faultInEffect := slices.ContainsFunc(h.Faults, func(f history.FaultWindow) bool {
		return !f.Harmless() && f.Started <= within.To && (f.Healed == 0 || f.Healed >= within.From)
	})
	return connectionChanged || faultInEffect
}

// hasPriority reports whether a message was published with a priority.
func hasPriority(p history.Publish) bool { return p.Priority > 0 }

// checkPrioritiesFirst checks the order of the stored messages, which accumulate in a separate queue and
// are consumed all at once at the end of the run. As long as high-priority messages remain in the queue, at
// least half of the messages delivered so far must be high-priority messages. A queue that ignores
// priorities fails this check, because most messages are sent without a priority.
func checkPrioritiesFirst(h history.History) []Violation {
	stored := map[string]history.Publish{}
	priorityRemaining := 0 // messages with a priority that have not been delivered yet
	for _, p := range h.Publishes {
		if p.Path == history.Stored {
			stored[p.ID] = p
		}
	}
	var order []history.Publish
	seen := map[string]bool{}
	for _, d := range h.Deliveries {
		p, ok := stored[d.ID]
		if !ok || seen[d.ID] || d.Redelivered {
			continue
		}
		seen[d.ID] = true
		order = append(order, p)
		if hasPriority(p) {
			priorityRemaining++
		}
	}
	if priorityRemaining == 0 || priorityRemaining == len(order) {
		return []Violation{{Kind: Inconclusive, Text: "The queue did not contain messages both with and without " +
			"a priority, so priorities could not be checked."}}
	}

	var tooEarly Messages
	var priorityDelivered, normalDelivered int
	for _, p := range order {
		if priorityRemaining == 0 {
			break
		}
		if hasPriority(p) {
			priorityDelivered++
			priorityRemaining--
			continue
		}
		normalDelivered++
		if normalDelivered > priorityDelivered {
			tooEarly.add(p.ID)
		}
	}
	if tooEarly.Count == 0 {
		return nil
	}
	return []Violation{{Kind: OutOfOrder, Messages: tooEarly, Text: fmt.Sprintf(
		"%d messages without a priority were delivered before waiting messages that had a priority.",
		tooEarly.Count)}}
}

// checkRetries finds messages that were redelivered less than minDelay after a failed delivery attempt.
//
// A message that was published twice is in the queue twice, and its copies cannot be told apart. The delay
// is therefore measured from the first time that any copy failed the previous attempt.
//
// The queue also counts a failure if a connection is lost while the message is in transit, but no consumer
// records that failure, so its time is unknown. Such an attempt has more retries than recorded failures,
// and its retries are not checked.
func checkRetries(h history.History, minDelay time.Duration) []Violation {
	type attempt struct {
		id       string
		failures int64 // the number of failed attempts before this one
	}
	// unobservedFailures contains, for each attempt, the number of retries minus the number of failures that
	// consumers recorded.
	unobservedFailures := map[attempt]int{}
	for _, d := range h.Deliveries {
		if d.Failures > 0 {
			unobservedFailures[attempt{d.ID, d.Failures - 1}]++
		}
		// A delivery is unfinished if the consumer rejected it, or disconnected without acknowledging it.
		if d.Unfinished {
			unobservedFailures[attempt{d.ID, d.Failures}]--
		}
	}

	firstFailure := map[attempt]time.Duration{}
	var tooSoon Messages
	retried := 0
	for _, d := range h.Deliveries {
		previous := attempt{d.ID, d.Failures - 1}
		failedAt, isRetry := firstFailure[previous]
		if isRetry && unobservedFailures[previous] <= 0 {
			retried++
			if d.At-failedAt < minDelay {
				tooSoon.add(d.ID)
			}
		}

		current := attempt{d.ID, d.Failures}
		_, alreadyFailed := firstFailure[current]
		if d.Unfinished && !alreadyFailed {
			firstFailure[current] = d.At
		}
	}

	switch {
	case retried == 0:
		return []Violation{{Kind: Inconclusive,
			Text: "No message was redelivered after a failed attempt, so the retry delay could not be checked."}}
	case tooSoon.Count == 0:
		return nil
	}
	return []Violation{{Kind: RetriedTooSoon, Messages: tooSoon, Text: fmt.Sprintf(
		"%d of %d failed messages were redelivered after less than %s.", tooSoon.Count, retried, minDelay)}}
}

// maxRepeatsPerReconnect is the number of messages that a stream consumer may receive again each time its
// connection changes. It equals the prefetch count. The consumers in package traffic keep their offset in
// memory, so they never have to go back further.
const maxRepeatsPerReconnect = 32

// checkOffsets finds stream consumers that lost their offset. Every consumer receives two copies of a
// message that was published twice, so only messages that one consumer received more often than another
// count as repeats.
func checkOffsets(h history.History) []Violation {
	deliveryCounts := map[receipt]int{}
	connectionChanges := map[string]int{} // the number of connection changes, by consumer
	for _, d := range h.Deliveries {
		if d.Path != history.Stored {
			deliveryCounts[receipt{d.ID, d.Consumer}]++
			connectionChanges[d.Consumer] = 0
		}
	}
	for _, e := range h.Events {
		if _, isConsumer := connectionChanges[e.Subject]; isConsumer && e.Kind == history.Client {
			connectionChanges[e.Subject]++
		}
	}

	repeats := map[string]Messages{}
	for _, p := range h.Publishes {
		// fewestDeliveries estimates how many copies of the message the stream contains. It is the smallest
		// number of deliveries to any consumer, but at least 1.
		fewestDeliveries := math.MaxInt
		for consumer := range connectionChanges {
			fewestDeliveries = min(fewestDeliveries, max(1, deliveryCounts[receipt{p.ID, consumer}]))
		}
		for consumer := range connectionChanges {
			if deliveryCounts[receipt{p.ID, consumer}] > fewestDeliveries {
				messages := repeats[consumer]
				messages.add(p.ID)
				repeats[consumer] = messages
			}
		}
	}

	var violations []Violation
	for _, consumer := range slices.Sorted(maps.Keys(repeats)) {
		if messages := repeats[consumer]; messages.Count > maxRepeatsPerReconnect*connectionChanges[consumer] {
			violations = append(violations, Violation{Kind: OffsetLost, Messages: messages, Text: fmt.Sprintf(
				"The %s received %d messages that it had already handled, so it did not resume at its offset.", consumer,
				messages.Count)})
		}
	}
	return violations
}
