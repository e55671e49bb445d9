package clients

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// eventLog records what a tracker tells its producer.
type eventLog struct {
	settled map[string][]error
	delayed []*pendingMessage
	pause   time.Duration // of the latest one
}

func (events *eventLog) wakeSender()      {}
func (events *eventLog) lastError() error { return nil }
func (events *eventLog) settleLocked(m *pendingMessage, outcome, _ error) {
	events.settled[m.MessageId] = append(events.settled[m.MessageId], outcome)
}

func (events *eventLog) retryAfter(m *pendingMessage, pause time.Duration) *time.Timer {
	events.delayed, events.pause = append(events.delayed, m), pause
	return time.NewTimer(time.Hour)
}

const testConfirmTimeout = 3 * time.Second

func newTestTracker(unanswered int) (*confirmTracker, *eventLog) {
	events := &eventLog{settled: make(map[string][]error)}
	cfg := &producerConfig{
		window: unanswered, confirmTimeout: testConfirmTimeout, publishTimeout: time.Hour,
		nackBackoff: backoff{base: time.Second, ceiling: time.Second},
	}
	scale := func(timeout time.Duration, failures int) time.Duration { return timeout << min(failures, 2) }
	return newConfirmTracker(cfg, false, scale, events), events
}

var epoch = time.Now()

func newPending(id, key string) *pendingMessage {
	return &pendingMessage{
		outgoing: outgoing{destination: destination{routingKey: key}, Publishing: amqp.Publishing{MessageId: id}},
		accepted: epoch, deadline: epoch.Add(time.Hour), ctx: context.Background(),
	}
}

func accept(tr *confirmTracker, ids ...string) {
	for _, id := range ids {
		tr.accept(newPending(id, "q"))
	}
}

// sendAll sends what may be sent, and returns it.
func sendAll(tr *confirmTracker, now time.Time) (sent []*pendingMessage) {
	for m := tr.next(0, now); m != nil; m = tr.next(0, now) {
		tr.written(m, new(amqp.DeferredConfirmation), now)
		sent = append(sent, m)
	}
	return sent
}

func messageIDs(entries []*pendingMessage) (ids []string) {
	for _, m := range entries {
		ids = append(ids, m.MessageId)
	}
	return ids
}

func TestListKeepsOrder(t *testing.T) {
	l := messageList{kind: inWindow}
	made := make(map[string]*pendingMessage)
	all := func() (all string) {
		for m := range l.all() {
			all += m.MessageId
		}
		return all
	}
	for _, id := range []string{"a", "b", "c", "d"} {
		made[id] = newPending(id, "")
		l.push(made[id])
	}
	require.Equal(t, "abcd", all())
	for _, step := range []struct{ remove, left string }{{"b", "acd"}, {"d", "ac"}, {"a", "c"}, {"c", ""}} {
		l.remove(made[step.remove])
		require.Equal(t, step.left, all())
	}
	l.push(made["a"])
	l.push(made["b"])
	for m := range l.all() { // while iterating
		l.remove(m)
	}
	require.Zero(t, l.length)
}

// What was lost with its session is sent again before anything newer, in its order, and is of unknown outcome
// when it is given up.
func TestRequeuedInOrder(t *testing.T) {
	tr, events := newTestTracker(3)
	accept(tr, "0", "1", "2", "3")
	tr.begin(epoch, 0, epoch)
	first := sendAll(tr, epoch)
	require.Equal(t, []string{"0", "1", "2"}, messageIDs(first), "no more than may be unanswered")
	tr.confirm(first[1], true, nil, epoch)
	accept(tr, "4")
	tr.requeue(errors.New("lost"))
	tr.begin(epoch, 0, epoch)
	require.Equal(t, []string{"0"}, messageIDs(sendAll(tr, epoch)), "one message asks for the leader")
	tr.confirm(tr.sent.front, true, nil, epoch)
	require.Equal(t, []string{"2", "3", "4"}, messageIDs(sendAll(tr, epoch)))
	tr.requeue(errors.New("lost"))
	for m := range tr.window.all() {
		require.True(t, m.unknown, m.MessageId)
	}
	tr.failAll(ErrClosed)
	require.Equal(t, map[string][]error{
		"0": {nil}, "1": {nil},
		"2": {ErrUnconfirmed}, "3": {ErrUnconfirmed}, "4": {ErrUnconfirmed},
	}, events.settled)
}

// A broker that owes confirms is left after the confirm timeout, which grows, and not while it blocks.
func TestOverdueConfirmsAreDetected(t *testing.T) {
	tr, _ := newTestTracker(10)
	accept(tr, "0")
	now := epoch
	for _, timeout := range []time.Duration{1, 2, 4, 4} {
		timeout *= testConfirmTimeout
		tr.begin(now, 0, now)
		require.Len(t, sendAll(tr, now), 1)
		step, _ := tr.checkOverdue(now.Add(timeout))
		require.Equal(t, keepChannel, step)
		now = now.Add(timeout + 1)
		step, waited := tr.checkOverdue(now)
		require.Equal(t, confirmsOverdue, step)
		require.Equal(t, timeout, waited)
		tr.requeue(errors.New("overdue"))
	}
	tr.begin(now, 0, now)
	sendAll(tr, now)
	require.True(t, tr.block(true, now))
	now = now.Add(time.Hour)
	step, _ := tr.checkOverdue(now)
	require.Equal(t, keepChannel, step)
	require.True(t, tr.block(false, now))
	step, _ = tr.checkOverdue(now.Add(time.Millisecond))
	require.Equal(t, keepChannel, step, "the answers are on their way")
}

// A large message may take long to write. The broker owes nothing before that is done.
func TestWritingIsNotOwed(t *testing.T) {
	tr, _ := newTestTracker(10)
	accept(tr, "0", "1", "2")
	step := func(now time.Time) recovery { v, _ := tr.checkOverdue(now); return v }
	answer := new(amqp.DeferredConfirmation)
	tr.begin(epoch, 0, epoch)
	m := tr.next(0, epoch)
	now := epoch.Add(10 * testConfirmTimeout)
	require.Equal(t, keepChannel, step(now))
	tr.written(m, answer, now)
	require.Equal(t, keepChannel, step(now.Add(testConfirmTimeout)))
	require.Equal(t, confirmsOverdue, step(now.Add(testConfirmTimeout+1)))

	tr.confirm(m, true, nil, now)
	tr.next(0, now)
	tr.requeue(errors.New("lost"))
	tr.begin(now, 0, now)
	m = tr.next(0, now)
	require.Equal(t, "1", m.MessageId)
	now = now.Add(testConfirmTimeout)
	require.Equal(t, keepChannel, step(now), "a first message neither")
	tr.written(m, answer, now)
	require.Equal(t, keepChannel, step(now.Add(testConfirmTimeout)), "it may be as long on its way")
	require.Equal(t, confirmsOverdue, step(now.Add(testConfirmTimeout+1)))
}

// After a loss another channel is asked for soon, and another connection when that has not helped.
func TestOverdueFirstConfirms(t *testing.T) {
	tr, _ := newTestTracker(10)
	accept(tr, "0")
	tr.begin(epoch, 0, epoch)
	tr.confirm(sendAll(tr, epoch)[0], true, nil, epoch.Add(time.Millisecond))
	accept(tr, "1")
	sendAll(tr, epoch)
	tr.requeue(errors.New("lost"))
	began, now, renewed := epoch, epoch, 0
	for {
		tr.begin(began, 0, now)
		sendAll(tr, now)
		step := keepChannel
		for ; step == keepChannel; now = now.Add(time.Millisecond) {
			step, _ = tr.checkOverdue(now)
		}
		tr.requeue(errors.New("no confirm"))
		if step == confirmsOverdue {
			break
		}
		renewed++
	}
	require.Equal(t, 6, renewed, "25 ms, and half as long again each time")
	require.InDelta(t, reopenPeriod.Seconds(), now.Sub(epoch).Seconds(), 0.5)
}

// Random events: every message has one outcome, no more than may be are on their way, nothing is lost.
func TestTrackerAddsUp(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		most := rapid.IntRange(1, 4).Draw(t, "most")
		tr, events := newTestTracker(most)
		now, accepted, open := epoch, 0, false
		inFlight := func() (entries []*pendingMessage) { return slices.Collect(tr.sent.all()) }
		t.Repeat(map[string]func(*rapid.T){
			"accept": func(t *rapid.T) {
				tr.accept(newPending(fmt.Sprint(accepted), fmt.Sprint(accepted%2)))
				accepted++
			},
			"pass": func(t *rapid.T) {
				now = now.Add(time.Duration(rapid.IntRange(1, 5000).Draw(t, "ms")) * time.Millisecond)
				tr.expire(now)
				if open {
					tr.checkOverdue(now)
				}
			},
			"begin": func(t *rapid.T) {
				if !open {
					tr.begin(now, 0, now)
					open = true
				}
			},
			"send": func(t *rapid.T) {
				if !open {
					return
				}
				if m := tr.next(0, now); m != nil {
					tr.written(m, new(amqp.DeferredConfirmation), now)
				}
			},
			"answer": func(t *rapid.T) {
				if flying := inFlight(); len(flying) > 0 {
					var returned error
					if rapid.IntRange(0, 3).Draw(t, "returned") == 0 {
						returned = errors.New("no route")
					}
					m := flying[rapid.IntRange(0, len(flying)-1).Draw(t, "which")]
					tr.confirm(m, rapid.Bool().Draw(t, "acked"), returned, now)
				}
			},
			"lose": func(t *rapid.T) {
				if flying := inFlight(); len(flying) > 0 {
					tr.lose(flying[0])
				}
			},
			"end": func(t *rapid.T) {
				if open {
					causes := []error{errors.New("lost"), &amqp.Error{Code: amqp.NotFound, Server: true}}
					tr.requeue(rapid.SampledFrom(causes).Draw(t, "cause"))
					open = false
				}
			},
			"retry": func(t *rapid.T) {
				for _, m := range events.delayed {
					tr.retry(m)
				}
				events.delayed = nil
			},
			"give up": func(t *rapid.T) {
				for m := range tr.window.all() {
					tr.giveUp(m, context.Canceled)
					break
				}
			},
			"block": func(t *rapid.T) { tr.block(rapid.Bool().Draw(t, "blocked"), now) },
			"": func(t *rapid.T) {
				require.LessOrEqual(t, tr.sent.length, most)
				require.Equal(t, accepted, tr.window.length+len(events.settled))
				for id, outcomes := range events.settled {
					require.Len(t, outcomes, 1, id)
				}
				s := tr.stats
				sum := s.Confirmed + s.Returned + s.Nacked + s.ChannelExceptions + s.Unconfirmed + int64(tr.window.length)
				require.Equal(t, s.Accepted, sum)
			},
		})
		tr.failAll(ErrClosed)
		require.Len(t, events.settled, accepted)
	})
}

// A message that is alone when the broker closes a channel is the culprit. When it closes the whole of a
// shared connection, that has to happen to the message twice.
func TestCulpritOnASharedConnection(t *testing.T) {
	closes := map[bool]error{
		true:  &amqp.Error{Code: amqp.NotFound, Server: true, Recover: true},
		false: &amqp.Error{Code: amqp.NotImplemented, Server: true},
	}
	for _, test := range []struct {
		shared, onlyChannel bool
		want                int // sessions
	}{{false, false, 1}, {false, true, 1}, {true, true, 1}, {true, false, 2}} {
		tr, events := newTestTracker(10)
		tr.shared = test.shared
		accept(tr, "0")
		sessions := 0
		for ; len(events.settled) == 0; sessions++ {
			tr.begin(epoch, 0, epoch)
			require.Len(t, sendAll(tr, epoch), 1)
			tr.requeue(closes[test.onlyChannel])
		}
		require.Equal(t, test.want, sessions, "%+v", test)
		require.Equal(t, []error{ErrChannelException}, events.settled["0"])
	}
}

// A message may be stored when its channel closes. If somebody deletes its exchange, the next attempt is
// refused, and the first one stays unknown.
func TestCulpritMayBeStored(t *testing.T) {
	tr, events := newTestTracker(10)
	accept(tr, "0", "1")
	culprit := tr.window.front
	for range 2 {
		tr.begin(epoch, 0, epoch)
		sendAll(tr, epoch)
		tr.requeue(&amqp.Error{Code: amqp.NotFound, Server: true, Recover: true})
	}
	require.Equal(t, []error{ErrChannelException}, events.settled["0"])
	require.True(t, culprit.unknown)
}

// Any answer proves that a message did not close the channel. So one that is nacked holds up nobody.
func TestNackedSuspectIsCleared(t *testing.T) {
	tr, _ := newTestTracker(10)
	accept(tr, "0", "1", "2", "3")
	tr.begin(epoch, 0, epoch)
	sendAll(tr, epoch)
	tr.requeue(&amqp.Error{Code: amqp.NotFound, Server: true, Recover: true})
	tr.begin(epoch, 0, epoch)
	for _, id := range []string{"0", "1", "2", "3"} {
		require.Equal(t, []string{id}, messageIDs(sendAll(tr, epoch)), "one suspect at a time")
		tr.confirm(tr.sent.front, false, nil, epoch)
	}
	accept(tr, "4", "5")
	require.Equal(t, []string{"4", "5"}, messageIDs(sendAll(tr, epoch)))
}

// An exchange refuses a message if one of its queues is full. Each time the others get another copy, so there
// are few.
func TestRefusedByAnExchange(t *testing.T) {
	tr, events := newTestTracker(1)
	m := newPending("0", "q")
	m.exchange = "x"
	tr.accept(m)
	tr.begin(epoch, 0, epoch)
	var passed time.Duration
	times := 0
	for ; passed < 30*time.Second; times++ {
		require.Len(t, sendAll(tr, epoch), 1)
		tr.confirm(tr.sent.front, false, nil, epoch)
		passed += events.pause
		tr.retry(m)
	}
	require.LessOrEqual(t, times, 8)
}

// A session that is left for a better one, with nothing on its way, is no loss: what follows keeps its order.
func TestMoveKeepsTheOrder(t *testing.T) {
	for unanswered, want := range map[int][]string{0: {"1", "2", "3"}, 1: {"0", "3"}} {
		tr, _ := newTestTracker(10)
		accept(tr, "before", "0")
		tr.begin(epoch, 0, epoch)
		sent := sendAll(tr, epoch)
		tr.leave()
		for _, m := range sent[:2-unanswered] {
			tr.confirm(m, true, nil, epoch.Add(time.Millisecond))
		}
		accept(tr, "1", "2")
		tr.accept(newPending("3", "another key"))
		require.Empty(t, sendAll(tr, epoch))
		tr.requeue(amqp.ErrClosed)
		require.True(t, tr.begin(epoch, 0, epoch))
		require.Equal(t, want, messageIDs(sendAll(tr, epoch)))
	}
}

// A session that has only refusals for a destination is left: for another channel, the next time for another
// connection. Each time takes twice as long. One confirm ends that.
func TestSessionWithOnlyRefusalsIsLeft(t *testing.T) {
	for _, shared := range []bool{false, true} {
		tr, events := newTestTracker(10)
		tr.shared = shared
		accept(tr, "0")
		now := epoch
		refuse := func(after time.Duration) recovery {
			now = now.Add(after)
			require.Len(t, sendAll(tr, now), 1)
			tr.confirm(tr.sent.front, false, nil, now)
			tr.retry(events.delayed[len(events.delayed)-1])
			return tr.nackRecovery()
		}
		timeout := minNackTimeout
		for _, want := range []recovery{reopenChannel, reconnect, reopenChannel, reconnect} {
			if shared {
				want = reopenChannel
			}
			tr.begin(now, 0, now)
			require.Equal(t, keepChannel, refuse(0))
			require.Equal(t, keepChannel, refuse(timeout-1))
			require.Equal(t, want, refuse(1))
			tr.requeue(errors.New("refused"))
			timeout *= 2
		}
		tr.begin(now, 0, now)
		require.Equal(t, keepChannel, refuse(0))
		sendAll(tr, now)
		tr.confirm(tr.sent.front, true, nil, now)
		require.Empty(t, tr.nacks.since)
	}
}

// A destination that is silent does not hold up the others for long while the session is to be left.
func TestSessionStaysIfADestinationIsSilent(t *testing.T) {
	tr, events := newTestTracker(10)
	tr.begin(epoch, 0, epoch)
	tr.accept(newPending("silent", "without a majority"))
	tr.accept(newPending("full", "full"))
	now := epoch
	for tr.nacks.recovery == keepChannel {
		sendAll(tr, now)
		tr.confirm(tr.sent.front.links[inStage].next, false, nil, now)
		tr.retry(events.delayed[len(events.delayed)-1])
		now = now.Add(minNackTimeout / 2)
		require.Less(t, now.Sub(epoch), time.Second)
	}
	require.Equal(t, keepChannel, tr.nackRecovery(), "something is owed")
	tr.accept(newPending("healthy", "healthy"))
	require.Empty(t, sendAll(tr, now))
	tr.expire(now.Add(minDrainTimeout + 1))
	require.Contains(t, messageIDs(sendAll(tr, now)), "healthy")
}

// Queues that really are full cost few channels, however many routing keys lead to them.
func TestManyRefusalsCostFewSessions(t *testing.T) {
	r := nackStreaks{since: make(map[destination]time.Time)}
	left := 0
	for now := epoch; now.Before(epoch.Add(10 * time.Minute)); now = now.Add(10 * time.Millisecond) {
		key := now.Sub(epoch).Truncate(20 * time.Second).String() // each is refused for 20 s
		r.nack(destination{routingKey: key}, now, 100)
		if r.recovery != keepChannel {
			left++
			r.begin()
		}
	}
	require.Less(t, left, 50)
}
