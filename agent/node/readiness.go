package node

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file tells load balancers whether a node takes clients. The agent works out whether a node takes
// clients in advance from what it has seen of the node. So an answer is quick even if the node is busy or
// holds much.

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

// pulseReport is what a node says of itself, several times a second (node_pulse.erl).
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
	// minorityLasts is how long a node must be in a minority: two pulses. A single one may only have seen how a
	// connection was replaced.
	minorityLasts = 150 * time.Millisecond
	// lostLasts is how long a Raft system must be gone. A supervisor that starts it again takes
	// milliseconds, and some seconds if the journal is long.
	lostLasts = 3 * time.Second
)

// timeout is how long a node may be silent. After that its peers have given up on it as well: they take a
// node for down that has sent nothing for 0.75 to 1.25 of net_ticktime.
func (p pulseReport) timeout() time.Duration {
	return time.Duration(p.TickSeconds) * time.Second * 5 / 4
}

// WithoutQueues reports whether the node runs without its queues.
func (s healthState) WithoutQueues() bool { return s.Lost >= lostLasts }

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
	case s.Minority >= minorityLasts:
		return readiness{stateDown, fmt.Sprintf("it is connected to %d of %d members, itself included, which is "+
			"no majority",
			s.Pulse.Present, s.Pulse.Members)}
	case s.Pulse.Draining:
		return readiness{stateDrain, "it is drained for maintenance"}
	default:
		return readiness{State: stateReady}
	}
}
