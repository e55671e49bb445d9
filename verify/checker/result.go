// Package checker evaluates the history of a run. It has no side effects and is deterministic, so a saved
// history can be checked again with the same result.
//
// The package uses Jepsen's terms. A message is:
//
//   - attempted when it is published,
//   - confirmed ("acknowledged" in Jepsen) when its publisher confirm arrives,
//   - lost if it was confirmed but never delivered,
//   - unexpected if it was delivered but never attempted,
//   - duplicated if it was delivered more than once, and
//   - recovered if it was delivered although it was not confirmed.
package checker

import (
	"time"

	"warren/verify/history"
)

// maxListedIDs is the maximum number of message IDs that a result lists. The counts include all messages.
const maxListedIDs = 20

// Messages is a set of messages in one category, such as the lost messages.
type Messages struct {
	Count int `json:"count"`
	// IDs lists the first messages in the set, in the order in which they were found.
	IDs []string `json:"ids,omitempty"`
}

func (m *Messages) add(id string) {
	m.Count++
	if len(m.IDs) < maxListedIDs {
		m.IDs = append(m.IDs, id)
	}
}

// Violation is a failure to meet a guarantee or an expectation.
type Violation struct {
	// Kind is one of the Kind constants.
	Kind Kind `json:"kind"`
	// Text explains what was expected and what happened instead.
	Text string `json:"text"`
	// Messages contains the messages that demonstrate the violation, if any.
	Messages Messages `json:"messages,omitzero"`
}

// Kind classifies a Violation.
type Kind string

// These are the kinds of violations.
const (
	// Lost means that a confirmed message was never delivered.
	Lost Kind = "lost"
	// Unexpected means that a delivered message was never published, or that its producer reported it as never
	// sent.
	Unexpected Kind = "unexpected"
	// ConfirmedWithoutQuorum means that a message was confirmed while no majority could store it.
	ConfirmedWithoutQuorum Kind = "confirmed-without-quorum"
	// OutOfOrder means that messages were delivered out of publish order or out of priority order.
	OutOfOrder Kind = "out-of-order"
	// OffsetLost means that a stream consumer lost its position: it received messages again that it had
	// handled long before.
	OffsetLost Kind = "offset-lost"
	// TwoActiveConsumers means that a second consumer received messages from a single-active-consumer queue.
	TwoActiveConsumers Kind = "two-active-consumers"
	// RetriedTooSoon means that a failed message was redelivered before its retry delay had passed.
	RetriedTooSoon Kind = "retried-too-soon"
	// NotLinearizable concerns the concurrent calls that declare, read and delete an exchange, a queue or a
	// policy. It means that no sequential order of those calls explains their responses.
	NotLinearizable Kind = "not-linearizable"
	// OutageTooLong means that confirms, deliveries or an application paused for longer than the limit.
	OutageTooLong Kind = "outage-too-long"
	// NotServedAgain means that an application with temporary queues stayed unserved after a fault was healed,
	// such as a subscriber that is still connected but receives nothing.
	NotServedAgain Kind = "not-served-again"
	// ThroughputNotRecovered means that the cluster did not return to its message rate from before the fault.
	ThroughputNotRecovered Kind = "throughput-not-recovered"
	// NotHealed means that a fault was still in effect at the end of the run.
	NotHealed Kind = "not-healed"
	// NotRepaired means that the cluster did not repair a fault within Expectation.RepairedWithin.
	NotRepaired Kind = "not-repaired"
	// UnexpectedRepair means that an agent made a repair during a fault that does not call for one.
	UnexpectedRepair Kind = "unexpected-repair"
	// MissingAlert means that a required alert did not fire, or fired too late.
	MissingAlert Kind = "missing-alert"
	// UnexpectedAlert means that an alert fired that neither the fault nor the workload explains.
	UnexpectedAlert Kind = "unexpected-alert"
	// RunFailed means that the run itself ended with an error.
	RunFailed Kind = "run-failed"
	// Inconclusive means that the run could not have revealed a violation.
	Inconclusive Kind = "inconclusive"
)

// Result is the outcome of checking a history.
type Result struct {
	Scenario string `json:"scenario"`
	Workload string `json:"workload,omitempty"`

	// Attempted counts all publishes. The next five fields divide them by history.Outcome.
	Attempted int `json:"attempted"`
	Confirmed int `json:"confirmed"`
	Nacked    int `json:"nacked"`
	Returned  int `json:"returned"`
	Unknown   int `json:"unknown"`
	Unsent    int `json:"unsent"`
	// Delivered counts distinct messages. Deliveries also counts repeated deliveries of the same message.
	Delivered  int `json:"delivered"`
	Deliveries int `json:"deliveries"`

	// Lost messages are a violation unless the workload's Guarantee allows them.
	Lost Messages `json:"lost"`
	// The package documentation defines unexpected, duplicated and recovered messages.
	Unexpected Messages `json:"unexpected"`
	Duplicated Messages `json:"duplicated"`
	Recovered  Messages `json:"recovered"`
	// Reordered messages reached a consumer after a later message from the same producer, and were not marked
	// as redelivered by the broker.
	Reordered Messages `json:"reordered"`

	// Overall describes all paths together. A path is a way for clients to connect, such as through the load
	// balancer. The cluster counts as available whenever any path is.
	Overall PathResult `json:"overall"`
	// Paths contains the result of each path, in the order in which the history lists them.
	Paths  []PathResult  `json:"paths"`
	Faults []FaultResult `json:"faults"`
	// Applications has an entry for each client with temporary queues that was served before the first fault.
	Applications []ApplicationResult `json:"applications,omitempty"`

	Violations []Violation `json:"violations"`
	// NotChecked has a sentence for each reason why a client could have stalled without causing a violation.
	NotChecked []string `json:"notChecked,omitempty"`
}

// Passed reports whether there are no violations.
func (r Result) Passed() bool { return len(r.Violations) == 0 }

// PathResult describes the availability and latency of one path.
type PathResult struct {
	// Path is the name of the path in the history. It is empty for all paths together.
	Path string `json:"path"`
	// Attempted and Confirmed count the messages that were published and confirmed on the path.
	Attempted int `json:"attempted"`
	Confirmed int `json:"confirmed"`
	// Confirms and Deliveries summarize the pauses between confirms and between deliveries.
	Confirms   Availability `json:"confirms"`
	Deliveries Availability `json:"deliveries"`
	// ConfirmLatency is the time from publishing a message until it is confirmed.
	ConfirmLatency Latency `json:"confirmLatency"`
}

// FaultResult describes the outages between the start of a fault and the start of the next fault, or the
// end of traffic.
type FaultResult struct {
	history.FaultWindow
	// Confirms and Deliveries contain the longest pause that overlapped this period, by path. The key ""
	// stands for all paths together.
	Confirms   map[string]time.Duration `json:"confirms"`
	Deliveries map[string]time.Duration `json:"deliveries"`
	// QueuePause is the longest time that any single queue waited for a confirm. It is set only for workloads
	// with many queues, whose outage limits apply to each queue (see Guarantee.PerQueueLimits).
	QueuePause time.Duration `json:"queuePause,omitempty"`
}
