// Package checker judges the history of a run. It is pure: the same history always gets the same result, and
// a saved history can be judged again.
//
// The vocabulary is Jepsen's: a message is attempted when it is published, acknowledged when the broker
// confirms it, lost when it was acknowledged and never delivered, unexpected when it was delivered and never
// attempted, duplicated when it was delivered more than once, recovered when it was delivered although it was
// not acknowledged.
package checker

import (
	"time"

	"warren/verify/history"
)

// maxNamed is how many message ids a result names; it counts all of them.
const maxNamed = 20

// Messages is a set of messages that deserve a mention.
type Messages struct {
	Count int `json:"count"`
	// IDs names the first of them, in the order in which they came about.
	IDs []string `json:"ids,omitempty"`
}

func (m *Messages) add(id string) {
	m.Count++
	if len(m.IDs) < maxNamed {
		m.IDs = append(m.IDs, id)
	}
}

// Violation is a broken promise.
type Violation struct {
	// Kind is one of the Kind constants.
	Kind Kind `json:"kind"`
	// Text says what was promised and what happened instead.
	Text string `json:"text"`
	// Messages are those that prove it, if any.
	Messages Messages `json:"messages,omitzero"`
}

// Kind classifies a Violation.
type Kind string

// The kinds of violations.
const (
	// Lost: a confirmed message was never delivered.
	Lost Kind = "lost"
	// Unexpected: a message was delivered that nobody published, or that its producer reported as never sent.
	Unexpected Kind = "unexpected"
	// ConfirmedWithoutQuorum: a message was confirmed while no majority could keep it.
	ConfirmedWithoutQuorum Kind = "confirmed without quorum"
	// OutOfOrder: messages overtook others that they must not overtake, or the other way round.
	OutOfOrder Kind = "out of order"
	// OffsetLost: a consumer of a stream got messages again that it had long handled.
	OffsetLost Kind = "offset lost"
	// TwoActiveConsumers: a second consumer got messages of a queue with a single active one.
	TwoActiveConsumers Kind = "two active consumers"
	// RetriedTooSoon: a message that had failed was delivered again before its time.
	RetriedTooSoon Kind = "retried too soon"
	// NotLinearizable: no order of declarations explains the answers.
	NotLinearizable Kind = "not linearizable"
	// OutageTooLong: confirms or deliveries paused for longer than promised.
	OutageTooLong Kind = "outage too long"
	// NotRecovered: the cluster did not return to its former rate.
	NotRecovered Kind = "not recovered"
	// NotHealed: a fault was still in the cluster at the end.
	NotHealed Kind = "not healed"
	// AlertMissing: an alert did not fire under a fault, or not in time.
	AlertMissing Kind = "alert missing"
	// FalseAlarm: an alert fired that nothing was there for.
	FalseAlarm Kind = "false alarm"
	// RunFailed: something went wrong with the run itself.
	RunFailed Kind = "run failed"
	// Inconclusive: the run was such that it could not have shown a broken promise.
	Inconclusive Kind = "inconclusive"
)

// Result is what a history amounts to.
type Result struct {
	Scenario string `json:"scenario"`
	Workload string `json:"workload,omitempty"`

	Attempted    int `json:"attempted"`
	Acknowledged int `json:"acknowledged"`
	Nacked       int `json:"nacked"`
	Returned     int `json:"returned"`
	Unknown      int `json:"unknown"`
	Unsent       int `json:"unsent"`
	// Delivered counts messages, Deliveries also the further deliveries of the same message.
	Delivered  int `json:"delivered"`
	Deliveries int `json:"deliveries"`

	// Lost messages are a violation unless the Guarantee allows for them.
	Lost       Messages `json:"lost"`
	Unexpected Messages `json:"unexpected"`
	Duplicated Messages `json:"duplicated"`
	Recovered  Messages `json:"recovered"`
	// Reordered messages reached a consumer after a later message of the same producer, although the broker
	// did not mark them as redelivered.
	Reordered Messages `json:"reordered"`

	// Overall is the service as a whole: a moment is served when any of Paths was.
	Overall PathResult `json:"overall"`
	// Paths are in the order of the history.
	Paths  []PathResult  `json:"paths"`
	Faults []FaultResult `json:"faults"`

	Violations []Violation `json:"violations"`
}

// Passed reports whether every promise was kept.
func (v Result) Passed() bool { return len(v.Violations) == 0 }

// PathResult is how one path served its clients.
type PathResult struct {
	// Path is as in the history; empty for all paths together.
	Path         string       `json:"path"`
	Attempted    int          `json:"attempted"`
	Acknowledged int          `json:"acknowledged"`
	Confirms     Availability `json:"confirms"`
	Deliveries   Availability `json:"deliveries"`
	// ConfirmLatency is from publish to confirm.
	ConfirmLatency Latency `json:"confirmLatency"`
}

// FaultResult is what one fault did to the service, from its beginning until the next fault began or traffic
// stopped.
type FaultResult struct {
	history.FaultWindow
	// Confirms and Deliveries are the longest outages that the fault had a part in, by path; "" is all paths
	// together.
	Confirms   map[string]time.Duration `json:"confirms"`
	Deliveries map[string]time.Duration `json:"deliveries"`
	// QueuePause is the longest pause of any queue, where each is judged by itself.
	QueuePause time.Duration `json:"queuePause,omitempty"`
}
