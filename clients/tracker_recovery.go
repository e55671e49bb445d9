package clients

import "time"

// recovery is the step that gets confirms flowing again over the current session.
type recovery int

const (
	// keepChannel: nothing is wrong.
	keepChannel recovery = iota
	// reopenChannel: another channel over the same connection may bring the confirms that this one does not.
	reopenChannel
	// reconnect: another connection may, and several channels over this one have not.
	reconnect
	// confirmsOverdue: the broker is silent, so that the connection itself is suspect.
	confirmsOverdue
)

// checkOverdue reports whether the oldest confirm, or the first one of a destination, is overdue, and how
// long it was waited for. An owed confirm counts even if nobody waits for the message any more. A message
// that is still being written is not owed a confirm yet.
func (t *confirmTracker) checkOverdue(now time.Time) (step recovery, waited time.Duration) {
	oldest := t.sent.front
	if !t.open || oldest == nil || oldest.confirm == nil || t.blocked {
		return keepChannel, 0
	}
	timeout := t.confirmTimeout()
	if t.probation != nil && t.overdueFirst(now, timeout) {
		if now.Sub(t.began) < max(reopenPeriod, reopenFactor*t.opening) {
			return reopenChannel, 0
		}
		if !t.confirmed {
			waited := t.firstConfirmTimeout(timeout)
			if waited == timeout {
				t.stalls++
			}
			return confirmsOverdue, waited
		}
	}
	owing := now.Sub(t.progress)
	silent := owing > timeout
	overdue := now.Sub(oldest.sentAt) > 4*timeout && owing < timeout
	if silent || overdue {
		t.stalls++
		return confirmsOverdue, timeout
	}
	return keepChannel, 0
}

// A channel may refuse messages that another one would get confirmed. When a channel first publishes to a
// quorum queue, RabbitMQ asks the queue's leader about it. If that node has just died, RabbitMQ 3.10 nacks
// everything to that queue over this channel until the node is back. A channel that was told that a queue is
// full can also miss the news that it has room again. So a session that has only refusals for a destination
// is left for another channel. If it has no confirm at all and that did not help, it is left for another
// connection.
//
// A queue that really is full refuses messages over every channel. So each time takes twice as long as the
// one before.

const (
	// minNackTimeout is how long a destination may answer with nothing but nacks, the first time.
	minNackTimeout = 250 * time.Millisecond
	// maxNackDoublings bounds how far that grows: to 16 s.
	maxNackDoublings = 6
	// nackTimeoutReset is how long after the last such session the timeout is the shortest again.
	nackTimeoutReset = time.Minute
	// minDrainTimeout is how long the answers to what is on its way may take, at least. If they take longer,
	// the session stays: other destinations must not wait for one that is silent.
	minDrainTimeout = 100 * time.Millisecond
)

// nackStreaks are the nacks of the current session, and what follows from them.
type nackStreaks struct {
	since     map[destination]time.Time // those that have answered with nothing but nacks since then
	confirmed bool                      // whether any destination has confirmed a message
	recovery  recovery                  // keepChannel unless the session is to be left
	decided   time.Time                 // when a session was last to be left
	left      int                       // how many were
}

// begin forgets what the last session has brought.
func (n *nackStreaks) begin() {
	clear(n.since)
	n.confirmed, n.recovery = false, keepChannel
}

// ack records an ack.
func (n *nackStreaks) ack(d destination) {
	n.confirmed = true
	delete(n.since, d)
}

// nack records a nack, and decides whether the session is to be left. It remembers at most so many
// destinations.
func (n *nackStreaks) nack(d destination, now time.Time, limit int) {
	if _, known := n.since[d]; !known {
		if len(n.since) >= limit {
			clear(n.since)
		}
		n.since[d] = now
	}
	if now.Sub(n.decided) > nackTimeoutReset {
		n.left = 0
	}
	timeout := minNackTimeout << min(n.left, maxNackDoublings)
	if n.recovery != keepChannel || now.Sub(n.since[d]) < timeout || now.Sub(n.decided) < timeout {
		return
	}
	n.recovery, n.decided = reopenChannel, now
	n.left++
	if n.left%2 == 0 && !n.confirmed {
		n.recovery = reconnect
	}
}

// nackRecovery is what may help a session over which the broker refuses messages: reopenChannel or reconnect.
// It is keepChannel if there is no need, or as long as something is owed.
func (t *confirmTracker) nackRecovery() recovery {
	switch {
	case t.blocked || t.sent.length > 0 || t.lost > 0:
		return keepChannel
	case t.nacks.recovery == reconnect && t.shared:
		return reopenChannel
	}
	return t.nacks.recovery
}

// limitDrain goes on with a session that was to be left for its refusals, if what is on its way takes too
// long.
func (t *confirmTracker) limitDrain(now time.Time) {
	if t.nacks.recovery != keepChannel && t.sent.length > 0 &&
		now.Sub(t.nacks.decided) > max(minDrainTimeout, 4*t.smoothedLatency) {
		t.nacks.recovery = keepChannel
		t.events.wakeSender()
	}
}
