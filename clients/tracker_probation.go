package clients

import (
	"math"
	"time"
)

// After a failure a queue takes some tenths of a second to elect a new leader. What RabbitMQ sends to the old
// leader in that time is lost. Only channels that the queue knows send it again, because the new leader
// announces itself to these. A channel that was opened during the election is not one of them, and would wait
// forever (seen on RabbitMQ 4.3). So after a reconnect, the producer waits only briefly for the first
// confirm. If it does not come, a new channel looks the leader up again. That is much cheaper than a new
// connection, which a load balancer might send to the very node that failed.
//
// A broker that is merely slow gets the same message again each time. So each wait is half as long again as
// the one before, also on the next connection, until a confirm has come.

const (
	// minFirstConfirmTimeout is the shortest wait for a first confirm. It is also how long a new leader may go
	// unnoticed.
	minFirstConfirmTimeout = 25 * time.Millisecond
	// firstConfirmGrowth is by how much the wait grows each time.
	firstConfirmGrowth = 1.5
	// reopenPeriod is how long a connection gets new channels before it is given up, because its node may have
	// no majority. It is longer than nearly all elections.
	reopenPeriod = 800 * time.Millisecond
	// reopenFactor makes that longer on a busy broker: at least so many times as long as it took to open a
	// channel. Another broker would be just as busy once all clients had moved there.
	reopenFactor = 8
)

// probation is the first phase of a session that replaces a lost one. Each queue elects its own leader, so
// every destination must bring its own first confirm. Until then, only one message at a time is sent there,
// so that little is sent twice. Other destinations are not held up.
type probation struct {
	until  time.Time                       // others notice longer elections, and keep their channels
	proven map[destination]bool            // that have brought a confirm
	first  map[destination]*pendingMessage // the message whose confirm is awaited
	held   messageList                     // those that wait for it, in the order in which to send them
}

func newProbation(until time.Time) *probation {
	return &probation{
		until:  until,
		proven: make(map[destination]bool),
		first:  make(map[destination]*pendingMessage),
		held:   messageList{kind: inStage},
	}
}

// admit reports whether a message may be sent now, and keeps one that may not.
func (t *confirmTracker) admit(m *pendingMessage, now time.Time) bool {
	p := t.probation
	if p == nil || now.After(p.until) {
		return true
	}
	d := m.destination
	switch {
	case p.proven[d]:
		return true
	case p.first[d] != nil:
		m.phase = phaseHeld
		p.held.push(m)
		return false
	default:
		p.first[d] = m
		if len(t.firstAttempts) > t.cfg.window {
			t.pruneFirstAttempts()
		}
		t.firstAttempts[d]++
		return true
	}
}

// pruneFirstAttempts forgets destinations that nothing is on its way to: there may be any number of them.
func (t *confirmTracker) pruneFirstAttempts() {
	for d := range t.firstAttempts {
		if t.probation.first[d] == nil {
			delete(t.firstAttempts, d)
		}
	}
}

// prove notes that a destination has answered, so that the messages held back for it may be sent.
func (t *confirmTracker) prove(d destination) {
	delete(t.firstAttempts, d)
	if t.probation == nil || t.probation.proven[d] {
		return
	}
	t.probation.proven[d] = true
	delete(t.probation.first, d)
	t.releaseHeld()
}

// passFirst lets another message be the first to a destination when the current first one is given up.
func (t *confirmTracker) passFirst(m *pendingMessage) {
	if t.probation == nil || t.probation.first[m.destination] != m {
		return
	}
	delete(t.probation.first, m.destination)
	t.releaseHeld()
}

// releaseHeld queues what was held, before anything newer. What still has to wait will be held again.
func (t *confirmTracker) releaseHeld() {
	for m := range t.probation.held.all() {
		m.phase = phaseQueued
	}
	t.queue.prepend(&t.probation.held)
	t.events.wakeSender()
}

// endProbation trusts the session from now on.
func (t *confirmTracker) endProbation() {
	if t.probation != nil {
		t.releaseHeld()
		t.probation = nil
	}
}

// overdueFirst reports whether the first confirm of some destination is overdue. A message that took long to
// write may take as long again to be confirmed.
func (t *confirmTracker) overdueFirst(now time.Time, limit time.Duration) bool {
	timeout := t.firstConfirmTimeout(limit)
	for _, m := range t.probation.first {
		if m.confirm != nil && now.Sub(m.sentAt) > max(timeout, m.writing) {
			return true
		}
	}
	return false
}

// firstConfirmTimeout is how long to wait for a first confirm: several times the usual time of a confirm, and
// at least twice the time that opening the channel took. It grows each time that a destination was asked in
// vain.
func (t *confirmTracker) firstConfirmTimeout(limit time.Duration) time.Duration {
	asked := 1
	for d := range t.probation.first {
		asked = max(asked, t.firstAttempts[d])
	}
	base := float64(max(minFirstConfirmTimeout, 4*t.smoothedLatency, 2*t.opening))
	return time.Duration(min(base*math.Pow(firstConfirmGrowth, float64(asked-1)), float64(limit)))
}

// recordLatency records how long a confirm took.
func (t *confirmTracker) recordLatency(took time.Duration) {
	if t.smoothedLatency == 0 {
		t.smoothedLatency = max(took, 1)
	}
	t.smoothedLatency += (took - t.smoothedLatency) / 8
	t.peakLatency = max(took, t.peakLatency-t.peakLatency/8)
}

// testConfirmTimeout is how long the broker may owe confirms without sending any. It is longer after sessions
// that were given up for that reason, and if confirms have been slow recently.
func (t *confirmTracker) confirmTimeout() time.Duration {
	timeout := t.scale(t.cfg.confirmTimeout, t.stalls)
	return max(timeout, min(2*t.peakLatency, 5*t.cfg.confirmTimeout))
}
