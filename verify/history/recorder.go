package history

import (
	"slices"
	"sync"
	"time"
)

// Recorder collects a History while clients are running. It is safe for concurrent use.
type Recorder struct {
	start time.Time

	mu sync.Mutex
	// history contains everything that has been recorded, except for the publishes.
	history History
	// publishes contains pointers, so that an Attempt can fill in its outcome later.
	publishes []*Publish
	counts    Counts
	messages  map[string]messageState // keyed by message ID
	// activity is keyed by the name of a path, which is a route by which clients connect to the cluster.
	activity     map[string]pathActivity
	missingCount int // the number of confirmed messages that have not been delivered
	audience     Audience
	// pathIndexes maps each path to the position of its bit in messageState.receivers. It is set only if the
	// audience is Everyone. Otherwise every lookup yields 0, so that all paths share bit 0.
	pathIndexes map[string]int
	// lastConfirms contains the time of the latest confirm on each path. See LastConfirm.
	lastConfirms map[string]time.Duration
	// lastServed contains the time of the latest Service of each Application, by name.
	lastServed map[string]time.Duration
}

// Audience specifies which consumers should receive each message.
type Audience int

// These are the audiences. They do not apply to the [Stored] path, whose messages stay in the cluster until
// the end of the run, and are always for a single consumer.
const (
	// Anyone means that each message goes to one consumer, and that every consumer receives some messages.
	Anyone Audience = iota
	// Everyone means that every consumer receives every message.
	Everyone
	// SingleActiveConsumer means that one consumer receives all messages, and the others wait until it
	// disconnects.
	SingleActiveConsumer
)

// pathActivity records whether any message has been confirmed or delivered on a path.
type pathActivity struct{ confirmed, delivered bool }

// messageState records whether a message has been confirmed and delivered.
type messageState struct {
	confirmed bool
	// receivers is a bit set of the paths on which the message was delivered. Unless the audience is Everyone,
	// all paths share one bit.
	receivers uint64
	// stored is true for a message on the Stored path, which is always for a single consumer.
	stored bool
}

// Counts contains running totals. They are cheap enough to read many times per second for a progress line.
type Counts struct {
	Attempted, Confirmed, Delivered int
	// Pending is the number of publishes that have no outcome yet.
	Pending int
}

// NewRecorder starts a history whose offset 0 is the current time. paths lists the routes to the cluster in
// display order.
func NewRecorder(scenario string, paths ...string) *Recorder {
	now := time.Now()
	return &Recorder{
		start:        now,
		history:      History{Scenario: scenario, Started: now, Paths: paths},
		messages:     map[string]messageState{},
		activity:     map[string]pathActivity{},
		lastConfirms: map[string]time.Duration{},
		lastServed:   map[string]time.Duration{},
	}
}

// SetWorkload records the workload (see History.Workload) and its audience. It must be called before the
// traffic starts.
func (r *Recorder) SetWorkload(workload string, audience Audience) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Workload = workload
	r.audience = audience
	if audience == Everyone {
		r.pathIndexes = map[string]int{}
		for i, path := range r.history.Paths {
			r.pathIndexes[path] = i
		}
	}
}

// Workload returns the workload that was passed to SetWorkload.
func (r *Recorder) Workload() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.history.Workload
}

// Now returns the current offset from the start of the history.
func (r *Recorder) Now() time.Duration { return time.Since(r.start) }

// Attempt is a publish in progress. Its outcome is Unknown until Done is called.
type Attempt struct {
	recorder *Recorder
	publish  *Publish
}

// Attempt records that a producer is about to publish a message.
func (r *Recorder) Attempt(producer, path, id string) Attempt {
	p := &Publish{ID: id, Producer: producer, Path: path, Outcome: Unknown}
	r.mu.Lock()
	defer r.mu.Unlock()
	p.At = r.Now() // read under the lock, so that the records are sorted by time
	r.publishes = append(r.publishes, p)
	r.counts.Attempted++
	r.counts.Pending++
	return Attempt{r, p}
}

// WithPriority records the priority of the message and returns the attempt.
func (a Attempt) WithPriority(priority uint8) Attempt {
	a.recorder.mu.Lock()
	defer a.recorder.mu.Unlock()
	a.publish.Priority = priority
	return a
}

// Done records the outcome of the publish. It must be called only once per attempt.
func (a Attempt) Done(o Outcome, err error) {
	r := a.recorder
	r.mu.Lock()
	defer r.mu.Unlock()
	a.publish.Done = r.Now()
	a.publish.Outcome = o
	if err != nil {
		a.publish.Error = err.Error()
	}
	r.counts.Pending--
	if o == Confirmed {
		r.counts.Confirmed++
		r.updateMessage(a.publish.ID, messageState{confirmed: true, stored: a.publish.Path == Stored})
		r.activity[a.publish.Path] = pathActivity{confirmed: true, delivered: r.activity[a.publish.Path].delivered}
		r.lastConfirms[a.publish.Path] = a.publish.Done
		if a.publish.Path != Stored {
			r.lastConfirms[""] = a.publish.Done
		}
	}
}

// updateMessage merges update into the state of a message and adjusts the count of missing messages. The
// caller must hold r.mu.
func (r *Recorder) updateMessage(id string, update messageState) {
	before := r.messages[id]
	after := messageState{
		confirmed: before.confirmed || update.confirmed,
		receivers: before.receivers | update.receivers,
		stored:    before.stored || update.stored,
	}
	r.messages[id] = after
	if r.isMissing(before) {
		r.missingCount--
	}
	if r.isMissing(after) {
		r.missingCount++
	}
}

// isMissing reports whether a message has been confirmed but has not reached its whole audience. The caller
// must hold r.mu.
func (r *Recorder) isMissing(state messageState) bool {
	if state.stored || r.audience != Everyone {
		return state.confirmed && state.receivers == 0
	}
	allPaths := uint64(1)<<len(r.pathIndexes) - 1
	return state.confirmed && state.receivers != allPaths
}

// Received records a delivery at the current time.
func (r *Recorder) Received(d Delivery) {
	r.mu.Lock()
	defer r.mu.Unlock()
	d.At = r.Now()
	r.history.Deliveries = append(r.history.Deliveries, d)
	r.counts.Delivered++
	// A message that the consumer rejected or did not acknowledge still counts as missing.
	if d.Unfinished {
		return
	}
	r.updateMessage(d.ID, messageState{receivers: 1 << r.pathIndexes[d.Path], stored: d.Path == Stored})
	r.activity[d.Path] = pathActivity{confirmed: r.activity[d.Path].confirmed, delivered: true}
}

// Declare records the start of a call that declares, inspects or deletes an exchange, a queue or a policy.
// It returns a function that records the result. If d.Call is Inspect, found is the resource's type as the
// broker reported it, if any. For other calls, found is ignored.
func (r *Recorder) Declare(d Declaration) (done func(answer Response, found string)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := len(r.history.Declarations)
	d.At = r.Now()
	r.history.Declarations = append(r.history.Declarations, d)
	return func(answer Response, found string) {
		r.mu.Lock()
		defer r.mu.Unlock()
		record := &r.history.Declarations[i]
		record.Done = r.Now()
		record.Response = answer
		if record.Call == Inspect {
			record.Type = found
		}
	}
}

// AddApplication records that a client of the applications takes part in the run.
func (r *Recorder) AddApplication(a Application) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Applications = append(r.history.Applications, a)
}

// Served records that a client of the applications has just been served on a node.
func (r *Recorder) Served(application, node string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.Now()
	r.history.Services = append(r.history.Services, Service{Application: application, Node: node, At: now})
	r.lastServed[application] = now
}

// LastServed returns the time at which each client of the applications was last served, or 0 if it never was.
func (r *Recorder) LastServed() map[Application]time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	times := make(map[Application]time.Duration, len(r.history.Applications))
	for _, a := range r.history.Applications {
		times[a] = r.lastServed[a.Name]
	}
	return times
}

// Event records an event at the current time.
func (r *Recorder) Event(kind Kind, subject, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Events = append(r.history.Events, Event{At: r.Now(), Kind: kind, Subject: subject, Text: text})
}

// TrafficStarts marks the start of the period over which availability is evaluated.
func (r *Recorder) TrafficStarts() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Traffic.From = r.Now()
}

// TrafficStops marks the moment at which the producers are stopped. Only the first call has an effect.
func (r *Recorder) TrafficStops() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.history.Traffic.To == 0 {
		r.history.Traffic.To = r.Now()
	}
}

// Drained records that the consumers were given enough time to receive all messages.
func (r *Recorder) Drained() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Drained = true
}

// Window records the stages of one fault.
type Window struct {
	recorder *Recorder
	index    int
}

// FaultBegins records that the injection of a fault has started, and returns its window.
func (r *Recorder) FaultBegins(fault string) Window {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Faults = append(r.history.Faults, FaultWindow{Fault: fault, Started: r.Now()})
	return Window{r, len(r.history.Faults) - 1}
}

// OnNode records the only node that the fault was injected into.
func (w Window) OnNode(name string) {
	w.set(func(f *FaultWindow, _ time.Duration) { f.Node = name })
}

// Injected records that the fault is verified to be in effect.
func (w Window) Injected() {
	w.set(func(f *FaultWindow, now time.Duration) { f.Injected = now })
}

// Healing records that the fault is about to be healed.
func (w Window) Healing() {
	w.set(func(f *FaultWindow, now time.Duration) { f.Healing = now })
}

// Healed records that the fault is verified to be gone.
func (w Window) Healed() {
	w.set(func(f *FaultWindow, now time.Duration) { f.Healed = now })
}

func (w Window) set(change func(f *FaultWindow, now time.Duration)) {
	w.recorder.mu.Lock()
	defer w.recorder.mu.Unlock()
	change(&w.recorder.history.Faults[w.index], w.recorder.Now())
}

// Counts returns the current totals.
func (r *Recorder) Counts() Counts {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.counts
}

// LastConfirm returns the time of the latest confirm on a path, or 0 if there has been none. The path ""
// stands for all paths together, except for [Stored].
func (r *Recorder) LastConfirm(path string) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lastConfirms[path]
}

// Missing returns the number of confirmed messages that have not been delivered yet. At the end of a run,
// the consumers keep running until it reaches zero or they give up.
func (r *Recorder) Missing() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.missingCount
}

// SilentPaths returns the paths on which no message has been confirmed, or no message has been delivered.
// With a single active consumer, a delivery on any path counts for all paths, because the other consumers
// are not meant to receive anything.
func (r *Recorder) SilentPaths() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var silent []string
	hasDelivery := func(path string) bool { return r.activity[path].delivered }
	activeConsumerReceived := r.audience == SingleActiveConsumer &&
		slices.ContainsFunc(r.history.Paths, hasDelivery)
	for _, path := range r.history.Paths {
		if !r.activity[path].confirmed || !hasDelivery(path) && !activeConsumerReceived {
			silent = append(silent, path)
		}
	}
	return silent
}

// History returns a copy of everything that has been recorded so far.
func (r *Recorder) History() History {
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.history
	h.Publishes = make([]Publish, len(r.publishes))
	for i, p := range r.publishes {
		h.Publishes[i] = *p
	}
	h.Paths = slices.Clone(h.Paths)
	h.Deliveries = slices.Clone(h.Deliveries)
	h.Events = slices.Clone(h.Events)
	h.Faults = slices.Clone(h.Faults)
	h.Declarations = slices.Clone(h.Declarations)
	h.Applications = slices.Clone(h.Applications)
	h.Services = slices.Clone(h.Services)
	return h
}
