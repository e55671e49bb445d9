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

// session is a channel in confirm mode, and what the broker returns over it. What is on its way over it is in
// the tracker.
type session struct {
	*transport.Channel
	began   time.Time        // when the connection was taken into use
	returns chan amqp.Return // has room for as many as can be on their way
	asleep  chan struct{}    // wakes the collector
	proven  chan struct{}    // closed when a confirm has come

	// Guarded by the producer's mutex.
	returned []amqp.Return // returns whose acks have not been looked at
	idle     bool          // the collector waits on asleep
	ended    bool          // nothing more will be sent
}

// These errors end a session for which another channel or connection may help.
var (
	errNoFirstConfirm = errors.New("the channel brought no confirm")
	errOnlyNacks      = errors.New("the broker refused all messages to a queue or an exchange")
)

// run works through one session after the other, until Close.
func (p *Producer) run() {
	defer close(p.stopped)
	defer p.reaper.Stop()
	defer p.opener.state.set(Closed, "", nil)
	defer p.logFailures()
	defer p.failAll(ErrClosed)
	var last *transport.Conn
	for p.ctx.Err() == nil {
		ch, err := p.opener.connect(p.ctx, confirmMode)
		if err != nil {
			// The endpoints refuse us. No use in letting the callers wait; but go on trying, in case someone
			// puts it right.
			if p.ctx.Err() == nil {
				p.failAll(err)
			}
			continue
		}
		if last != nil && last != ch.Conn {
			p.countReconnect()
		}
		for s := p.newSession(ch, time.Now()); s != nil; {
			last = s.Conn
			s = p.serve(s)
		}
	}
	if p.opener.connector.private {
		_ = p.opener.connector.close(p.closeContext())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.isClosing() { // the Client was closed
		close(p.closing)
	}
}

func (p *Producer) newSession(ch *transport.Channel, began time.Time) *session {
	s := &session{
		Channel: ch,
		began:   began,
		asleep:  make(chan struct{}, 1),
		proven:  make(chan struct{}),
	}
	// The broker sends the return of an unroutable message before its ack. The library drops a return that
	// nobody takes for 5 s; but here there is room for one for each message on its way, and so always.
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

// closeContext limits closing a channel or a connection: it is that of Close, once that was called.
func (p *Producer) closeContext() context.Context {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.closeCtx
}

// serve sends messages over a session until it is over, or the producer is closed. It returns the session to
// go on with, over the same connection or on a better node, if there is one.
func (p *Producer) serve(s *session) *session {
	delay := p.begin(s)
	stopSeeking := p.seek(s, delay)
	abandoned := make(chan struct{})
	var collector sync.WaitGroup
	collector.Go(func() { p.collect(s, abandoned) })
	p.send(s)
	stopSeeking()
	p.end(s)

	next := p.takeSuccessor()
	step := p.nextRecovery(s)
	_ = s.Close(p.closeContext())
	if s.Abandoned() {
		close(abandoned)
	}
	collector.Wait() // every answer that was read counts before anything is called unknown
	useful := p.requeue(s)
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
		p.opener.lost(s.Channel, useful, false)
	}
	return nil
}

// nextRecovery is what may help after a session that brought no confirms. It ends one that was left for that.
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

// begin makes a session the current one. It returns how long to wait before looking for a better node.
func (p *Producer) begin(s *session) (delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.current = s
	if p.tracker.begin(s.began, s.Opening, time.Now()) {
		return affinityDelay
	}
	return 0
}

// end tells the collector that nothing more will be sent.
func (p *Producer) end(s *session) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s.ended = true
	s.wakeLocked()
}

// requeue takes back what was in flight when a session ended. It reports whether that had brought a confirm.
func (p *Producer) requeue(s *session) (useful bool) {
	cause := s.Cause()
	if p.opener.connector.relogin(s.Conn, cause) {
		cause = fmt.Errorf("%w: %w", errOldCredentials, cause)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.current = nil
	p.tracker.requeue(cause)
	return p.tracker.confirmed
}

// reopen opens another channel instead of one that brought no confirm; nil if the connection has to go.
func (p *Producer) reopen(s *session) *session {
	p.cfg.logger.Debug("opening another channel", "endpoint", s.Conn.Endpoint, "reason", s.Cause())
	if s.Conn.IsDone() {
		return nil
	}
	ctx, cancel := transport.WithTimeout(p.ctx, p.cfg.connectTimeout)
	defer cancel()
	ch, err := p.opener.open(ctx, s.Conn, confirmMode)
	if err != nil {
		return nil
	}
	began := s.began
	if errors.Is(s.Cause(), errOnlyNacks) { // the connection has served until now
		began = time.Now()
	}
	return p.newSession(ch, began)
}

const (
	// reapInterval is how often the messages in flight are looked over for deadlines, contexts and overdue
	// confirms.
	reapInterval = 25 * time.Millisecond
	// probationReapInterval is the interval while first confirms may be waited for.
	probationReapInterval = 5 * time.Millisecond
)

// reap gives up the messages whose time is over, and the session when its confirms are overdue.
func (p *Producer) reap() {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.tracker.expire(now)
	if s := p.current; s != nil {
		p.noteBlockingLocked(s)
		p.checkConfirmsLocked(s, now)
	}
	switch {
	case p.tracker.probation != nil && p.tracker.window.length > 0:
		p.reaper.Reset(probationReapInterval)
	case p.tracker.window.length > 0 || p.current != nil && p.tracker.sent.length > 0:
		p.reaper.Reset(reapInterval)
	}
}

// checkConfirmsLocked ends a session over which confirms are overdue.
func (p *Producer) checkConfirmsLocked(s *session, now time.Time) {
	if s.IsDone() {
		return
	}
	switch step, waited := p.tracker.checkOverdue(now); step {
	case reopenChannel:
		s.Fail(errNoFirstConfirm)
		p.wakeSender()
	case confirmsOverdue:
		s.ReportSilence(fmt.Errorf("%w: none came %w", ErrConfirmTimeout, transport.Timeout(waited)), waited)
		p.wakeSender()
	}
}
