package checker

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"warren/verify/history"
)

// Guarantee is what a kind of queue, and a way to use it, is promised whatever fails. That nothing appears
// which nobody sent is promised always.
type Guarantee struct {
	// Workload is the name of the way to use it, as in history.History.
	Workload string
	// Unreplicated says that the messages are on one node only. What was in the queue while a fault hit that
	// node may be lost, and nobody is served while it is down.
	Unreplicated bool
	// Unsynced says that messages are confirmed before they are synced. Those that are in the queue when most
	// nodes lose what they have not synced may be lost.
	Unsynced bool
	// Everyone says that the consumer of each path gets every message, not one of them all. After a lost
	// connection it goes on where it was.
	Everyone bool
	// Ordered says that messages of one producer arrive in the order in which they were sent. Those that the
	// broker marks as redelivered are left out. Producers wait for each confirm before the next message, since
	// one that is published again may be overtaken. Those of other queues do not wait, so Verdict.Reordered is
	// only counted there.
	Ordered bool
	// SingleActiveConsumer says that one consumer at a time gets messages, and that the others wait until it is
	// gone.
	SingleActiveConsumer bool
	// PrioritiesFirst says that messages with a priority overtake those without, where messages wait.
	PrioritiesFirst bool
	// RetryAfter is how long a message whose handling has failed waits at least until it is delivered again.
	RetryAfter time.Duration
	// Late is how much longer deliveries may pause than those of other workloads.
	Late time.Duration
	// Linearizable says that the clients of a node see declarations take effect one after the other. Between
	// nodes that is not promised: each answers by its own copy.
	Linearizable bool
	// EachQueue says that there are many queues, whose pauses are judged one by one, and that the cluster
	// returns to its former rate.
	EachQueue bool
	// ExplainedAlerts may fire because of the workload, whatever the fault. ImpossibleAlerts need not fire under
	// any, because the workload has no queue to which that happens.
	ExplainedAlerts, ImpossibleAlerts []string
}

// guarantees are what is promised, by workload. The results follow from this table.
var guarantees = []Guarantee{
	{Workload: "quorum"},
	{
		Workload: "classic", Unreplicated: true,
		ExplainedAlerts:  []string{"QueueDown", "NothingConfirmed"}, // its queue is down with its node
		ImpossibleAlerts: []string{"QueueWithoutLeader", "ReplicasOffline"},
	},
	{Workload: "stream", Unsynced: true, Everyone: true, Ordered: true},
	{Workload: "dead-letters", Late: deadLetterRetried, ExplainedAlerts: []string{"DeadLetters"}},
	{Workload: "single-active-consumer", Ordered: true, SingleActiveConsumer: true, Late: lostConsumerNoticed},
	{Workload: "priorities", PrioritiesFirst: true},
	{Workload: "delayed-retry", RetryAfter: RetryDelay},
	{Workload: "hanging-consumers"},
	{Workload: "flood"},
	// The queues that its clients contest are down with their node.
	{Workload: "declarations", Linearizable: true, ExplainedAlerts: []string{"QueueDown"}},
	{Workload: "many-queues", EachQueue: true},
}

const (
	// deadLetterRetried is after how long RabbitMQ has tried a dead letter again that its new queue has refused,
	// as while that elects a leader. Every three minutes, it tries those again that have waited for as long
	// (dead_letter_worker_publisher_confirm_timeout). With 32 of them, it sends no others.
	deadLetterRetried = 6 * time.Minute
	// lostConsumerNoticed is how long the broker may take to notice, by missing heartbeats, that the active
	// consumer is gone. Then it activates another one.
	lostConsumerNoticed = 15 * time.Second
)

// RetryDelay is how long the queue of the workload "delayed-retry" is told to keep what has failed.
const RetryDelay = time.Second

// GuaranteeOf returns what a workload is promised. The empty name is that of the usual one, a quorum queue.
func GuaranteeOf(workload string) (Guarantee, bool) {
	if workload == "" {
		return guarantees[0], true
	}
	i := slices.IndexFunc(guarantees, func(g Guarantee) bool { return g.Workload == workload })
	if i < 0 {
		return Guarantee{}, false
	}
	return guarantees[i], true
}

// String says in plain words what is promised.
func (g Guarantee) String() string {
	promises := []string{"No confirmed message is lost and none appears that was not sent."}
	if g.Unreplicated {
		promises[0] = "No message appears that was not sent. Confirmed messages that are in the queue while a " +
			"fault hits its node may be lost; all others are delivered."
	}
	for _, p := range []struct {
		made bool
		text string
	}{
		{g.Unsynced, "If most nodes lose their power, confirmed messages may be lost: they are not synced."},
		{g.Everyone, "Each consumer gets every message, and after a lost connection goes on where it was."},
		{g.Ordered, "The messages of a producer arrive in order."},
		{g.SingleActiveConsumer, "One consumer at a time gets messages."},
		{g.PrioritiesFirst, "Messages with a priority overtake those without."},
		{g.RetryAfter > 0, fmt.Sprintf("A message that has failed is not tried again for %s.", g.RetryAfter)},
		{g.Late > 0, fmt.Sprintf("Deliveries may pause for %s longer than usual.", g.Late)},
		{g.Linearizable, "The clients of a node see declarations take effect one after the other, within a " +
			"second."},
		{g.EachQueue, fmt.Sprintf("The cluster returns to its former rate. Limits are for each queue's "+
			"confirms through the load balancer, and %s longer than stated.", PlainConfirmTimeout)},
	} {
		if p.made {
			promises = append(promises, p.text)
		}
	}
	return strings.Join(promises, " ")
}

// With says what is promised under a fault in words, with what is expected of that fault.
func (g Guarantee) With(e Expectation) string {
	if g.Unreplicated {
		return g.String()
	}
	return strings.TrimSpace(g.String() + " " + e.String())
}

// checkGuarantee holds the run to what its queues are promised.
func checkGuarantee(h history.History, v Result, g Guarantee, promises map[string]Expectation) []Violation {
	excuses := excusesOf(h, g, promises)
	violations := checkMessages(h, v, g, excuses)
	if g.Everyone && h.Drained {
		violations = append(violations, checkEveryone(h, excuses)...)
		violations = append(violations, checkOffsets(h)...)
	}
	if n := v.Reordered.Count; n > 0 && g.Ordered {
		violations = append(violations, Violation{Kind: OutOfOrder, Messages: v.Reordered, Text: fmt.Sprintf(
			"%d messages arrived after a later message of the same producer.", n)})
	}
	if g.SingleActiveConsumer {
		violations = append(violations, checkSingleActiveConsumer(h)...)
	}
	if g.PrioritiesFirst {
		violations = append(violations, checkPrioritiesFirst(h)...)
	}
	if g.RetryAfter > 0 {
		violations = append(violations, checkRetries(h, g.RetryAfter)...)
	}
	if g.EachQueue {
		violations = append(violations, checkRecovery(h)...)
	}
	if g.Linearizable {
		violations = append(violations, checkDeclarations(h)...)
	}
	return violations
}

// checkMessages holds the run to what is promised of each message.
func checkMessages(h history.History, v Result, g Guarantee, excuses []excuse) []Violation {
	var violations []Violation
	if lost := lostWithoutExcuse(h, g, excuses); lost.Count > 0 {
		violations = append(violations, Violation{Kind: Lost, Messages: lost, Text: fmt.Sprintf(
			"%d of %d confirmed messages were never delivered.", lost.Count, v.Acknowledged)})
	}
	if n := v.Unexpected.Count; n > 0 {
		violations = append(violations, Violation{Kind: Unexpected, Messages: v.Unexpected, Text: fmt.Sprintf(
			"%d messages were delivered that nobody published, or that their producers reported as never sent.", n)})
	}
	return violations
}

// finished are the messages that a consumer has received and did not give back.
func finished(h history.History) map[string]bool {
	finished := make(map[string]bool, len(h.Publishes))
	for _, d := range h.Deliveries {
		if !d.Unfinished {
			finished[d.ID] = true
		}
	}
	return finished
}

// checkEveryone finds the consumers that have not received every confirmed message. Where there are excuses,
// it judges only what a consumer had passed before the first of them began: it had received a later message
// of the same producer.
func checkEveryone(h history.History, excuses []excuse) []Violation {
	before := time.Duration(math.MaxInt64)
	for _, e := range excuses {
		before = min(before, e.Begun)
	}
	received := make(map[receipt]time.Duration, len(h.Deliveries)) // when first, by the path of the consumer
	for _, d := range slices.Backward(h.Deliveries) {
		received[receipt{d.ID, d.Path}] = d.At
	}
	anyone := finished(h)
	var violations []Violation
	for _, path := range h.Paths {
		passed := map[string]time.Duration{} // by producer: when the last message was published that came before
		for _, p := range h.Publishes {
			if at, ok := received[receipt{p.ID, path}]; ok && at < before {
				passed[p.Producer] = p.At
			}
		}
		var missed Messages
		for _, p := range h.Publishes {
			_, got := received[receipt{p.ID, path}]
			if p.Outcome == history.Confirmed && p.Path != history.Stored && anyone[p.ID] && !got &&
				(len(excuses) == 0 || p.At < passed[p.Producer]) {
				missed.add(p.ID)
			}
		}
		if missed.Count > 0 {
			violations = append(violations, Violation{Kind: Lost, Messages: missed, Text: fmt.Sprintf(
				"%d messages that others received did not reach the consumer over %q.", missed.Count, path)})
		}
	}
	return violations
}
