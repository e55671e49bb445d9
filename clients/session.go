package clients

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients/internal/transport"
)

// session is a producer's channel in confirm mode, together with the messages that the broker has returned
// on it. Two goroutines serve a session: the sender writes messages, and the collector processes confirms.
// The messages in flight are kept in the confirmTracker.
type session struct {
	*transport.Channel
	connectedAt  time.Time        // when the producer started using the connection
	returns      chan amqp.Return // buffered for the maximum number of messages in flight
	wakeup       chan struct{}    // wakes the collector
	firstConfirm chan struct{}    // closed when the first confirm arrives

	// These fields are guarded by Producer.mu.
	returned      []amqp.Return // returns whose acks have not been processed yet
	collectorIdle bool          // whether the collector is waiting on wakeup
	senderStopped bool          // whether the sender has stopped
}

// These errors end a session when a new channel or connection may solve the problem.
var (
	errNoFirstConfirm = errors.New("no confirm arrived on the new channel")
	errOnlyNacks      = errors.New("the broker nacked all messages to a queue or an exchange")
)

// run opens and serves sessions until the producer is closed.
func (p *Producer) run() {
	defer close(p.stopped)
	defer p.reaper.Stop()
	defer p.opener.state.set(Closed, "", nil)
	defer p.logFailures()
	defer p.failAll(ErrClosed)
	var lastConn *transport.Conn
	for p.ctx.Err() == nil {
		ch, err := p.opener.connect(p.ctx, enableConfirms)
		if err != nil {
			// The login was refused. Fail the pending messages instead of making callers wait, but keep retrying in
			// case an operator fixes the problem.
			if p.ctx.Err() == nil {
				p.failAll(err)
			}
			continue
		}
		p.opener.markConnected(ch.Conn)
		// Count a reconnect only if the connection has changed, and not for a new channel on the same connection.
		if lastConn != nil && lastConn != ch.Conn {
			p.countReconnect()
		}
		for s := p.newSession(ch, time.Now()); s != nil; {
			lastConn = s.Conn
			s = p.serve(s)
		}
	}
	if p.opener.connector.dedicated {
		_ = p.opener.connector.close(p.closeContext())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.isClosing() { // the Client was closed
		close(p.closing)
	}
}

func (p *Producer) newSession(ch *transport.Channel, connectedAt time.Time) *session {
	s := &session{
		Channel:      ch,
		connectedAt:  connectedAt,
		wakeup:       make(chan struct{}, 1),
		firstConfirm: make(chan struct{}),
	}
	// The broker sends the return for an unroutable message before its ack. amqp091-go drops a return that is
	// not received within 5 s. That cannot happen here, because the buffer has room for every message in
	// flight.
	s.returns = ch.NotifyReturn(make(chan amqp.Return, p.cfg.maxUnconfirmed()))
	return s
}

func (p *Producer) countReconnect() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.tracker.stats.Reconnects++
}

func (p *Producer) failAll(cause error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.tracker.failAll(cause)
}

// closeContext returns the context to use for closing a channel or a connection. After Close has been
// called, this is derived from the context that was passed to Close.
func (p *Producer) closeContext() context.Context {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.closeCtx
}

// serve sends messages on a session until the session ends or the producer is closed. Meanwhile, a second
// goroutine, the collector, processes the confirms. serve returns the next session, which is either on the
// same connection or on the preferred node (the node that the Locator returns). It returns nil if the
// caller has to open the next session.
func (p *Producer) serve(s *session) *session {
	delay := p.beginSession(s)
	stopNodeSearch := p.startNodeSearch(s, delay)
	stopCollector := make(chan struct{})
	var collector sync.WaitGroup
	collector.Go(func() { p.collect(s, stopCollector) })
	p.send(s)
	stopNodeSearch()
	p.markSenderStopped(s)

	// next is not nil if the node search has opened a session on the preferred node.
	next := p.takeSuccessor()
	step := p.nextRecovery(s)
	_ = s.Close(p.closeContext())
	// If the broker did not respond to the close, the outstanding confirms may not complete until the
	// connection ends, so tell the collector not to wait for them.
	if s.IsStillOpen() {
		close(stopCollector)
	}
	collector.Wait() // process all received confirms before requeuing the messages that have none
	gotConfirm := p.requeue(s)
	switch {
	case next != nil && p.ctx.Err() != nil:
		next.Conn.Abort(ErrClosed)
		_ = next.Conn.Close(p.closeContext())
		return nil
	case next != nil:
		p.opener.connector.adopt(next.Conn)
		return next
	case p.ctx.Err() != nil:
		return nil
	case step == reopenChannel:
		if next = p.reopen(s); next != nil {
			return next
		}
	case step == reconnect:
		_ = p.opener.connector.disconnect(p.closeContext())
	}
	if p.ctx.Err() == nil {
		p.opener.recordLoss(s.Conn, s.Cause(), gotConfirm, false)
	}
	return nil
}

// nextRecovery returns the recovery step to take after a session has ended. If the session is being
// replaced because of nacks, nextRecovery also records errOnlyNacks as the reason why the session ended.
func (p *Producer) nextRecovery(s *session) recovery {
	p.mu.Lock()
	step := p.tracker.nackRecovery()
	p.mu.Unlock()
	if step != keepChannel {
		s.Fail(errOnlyNacks)
	}
	if errors.Is(s.Cause(), errNoFirstConfirm) {
		return reopenChannel
	}
	return step
}

// beginSession makes s the current session. It returns how long to wait before looking up the preferred node.
func (p *Producer) beginSession(s *session) (delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.current = s
	if p.tracker.beginSession(s.connectedAt, s.OpenDuration, time.Now()) {
		return affinityDelay
	}
	return 0
}

// markSenderStopped notifies the collector that the sender has stopped.
func (p *Producer) markSenderStopped(s *session) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s.senderStopped = true
	s.wakeLocked()
}

// requeue queues the messages that were in flight when the session ended, so that they are sent again. It
// reports whether the session received any confirm.
func (p *Producer) requeue(s *session) (gotConfirm bool) {
	cause := s.Cause()
	// If a new login may help, relogin closes the connection, and the messages are sent again.
	if p.opener.connector.relogin(s.Conn, cause) {
		cause = fmt.Errorf("%w: %w", errRelogin, cause)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.current = nil
	p.tracker.requeue(cause)
	return p.tracker.gotConfirm
}

// reopen replaces a session that received no confirms, or only nacks, with a new channel on the same
// connection. It returns nil if that fails.
func (p *Producer) reopen(s *session) *session {
	p.cfg.logger.Debug("opening a new channel", "endpoint", s.Conn.Endpoint, "reason", s.Cause())
	if s.Conn.IsDone() {
		return nil
	}
	ch, err := p.opener.open(p.ctx, s.Conn, enableConfirms)
	if err != nil {
		return nil
	}
	connectedAt := s.connectedAt
	if errors.Is(s.Cause(), errOnlyNacks) { // the connection was responsive until now
		connectedAt = time.Now()
	}
	return p.newSession(ch, connectedAt)
}

const (
	// reapInterval is how often pending messages are checked for expired deadlines, cancelled contexts and
	// overdue confirms.
	reapInterval = 25 * time.Millisecond
	// probationReapInterval replaces reapInterval while a session is on probation, that is, while it waits for
	// the first confirms after a reconnect.
	probationReapInterval = 5 * time.Millisecond
)

// reap fails the messages that have expired, and ends the session if its confirms are overdue.
func (p *Producer) reap() {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.tracker.handshakeLatency = p.opener.connector.handshakeLatency.Recent()
	p.tracker.expire(now)
	if s := p.current; s != nil {
		p.noteBlockingLocked(s)
		p.checkConfirmsLocked(s, now)
	}
	// Schedule the next check only while there are messages to watch. The tracker's window lists all messages
	// without an outcome, and sent lists those in flight on the current session.
	switch {
	case p.tracker.probation != nil && p.tracker.window.length > 0:
		p.reaper.Reset(probationReapInterval)
	case p.tracker.window.length > 0 || p.current != nil && p.tracker.sent.length > 0:
		p.reaper.Reset(reapInterval)
	}
}

// checkConfirmsLocked ends the session if its confirms are overdue.
func (p *Producer) checkConfirmsLocked(s *session, now time.Time) {
	if s.IsDone() {
		return
	}
	switch step, waited := p.tracker.checkOverdue(now); step {
	case reopenChannel:
		s.Fail(errNoFirstConfirm)
		p.wakeSender()
	case confirmsOverdue:
		cause := fmt.Errorf("%w: %w", ErrConfirmTimeout, transport.Timeout(waited))
		s.Fail(cause)
		s.Conn.ReportSilence(cause, waited)
		p.wakeSender()
	}
}
