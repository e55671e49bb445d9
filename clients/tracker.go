package clients

import (
	"errors"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients/internal/transport"
)

// trackerEvents is the interface through which the tracker calls the producer. Producer.mu is held during
// every call.
type trackerEvents interface {
	// wakeSender signals that there may be a message to send.
	wakeSender()
	// settleLocked reports the outcome of a message. outcomeErr is nil if the message was confirmed, and
	// otherwise a value for PublishError.Err. cause is the underlying reason, if known.
	settleLocked(m *pendingMessage, outcomeErr, cause error)
	// retryAfter starts a timer that calls confirmTracker.retry.
	retryAfter(*pendingMessage, time.Duration) *time.Timer
	// lastError returns the reason why the producer currently cannot publish, or nil.
	lastError() error
}

// confirmTracker tracks the messages that a producer has accepted. It decides which message to send next,
// which messages are in flight, and what the outcome of each message is.
//
// It is a pure state machine that never blocks, starts goroutines, reads the clock or communicates with the
// broker. The producer holds its lock during every call.
type confirmTracker struct {
	cfg    *producerConfig
	shared bool // whether the producer shares its connection with other users of a Client
	// scaleTimeout increases a timeout after consecutive failures.
	scaleTimeout func(timeout time.Duration, failures int) time.Duration
	events       trackerEvents
	stats        ProducerStats // InFlight is not set here; it is the length of window

	window   messageList // all messages without an outcome, in the order of acceptance
	queue    messageList // messages that are waiting to be sent, in order
	sent     messageList // messages in flight on the current session, oldest first
	suspects int         // the number of suspects: messages that may have caused a channel exception

	// These fields describe the current session, which is the channel that the producer publishes on.
	open         bool          // whether there is a current session
	connectedAt  time.Time     // when the producer started using the connection
	openDuration time.Duration // how long it took to open the channel
	gotConfirm   bool          // whether any ack or nack has arrived
	lost         int           // messages that markLost removed from sent; they will be sent again
	blocked      bool          // whether the broker has blocked the connection
	moving       bool          // whether sending has stopped so that the producer can switch nodes
	// probation is nil unless the session is on probation. A session is on probation if it has replaced a lost
	// session and must quickly receive a first confirm from each destination (an exchange and routing key).
	probation *probation

	lastProgress     time.Time           // when the confirm timeout last restarted
	stalls           int                 // consecutive sessions that ended with overdue confirms
	smoothedLatency  time.Duration       // the moving average of the confirm latency; initially 0
	peakLatency      time.Duration       // the decaying maximum of the confirm latency
	lastLatency      time.Duration       // the latency of the latest confirm
	lastConfirmAt    time.Time           // when the latest confirm arrived
	handshakeLatency time.Duration       // the response time during a recent handshake, or 0
	firstAttempts    map[destination]int // attempts to get a first confirm, by destination
	nacks            nackStreaks         // decides when repeated nacks require a new session
}

// newConfirmTracker returns an empty tracker.
func newConfirmTracker(
	cfg *producerConfig, shared bool, scale func(time.Duration, int) time.Duration, events trackerEvents,
) *confirmTracker {
	return &confirmTracker{
		cfg:           cfg,
		shared:        shared,
		scaleTimeout:  scale,
		events:        events,
		window:        messageList{kind: inWindow},
		queue:         messageList{kind: inStage},
		sent:          messageList{kind: inStage},
		firstAttempts: make(map[destination]int),
		nacks:         nackStreaks{since: make(map[destination]time.Time)},
	}
}

// accept adds a message to the window and queues it for sending.
func (t *confirmTracker) accept(m *pendingMessage) {
	t.window.push(m)
	t.enqueue(m)
	t.stats.Accepted++
}

// enqueue appends a message to the send queue.
func (t *confirmTracker) enqueue(m *pendingMessage) {
	m.phase = phaseQueued
	t.queue.push(m)
	t.events.wakeSender()
}

// beginSession starts a session. connectedAt is when the producer started using the connection, and
// openDuration is how long it took to open the channel. The result reports whether the session replaces an
// earlier session. Earlier sessions count only if one of them received a confirm, which is when
// smoothedLatency becomes positive.
//
// A replacement session is put on probation, unless the producer left the previous session voluntarily with
// no confirms outstanding. In that case nothing was lost, and probation would only reorder messages.
func (t *confirmTracker) beginSession(
	connectedAt time.Time, openDuration time.Duration, now time.Time,
) (replaces bool) {
	replaces = t.smoothedLatency > 0
	if replaces && !t.moving {
		t.probation = newProbation(now.Add(t.cfg.confirmTimeout))
	}
	t.open = true
	t.connectedAt = connectedAt
	t.openDuration = openDuration
	t.gotConfirm = false
	t.lost = 0
	t.moving = false
	t.nacks.begin()
	return replaces
}

// beginMove stops sending on the current session, so that the producer can switch to another node.
func (t *confirmTracker) beginMove() {
	t.moving = true
	t.events.wakeSender()
}

// readyToMove reports whether beginMove has been called and no confirms are outstanding.
func (t *confirmTracker) readyToMove() bool { return t.moving && t.sent.length == 0 }

// setBlocked records whether the broker has blocked the connection, and reports whether that has changed.
func (t *confirmTracker) setBlocked(blocked bool, now time.Time) (changed bool) {
	if blocked == t.blocked {
		return false
	}
	t.blocked = blocked
	t.lastProgress = now // time spent blocked does not count towards the confirm timeout
	for m := range t.sent.all() {
		m.sentAt = now
	}
	t.endProbation()
	t.events.wakeSender()
	return true
}

// next removes the next message from the send queue and marks it as sent. It returns nil if no message can
// be sent now. If limit is positive, messages whose properties exceed limit bytes fail with
// ErrInvalidMessage.
func (t *confirmTracker) next(limit int, now time.Time) *pendingMessage {
	// A message that has timed out stays in t.sent until its confirm arrives, so it still counts towards
	// maxUnconfirmed.
	if t.blocked || t.moving || t.nacks.recovery != keepChannel || t.sent.length >= t.cfg.maxUnconfirmed() {
		return nil
	}
	// While there are suspects, only one message is in flight at a time, so that the message that caused the
	// channel exception can be identified.
	if t.suspects > 0 && t.sent.length > 0 {
		return nil
	}
	for m := t.queue.pop(); m != nil; m = t.queue.pop() {
		if err := checkFits(m.propertiesSize, limit); err != nil {
			t.settle(m, ErrInvalidMessage, err)
			continue
		}
		if !t.admit(m, now) {
			continue
		}
		m.phase = phaseSent
		m.sentAt = now
		m.confirm = nil
		m.attempts++
		t.sent.push(m)
		t.stats.Published++
		return m
	}
	return nil
}

// markWritten records that a message has been written to the connection, and stores the handle through
// which its ack or nack will arrive. The confirm timeout starts only now, because writing a large message
// can take a long time.
func (t *confirmTracker) markWritten(
	m *pendingMessage, confirmation *amqp.DeferredConfirmation, now time.Time,
) {
	m.confirm = confirmation
	m.writeDuration = now.Sub(m.sentAt)
	m.sentAt = now
	if t.sent.front == m {
		t.lastProgress = now
	}
}

// markLost records that a message will not be confirmed because the channel has closed. requeue later
// queues the message again.
func (t *confirmTracker) markLost(m *pendingMessage) {
	t.sent.remove(m)
	t.lost++
}

// confirm processes an ack or a nack. returnErr is the broker's reason for returning the message, or nil if
// the message was not returned.
func (t *confirmTracker) confirm(m *pendingMessage, acked bool, returnErr error, now time.Time) {
	t.sent.remove(m)
	t.gotConfirm = true
	t.stalls = 0
	t.lastProgress = now
	t.recordLatency(now.Sub(m.sentAt), now)
	t.markProven(m.destination)
	t.clearSuspect(m)
	if acked {
		t.nacks.ack(m.destination)
	} else {
		t.nacks.nack(m.destination, now, t.cfg.window)
	}
	switch {
	case m.phase == phaseSettled:
	case acked && returnErr != nil:
		t.settle(m, ErrUnroutable, returnErr)
	case acked:
		t.settle(m, nil, nil)
	default:
		t.stats.NegativeConfirms++
		m.phase = phaseDelayed
		m.timer = t.events.retryAfter(m, t.nackDelay(m))
		m.nacks++
	}
}

// nackDelay returns how long to wait before republishing a nacked message. An exchange nacks a message if
// any of its queues does, and the other queues receive another copy on every attempt. The delay for a
// message that is published through an exchange therefore keeps growing.
func (t *confirmTracker) nackDelay(m *pendingMessage) time.Duration {
	if m.exchange == "" {
		return t.cfg.nackBackoff.fullJitter(m.nacks)
	}
	slow := backoff{base: t.cfg.nackBackoff.ceiling / 4, ceiling: t.cfg.publishTimeout}
	return slow.equalJitter(m.nacks)
}

// retry queues a nacked message again, unless it has been settled in the meantime.
func (t *confirmTracker) retry(m *pendingMessage) {
	if m.phase == phaseDelayed {
		t.enqueue(m)
	}
}

// publishRoundTrips is the number of response times by which the default publish timeout is extended while
// the producer connects. The first confirm is the sixth response, or the eighth with TLS. The rest allows for
// attempts that timed out.
const publishRoundTrips = 20

// expire fails the messages whose deadline has passed or whose context is done.
func (t *confirmTracker) expire(now time.Time) {
	if t.probation != nil && now.After(t.probation.until) {
		t.endProbation()
	}
	t.cancelSlowReplacement(now)
	var extension time.Duration
	if t.cfg.extendPublishTimeout {
		extension = publishRoundTrips * t.handshakeLatency
	}
	timeout := transport.Timeout(t.cfg.publishTimeout + extension)
	for m := range t.window.all() {
		if err := m.checkExpired(now.Add(-extension), timeout); err != nil {
			t.giveUp(m, err)
		}
	}
}

// requeue ends the current session and puts the messages that were in flight back into the send queue,
// ahead of newer messages.
//
// If the broker closed the channel because of a message, all messages in flight become suspects and are
// then sent one at a time. A message that was the only one in flight is the cause, and fails with
// ErrChannelException. There are two special cases. If a whole shared connection was closed, another user
// may have been the cause, so the message fails only if it was already a suspect. If a new login may
// help, no message fails.
func (t *confirmTracker) requeue(cause error) {
	t.open = false
	messageAtFault := isCausedByMessage(cause)
	alone := t.sent.length+t.lost == 1
	t.moving = t.moving && t.sent.length+t.lost == 0
	causedByUs := !t.shared || isChannelException(cause)
	logsInAgain := errors.Is(cause, errRelogin)
	for m := range t.sent.all() {
		t.sent.remove(m)
	}
	for m := range t.window.all() {
		if m.phase == phaseSent {
			if messageAtFault && alone && !logsInAgain && (causedByUs || m.suspect) {
				t.settle(m, ErrChannelException, cause)
				continue
			}
			m.maybeStored = true
			if messageAtFault && !m.suspect {
				m.suspect = true
				t.suspects++
			}
		}
		if m.phase != phaseDelayed {
			m.leaveStage()
			m.phase = phaseQueued
			t.queue.push(m)
		}
	}
	t.probation = nil
}

// failAll fails every message in the window.
func (t *confirmTracker) failAll(cause error) {
	for m := range t.window.all() {
		t.giveUp(m, cause)
	}
}

// giveUp fails a message that will not be retried. The outcome is ErrNacked if the broker nacked every
// attempt, and ErrUnconfirmed otherwise. A message that is in flight stays in the sent list until it is
// acked or nacked.
func (t *confirmTracker) giveUp(m *pendingMessage, cause error) {
	if m.phase == phaseSettled {
		return
	}
	if m.nacks > 0 && m.phase != phaseSent && !m.maybeStored {
		t.settle(m, ErrNacked, cause)
		return
	}
	if m.phase == phaseSent {
		m.maybeStored = true
		t.releaseFirstSlot(m)
	}
	t.settle(m, ErrUnconfirmed, withReason(cause, t.events.lastError()))
}

// clearSuspect removes a message from the suspects. It is called when the message is settled, or when an
// ack or nack shows that the message did not cause a channel exception.
func (t *confirmTracker) clearSuspect(m *pendingMessage) {
	if m.suspect {
		m.suspect = false
		t.suspects--
		t.events.wakeSender()
	}
}

// settle records and reports the outcome of a message. outcomeErr is nil if the message was confirmed. This
// is unrelated to settling a delivery in AMQP: nothing is sent to the broker.
func (t *confirmTracker) settle(m *pendingMessage, outcomeErr, cause error) {
	t.stats.count(outcomeErr)
	t.clearSuspect(m)
	if m.timer != nil {
		m.timer.Stop()
	}
	if m.phase != phaseSent {
		m.leaveStage()
	}
	m.phase = phaseSettled
	t.window.remove(m)
	// The caller may keep the Confirmation for a long time, so release everything that is not needed to match
	// a late confirm or return.
	m.Body = nil
	m.Headers = nil
	m.ctx = nil
	m.timer = nil
	t.events.settleLocked(m, outcomeErr, cause)
}
