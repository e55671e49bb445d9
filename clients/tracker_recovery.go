package clients

import "time"

// recovery is the action to take when a session (the producer's current channel) stops receiving acks.
type recovery int

const (
	// keepChannel means that no action is needed.
	keepChannel recovery = iota
	// reopenChannel means that the producer should open a new channel on the same connection.
	reopenChannel
	// reconnect means that the producer should open a new connection, because new channels have not helped.
	reconnect
	// confirmsOverdue means that the broker is not responding, so the connection itself may be broken.
	confirmsOverdue
)

// checkOverdue checks whether the confirm of the oldest message is overdue. If the session is on probation
// (see confirmTracker.probation), it also checks the first confirm from each destination. It returns the
// action to take and, for confirmsOverdue, the timeout that expired. A confirm can be overdue even if its
// message has expired, but not while the message is still being written.
func (t *confirmTracker) checkOverdue(now time.Time) (step recovery, waited time.Duration) {
	oldest := t.sent.front
	if !t.open || oldest == nil || oldest.confirm == nil || t.blocked {
		return keepChannel, 0
	}
	timeout := t.confirmTimeout()
	if t.probation != nil && t.isFirstConfirmOverdue(now, timeout) {
		if now.Sub(t.connectedAt) < max(reopenPeriod, reopenFactor*t.openDuration) {
			return reopenChannel, 0
		}
		if !t.gotConfirm {
			waited := t.firstConfirmTimeout(timeout)
			if waited == timeout {
				t.stalls++
			}
			return confirmsOverdue, waited
		}
	}
	sinceProgress := now.Sub(t.lastProgress)
	// The broker is silent if no confirm at all has arrived within the timeout. While other confirms keep
	// arriving, the oldest message is allowed four times as long.
	silent := sinceProgress > timeout
	overdue := now.Sub(oldest.sentAt) > 4*timeout && sinceProgress < timeout
	if silent || overdue {
		t.stalls++
		return confirmsOverdue, timeout
	}
	return keepChannel, 0
}

// The broker sometimes nacks messages on one channel that it would confirm on a new channel. When a channel
// first publishes to a quorum queue, RabbitMQ queries the queue's leader. If that node has just failed,
// RabbitMQ 3.10 nacks every message to that queue on this channel until the node is back. A channel that
// was notified that a queue is full can also miss the notification that the queue has room again.
//
// If a destination returns only nacks, the producer therefore opens a new channel. If that does not help
// and the session has received no acks at all, it opens a new connection.
//
// A queue that really is full nacks messages on every channel, so the producer waits twice as long before
// each further replacement of the session.

const (
	// minNackTimeout is the initial time for which a destination can return only nacks before the session is
	// replaced.
	minNackTimeout = 250 * time.Millisecond
	// maxNackDoublings is how often minNackTimeout can double, which limits the timeout to 16 s.
	maxNackDoublings = 6
	// nackTimeoutReset is the time after the last replacement at which the timeout returns to minNackTimeout.
	nackTimeoutReset = time.Minute
	// minDrainTimeout is the minimum time to wait for outstanding confirms before a replacement. If they take
	// longer, the session is kept, so that one unresponsive destination does not delay the others.
	minDrainTimeout = 100 * time.Millisecond
)

// nackStreaks tracks consecutive nacks and decides when to replace the session.
type nackStreaks struct {
	since        map[destination]time.Time // the start of each destination's current run of nacks
	acked        bool                      // whether the session has received any ack
	recovery     recovery                  // keepChannel unless the session should be replaced
	decidedAt    time.Time                 // when the last replacement was decided
	replacements int                       // the number of recent replacements
}

// begin resets the state for a new session.
func (n *nackStreaks) begin() {
	clear(n.since)
	n.acked = false
	n.recovery = keepChannel
}

// ack records an ack.
func (n *nackStreaks) ack(d destination) {
	n.acked = true
	delete(n.since, d)
}

// nack records a nack and decides whether the session should be replaced. It tracks at most limit
// destinations.
func (n *nackStreaks) nack(d destination, now time.Time, limit int) {
	if _, known := n.since[d]; !known {
		if len(n.since) >= limit {
			clear(n.since)
		}
		n.since[d] = now
	}
	if now.Sub(n.decidedAt) > nackTimeoutReset {
		n.replacements = 0
	}
	timeout := minNackTimeout << min(n.replacements, maxNackDoublings)
	if n.recovery != keepChannel || now.Sub(n.since[d]) < timeout || now.Sub(n.decidedAt) < timeout {
		return
	}
	n.recovery = reopenChannel
	n.decidedAt = now
	n.replacements++
	// Every second replacement opens a new connection, unless the session has received an ack.
	if n.replacements%2 == 0 && !n.acked {
		n.recovery = reconnect
	}
}

// nackRecovery returns reopenChannel or reconnect if the session should be replaced because of nacks. It
// returns keepChannel if that is unnecessary, or while confirms are still outstanding.
func (t *confirmTracker) nackRecovery() recovery {
	switch {
	case t.blocked || t.sent.length > 0 || t.lost > 0:
		return keepChannel
	// Other users of the Client depend on a shared connection, so only the channel is replaced.
	case t.nacks.recovery == reconnect && t.shared:
		return reopenChannel
	}
	return t.nacks.recovery
}

// cancelSlowReplacement cancels a pending replacement of the session if the outstanding confirms take too
// long.
func (t *confirmTracker) cancelSlowReplacement(now time.Time) {
	if t.nacks.recovery != keepChannel && t.sent.length > 0 &&
		now.Sub(t.nacks.decidedAt) > max(minDrainTimeout, 4*t.smoothedLatency) {
		t.nacks.recovery = keepChannel
		t.events.wakeSender()
	}
}
