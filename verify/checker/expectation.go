package checker

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"warren/verify/history"
)

// defaultGrace is the time at the edges of a fault during which a confirm that was already on its way may
// still arrive.
const defaultGrace = time.Second

// deliveryFactor is how many times longer than confirms deliveries may pause: a consumer that gets nothing
// can't tell at once whether there is something to get.
const deliveryFactor = 2

// Expectation is what is promised while a fault is in effect, beyond what is promised always: that no
// confirmed message is lost and none is made up. The zero value promises nothing more.
type Expectation struct {
	// Spares is what the fault does not touch. A classic queue loses nothing while its node is spared.
	Spares Spared `json:"spares,omitempty"`
	// UnsyncedLost: most nodes lose what they have not synced. It promises less, where a Guarantee says so.
	UnsyncedLost bool `json:"unsyncedLost,omitempty"`
	// NoConfirms: no broker may take responsibility for a message, because no majority could keep it.
	NoConfirms bool `json:"noConfirms,omitempty"`
	// Grace is how long after the fault took effect confirms may still arrive under NoConfirms. Zero is
	// defaultGrace.
	Grace time.Duration `json:"grace,omitempty"`
	// MaxOutage bounds, per path, the longest time without a confirm while the fault is coming, in effect, or
	// going. Deliveries may pause for twice as long. The path "" stands for all paths together. A path not named
	// has no bound.
	MaxOutage map[string]time.Duration `json:"maxOutage,omitempty"`
	// SlowOnset: the cluster suffers for an unknown time before the fault takes effect. MaxOutage counts only
	// from then on.
	SlowOnset bool `json:"slowOnset,omitempty"`
}

// Spared is what a fault does not touch. Nothing is known to be spared if it is empty.
type Spared string

// What faults spare.
const (
	// QueueNode is the node of the queue that carries the traffic.
	QueueNode Spared = "the queue's node"
	// AllNodes are all nodes, and the network between them.
	AllNodes Spared = "all nodes"
)

// Sparing is the expectation of a fault that does not touch something.
func (e Expectation) Sparing(what Spared) Expectation {
	e.Spares = what
	return e
}

// OnceInEffect is the expectation of a fault with a SlowOnset.
func (e Expectation) OnceInEffect() Expectation {
	e.SlowOnset = true
	return e
}

// grace is Grace or its default.
func (e Expectation) grace() time.Duration {
	if e.Grace > 0 {
		return e.Grace
	}
	return defaultGrace
}

// Timed reports whether something is promised that depends on how fast the machine is.
func (e Expectation) Timed() bool { return e.NoConfirms || len(e.MaxOutage) > 0 }

// String says in plain words what is promised beyond a Guarantee; nothing if that is all.
func (e Expectation) String() string {
	var promises []string
	if e.NoConfirms {
		promises = append(promises, fmt.Sprintf(
			"Nothing is confirmed while the fault is in effect (confirms on their way may arrive for %s).",
			e.grace().Round(time.Millisecond)))
	}
	paths := make([]string, 0, len(e.MaxOutage))
	for path := range e.MaxOutage {
		paths = append(paths, path)
	}
	slices.Sort(paths)
	for _, path := range paths {
		promises = append(promises, fmt.Sprintf("Through %s, confirms pause for no longer than %s.",
			pathName(path), e.MaxOutage[path]))
	}
	if len(paths) > 0 {
		promises = append(promises, "Deliveries may pause for twice as long.")
	}
	if e.SlowOnset {
		promises = append(promises, "The time until the fault is in effect does not count.")
	}
	return strings.Join(promises, " ")
}

// pathName names a path in a sentence; "" stands for all of them.
func pathName(path string) string {
	switch path {
	case "":
		return "all paths together"
	case history.LoadBalancer:
		return "the load balancer"
	case history.VirtualAddress:
		return "the virtual address"
	}
	return path
}
