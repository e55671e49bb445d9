package checker

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"warren/verify/history"
)

// defaultGrace is the time after a fault has taken effect during which confirms that were already in
// transit may still arrive.
const defaultGrace = time.Second

// deliveryFactor is the ratio of the limit on a pause in deliveries to the limit on a pause in confirms.
// Deliveries get more time, because a consumer that receives nothing cannot tell immediately whether the
// queue is empty or its connection is broken.
const deliveryFactor = 2

// Expectation describes what the cluster must provide while a fault is in effect. It adds to the workload's
// Guarantee, which normally means that no confirmed message is lost and every delivered message was
// actually sent. The zero value adds nothing.
type Expectation struct {
	// Spares is the part of the cluster that the fault does not affect. A classic queue must not lose messages
	// if its node is spared.
	Spares Spared `json:"spares,omitempty"`
	// UnsyncedLost is true if a majority of the nodes lose the data that they have not synced to disk. A
	// workload whose messages are confirmed before they are synced (Guarantee.Unsynced) may then lose
	// messages.
	UnsyncedLost bool `json:"unsyncedLost,omitempty"`
	// NoConfirms is true if no message may be confirmed during the fault, because no majority could store it.
	NoConfirms bool `json:"noConfirms,omitempty"`
	// Grace is how long after the fault took effect confirms may still arrive despite NoConfirms. Zero means
	// defaultGrace.
	Grace time.Duration `json:"grace,omitempty"`
	// MaxOutage limits the longest time without a confirm while the fault is being injected, in effect, or
	// being healed. Deliveries may pause for twice as long. The key is a path, which is a way for clients to
	// connect, such as history.LoadBalancer. The key "" stands for all paths together. A path that is not
	// listed has no limit.
	MaxOutage map[string]time.Duration `json:"maxOutage,omitempty"`
	// ServesApplications is true if the limit for history.LoadBalancer also applies to each client with
	// temporary queues on that path. That requires a majority to agree on which nodes are lost, and the load
	// balancer to reach that majority. After any fault, every such client must be served again.
	ServesApplications bool `json:"servesApplications,omitempty"`
	// SlowOnset is true if the cluster is degraded for an unknown time before the fault takes effect.
	// MaxOutage then applies only from the moment that the fault takes effect.
	SlowOnset bool `json:"slowOnset,omitempty"`
	// Unresponsive is true if a node stops responding without closing its connections, so that its peers must
	// wait for a timeout. MaxOutage is then extended by history.Speed.DetectionDelay.
	Unresponsive bool `json:"unresponsive,omitempty"`
	// StopsReplica is true if a node may keep accepting clients while its replica of the queue has stopped.
	// RabbitMQ then delivers nothing to the consumers on that node, and gives them no error. If a consumer that
	// may use any node connects to that node, its time there does not count as a pause in deliveries.
	StopsReplica bool `json:"stopsReplica,omitempty"`
	// RepairedWithin, if it is not 0, means that the cluster must repair the fault itself. Within this time
	// after the injection, every path must accept new clients, and confirm and deliver messages. If PlusBoot is
	// true, the time that a restarted node takes to boot is added. The scenario checks this limit, not [Check].
	// Pass [Check] a limit of 0 if no scenario has checked it.
	RepairedWithin time.Duration `json:"repairedWithin,omitempty"`
	PlusBoot       bool          `json:"plusBoot,omitempty"`
}

// Spared is a part of the cluster that a fault does not affect. The empty value means that the fault may
// affect anything.
type Spared string

// These are the parts of the cluster that a fault can spare.
const (
	// QueueNode is the node that hosts the queue that carries the traffic.
	QueueNode Spared = "the queue's node"
	// AllNodes stands for all nodes and the network between them.
	AllNodes Spared = "all nodes"
)

// Sparing returns a copy of the expectation with Spares set.
func (e Expectation) Sparing(spared Spared) Expectation {
	e.Spares = spared
	return e
}

// ServingApplications returns a copy of the expectation with ServesApplications set.
func (e Expectation) ServingApplications() Expectation {
	e.ServesApplications = true
	return e
}

// WithSlowOnset returns a copy of the expectation with SlowOnset set.
func (e Expectation) WithSlowOnset() Expectation {
	e.SlowOnset = true
	return e
}

// WhileUnresponsive returns a copy of the expectation with Unresponsive set.
func (e Expectation) WhileUnresponsive() Expectation {
	e.Unresponsive = true
	return e
}

// WithStoppedReplica returns a copy of the expectation with StopsReplica set.
func (e Expectation) WithStoppedReplica() Expectation {
	e.StopsReplica = true
	return e
}

// grace returns Grace, or defaultGrace if it is not set.
func (e Expectation) grace() time.Duration {
	if e.Grace > 0 {
		return e.Grace
	}
	return defaultGrace
}

// HasTimeLimits reports whether the expectation depends on the speed of the machine.
func (e Expectation) HasTimeLimits() bool {
	return e.NoConfirms || len(e.MaxOutage) > 0 || e.RepairedWithin > 0
}

// String describes the expectation in plain English. It is empty if the expectation adds nothing to the
// Guarantee.
func (e Expectation) String() string {
	var sentences []string
	if e.NoConfirms {
		sentences = append(sentences, fmt.Sprintf(
			"No message is confirmed while the fault is in effect (confirms already in transit may arrive for up "+
				"to %s).",
			e.grace().Round(time.Millisecond)))
	}
	paths := slices.Sorted(maps.Keys(e.MaxOutage))
	for _, path := range paths {
		sentences = append(sentences, fmt.Sprintf("Through %s, confirms pause for no longer than %s.",
			pathName(path), e.MaxOutage[path]))
	}
	if len(paths) > 0 {
		sentences = append(sentences, "Deliveries may pause for twice as long.")
	}
	if e.RepairedWithin > 0 {
		limit := e.RepairedWithin.String()
		if e.PlusBoot {
			limit += " plus a boot"
		}
		sentences = append(sentences, "With automatic repairs, every node serves clients again within "+limit+".")
	}
	if e.StopsReplica {
		sentences = append(sentences, "A consumer that connects directly to the damaged node may receive nothing.")
	}
	if e.SlowOnset {
		sentences = append(sentences, "The time until the fault is in effect does not count.")
	}
	return strings.Join(sentences, " ")
}

// pathName returns the name of a path for use in a sentence. The path "" stands for all paths.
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
