package checker

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"warren/verify/history"
)

// Guarantee describes what the clients of a workload can rely on during any fault. A workload is a queue
// type and a way of using it. In addition to what the fields describe, every workload can rely on each
// delivered message having actually been sent.
type Guarantee struct {
	// Workload is the name of the workload, as in history.History.
	Workload string
	// Unreplicated is true if the messages are stored on only one node. Messages that are in the queue when a
	// fault affects that node may be lost, and the queue is unavailable while the node is down.
	Unreplicated bool
	// Unsynced is true if messages are confirmed before they are synced to disk. Messages may then be lost if
	// a majority of the nodes lose their unsynced data.
	Unsynced bool
	// FanOut is true if every consumer receives every message, rather than sharing the messages with the other
	// consumers. After losing its connection, a consumer resumes at its offset.
	FanOut bool
	// Ordered is true if the messages of each producer must arrive in the order in which they were sent,
	// except for messages that the broker marks as redelivered. Producers then wait for each confirm before
	// they publish the next message, because a republished message could otherwise be overtaken. Producers in
	// other workloads do not wait, so Result.Reordered is only informational for them.
	Ordered bool
	// SingleActiveConsumer is true if only one consumer at a time receives messages, and the others wait until
	// it disconnects.
	SingleActiveConsumer bool
	// PrioritiesFirst is true if, in a backlog, messages with a priority overtake messages without one.
	PrioritiesFirst bool
	// RetryAfter is the minimum time before a message is redelivered after a failed attempt.
	RetryAfter time.Duration
	// ExtraDeliveryPause is added to the longest pause in deliveries that a fault may cause.
	ExtraDeliveryPause time.Duration
	// Linearizable is true if declarations are linearizable for the clients of one node. This is not
	// guaranteed across nodes, because each node reads from its own copy of the metadata.
	Linearizable bool
	// PerQueueLimits is true if the workload has many queues. Outage limits then apply to each queue, and the
	// cluster must return to its previous rate after the fault.
	PerQueueLimits bool
	// ExplainedAlerts lists the alerts that may fire because of the workload, regardless of the fault.
	// ImpossibleAlerts lists the alerts that need not fire even if the fault normally requires them, because
	// the workload has no queue that could trigger them.
	ExplainedAlerts, ImpossibleAlerts []string
}

// guarantees lists the guarantee of each workload. This table determines which checks are run.
var guarantees = []Guarantee{
	{Workload: "quorum"},
	{
		Workload: "classic", Unreplicated: true,
		// A classic queue is unavailable while its node is down.
		ExplainedAlerts:  []string{"RabbitMQQueueDown", "RabbitMQNoPublisherConfirms"},
		ImpossibleAlerts: []string{"RabbitMQQueueWithoutLeader", "RabbitMQReplicaOffline"},
	},
	{Workload: "stream", Unsynced: true, FanOut: true, Ordered: true},
	{Workload: "dead-letters", ExtraDeliveryPause: deadLetterRetryDelay,
		ExplainedAlerts: []string{"RabbitMQMessagesDeadLettered"}},
	{Workload: "single-active-consumer", Ordered: true, SingleActiveConsumer: true,
		ExtraDeliveryPause: consumerFailoverDelay},
	{Workload: "priorities", PrioritiesFirst: true},
	{Workload: "delayed-retry", RetryAfter: RetryDelay},
	{Workload: "hanging-consumers"},
	{Workload: "overflow"},
	// This workload declares classic queues, which are unavailable while their node is down.
	{Workload: "declarations", Linearizable: true, ExplainedAlerts: []string{"RabbitMQQueueDown"}},
	{Workload: "many-queues", PerQueueLimits: true},
}

const (
	// deadLetterRetryDelay is the longest time until RabbitMQ retries a dead-lettered message that the target
	// queue has rejected, for example during a leader election. Every three minutes, RabbitMQ retries the
	// messages that have waited for at least three minutes (dead_letter_worker_publisher_confirm_timeout), so
	// a message can wait for up to six. Once 32 messages are waiting for a retry, RabbitMQ does not
	// dead-letter any others, so all deliveries can pause for that long.
	deadLetterRetryDelay = 6 * time.Minute
	// consumerFailoverDelay is how long the broker may take to detect, through missed heartbeats, that the
	// active consumer is gone. It then activates another consumer.
	consumerFailoverDelay = 15 * time.Second
)

// RetryDelay is the retry delay that is configured on the queue of the "delayed-retry" workload.
const RetryDelay = time.Second

// GuaranteeOf returns the guarantee of a workload, and whether the workload is known. The empty name stands
// for the default workload, which uses a quorum queue.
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

// String describes the guarantee in plain English.
func (g Guarantee) String() string {
	var sentences []string
	if g.Unreplicated {
		sentences = append(sentences, "Every delivered message was actually sent. Confirmed messages that are "+
			"in the queue when a fault affects its node may be lost, but all others are delivered.")
	} else {
		sentences = append(sentences, "No confirmed message is lost and every delivered message was actually sent.")
	}
	if g.Unsynced {
		sentences = append(sentences, "If a majority of the nodes lose power, confirmed messages may be lost, "+
			"because they are not synced to disk.")
	}
	if g.FanOut {
		sentences = append(sentences,
			"Each consumer receives every message, and resumes at its offset after losing its connection.")
	}
	if g.Ordered {
		sentences = append(sentences, "The messages of each producer arrive in order.")
	}
	if g.SingleActiveConsumer {
		sentences = append(sentences, "Only one consumer at a time receives messages.")
	}
	if g.PrioritiesFirst {
		sentences = append(sentences, "Messages with a priority overtake those without.")
	}
	if g.RetryAfter > 0 {
		sentences = append(sentences, fmt.Sprintf("A failed message is not retried for at least %s.", g.RetryAfter))
	}
	if g.ExtraDeliveryPause > 0 {
		sentences = append(sentences,
			fmt.Sprintf("Deliveries may pause for %s longer than usual.", g.ExtraDeliveryPause))
	}
	if g.Linearizable {
		sentences = append(sentences,
			"For the clients of one node, declarations take effect in a consistent order, within a second.")
	}
	if g.PerQueueLimits {
		sentences = append(sentences, fmt.Sprintf("The cluster returns to its previous rate. Limits apply to "+
			"each queue's confirms through the load balancer, and are %s longer than stated.", PlainConfirmTimeout))
	}
	return strings.Join(sentences, " ")
}

// Describe describes the guarantee together with the expectation of a fault, in plain English.
func (g Guarantee) Describe(e Expectation) string {
	if g.Unreplicated {
		return g.String()
	}
	return strings.TrimSpace(g.String() + " " + e.String())
}

// checkGuarantee checks a history against the guarantee of its workload.
func checkGuarantee(
	h history.History, result Result, g Guarantee, expectations map[string]Expectation,
) []Violation {
	lossyFaults := findLossyFaults(h, g, expectations)
	violations := checkMessages(h, result, g, lossyFaults)
	if g.FanOut && h.Drained {
		violations = append(violations, checkFanOut(h, lossyFaults)...)
		violations = append(violations, checkOffsets(h)...)
	}
	if n := result.Reordered.Count; n > 0 && g.Ordered {
		violations = append(violations, Violation{Kind: OutOfOrder, Messages: result.Reordered, Text: fmt.Sprintf(
			"%d messages arrived after a later message from the same producer.", n)})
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
	if g.PerQueueLimits {
		violations = append(violations, checkRecovery(h)...)
	}
	if g.Linearizable {
		violations = append(violations, checkDeclarations(h)...)
	}
	return violations
}

// checkMessages checks that no confirmed message was lost, and that every delivered message was actually
// sent.
func checkMessages(h history.History, result Result, g Guarantee, lossyFaults []lossyFault) []Violation {
	var violations []Violation
	if lost := unexplainedLosses(h, g, lossyFaults); lost.Count > 0 {
		violations = append(violations, Violation{Kind: Lost, Messages: lost, Text: fmt.Sprintf(
			"%d of %d confirmed messages were never delivered.", lost.Count, result.Confirmed)})
	}
	if n := result.Unexpected.Count; n > 0 {
		violations = append(violations, Violation{Kind: Unexpected, Messages: result.Unexpected, Text: fmt.Sprintf(
			"%d delivered messages were never published, or were reported as never sent by their producers.", n)})
	}
	return violations
}

// finishedMessages returns the IDs of the messages that a consumer received and finished handling.
func finishedMessages(h history.History) map[string]bool {
	ids := make(map[string]bool, len(h.Publishes))
	for _, d := range h.Deliveries {
		if !d.Unfinished {
			ids[d.ID] = true
		}
	}
	return ids
}

// checkFanOut finds the consumers that missed a confirmed message that another consumer received. There is
// one consumer on each path (each way in which clients connect).
//
// A lossy fault is one during which the workload may lose messages. If there are any, a consumer may have
// missed a message because it was lost before the consumer got to it. The message then only counts as
// missed if the consumer skipped it: before the first lossy fault, it had already received a later message
// from the same producer.
func checkFanOut(h history.History, lossyFaults []lossyFault) []Violation {
	firstLossyFault := time.Duration(math.MaxInt64)
	for _, f := range lossyFaults {
		firstLossyFault = min(firstLossyFault, f.Started)
	}

	// receivedAt records when the consumer on each path first received each message.
	receivedAt := make(map[receipt]time.Duration, len(h.Deliveries))
	// Iterate backward, so that the earliest delivery is written last.
	for _, d := range slices.Backward(h.Deliveries) {
		receivedAt[receipt{d.ID, d.Path}] = d.At
	}
	delivered := finishedMessages(h)

	var violations []Violation
	for _, path := range h.Paths {
		// readUpTo records, for each producer, the publish time of the latest message that the consumer
		// received before the first lossy fault.
		readUpTo := map[string]time.Duration{}
		for _, p := range h.Publishes {
			if firstReceipt, ok := receivedAt[receipt{p.ID, path}]; ok && firstReceipt < firstLossyFault {
				readUpTo[p.Producer] = p.At
			}
		}

		var missed Messages
		for _, p := range h.Publishes {
			_, received := receivedAt[receipt{p.ID, path}]
			expected := p.Outcome == history.Confirmed && p.Path != history.Stored && delivered[p.ID]
			excused := len(lossyFaults) > 0 && p.At >= readUpTo[p.Producer]
			if expected && !received && !excused {
				missed.add(p.ID)
			}
		}
		if missed.Count > 0 {
			violations = append(violations, Violation{Kind: Lost, Messages: missed, Text: fmt.Sprintf(
				"%d messages that other consumers received did not reach the consumer on the path %q.", missed.Count,
				path)})
		}
	}
	return violations
}
