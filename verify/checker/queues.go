package checker

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"warren/verify/history"
)

const (
	// PlainConfirmTimeout is how long the clients of many queues wait for a confirm before they connect again. A
	// queue may pause for so much longer than the path.
	PlainConfirmTimeout = 10 * time.Second
	// RateWindow is over how long the rates before and after the faults are taken.
	RateWindow = 10 * time.Second
	// formerRate is the share of its former rate to which a cluster must return.
	formerRate = 0.8
)

// queuePauses has the longest pause of each queue, of those that reach into a span. A pause lasts from a
// publish to the queue's next confirm, so it does not depend on how often the queue gets a message. Each
// queue must have a producer of its own, which publishes one message at a time.
func queuePauses(h history.History, within history.Span) map[string]time.Duration {
	longest, since := map[string]time.Duration{}, map[string]time.Duration{}
	for _, p := range h.Publishes {
		if _, waits := since[p.Producer]; !waits {
			since[p.Producer] = p.At
		}
		pause := history.Span{From: since[p.Producer], To: p.Done}
		if p.Outcome == history.Confirmed {
			delete(since, p.Producer)
			if pause.Overlaps(within) {
				longest[p.Producer] = max(longest[p.Producer], pause.Length())
			}
		}
	}
	for queue, from := range since {
		if pause := (history.Span{From: from, To: h.Traffic.To}); pause.Overlaps(within) {
			longest[queue] = max(longest[queue], pause.Length())
		}
	}
	return longest
}

// checkQueuePauses holds each queue to the limit of the load balancer's path. The path itself does not pause
// as long as any queue confirms.
func checkQueuePauses(h history.History, f FaultResult, e Expectation) []Violation {
	limit, limited := e.MaxOutage[history.LoadBalancer]
	limit += PlainConfirmTimeout
	late := 0
	for _, pause := range queuePauses(h, reach(h, f.FaultWindow)) {
		if pause > limit {
			late++
		}
	}
	if !limited || late == 0 {
		return nil
	}
	return []Violation{{Kind: OutageTooLong, Text: fmt.Sprintf(
		"During %q, %d queues confirmed nothing for longer than the limit of %s; the longest pause was %s.",
		f.Fault, late, limit, f.QueuePause.Round(time.Millisecond))}}
}

// checkRecovery compares the confirms at the end of the traffic with those before the first fault.
func checkRecovery(h history.History) []Violation {
	if len(h.Faults) == 0 {
		return nil
	}
	rate := func(until, window time.Duration) float64 {
		n := 0
		for _, p := range h.Publishes {
			if p.Outcome == history.Confirmed && p.Done > until-window && p.Done <= until {
				n++
			}
		}
		return float64(n) / window.Seconds()
	}
	// Clients that catch up after a slow start exceed their rate for a while, but not on average.
	begun := h.Faults[0].Begun
	before := min(rate(begun, RateWindow), rate(begun, max(RateWindow, begun-h.Traffic.From)))
	after := rate(h.Traffic.To, RateWindow)
	if after >= formerRate*before {
		return nil
	}
	return []Violation{{Kind: NotRecovered, Text: fmt.Sprintf(
		"The cluster confirmed %.1f messages a second before the fault, and only %.1f at the end.", before, after)}}
}

// LongestPause is the longest of the queuePauses.
func LongestPause(h history.History, within history.Span) time.Duration {
	return slices.Max(append(slices.Collect(maps.Values(queuePauses(h, within))), 0))
}
