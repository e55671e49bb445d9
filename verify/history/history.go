// Package history records a run against a cluster: every publish and its outcome, every delivery, and every
// fault that was injected. A Recorder collects the history while traffic is running, and package checker
// evaluates it. A History can be saved as JSON lines and evaluated later.
//
// All times in a history are offsets from its start, measured on the monotonic clock of the recording
// machine, so changes to the wall clock do not affect them. In JSON, they are integers in nanoseconds.
package history

import (
	"cmp"
	"slices"
	"time"
)

// Outcome is the result of a publish, as observed by the producer.
type Outcome string

// These are the possible outcomes of a publish.
const (
	// Confirmed means that the broker took responsibility for the message (basic.ack).
	Confirmed Outcome = "confirmed"
	// Nacked means that the broker refused the message (basic.nack).
	Nacked Outcome = "nacked"
	// Returned means that the message was unroutable (basic.return).
	Returned Outcome = "returned"
	// Unknown means that the broker did not respond, or that the connection was lost first. The message may or
	// may not be in the queue.
	Unknown Outcome = "unknown"
	// Unsent means that the message was never written to a connection, so it is definitely not in a queue.
	Unsent Outcome = "unsent"
)

// Publish is one attempt to publish one message.
type Publish struct {
	// ID is the message ID, which is unique within the history.
	ID string `json:"id"`
	// Producer is the name of the client. The publishes of each producer are recorded in the order in which
	// they were attempted.
	Producer string `json:"producer"`
	// Path is the way in which the producer connects to the cluster: one of the constants [LoadBalancer],
	// [VirtualAddress], [AnyNode] and [Stored], or the name of a node.
	Path string `json:"path"`
	// At is when the publish was attempted, and Done is when its outcome became known. Done is 0 until then.
	At      time.Duration `json:"at"`
	Done    time.Duration `json:"done,omitempty"`
	Outcome Outcome       `json:"outcome"`
	// Priority is the priority of the message.
	Priority uint8 `json:"priority,omitempty"`
	// Error is the reason why the message was not confirmed.
	Error string `json:"error,omitempty"`
}

// Delivery is one message that reached a consumer.
type Delivery struct {
	// ID is the message ID, as in Publish.ID.
	ID       string `json:"id"`
	Consumer string `json:"consumer"`
	// Path is the route by which the consumer is connected, as in Publish.Path.
	Path string        `json:"path"`
	At   time.Duration `json:"at"`
	// Redelivered is the broker's flag for a message that may have been delivered before.
	Redelivered bool `json:"redelivered,omitempty"`
	// Unfinished is true if the consumer rejected the message or disconnected without acknowledging it.
	Unfinished bool `json:"unfinished,omitempty"`
	// Failures is the number of previous failed deliveries, as counted by the queue.
	Failures int64 `json:"failures,omitempty"`
}

// Kind classifies an Event.
type Kind string

// These are the kinds of events.
const (
	// Phase marks the start of a phase of the run, such as "warm-up" or "hold".
	Phase Kind = "phase"
	// Fault marks the injection or healing of a fault.
	Fault Kind = "fault"
	// Client marks a state change of a producer or a consumer.
	Client Kind = "client"
	// Note is any other information that helps to interpret the history.
	Note Kind = "note"
)

// ConnectedTo starts the text of the event with which a client reports a connection. The endpoint follows.
const ConnectedTo = "connected to "

// Event is anything that happened during the run other than a publish or a delivery.
type Event struct {
	At   time.Duration `json:"at"`
	Kind Kind          `json:"kind"`
	// Subject is the client, fault or node that the event concerns.
	Subject string `json:"subject,omitempty"`
	Text    string `json:"text"`
}

// FaultWindow is the period during which a fault was active. The fault was definitely in effect from
// Injected to Healing. It may have been in effect from Started to Injected, and from Healing to Healed.
type FaultWindow struct {
	// Fault is the fault's name.
	Fault string `json:"fault"`
	// Node is the node that the fault was injected into, if it is known and there is only one.
	Node string `json:"node,omitempty"`
	// Started is when the injection started, and Injected is when the fault was verified to be in effect.
	Started  time.Duration `json:"started"`
	Injected time.Duration `json:"injected"`
	// Healing is when the healing started, and Healed is when it was verified to be complete. Both are 0 while
	// the fault is still active.
	Healing time.Duration `json:"healing,omitempty"`
	Healed  time.Duration `json:"healed,omitempty"`
}

// These are the names of the placeholder faults that do nothing to the cluster. Baseline is a built-in fault
// with time limits, and NoFault belongs to `warren verify --no-faults`, which has no limits.
const (
	Baseline = "baseline"
	NoFault  = "no-fault"
)

// Harmless reports whether the window belongs to a fault that has no effect.
func (f FaultWindow) Harmless() bool { return f.Fault == Baseline || f.Fault == NoFault }

// Span is a time interval.
type Span struct {
	From time.Duration `json:"from"`
	To   time.Duration `json:"to"`
}

// Length returns the duration of the span.
func (s Span) Length() time.Duration { return s.To - s.From }

// Overlaps reports whether the two spans have a moment in common.
func (s Span) Overlaps(o Span) bool { return s.From < o.To && o.From < s.To }

// A path is a route by which clients connect to the cluster. These are the names of the paths that do not
// lead to one specific node.
const (
	// LoadBalancer is the path through the load balancer.
	LoadBalancer = "load balancer"
	// VirtualAddress is the path of a client that uses only the virtual address.
	VirtualAddress = "virtual address"
	// AnyNode is the path of a client that connects directly to the nodes and fails over between them.
	AnyNode = "any node"
	// Stored is the path of the messages that are not consumed until the end of the run, so that the cluster
	// holds data that it could lose. They are published in the same way as on AnyNode.
	Stored = "stored"
)

// Speed describes how fast a machine is. It is measured while no fault is active.
type Speed struct {
	// Restart is how long one node took to restart, until its replicas were back.
	Restart time.Duration `json:"restart"`
	// Gap is how long confirms pause in undisturbed traffic. The longest pause is determined for each second,
	// and Gap is the 90th percentile of these values.
	Gap time.Duration `json:"gap"`
	// DetectionDelay is how much longer than by default the nodes take to detect an unresponsive peer. It is
	// not measured, but follows from warren:failureDetection.
	DetectionDelay time.Duration `json:"detectionDelay,omitempty"`
}

// History is the record of one run. Publishes, Deliveries and Events are sorted by At.
type History struct {
	// Scenario is the name of the scenario, such as "leader killed".
	Scenario string `json:"scenario"`
	// Started is the wall-clock time of offset 0, for comparison with the logs of the nodes.
	Started time.Time `json:"started"`
	// Workload is the name of the workload, which package checker uses to look up its guarantees. An empty
	// name means the default workload.
	Workload string `json:"workload,omitempty"`
	// Paths lists the routes that the traffic used, in display order. It does not include Stored.
	Paths []string `json:"paths"`
	// Applications lists the clients with temporary queues that ran beside the workload, if any.
	Applications []Application `json:"applications,omitempty"`
	// Traffic is the period during which the producers were publishing. Availability is evaluated over this
	// period.
	Traffic Span `json:"traffic"`
	// Drained is true if the consumers kept running after the producers had stopped, until no more messages
	// arrived. Otherwise a missing message may simply not have been delivered yet.
	Drained bool `json:"drained"`
	// Overlapping is true if several faults were active at the same time.
	Overlapping bool `json:"overlapping,omitempty"`
	// Speed is the measured speed of the machine, from which the limits for outages are derived. It is zero if
	// the speed was not measured.
	Speed Speed `json:"speed,omitzero"`
	// Error describes a failure of the run itself, such as a fault that did not take effect or a cluster that
	// did not recover.
	Error string `json:"error,omitempty"`

	// These records are saved as separate lines after the header. See Write.
	Publishes    []Publish     `json:"-"`
	Deliveries   []Delivery    `json:"-"`
	Events       []Event       `json:"-"`
	Faults       []FaultWindow `json:"-"`
	Declarations []Declaration `json:"-"`
	Services     []Service     `json:"-"`
}

// End returns the latest offset that is recorded in the history.
func (h History) End() time.Duration {
	end := h.Traffic.To
	for _, p := range h.Publishes {
		end = max(end, p.At, p.Done)
	}
	for _, d := range h.Deliveries {
		end = max(end, d.At)
	}
	for _, e := range h.Events {
		end = max(end, e.At)
	}
	for _, f := range h.Faults {
		end = max(end, f.Injected, f.Healed)
	}
	for _, d := range h.Declarations {
		end = max(end, d.At, d.Done)
	}
	for _, s := range h.Services {
		end = max(end, s.At)
	}
	return end
}

// sort sorts all records by time. Records with the same time keep their order.
func (h *History) sort() {
	slices.SortStableFunc(h.Publishes, func(a, b Publish) int { return cmp.Compare(a.At, b.At) })
	slices.SortStableFunc(h.Deliveries, func(a, b Delivery) int { return cmp.Compare(a.At, b.At) })
	slices.SortStableFunc(h.Events, func(a, b Event) int { return cmp.Compare(a.At, b.At) })
	slices.SortStableFunc(h.Faults, func(a, b FaultWindow) int { return cmp.Compare(a.Started, b.Started) })
	slices.SortStableFunc(h.Declarations, func(a, b Declaration) int { return cmp.Compare(a.At, b.At) })
	slices.SortStableFunc(h.Services, func(a, b Service) int { return cmp.Compare(a.At, b.At) })
}
