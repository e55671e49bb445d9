package flight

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
	// LeastConfirmTimeout is the shortest wait for a first confirm. It is also how long a new leader may go
	// unnoticed.
	LeastConfirmTimeout = 25 * time.Millisecond
	// ConfirmTimeoutGrowth is by how much the wait grows each time.
	ConfirmTimeoutGrowth = 1.5
	// renewFor is how long a connection gets new channels before it is given up, because its node may have no
	// majority. It is longer than nearly all elections.
	renewFor = 800 * time.Millisecond
	// renewTimes makes that longer on a busy broker: at least so many times as long as it took to open a
	// channel. Another broker would be just as busy once all clients had moved there.
	renewTimes = 8
)

// trial is the first phase of a session that replaces a lost one. Each queue elects its own leader, so every
// destination must bring its own first confirm. Until then, only one message at a time is sent there, so that
// little is sent twice. Other destinations are not held up.
type trial struct {
	until  time.Time              // others notice longer elections, and keep their channels
	proven map[Destination]bool   // that have brought a confirm
	first  map[Destination]*Entry // the message whose confirm is awaited
	held   list                   // those that wait for it, in the order in which to send them
}

func newTrial(until time.Time) *trial {
	return &trial{
		until:  until,
		proven: make(map[Destination]bool),
		first:  make(map[Destination]*Entry),
		held:   list{kind: inStage},
	}
}

// admit tells whether a message may be sent now, and keeps one that may not.
func (b *Book) admit(e *Entry, now time.Time) bool {
	t := b.trial
	if t == nil || now.After(t.until) {
		return true
	}
	d := e.Destination
	switch {
	case t.proven[d]:
		return true
	case t.first[d] != nil:
		e.phase = held
		t.held.push(e)
		return false
	default:
		t.first[d] = e
		if len(b.asked) > b.cfg.Window {
			b.forgetAsked()
		}
		b.asked[d]++
		return true
	}
}

// forgetAsked forgets destinations that nothing is on its way to: there may be any number of them.
func (b *Book) forgetAsked() {
	for d := range b.asked {
		if b.trial.first[d] == nil {
			delete(b.asked, d)
		}
	}
}

// prove notes that a destination has answered, so that the messages held back for it may be sent.
func (b *Book) prove(d Destination) {
	delete(b.asked, d)
	if b.trial == nil || b.trial.proven[d] {
		return
	}
	b.trial.proven[d] = true
	delete(b.trial.first, d)
	b.releaseHeld()
}

// passFirst lets another message be the first to a destination when the current first one is given up.
func (b *Book) passFirst(e *Entry) {
	if b.trial == nil || b.trial.first[e.Destination] != e {
		return
	}
	delete(b.trial.first, e.Destination)
	b.releaseHeld()
}

// releaseHeld queues what was held, before anything newer. What still has to wait will be held again.
func (b *Book) releaseHeld() {
	for e := range b.trial.held.all() {
		e.phase = queued
	}
	b.queue.prepend(&b.trial.held)
	b.owner.Wake()
}

// endTrial trusts the session from now on.
func (b *Book) endTrial() {
	if b.trial != nil {
		b.releaseHeld()
		b.trial = nil
	}
}

// overdueFirst says whether the first confirm of some destination is overdue. A message that took long to
// write may take as long again to be confirmed.
func (b *Book) overdueFirst(now time.Time, most time.Duration) bool {
	timeout := b.firstConfirmTimeout(most)
	for _, e := range b.trial.first {
		if e.Answer != nil && now.Sub(e.sentAt) > max(timeout, e.writing) {
			return true
		}
	}
	return false
}

// firstConfirmTimeout is how long to wait for a first confirm: several times the usual time of a confirm, and
// at least twice the time that opening the channel took. It grows each time that a destination was asked in
// vain.
func (b *Book) firstConfirmTimeout(most time.Duration) time.Duration {
	asked := 1
	for d := range b.trial.first {
		asked = max(asked, b.asked[d])
	}
	base := float64(max(LeastConfirmTimeout, 4*b.usual, 2*b.opening))
	return time.Duration(min(base*math.Pow(ConfirmTimeoutGrowth, float64(asked-1)), float64(most)))
}

// learn takes note of how long a confirm took.
func (b *Book) learn(took time.Duration) {
	if b.usual == 0 {
		b.usual = max(took, 1)
	}
	b.usual += (took - b.usual) / 8
	b.slowest = max(took, b.slowest-b.slowest/8)
}

// confirmTimeout is how long the broker may owe confirms without sending any. It is longer after sessions
// that were given up for that reason, and if confirms have been slow recently.
func (b *Book) confirmTimeout() time.Duration {
	timeout := b.cfg.Patience(b.cfg.ConfirmTimeout, b.stalls)
	return max(timeout, min(2*b.slowest, 5*b.cfg.ConfirmTimeout))
}
