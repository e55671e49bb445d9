package checker

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"warren/verify/history"
)

// judgeFault measures what the i-th fault of a history did to the service. What comes after a fault is its
// doing as well, until the next one begins.
func judgeFault(h history.History, s service, i int) FaultResult {
	v := FaultResult{
		FaultWindow: h.Faults[i],
		Confirms:    map[string]time.Duration{},
		Deliveries:  map[string]time.Duration{},
	}
	span := reach(h, v.FaultWindow)
	for path := range s.confirms {
		v.Confirms[path] = longestWithin(s.confirms[path], span)
		v.Deliveries[path] = longestWithin(s.deliveries[path], span)
	}
	if g, _ := GuaranteeOf(h.Workload); g.EachQueue {
		v.QueuePause = LongestPause(h, span)
	}
	return v
}

// reach is the time from the beginning of a fault to that of the next one, or to the end of the traffic.
func reach(h history.History, f history.FaultWindow) history.Span {
	if next := slices.Index(h.Faults, f) + 1; next < len(h.Faults) {
		return history.Span{From: f.Begun, To: h.Faults[next].Begun}
	}
	return history.Span{From: f.Begun, To: h.Traffic.To}
}

// longestWithin is the length of the longest gap that reaches into the span; it counts whole.
func longestWithin(gaps []history.Span, span history.Span) time.Duration {
	var longest time.Duration
	for _, g := range gaps {
		if g.Overlaps(span) {
			longest = max(longest, g.Length())
		}
	}
	return longest
}

// checkFault holds the run to what is promised under one fault. Where one consumer is active, a path may have
// no deliveries.
func checkFault(h history.History, f FaultResult, e Expectation, g Guarantee) []Violation {
	var violations []Violation
	if f.Healed == 0 {
		violations = append(violations, Violation{Kind: NotHealed, Text: fmt.Sprintf(
			"The fault %q was still in the cluster when the history ended.", f.Fault)})
	}
	if e.NoConfirms {
		violations = append(violations, checkNoConfirms(h, f.FaultWindow, e.grace())...)
	}
	if g.EachQueue {
		return append(violations, checkQueuePauses(h, f, e)...)
	}
	tooLong := func(path, what string, got, allowed time.Duration) {
		violations = append(violations, Violation{Kind: OutageTooLong, Text: fmt.Sprintf(
			"During %q, nothing was %s through %s for %s; the limit is %s.",
			f.Fault, what, pathName(path), got.Round(time.Millisecond), allowed)})
	}
	for _, path := range slices.Sorted(maps.Keys(e.MaxOutage)) {
		allowed := e.MaxOutage[path]
		served := deliveryFactor*allowed + g.Late
		switch {
		case f.Confirms[path] > allowed: // without which there is nothing to deliver
			tooLong(path, "confirmed", f.Confirms[path], allowed)
		case f.Deliveries[path] > served && (path == "" || !g.SingleActiveConsumer):
			tooLong(path, "delivered", f.Deliveries[path], served)
		}
	}
	return violations
}

// checkNoConfirms finds the confirms that arrived while no majority could have kept the message.
func checkNoConfirms(h history.History, f history.FaultWindow, grace time.Duration) []Violation {
	forbidden := history.Span{From: f.Injected + grace, To: f.Healing}
	if f.Healing == 0 {
		forbidden.To = h.Traffic.To
	}
	if f.Injected == 0 || forbidden.Length() <= 0 {
		return []Violation{{Kind: Inconclusive, Text: fmt.Sprintf(
			"The fault %q was not in effect for longer than the grace of %s, so that confirms could not be seen "+
				"to cease.",
			f.Fault, grace)}}
	}
	var confirmed Messages
	for _, p := range h.Publishes {
		if p.Outcome == history.Confirmed && p.Done >= forbidden.From && p.Done < forbidden.To {
			confirmed.add(p.ID)
		}
	}
	if confirmed.Count == 0 {
		return nil
	}
	return []Violation{{Kind: ConfirmedWithoutQuorum, Messages: confirmed, Text: fmt.Sprintf(
		"%d messages were confirmed under %q, while no majority could keep them.", confirmed.Count, f.Fault)}}
}
