package clients

import (
	"math"
	"time"

	"warren/clients/internal/transport"
)

// After a failure, a queue takes a few tenths of a second to elect a new leader. Messages that RabbitMQ
// sends to the old leader during that time are lost. The new leader announces itself only to channels that
// the queue already knows, and only those channels resend their messages. A channel that was opened during
// the election would wait forever (observed on RabbitMQ 4.3).
//
// After a reconnect, the producer therefore waits only briefly for the first confirm. If none arrives, it
// opens a new channel, which looks up the leader again. That is much cheaper than a new connection, which a
// load balancer might route to the node that has just failed.
//
// A broker that is merely slow receives another copy of the message each time. To limit the copies, each
// timeout is 50% longer than the previous one, even across connections, until a confirm arrives.

const (
	// minFirstConfirmTimeout is the minimum timeout for the first confirm from a destination (see probation).
	// Each timeout leads to a new lookup of the leader, so this value also determines how quickly a new leader
	// is detected.
	minFirstConfirmTimeout = 25 * time.Millisecond
	// firstConfirmGrowth is the factor by which the timeout grows after each attempt.
	firstConfirmGrowth = 1.5
	// reopenPeriod is how long the producer keeps opening new channels on one connection. Almost all elections
	// finish within this time. After that, the producer gives up on the connection, because its node may be in
	// a minority.
	reopenPeriod = 800 * time.Millisecond
	// reopenFactor extends reopenPeriod on a busy broker, to at least reopenFactor times as long as it took to
	// open a channel. The producer is more patient with a busy broker because moving all clients to another
	// broker would only make that one equally busy.
	reopenFactor = 8
)

// probation is the initial phase of a session (the producer's channel) that replaces a lost session. Each
// queue elects its own leader, so the producer needs a first confirm from every destination, that is, from
// every pair of exchange and routing key. That confirm "proves" the destination. Until it arrives, only one
// message at a time is sent to the destination, to limit duplicates. Other destinations are not affected.
type probation struct {
	// until is the end of the probation. If an election takes longer, the channels that exist at this time are
	// notified of the new leader, so they do not need to be reopened.
	until  time.Time
	proven map[destination]bool            // destinations that have sent a confirm
	first  map[destination]*pendingMessage // the message in flight to each unproven destination
	held   messageList                     // messages that are waiting for a first confirm, in order
}

func newProbation(until time.Time) *probation {
	return &probation{
		until:  until,
		proven: make(map[destination]bool),
		first:  make(map[destination]*pendingMessage),
		held:   messageList{kind: inStage},
	}
}

// admit reports whether a message can be sent now. If not, it moves the message to the held list.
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

// pruneFirstAttempts removes the destinations that have no message in flight from firstAttempts, which
// counts the attempts to get a first confirm. The map could otherwise grow without limit, because a
// producer can use any number of destinations.
func (t *confirmTracker) pruneFirstAttempts() {
	for d := range t.firstAttempts {
		if t.probation.first[d] == nil {
			delete(t.firstAttempts, d)
		}
	}
}

// markProven records that a destination has sent an ack or a nack, and releases the messages that were held
// for it.
func (t *confirmTracker) markProven(d destination) {
	delete(t.firstAttempts, d)
	if t.probation == nil || t.probation.proven[d] {
		return
	}
	t.probation.proven[d] = true
	delete(t.probation.first, d)
	t.releaseHeld()
}

// releaseFirstSlot lets another message take the place of m as the first message to its destination. It is
// called when the producer gives up on m.
func (t *confirmTracker) releaseFirstSlot(m *pendingMessage) {
	if t.probation == nil || t.probation.first[m.destination] != m {
		return
	}
	delete(t.probation.first, m.destination)
	t.releaseHeld()
}

// releaseHeld moves the held messages to the front of the send queue. admit holds them again if they still
// have to wait.
func (t *confirmTracker) releaseHeld() {
	for m := range t.probation.held.all() {
		m.phase = phaseQueued
	}
	t.queue.prepend(&t.probation.held)
	t.events.wakeSender()
}

// endProbation ends the probation, if any, and releases the held messages.
func (t *confirmTracker) endProbation() {
	if t.probation != nil {
		t.releaseHeld()
		t.probation = nil
	}
}

// isFirstConfirmOverdue reports whether the first confirm from any destination is overdue. limit caps the
// timeout. If writing a message took longer than the timeout, its confirm may take as long as the write
// did.
func (t *confirmTracker) isFirstConfirmOverdue(now time.Time, limit time.Duration) bool {
	timeout := t.firstConfirmTimeout(limit)
	for _, m := range t.probation.first {
		if m.confirm != nil && now.Sub(m.sentAt) > max(timeout, m.writeDuration) {
			return true
		}
	}
	return false
}

// firstConfirmTimeout returns the timeout for a first confirm, up to limit. It starts at four times the
// usual confirm latency, but at least twice the time that it took to open the channel, and grows with each
// unsuccessful attempt.
func (t *confirmTracker) firstConfirmTimeout(limit time.Duration) time.Duration {
	attempts := 1
	for d := range t.probation.first {
		attempts = max(attempts, t.firstAttempts[d])
	}
	base := float64(max(minFirstConfirmTimeout, 4*t.smoothedLatency, 2*t.openDuration))
	return time.Duration(min(base*math.Pow(firstConfirmGrowth, float64(attempts-1)), float64(limit)))
}

// recordLatency updates the moving average and the decaying peak of the confirm latency. Each new latency
// has a weight of one eighth in the average, and the peak decays by one eighth each time.
func (t *confirmTracker) recordLatency(latency time.Duration, now time.Time) {
	t.lastLatency, t.lastConfirmAt = latency, now
	if t.smoothedLatency == 0 {
		t.smoothedLatency = max(latency, 1)
	}
	t.smoothedLatency += (latency - t.smoothedLatency) / 8
	t.peakLatency = max(latency, t.peakLatency-t.peakLatency/8)
}

// oldLatencyLimit is the largest factor by which an old confirm latency extends the confirm timeout. It is
// not forgotten entirely, because a client that rarely publishes to a slow broker would time out every time.
const oldLatencyLimit = 5

// confirmTimeout returns how long the producer waits without receiving any confirm. It is longer than the
// configured timeout if previous sessions timed out. If recent confirms were slow, it is at least twice
// their peak latency, but only the latest confirm can extend it beyond oldLatencyLimit, and only for a while.
// Until a session has received a confirm, the timeout also allows for a slow handshake.
func (t *confirmTracker) confirmTimeout() time.Duration {
	timeout := t.scaleTimeout(t.cfg.confirmTimeout, t.stalls)
	if !t.gotConfirm {
		timeout = max(timeout, transport.LatencyFactor*t.handshakeLatency)
	}
	if t.lastProgress.Sub(t.lastConfirmAt) < transport.LatencyLifetime*t.lastLatency {
		timeout = max(timeout, 2*t.lastLatency)
	}
	return max(timeout, min(2*t.peakLatency, oldLatencyLimit*t.cfg.confirmTimeout))
}
