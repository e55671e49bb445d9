package node

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// The agent works out whether its node takes clients from the pulses that the node sends. So its answer to a
// load balancer is quick even if the node is busy or holds much.

// readinessState says what a node can do for clients.
type readinessState string

// The states.
const (
	// stateReady: the node takes clients. The load balancer checks itself whether it accepts connections.
	stateReady readinessState = "serves"
	// stateDrain: the node keeps its clients, and gets no new ones.
	stateDrain readinessState = "drains"
	// stateDown: the node can't even serve the clients that it has. Their connections are closed.
	stateDown readinessState = "fails"
)

// readiness is what the agent of a node says about it.
type readiness struct {
	State readinessState
	// Reason says why the node does not serve.
	Reason string
}

// pulseReport is what a node says of itself, several times a second (erlang.NodePulse).
type pulseReport struct {
	// TickSeconds is the node's net_ticktime.
	TickSeconds int `json:"tickSeconds"`
	// Members is how many members the node knows in its cluster, 0 if it knows none, and Present how many
	// of them it is connected to, itself included.
	Members int `json:"members"`
	Present int `json:"present"`
	// Draining reports whether the node is in maintenance mode.
	Draining bool `json:"draining"`
	// Lost are the Raft systems that RabbitMQ had started and that are gone.
	Lost []string `json:"lost"`
}

// minority reports whether a node is connected to half of the members or fewer.
func (p pulseReport) minority() bool { return p.Members > 0 && 2*p.Present <= p.Members }

// healthState is what an agent has seen of its node.
type healthState struct {
	// Stopping reports whether the node was told to stop.
	Stopping bool
	// Pulse is the last one, Silence how long ago it came. There is none until RabbitMQ has started.
	Pulse   *pulseReport
	Silence time.Duration
	// Mute reports that the node did not answer a client either during the silence.
	Mute bool
	// Minority and Lost are for how long every pulse has reported the same problem.
	Minority, Lost time.Duration
}

const (
	// minorityThreshold is how long a node must be in a minority: two pulses. A single one may only have seen
	// how a connection was replaced.
	minorityThreshold = 150 * time.Millisecond
	// lostThreshold is how long a Raft system must be gone. A supervisor that starts it again takes
	// milliseconds, and some seconds if the journal is long.
	lostThreshold = 3 * time.Second
)

// timeout is how long a node may be silent. After that its peers have given up on it as well: they take a
// node for down that has sent nothing for 0.75 to 1.25 of net_ticktime.
func (p pulseReport) timeout() time.Duration {
	return time.Duration(p.TickSeconds) * time.Second * 5 / 4
}

// WithoutQueues reports whether the node runs without its queues.
func (s healthState) WithoutQueues() bool { return s.Lost >= lostThreshold }

// readinessOf works out whether a node takes clients. Only known facts count against a node, because it is
// worse to take out a good node than to leave a bad one in.
func readinessOf(s healthState) readiness {
	switch {
	case s.Stopping:
		return readiness{stateDrain, "it was told to stop"}
	case s.Pulse == nil:
		return readiness{State: stateReady}
	case s.Silence > s.Pulse.timeout() && s.Mute:
		return readiness{stateDown, fmt.Sprintf("it has not answered for %s", s.Silence.Round(time.Second))}
	case s.WithoutQueues():
		return readiness{stateDown, "it runs without its queues: " +
			strings.Join(slices.Sorted(slices.Values(s.Pulse.Lost)), " and ") +
			" stopped, and only a restart of the node brings them back"}
	case s.Minority >= minorityThreshold:
		return readiness{stateDown, fmt.Sprintf("it is connected to %d of %d members, itself included, which is "+
			"no majority",
			s.Pulse.Present, s.Pulse.Members)}
	case s.Pulse.Draining:
		return readiness{stateDrain, "it is drained for maintenance"}
	default:
		return readiness{State: stateReady}
	}
}

// pulseTracker gathers what is seen of a node. Its zero value has seen nothing.
type pulseTracker struct {
	seen                   healthState
	last                   time.Time
	minorityFrom, lostFrom time.Time
}

// Add takes a pulse that came at a time.
func (m *pulseTracker) Add(p pulseReport, at time.Time) {
	m.last = at
	m.seen.Pulse = &p
	m.seen.Mute = false
	m.seen.Minority = lasting(&m.minorityFrom, p.minority(), at)
	m.seen.Lost = lasting(&m.lostFrom, len(p.Lost) > 0, at)
}

// lasting is for how long something has been so.
func lasting(from *time.Time, so bool, at time.Time) time.Duration {
	switch {
	case !so:
		*from = time.Time{}
		return 0
	case from.IsZero():
		*from = at
	}
	return at.Sub(*from)
}

// Quiet reports whether the node has been silent for so long that it should be asked whether it answers a
// client: more than half of what is tolerated.
func (m *pulseTracker) Quiet(now time.Time) bool {
	return m.seen.Pulse != nil && now.Sub(m.last) > m.seen.Pulse.timeout()/2
}

// Answered takes whether a quiet node answered a client that began to ask at a time. A pulse that has come
// since says more.
func (m *pulseTracker) Answered(answered bool, asked time.Time) {
	if m.last.Before(asked) {
		m.seen.Mute = !answered
	}
}

// snapshot is what was seen until now.
func (m *pulseTracker) snapshot(now time.Time) healthState {
	seen := m.seen
	if seen.Pulse != nil {
		seen.Silence = now.Sub(m.last)
	}
	return seen
}
