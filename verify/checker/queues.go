package checker

import (
	"fmt"
	"time"

	"warren/verify/history"
)

const (
	// PlainConfirmTimeout is how long a client of the many-queues workload waits for a confirm before it
	// reconnects. These clients are "plain" because they use amqp091-go directly instead of Warren's client
	// library. [checkQueuePauses] adds this timeout to the longest outage that it allows a queue.
	PlainConfirmTimeout = 10 * time.Second
	// RateWindow is the period over which the confirm rate is measured before and after the faults.
	RateWindow = 10 * time.Second
	// minRecoveredFraction is the lowest acceptable confirm rate at the end of a run, as a fraction of the rate
	// before the first fault.
	minRecoveredFraction = 0.8
)

// queuePauses returns the longest pause of each queue, among the pauses that overlap the span within. A
// pause lasts from a publish until the queue's next confirm, so its length does not depend on how often the
// queue receives a message. Each queue must have its own producer, which is named after the queue and
// publishes one message at a time.
func queuePauses(h history.History, within history.Span) map[string]time.Duration {
	longest := map[string]time.Duration{}
	waitingSince := map[string]time.Duration{}
	for _, p := range h.Publishes {
		if _, isWaiting := waitingSince[p.Producer]; !isWaiting {
			waitingSince[p.Producer] = p.At
		}
		pause := history.Span{From: waitingSince[p.Producer], To: p.Done}
		if p.Outcome == history.Confirmed {
			delete(waitingSince, p.Producer)
			if pause.Overlaps(within) {
				longest[p.Producer] = max(longest[p.Producer], pause.Length())
			}
		}
	}
	// These queues were still waiting for a confirm at the end, so their pauses last until the traffic stops.
	for queue, from := range waitingSince {
		if pause := (history.Span{From: from, To: h.Traffic.To}); pause.Overlaps(within) {
			longest[queue] = max(longest[queue], pause.Length())
		}
	}
	return longest
}

// checkQueuePauses checks each queue against the outage limit for the load balancer path. Checking the path
// as a whole is not enough, because the path shows no pause as long as any one queue is confirming.
func checkQueuePauses(h history.History, f FaultResult, e Expectation) []Violation {
	limit, limited := e.MaxOutage[history.LoadBalancer]
	limit += PlainConfirmTimeout
	slowQueues := 0
	for _, pause := range queuePauses(h, attributedSpan(h, f.FaultWindow)) {
		if pause > limit {
			slowQueues++
		}
	}
	if !limited || slowQueues == 0 {
		return nil
	}
	return []Violation{{Kind: OutageTooLong, Text: fmt.Sprintf(
		"During %q, %d queues confirmed nothing for longer than the limit of %s; the longest pause was %s.",
		f.Fault, slowQueues, limit, f.QueuePause.Round(time.Millisecond))}}
}

// checkRecovery compares the confirm rate at the end of traffic with the rate before the first fault.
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
	// Clients that are catching up after a slow start briefly exceed their average rate, so use the lower of
	// the recent rate and the average.
	faultStart := h.Faults[0].Started
	before := min(rate(faultStart, RateWindow), rate(faultStart, max(RateWindow, faultStart-h.Traffic.From)))
	after := rate(h.Traffic.To, RateWindow)
	if after >= minRecoveredFraction*before {
		return nil
	}
	return []Violation{{Kind: ThroughputNotRecovered, Text: fmt.Sprintf(
		"The cluster confirmed %.1f messages per second before the fault, and only %.1f at the end.", before,
		after)}}
}

// LongestPause returns the longest time that any queue waited for a confirm, among the pauses that overlap
// a span.
func LongestPause(h history.History, within history.Span) time.Duration {
	var longest time.Duration
	for _, pause := range queuePauses(h, within) {
		longest = max(longest, pause)
	}
	return longest
}
