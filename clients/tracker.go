package clients

import (
	"errors"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients/internal/transport"
)

// trackerEvents is the producer as its tracker sees it. The producer's lock is held during each call.
type trackerEvents interface {
	// wakeSender says that there may be something to send.
	wakeSender()
	// settleLocked says that the outcome of a message is known: nil for a confirmed one, and otherwise what
	// PublishError.Err may be. The cause is what stood in the way, if that is known.
	settleLocked(m *pendingMessage, outcome, cause error)
	// retryAfter asks for a timer that calls confirmTracker.retry.
	retryAfter(*pendingMessage, time.Duration) *time.Timer
	// lastError is why messages do not flow right now; nil while they do.
	lastError() error
}

// confirmTracker keeps account of the messages that a producer has accepted: which is to be sent next, what
// is in flight, and what became of each. It is a state machine: it waits for nothing, has no goroutine and no
// clock, and knows of the broker what it is told. The producer holds its lock around every call.
type confirmTracker struct {
	cfg    *producerConfig
	shared bool // the connection has other users
	// scale stretches a timeout after failures in a row.
	scale  func(timeout time.Duration, failures int) time.Duration
	events trackerEvents
	stats  ProducerStats // but for InFlight, which is the length of the window

	window   messageList // without an outcome, in the order in which they were accepted
	queue    messageList // what is to be sent, in that order
	sent     messageList // what is not answered on the current session, oldest first
	suspects int         // how many are suspected of having closed a channel

	// Of the current session.
	open      bool
	began     time.Time     // when its connection was taken into use
	opening   time.Duration // how long it took to open its channel
	confirmed bool          // whether a confirm has come
	lost      int           // how many were closed without an answer
	blocked   bool          // by the broker, right now
	leaving   bool          // nothing more is to be sent over it, or was, because there is a better one
	probation *probation    // nil for one that is trusted

	progress        time.Time           // when the broker last answered, or began to owe, or was unblocked
	stalls          int                 // sessions in a row that were given up because confirms were overdue
	smoothedLatency time.Duration       // how long a confirm takes these days, smoothed; 0 before the first
	peakLatency     time.Duration       // how long the slowest of the last confirms took, fading
	firstAttempts   map[destination]int // how often a first confirm was asked for in vain
	nacks           nackStreaks
}

// newConfirmTracker makes an empty tracker.
func newConfirmTracker(
	cfg *producerConfig, shared bool, scale func(time.Duration, int) time.Duration, events trackerEvents,
) *confirmTracker {
	return &confirmTracker{
		cfg:           cfg,
		shared:        shared,
		scale:         scale,
		events:        events,
		window:        messageList{kind: inWindow},
		queue:         messageList{kind: inStage},
		sent:          messageList{kind: inStage},
		firstAttempts: make(map[destination]int),
		nacks:         nackStreaks{since: make(map[destination]time.Time)},
	}
}

// accept takes a message into the window.
func (t *confirmTracker) accept(m *pendingMessage) {
	t.window.push(m)
	t.enqueue(m)
	t.stats.Accepted++
}

// enqueue puts a message at the end of those to be sent.
func (t *confirmTracker) enqueue(m *pendingMessage) {
	m.phase = phaseQueued
	t.queue.push(m)
	t.events.wakeSender()
}

// begin starts a session, on a connection that was taken into use at the given time and on a channel that
// took opening to open. It reports whether the session replaces another one. If it does, the session is on
// probation, unless everything on the old one was answered: then nothing was lost, and a probation would only
// change the order of messages.
func (t *confirmTracker) begin(began time.Time, opening time.Duration, now time.Time) (replaces bool) {
	replaces = t.smoothedLatency > 0
	if replaces && !t.leaving {
		t.probation = newProbation(now.Add(t.cfg.confirmTimeout))
	}
	t.open, t.began, t.opening, t.confirmed, t.lost, t.leaving = true, began, opening, false, 0, false
	t.nacks.begin()
	return replaces
}

// leave has nothing more sent over the current session.
func (t *confirmTracker) leave() {
	t.leaving = true
	t.events.wakeSender()
}

// mayLeave reports whether the current session can be left: there is a better one, and nothing is owed.
func (t *confirmTracker) mayLeave() bool { return t.leaving && t.sent.length == 0 }

// block records whether the broker has blocked the connection, and reports whether that is new.
func (t *confirmTracker) block(blocked bool, now time.Time) (changed bool) {
	if blocked == t.blocked {
		return false
	}
	t.blocked = blocked
	t.progress = now // the broker owes nothing for the time it was blocked
	for m := range t.sent.all() {
		m.sentAt = now
	}
	t.endProbation()
	t.events.wakeSender()
	return true
}

// next takes the first of the messages to be sent, if it may be sent now; nil if not. Its properties must fit
// into limit bytes, unless that is not positive.
func (t *confirmTracker) next(limit int, now time.Time) *pendingMessage {
	// What was given up while it was on its way is still owed an answer, so that it counts.
	if t.blocked || t.leaving || t.nacks.recovery != keepChannel || t.sent.length >= t.cfg.maxUnconfirmed() {
		return nil
	}
	// While there are suspects one message at a time is in flight, so that the culprit gives itself away.
	if t.suspects > 0 && t.sent.length > 0 {
		return nil
	}
	for m := t.queue.pop(); m != nil; m = t.queue.pop() {
		if err := checkFits(m.size, limit); err != nil {
			t.settle(m, ErrInvalidMessage, err)
			continue
		}
		if !t.admit(m, now) {
			continue
		}
		m.phase = phaseSent
		m.sentAt, m.confirm = now, nil
		m.attempts++
		t.sent.push(m)
		t.stats.Published++
		return m
	}
	return nil
}

// written records that a message has been written, and of what the client library will tell of it. Only
// from now on does the broker owe an answer: to write a large message may take long.
func (t *confirmTracker) written(m *pendingMessage, answer *amqp.DeferredConfirmation, now time.Time) {
	m.confirm, m.writing, m.sentAt = answer, now.Sub(m.sentAt), now
	if t.sent.front == m {
		t.progress = now
	}
}

// lose records that a message will not be answered on this session, because the channel is closed. requeue
// sees to it.
func (t *confirmTracker) lose(m *pendingMessage) {
	t.sent.remove(m)
	t.lost++
}

// confirm takes the broker's answer to a message into account: an ack, or a nack. returned is what the broker
// said when it returned the message before; nil if it did not.
func (t *confirmTracker) confirm(m *pendingMessage, acked bool, returned error, now time.Time) {
	t.sent.remove(m)
	t.confirmed = true
	t.stalls = 0
	t.progress = now
	t.recordLatency(now.Sub(m.sentAt))
	t.prove(m.destination)
	t.clearSuspect(m)
	if acked {
		t.nacks.ack(m.destination)
	} else {
		t.nacks.nack(m.destination, now, t.cfg.window)
	}
	switch {
	case m.phase == phaseSettled:
	case acked && returned != nil:
		t.settle(m, ErrUnroutable, returned)
	case acked:
		t.settle(m, nil, nil)
	default:
		t.stats.NegativeConfirms++
		m.phase = phaseDelayed
		m.timer = t.events.retryAfter(m, t.nackDelay(m))
		m.nacks++
	}
}

// nackDelay is how long a refused message waits until it is sent again. An exchange refuses it if one of its
// queues does, and the others get another copy each time. So through an exchange the pauses go on growing.
func (t *confirmTracker) nackDelay(m *pendingMessage) time.Duration {
	if m.exchange == "" {
		return t.cfg.nackBackoff.fullJitter(m.nacks)
	}
	slow := backoff{base: t.cfg.nackBackoff.ceiling / 4, ceiling: t.cfg.publishTimeout}
	return slow.equalJitter(m.nacks)
}

// retry has a nacked message sent again.
func (t *confirmTracker) retry(m *pendingMessage) {
	if m.phase == phaseDelayed {
		t.enqueue(m)
	}
}

// expire gives up the messages whose time is over.
func (t *confirmTracker) expire(now time.Time) {
	if t.probation != nil && now.After(t.probation.until) {
		t.endProbation()
	}
	t.limitDrain(now)
	timeout := transport.Timeout(t.cfg.publishTimeout)
	for m := range t.window.all() {
		if err := m.expired(now, timeout); err != nil {
			t.giveUp(m, err)
		}
	}
}

// requeue ends the current session and queues again what was in flight, ahead of anything newer. If the cause
// blames a message, all messages in flight become suspects, and are sent one at a time. A message that was
// alone is the culprit. The exception is a shared connection that was closed as a whole: the first time,
// another user may have sent the culprit. Nobody is the culprit if the credentials may have expired.
func (t *confirmTracker) requeue(cause error) {
	t.open = false
	blame := blamesMessage(cause)
	alone := t.sent.length+t.lost == 1
	t.leaving = t.leaving && t.sent.length+t.lost == 0
	certain := !t.shared || isChannelException(cause)
	old := errors.Is(cause, errOldCredentials)
	for m := range t.sent.all() {
		t.sent.remove(m)
	}
	for m := range t.window.all() {
		if m.phase == phaseSent {
			if blame && alone && !old && (certain || m.suspect) {
				t.settle(m, ErrChannelException, cause)
				continue
			}
			m.unknown = true
			if blame && !m.suspect {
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

// failAll gives up everything.
func (t *confirmTracker) failAll(cause error) {
	for m := range t.window.all() {
		t.giveUp(m, cause)
	}
}

// giveUp settles a message that has run out of time. The outcome is nacked if the broker has refused every
// attempt. A message on its way stays in the tracker until it is answered.
func (t *confirmTracker) giveUp(m *pendingMessage, cause error) {
	if m.phase == phaseSettled {
		return
	}
	if m.nacks > 0 && m.phase != phaseSent && !m.unknown {
		t.settle(m, ErrNacked, cause)
		return
	}
	if m.phase == phaseSent {
		m.unknown = true
		t.passFirst(m)
	}
	t.settle(m, ErrUnconfirmed, withReason(cause, t.events.lastError()))
}

// clearSuspect clears a message of suspicion: it was answered, so it has not closed a channel, or it is
// settled.
func (t *confirmTracker) clearSuspect(m *pendingMessage) {
	if m.suspect {
		m.suspect = false
		t.suspects--
		t.events.wakeSender()
	}
}

// settle makes the outcome known; nil means confirmed.
func (t *confirmTracker) settle(m *pendingMessage, outcome, cause error) {
	t.stats.count(outcome)
	t.clearSuspect(m)
	if m.timer != nil {
		m.timer.Stop()
	}
	if m.phase != phaseSent {
		m.leaveStage()
	}
	m.phase = phaseSettled
	t.window.remove(m)
	// The caller may keep the message for long. What it takes to recognise an answer stays.
	m.Body, m.Headers, m.ctx, m.timer = nil, nil, nil, nil
	t.events.settleLocked(m, outcome, cause)
}
