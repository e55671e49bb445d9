package node

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"warren/internal/peer"
)

// A node sends its agent a short health report, called a pulse, several times a second. The agent derives
// the node's readiness from these pulses, so it can answer a load balancer's health check quickly even if
// the node is busy or has a lot of data.

// readinessState describes whether a node can serve clients.
type readinessState string

// These are the readiness states.
const (
	// stateReady means that the node can take new clients. The load balancer checks separately whether the
	// node accepts connections.
	stateReady readinessState = "serves"
	// stateDrain means that the node keeps its clients, but gets no new ones.
	stateDrain readinessState = "drains"
	// stateDown means that the node cannot serve even its existing clients. Their connections are closed as
	// soon as another node can take over.
	stateDown readinessState = "fails"
)

// readiness is the state that an agent reports to the load balancers.
type readiness struct {
	State readinessState
	// Reason explains why the node is not ready.
	Reason string
}

// pulseReport is the health report that a node sends several times a second. See node_pulse.erl.
type pulseReport struct {
	// TickSeconds is the node's net_ticktime.
	TickSeconds int `json:"tickSeconds"`
	// Members is the number of members in the node's cluster, or 0 if the node does not know them. Present is
	// the number of members that the node is connected to, including itself.
	Members int `json:"members"`
	Present int `json:"present"`
	// Draining reports whether the node is in maintenance mode.
	Draining bool `json:"draining"`
	// StoppedRaftSystems lists the Raft systems that RabbitMQ started and that are no longer running.
	StoppedRaftSystems []string `json:"lost"`
}

// inMinority reports whether the node is connected to at most half of the members.
func (p pulseReport) inMinority() bool { return p.Members > 0 && 2*p.Present <= p.Members }

// healthState summarizes what an agent has observed about its node.
type healthState struct {
	// Stopping is true if the node has been asked to stop.
	Stopping bool
	// Pulse is the most recent pulse, and Silence is the time since it arrived. Pulse is nil until RabbitMQ
	// has started.
	Pulse   *pulseReport
	Silence time.Duration
	// ProbeFailed is true if the node has failed to respond to a probe since the last pulse. The agent probes a
	// node only while no pulses are arriving.
	ProbeFailed bool
	// FrozenProbes is the number of consecutive probes that have failed while the Erlang VM was idle.
	FrozenProbes int
	// MinorityFor is how long consecutive pulses have reported that the node is in a minority. RaftStoppedFor
	// is how long they have reported that a Raft system is no longer running.
	MinorityFor, RaftStoppedFor time.Duration
	// Inspection is the node's latest report about its replicas, virtual hosts and limits.
	Inspection inspection
	// Boot is the progress of a slow boot.
	Boot bootTracker
	// ServingPeers contains the impairment of each other node that is serving clients. It is only known while
	// this node is impaired.
	ServingPeers []peer.Impairment
}

const (
	// minorityThreshold is how long a node must be in a minority before it is marked as down. Reaching it
	// takes at least two pulses, because a single pulse may have been sent while a connection between nodes
	// was being replaced.
	minorityThreshold = 150 * time.Millisecond
	// raftStoppedThreshold is how long a Raft system must be stopped before the node is marked as down. A
	// supervisor restarts a Raft system within milliseconds, or within a few seconds if the write-ahead log is
	// long.
	raftStoppedThreshold = 3 * time.Second
)

// timeout returns how long a node may go without sending a pulse: 1.25 times net_ticktime. By then its
// peers have given up on it too, because they consider a node down after 0.75 to 1.25 times net_ticktime
// without traffic.
func (p pulseReport) timeout() time.Duration {
	return time.Duration(p.TickSeconds) * time.Second * 5 / 4
}

// queuesStopped reports whether the node is running while its queues have stopped.
func (s healthState) queuesStopped() bool { return s.RaftStoppedFor >= raftStoppedThreshold }

// serving reports whether the node is known to be in service, although it may be impaired.
func (s healthState) serving() bool {
	return s.Inspection.State == appRunning && !s.Inspection.Expired && ownReadiness(s).State == stateReady
}

// canTakeOver reports whether the node is known to be a better place for clients than a node that is down.
//
// A node is only marked as down once a problem has lasted for a while, but it cannot take over from the first
// sign of that problem. If all nodes fail together, none of them therefore takes over from the first.
func (s healthState) canTakeOver() bool {
	if s.Pulse == nil || s.Silence > s.Pulse.timeout()/2 {
		return false
	}
	hasMajority := s.Pulse.Members > 0 && !s.Pulse.inMinority()
	return hasMajority && len(s.Pulse.StoppedRaftSystems) == 0 &&
		!s.Inspection.impairment().AffectsAllClients() && readinessOf(s).State == stateReady
}

// readinessOf decides whether a node should get clients.
//
// A node that can serve no new client at all is avoided while any other node can. A stopped replica or
// virtual host only affects its own clients, so it must not concentrate all others on a few nodes. Its node
// is only avoided while a majority of the members is unimpaired, and therefore stays in service.
func readinessOf(s healthState) readiness {
	own := ownReadiness(s)
	if own.State != stateReady {
		return own
	}
	usablePeers, unimpairedPeers := 0, 0
	for _, other := range s.ServingPeers {
		if !other.AffectsAllClients() {
			usablePeers++
		}
		if other == (peer.Impairment{}) {
			unimpairedPeers++
		}
	}
	majorityUnimpaired := s.Pulse != nil && s.Pulse.Members > 0 && 2*unimpairedPeers > s.Pulse.Members

	switch impairment := s.Inspection.impairment(); {
	case impairment.Limit != "" && usablePeers > 0:
		return readiness{stateDrain, "the node has reached a limit: " + impairment.Limit}
	case impairment.MetadataStopped && usablePeers > 0:
		return readiness{stateDrain, "the metadata store has stopped on the node"}
	case impairment.StoppedVHosts > 0 && majorityUnimpaired:
		return readiness{stateDrain, "a virtual host has stopped on the node"}
	case impairment.StoppedReplicas > 0 && majorityUnimpaired:
		return readiness{stateDrain, "a replica has stopped on the node"}
	default:
		return own
	}
}

// ownReadiness decides whether a node should get clients, regardless of the other nodes. A node is only taken
// out of service for a known problem, because taking out a healthy node is worse than keeping an unhealthy
// node in service.
func ownReadiness(s healthState) readiness {
	switch {
	case s.Stopping:
		return readiness{stateDrain, "the node is stopping"}
	case s.Pulse == nil && s.FrozenProbes > 0:
		return readiness{stateDown, "the node has not responded since it started, because it is frozen"}
	case s.Pulse == nil:
		return readiness{State: stateReady}
	case s.Silence > s.Pulse.timeout() && s.ProbeFailed:
		return readiness{stateDown, fmt.Sprintf("the node has not responded for %s", s.Silence.Round(time.Second))}
	case s.queuesStopped():
		return readiness{stateDown, "the node is running without its queues: " +
			strings.Join(slices.Sorted(slices.Values(s.Pulse.StoppedRaftSystems)), " and ") +
			" stopped, and only a restart of the node brings them back"}
	case s.MinorityFor >= minorityThreshold:
		return readiness{stateDown,
			fmt.Sprintf("the node has no majority: it is connected to %d of %d members, including itself",
				s.Pulse.Present, s.Pulse.Members)}
	case s.Pulse.Draining:
		return readiness{stateDrain, "the node is drained for maintenance"}
	default:
		return readiness{State: stateReady}
	}
}

// pulseTracker derives a healthState from a node's pulses. The zero value is ready to use.
type pulseTracker struct {
	state healthState
	// lastPulse is the time at which the most recent pulse arrived.
	lastPulse time.Time
	// minoritySince and raftStoppedSince are the times at which the pulses began to report a minority and a
	// stopped Raft system. Each is zero if the last pulse did not report that problem.
	minoritySince, raftStoppedSince time.Time
}

// addPulse records a pulse and the time at which it arrived.
func (m *pulseTracker) addPulse(p pulseReport, now time.Time) {
	m.lastPulse = now
	m.state.Pulse = &p
	m.state.ProbeFailed = false
	m.state.FrozenProbes = 0
	m.state.MinorityFor = trackDuration(&m.minoritySince, p.inMinority(), now)
	m.state.RaftStoppedFor = trackDuration(&m.raftStoppedSince, len(p.StoppedRaftSystems) > 0, now)
}

// trackDuration returns how long a condition has been continuously true. It stores the start of that period
// in since.
func trackDuration(since *time.Time, isTrue bool, now time.Time) time.Duration {
	switch {
	case !isTrue:
		*since = time.Time{}
		return 0
	case since.IsZero():
		*since = now
	}
	return now.Sub(*since)
}

// needsProbe reports whether the node should be probed, because it has sent no pulse yet, or none for more
// than half of its timeout.
func (m *pulseTracker) needsProbe(now time.Time) bool {
	return m.state.Pulse == nil || now.Sub(m.lastPulse) > m.state.Pulse.timeout()/2
}

// addProbe records the result of a probe that started at the given time, and the state of the Erlang VM's
// threads afterwards. The result is ignored if a pulse has arrived since then.
func (m *pulseTracker) addProbe(responded bool, threads threadStates, started time.Time) {
	if !m.lastPulse.Before(started) {
		return
	}
	m.state.ProbeFailed = !responded
	if !responded && threads.idle() {
		m.state.FrozenProbes++
	} else {
		m.state.FrozenProbes = 0
	}
}

// snapshot returns the node's health at the given time.
func (m *pulseTracker) snapshot(now time.Time) healthState {
	state := m.state
	if state.Pulse != nil {
		state.Silence = now.Sub(m.lastPulse)
	}
	return state
}
