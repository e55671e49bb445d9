package history

import (
	"slices"
	"sync"
	"time"
)

// Recorder collects a History while clients run. All methods may be called from any goroutine.
type Recorder struct {
	start time.Time

	mu        sync.Mutex
	history   History
	publishes []*Publish
	counts    Counts
	fates     map[string]fate    // by message
	served    map[string]service // by path
	missing   int                // messages that are missing
	audience  Audience
	// numbers has a number for each path if the audience is Everyone.
	numbers map[string]int
}

// Audience says which consumers messages are for.
type Audience int

// The audiences. Messages that are stored are for one consumer in any case.
const (
	// Anyone: each message is for one of the consumers, and all of them get some.
	Anyone Audience = iota
	// Everyone: each consumer gets every message.
	Everyone
	// SingleActiveConsumer: one consumer gets all messages, and the others wait until it is gone.
	SingleActiveConsumer
)

// service is what has happened on a path.
type service struct{ confirmed, delivered bool }

// fate is what is known of a message.
type fate struct {
	confirmed bool
	// receivers has a bit for each path whose consumer has received the message if the audience is Everyone,
	// else any bit.
	receivers uint64
	// stored messages are for one consumer in any case.
	stored bool
}

// Counts are running totals, cheap enough to be read many times a second for a progress line.
type Counts struct {
	Attempted, Confirmed, Delivered int
	// Pending publishes were attempted and have no outcome yet.
	Pending int
}

// NewRecorder starts a history: offset 0 is now. Paths are the ways to the cluster in the order a reader
// expects.
func NewRecorder(scenario string, paths ...string) *Recorder {
	now := time.Now()
	return &Recorder{
		start:   now,
		history: History{Scenario: scenario, Started: now, Paths: paths},
		fates:   map[string]fate{},
		served:  map[string]service{},
	}
}

// Uses says how the queues are used (see History.Workload), and whom messages are for. It is called before
// there is traffic.
func (r *Recorder) Uses(workload string, audience Audience) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Workload, r.audience = workload, audience
	if audience == Everyone {
		r.numbers = map[string]int{}
		for i, path := range r.history.Paths {
			r.numbers[path] = i
		}
	}
}

// Now is the offset of the present moment.
func (r *Recorder) Now() time.Duration { return time.Since(r.start) }

// Attempt is a publish that was begun. Its outcome is unknown until Done says otherwise.
type Attempt struct {
	recorder *Recorder
	publish  *Publish
}

// Attempt records that a producer is about to publish a message.
func (r *Recorder) Attempt(producer, path, id string) Attempt {
	p := &Publish{ID: id, Producer: producer, Path: path, Outcome: Unknown}
	r.mu.Lock()
	defer r.mu.Unlock()
	p.At = r.Now() // within the lock, so that the order of records is the order of time
	r.publishes = append(r.publishes, p)
	r.counts.Attempted++
	r.counts.Pending++
	return Attempt{r, p}
}

// Prioritised records the message's priority, and returns the attempt.
func (a Attempt) Prioritised(priority uint8) Attempt {
	a.recorder.mu.Lock()
	defer a.recorder.mu.Unlock()
	a.publish.Priority = priority
	return a
}

// Done records how the publish ended. It is called once per attempt.
func (a Attempt) Done(o Outcome, err error) {
	r := a.recorder
	r.mu.Lock()
	defer r.mu.Unlock()
	a.publish.Done, a.publish.Outcome = r.Now(), o
	if err != nil {
		a.publish.Error = err.Error()
	}
	r.counts.Pending--
	if o == Confirmed {
		r.counts.Confirmed++
		r.learn(a.publish.ID, fate{confirmed: true, stored: a.publish.Path == Stored})
		r.served[a.publish.Path] = service{true, r.served[a.publish.Path].delivered}
	}
}

// learn adds to what is known of a message. The lock must be held.
func (r *Recorder) learn(id string, news fate) {
	before := r.fates[id]
	after := fate{
		before.confirmed || news.confirmed, before.receivers | news.receivers, before.stored || news.stored,
	}
	r.fates[id] = after
	if r.isMissing(before) {
		r.missing--
	}
	if r.isMissing(after) {
		r.missing++
	}
}

// isMissing reports whether a message was confirmed and has not reached everybody whom it is for. The lock
// must be held.
func (r *Recorder) isMissing(f fate) bool {
	if f.stored || r.audience != Everyone {
		return f.confirmed && f.receivers == 0
	}
	return f.confirmed && f.receivers != 1<<len(r.numbers)-1
}

// Received records a delivery, which happens now.
func (r *Recorder) Received(d Delivery) {
	r.mu.Lock()
	defer r.mu.Unlock()
	d.At = r.Now()
	r.history.Deliveries = append(r.history.Deliveries, d)
	r.counts.Delivered++
	if d.Unfinished {
		return
	}
	r.learn(d.ID, fate{receivers: 1 << r.numbers[d.Path], stored: d.Path == Stored})
	r.served[d.Path] = service{r.served[d.Path].confirmed, true}
}

// Declare records a declaration that was begun, and returns what records how it ended. What Inspect has found
// is recorded if the answer tells.
func (r *Recorder) Declare(d Declaration) (done func(answer Answer, found string)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := len(r.history.Declarations)
	d.At = r.Now()
	r.history.Declarations = append(r.history.Declarations, d)
	return func(answer Answer, found string) {
		r.mu.Lock()
		defer r.mu.Unlock()
		ended := &r.history.Declarations[i]
		ended.Done, ended.Answer = r.Now(), answer
		if ended.Call == Inspect {
			ended.Type = found
		}
	}
}

// Event records something that happened, other than to messages.
func (r *Recorder) Event(kind Kind, subject, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Events = append(r.history.Events, Event{At: r.Now(), Kind: kind, Subject: subject, Text: text})
}

// TrafficStarts and TrafficStops bound the time over which availability is judged.
func (r *Recorder) TrafficStarts() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Traffic.From = r.Now()
}

// TrafficStops marks the moment at which producers were told to stop. Only the first call counts.
func (r *Recorder) TrafficStops() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.history.Traffic.To == 0 {
		r.history.Traffic.To = r.Now()
	}
}

// Drained records that consumers were given the time to receive everything.
func (r *Recorder) Drained() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Drained = true
}

// Window records the life of one fault, step by step.
type Window struct {
	recorder *Recorder
	index    int
}

// FaultBegins opens the window of a fault: its injection begins.
func (r *Recorder) FaultBegins(fault string) Window {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Faults = append(r.history.Faults, FaultWindow{Fault: fault, Begun: r.Now()})
	return Window{r, len(r.history.Faults) - 1}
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

// Counts are the totals so far.
func (r *Recorder) Counts() Counts {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.counts
}

// Missing counts the confirmed messages that were not delivered so far: what a drain waits for.
func (r *Recorder) Missing() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.missing
}

// Silent are the paths over which no message was confirmed, or none delivered, so far. Where one consumer is
// active, it is enough that this one gets messages.
func (r *Recorder) Silent() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var silent []string
	served := func(path string) bool { return r.served[path].delivered }
	anyServed := r.audience == SingleActiveConsumer && slices.ContainsFunc(r.history.Paths, served)
	for _, path := range r.history.Paths {
		if !r.served[path].confirmed || !served(path) && !anyServed {
			silent = append(silent, path)
		}
	}
	return silent
}

// History is a copy of what was recorded so far.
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
	return h
}
