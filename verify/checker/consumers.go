package checker

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"warren/verify/history"
)

// handover is how long two consumers may both handle messages when one takes over from the other: what the
// first has received already, it still handles.
const handover = time.Second

// checkSingleActiveConsumer finds deliveries to a second consumer while the active one was still connected
// and no fault was in effect.
func checkSingleActiveConsumer(h history.History) []Violation {
	var shared Messages
	var active string
	var last, replaced time.Duration // the last delivery, and when another consumer took over for a reason
	for _, d := range h.Deliveries {
		if d.Path == history.Stored {
			continue
		}
		switch {
		case d.Consumer == active:
		case active == "", disturbed(h, active, history.Span{From: last - handover, To: d.At + handover}):
			replaced = d.At
		case d.At-replaced > handover:
			shared.add(d.ID)
		}
		active, last = d.Consumer, d.At
	}
	if shared.Count == 0 {
		return nil
	}
	return []Violation{{Kind: TwoActiveConsumers, Messages: shared, Text: fmt.Sprintf(
		"%d messages went to a second consumer while the active one was still connected.", shared.Count)}}
}

// disturbed reports whether something happened to a consumer within a span: to its connection, or by a fault.
func disturbed(h history.History, consumer string, within history.Span) bool {
	return slices.ContainsFunc(h.Events, func(e history.Event) bool {
		return e.Kind == history.Client && e.Subject == consumer && e.At >= within.From && e.At <= within.To
	}) || slices.ContainsFunc(h.Faults, func(f history.FaultWindow) bool {
		return !f.Harmless() && f.Begun <= within.To && (f.Healed == 0 || f.Healed >= within.From)
	})
}

// urgent reports whether a message has a priority.
func urgent(p history.Publish) bool { return p.Priority > 0 }

// checkPrioritiesFirst looks at the messages that were stored and then consumed in one go. As long as some
// with a priority are left, no more without than with one may have been delivered. In a queue that ignores
// priorities it is as many as were sent, which is more.
func checkPrioritiesFirst(h history.History) []Violation {
	stored := map[string]history.Publish{}
	left := 0 // urgent messages that are still to come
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
		if urgent(p) {
			left++
		}
	}
	if left == 0 || left == len(order) {
		return []Violation{{Kind: Inconclusive, Text: "There were not both messages with and without a priority " +
			"in a queue, so that none could overtake another."}}
	}
	var late Messages
	before, behind := 0, 0
	for _, p := range order {
		if left == 0 {
			break
		}
		if urgent(p) {
			before++
			left--
			continue
		}
		if behind++; behind > before {
			late.add(p.ID)
		}
	}
	if late.Count == 0 {
		return nil
	}
	return []Violation{{Kind: OutOfOrder, Messages: late, Text: fmt.Sprintf(
		"%d messages without a priority came before others that have one and were waiting as well.", late.Count)}}
}

// checkRetries finds messages that were delivered again too soon after their handling had failed. A message
// that was published twice is in the queue twice, and nobody can tell which of the two comes again. So what
// counts is when the first of them had failed as often as was needed. If a message came again more often than
// anybody has seen it fail, a connection was lost with it on the way, and nobody can tell when it failed.
func checkRetries(h history.History, after time.Duration) []Violation {
	type attempt struct {
		id       string
		failures int64 // before it
	}
	unseen := map[attempt]int{}
	for _, d := range h.Deliveries {
		if d.Failures > 0 {
			unseen[attempt{d.ID, d.Failures - 1}]++
		}
		if d.Unfinished {
			unseen[attempt{d.ID, d.Failures}]--
		}
	}
	failed := map[attempt]time.Duration{}
	var soon Messages
	retried := 0
	for _, d := range h.Deliveries {
		last := attempt{d.ID, d.Failures - 1}
		if at, again := failed[last]; again && unseen[last] <= 0 {
			retried++
			if d.At-at < after {
				soon.add(d.ID)
			}
		}
		this := attempt{d.ID, d.Failures}
		if _, before := failed[this]; d.Unfinished && !before {
			failed[this] = d.At
		}
	}
	switch {
	case retried == 0:
		return []Violation{{Kind: Inconclusive, Text: "No message was delivered again after its handling had " +
			"failed."}}
	case soon.Count == 0:
		return nil
	}
	return []Violation{{Kind: RetriedTooSoon, Messages: soon, Text: fmt.Sprintf(
		"%d of %d messages that had failed were delivered again within less than %s.", soon.Count, retried, after)}}
}

// mostRepeated is how many messages a consumer may get again for each change of its connection: as many as
// the broker sends ahead. Traffic's consumers keep their offset in memory.
const mostRepeated = 32

// checkOffsets finds the consumers of a stream that forgot where they were. All of them get twice what was
// published twice, so what counts is what one consumer got more often than another.
func checkOffsets(h history.History) []Violation {
	times := map[receipt]int{}
	consumers := map[string]int{} // with the changes of their connections
	for _, d := range h.Deliveries {
		if d.Path != history.Stored {
			times[receipt{d.ID, d.Consumer}]++
			consumers[d.Consumer] = 0
		}
	}
	for _, e := range h.Events {
		if _, consumes := consumers[e.Subject]; consumes && e.Kind == history.Client {
			consumers[e.Subject]++
		}
	}
	again := map[string]Messages{}
	for _, p := range h.Publishes {
		fewest := math.MaxInt
		for consumer := range consumers {
			fewest = min(fewest, max(1, times[receipt{p.ID, consumer}]))
		}
		for consumer := range consumers {
			if times[receipt{p.ID, consumer}] > fewest {
				messages := again[consumer]
				messages.add(p.ID)
				again[consumer] = messages
			}
		}
	}
	var violations []Violation
	for _, consumer := range slices.Sorted(maps.Keys(again)) {
		if messages := again[consumer]; messages.Count > mostRepeated*consumers[consumer] {
			violations = append(violations, Violation{Kind: OffsetLost, Messages: messages, Text: fmt.Sprintf(
				"The %s got %d messages again that it had handled: it did not go on where it was.", consumer,
				messages.Count)})
		}
	}
	return violations
}
