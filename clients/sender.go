package clients

import (
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// send writes messages until the session is over or has a successor, or the producer is closed. What is
// written is held back while more is to come at once.
func (p *Producer) send(s *session) {
	corked := false
	defer func() {
		if corked {
			s.Conn.Uncork()
		}
	}()
	var written *pendingMessage
	var answer *amqp.DeferredConfirmation
	var out outgoing
	for {
		m, goOn := p.next(s, written, answer, &out)
		written = nil
		switch {
		case !goOn:
			return
		case m == nil && corked:
			s.Conn.Uncork()
			corked = false
			continue
		case m == nil:
			p.awaitWork(s)
			continue
		case !corked:
			s.Conn.Cork()
			corked = true
		}
		var err error
		answer, err = s.PublishWithDeferredConfirm(
			out.exchange, out.routingKey, out.mandatory, false, out.Publishing)
		if err != nil {
			s.Abandon(fmt.Errorf("publish: %w", err))
			return
		}
		written = m
	}
}

// awaitWork waits until there may be something to do.
func (p *Producer) awaitWork(s *session) {
	_, changed := s.Conn.Blocking()
	p.mu.Lock()
	p.noteBlockingLocked(s)
	p.mu.Unlock()
	select {
	case <-p.work:
	case <-changed:
	case <-s.Done():
	case <-s.Conn.Done():
		s.Fail(s.Conn.Cause())
	case <-p.ctx.Done():
	}
}

// wakeSender wakes the sender.
func (p *Producer) wakeSender() {
	select {
	case p.work <- struct{}{}:
	default:
	}
}

// next notes that a message has been written and will be answered, and returns another to be sent over the
// session, if there is one, which is marked as sent. It returns false when the session is over or can be
// left, or the producer is closed. What to write is copied to out, because the message may be settled, and
// its body dropped, while it is being written.
func (p *Producer) next(
	s *session, written *pendingMessage, answer *amqp.DeferredConfirmation, out *outgoing,
) (m *pendingMessage, goOn bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if written != nil {
		p.tracker.written(written, answer, now)
		s.wakeLocked()
	}
	if s.IsDone() || p.tracker.lost > 0 || p.ctx.Err() != nil ||
		p.tracker.mayLeave() || p.tracker.nackRecovery() != keepChannel {
		return nil, false
	}
	p.noteBlockingLocked(s)
	if m = p.tracker.next(s.Conn.MaxProperties(), now); m != nil {
		*out = m.outgoing
	}
	return m, true
}

// noteBlockingLocked records whether the broker has blocked or unblocked the connection.
func (p *Producer) noteBlockingLocked(s *session) {
	blocking, _ := s.Conn.Blocking()
	if !p.tracker.block(blocking.Active, time.Now()) {
		return
	}
	if blocking.Active {
		p.opener.blocked(s.Conn, blocking)
	} else {
		p.opener.state.set(Connected, s.Conn.Endpoint.String(), nil)
	}
}

// scanInterval is how often answers out of order are looked for while the oldest one is awaited. Confirms
// from one queue come in order, but one queue may be electing a leader while others confirm.
const scanInterval = 5 * time.Millisecond

// collect handles the broker's answers on a session until all messages are answered and no more will be sent.
// It always ends, because the library closes every open answer when the session ends. The exception is a
// session that was abandoned.
//
// The collector sleeps only when it has nothing to wait for. A switch between goroutines for every message
// would cost more than everything else.
func (p *Producer) collect(s *session, abandoned <-chan struct{}) {
	look := time.NewTicker(scanInterval)
	defer look.Stop()
	for {
		answer, goOn := p.oldest(s)
		switch {
		case !goOn:
			return
		case answer == nil:
			look.Stop()
			<-s.asleep
			look.Reset(scanInterval)
			continue
		}
		select {
		case <-answer.Done():
			p.collectConfirms(s, false)
		case <-look.C:
			p.collectConfirms(s, true)
		case <-abandoned:
			p.collectConfirms(s, true)
			return
		}
	}
}

// oldest returns the answer that is awaited for the longest time. Without one it returns false if none will
// come any more, and otherwise the collector is to sleep.
func (p *Producer) oldest(s *session) (answer *amqp.DeferredConfirmation, goOn bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if m := p.tracker.sent.front; m != nil && m.confirm != nil {
		return m.confirm, true
	}
	if s.ended {
		return nil, false
	}
	s.idle = true
	return nil, true
}

// wakeLocked wakes the collector if it sleeps.
func (s *session) wakeLocked() {
	if s.idle {
		s.idle = false
		s.asleep <- struct{}{}
	}
}

// collectConfirms takes the broker's answers into account: those before the first message that is not
// answered, or all.
func (p *Producer) collectConfirms(s *session, all bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	for m := range p.tracker.sent.all() {
		if !isAnswered(m) {
			if all {
				continue
			}
			break
		}
		p.confirmLocked(s, m, now)
	}
	p.wakeSender() // there may be room, the next suspect may go, or the next session take over
}

func isAnswered(m *pendingMessage) bool {
	if m.confirm == nil {
		return false
	}
	select {
	case <-m.confirm.Done():
		return true
	default:
		return false
	}
}

// confirmLocked takes one answer into account.
func (p *Producer) confirmLocked(s *session, m *pendingMessage, now time.Time) {
	acked := m.confirm.Acked()
	if !acked && s.IsClosed() {
		p.tracker.lose(m)
		return // the library says no for a broker that cannot answer any more; requeue sees to the message
	}
	s.Conn.MarkHealthy()
	if !p.tracker.confirmed {
		close(s.proven)
	}
	p.tracker.confirm(m, acked, s.takeReturnLocked(m), now)
}

// takeReturnLocked returns what the broker said when it returned a message that it has answered; nil if it
// did not return it. The broker sends a return before the ack, so the return has arrived by now. Two messages
// in flight with the same id, exchange and routing key can't be told apart.
func (s *session) takeReturnLocked(m *pendingMessage) error {
	for more := true; more; {
		select {
		case r, open := <-s.returns:
			if more = open; open {
				s.returned = append(s.returned, r)
			}
		default:
			more = false
		}
	}
	for i, r := range s.returned {
		if r.MessageId == m.MessageId && r.Exchange == m.exchange && r.RoutingKey == m.routingKey {
			s.returned = append(s.returned[:i], s.returned[i+1:]...)
			return fmt.Errorf("%d %s", r.ReplyCode, r.ReplyText)
		}
	}
	return nil
}
