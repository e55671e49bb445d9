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

// eventLog implements trackerEvents and records the calls.
type eventLog struct {
	settled        map[string][]error // the reported outcomes, by message ID
	delayed        []*pendingMessage  // the nacked messages that were scheduled for a retry
	lastRetryDelay time.Duration      // the delay of the most recent retry
}

func (events *eventLog) wakeSender()      {}
func (events *eventLog) lastError() error { return nil }
func (events *eventLog) settleLocked(m *pendingMessage, outcomeErr, _ error) {
	events.settled[m.MessageId] = append(events.settled[m.MessageId], outcomeErr)
}

func (events *eventLog) retryAfter(m *pendingMessage, pause time.Duration) *time.Timer {
	events.delayed = append(events.delayed, m)
	events.lastRetryDelay = pause
	return time.NewTimer(time.Hour)
}

const testConfirmTimeout = 3 * time.Second

// newTestTracker returns a tracker that allows window messages in flight, and the log of its events. A
// session is the use of one channel by the producer. The tracker's confirm timeout doubles after each of
// the first two sessions that time out.
func newTestTracker(window int) (*confirmTracker, *eventLog) {
	events := &eventLog{settled: make(map[string][]error)}
	cfg := &producerConfig{
		window: window, confirmTimeout: testConfirmTimeout, publishTimeout: time.Hour,
		nackBackoff: backoff{base: time.Second, ceiling: time.Second},
	}
	scale := func(timeout time.Duration, failures int) time.Duration { return timeout << min(failures, 2) }
	return newConfirmTracker(cfg, false, scale, events), events
}

// epoch is the simulated time at which each test starts.
var epoch = time.Now()

// newPending returns a message with the given ID and routing key that expires an hour after epoch.
func newPending(id, key string) *pendingMessage {
	return &pendingMessage{
		outgoing:   outgoing{destination: destination{routingKey: key}, Publishing: amqp.Publishing{MessageId: id}},
		acceptedAt: epoch, deadline: epoch.Add(time.Hour), ctx: context.Background(),
	}
}

// acceptMessages adds a message with the routing key "q" to the tracker for each ID.
func acceptMessages(tr *confirmTracker, ids ...string) {
	for _, id := range ids {
		tr.accept(newPending(id, "q"))
	}
}

// sendAll sends every message that the tracker allows, and returns those messages.
func sendAll(tr *confirmTracker, now time.Time) (sent []*pendingMessage) {
	// The 0 passed to next means that there is no limit on the size of a message's properties.
	for m := tr.next(0, now); m != nil; m = tr.next(0, now) {
		tr.markWritten(m, new(amqp.DeferredConfirmation), now)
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
	messages := make(map[string]*pendingMessage)
	all := func() (all string) {
		for m := range l.all() {
			all += m.MessageId
		}
		return all
	}
	for _, id := range []string{"a", "b", "c", "d"} {
		messages[id] = newPending(id, "")
		l.push(messages[id])
	}
	require.Equal(t, "abcd", all())
	for _, step := range []struct{ remove, left string }{{"b", "acd"}, {"d", "ac"}, {"a", "c"}, {"c", ""}} {
		l.remove(messages[step.remove])
		require.Equal(t, step.left, all())
	}
	l.push(messages["a"])
	l.push(messages["b"])
	for m := range l.all() { // removing during iteration must be safe
		l.remove(m)
	}
	require.Zero(t, l.length)
}

// Messages that were in flight when their session ended are resent in order, before newer messages. If they
// later fail, their outcome is unknown, because the broker may have stored the first copy.
func TestRequeuedInOrder(t *testing.T) {
	tr, events := newTestTracker(3)
	acceptMessages(tr, "0", "1", "2", "3")
	tr.beginSession(epoch, 0, epoch)
	first := sendAll(tr, epoch)
	require.Equal(t, []string{"0", "1", "2"}, messageIDs(first), "only a window of messages may be in flight")
	tr.confirm(first[1], true, nil, epoch)
	acceptMessages(tr, "4")
	tr.requeue(errors.New("lost"))
	tr.beginSession(epoch, 0, epoch)
	require.Equal(t, []string{"0"}, messageIDs(sendAll(tr, epoch)),
		"only one message may be in flight until the first confirm after a reconnect")
	tr.confirm(tr.sent.front, true, nil, epoch)
	require.Equal(t, []string{"2", "3", "4"}, messageIDs(sendAll(tr, epoch)))
	tr.requeue(errors.New("lost"))
	for m := range tr.window.all() {
		require.True(t, m.maybeStored, m.MessageId)
	}
	tr.failAll(ErrClosed)
	require.Equal(t, map[string][]error{
		"0": {nil}, "1": {nil},
		"2": {ErrUnconfirmed}, "3": {ErrUnconfirmed}, "4": {ErrUnconfirmed},
	}, events.settled)
}

// Confirms become overdue after the confirm timeout. The timeout grows with each consecutive session that
// stalls, and does not run while the connection is blocked.
func TestOverdueConfirmsAreDetected(t *testing.T) {
	tr, _ := newTestTracker(10)
	acceptMessages(tr, "0")
	now := epoch
	// The values are multiples of testConfirmTimeout, for four consecutive sessions that time out.
	for _, timeout := range []time.Duration{1, 2, 4, 4} {
		timeout *= testConfirmTimeout
		tr.beginSession(now, 0, now)
		require.Len(t, sendAll(tr, now), 1)
		step, _ := tr.checkOverdue(now.Add(timeout))
		require.Equal(t, keepChannel, step)
		now = now.Add(timeout + 1)
		step, waited := tr.checkOverdue(now)
		require.Equal(t, confirmsOverdue, step)
		require.Equal(t, timeout, waited)
		tr.requeue(errors.New("overdue"))
	}
	tr.beginSession(now, 0, now)
	sendAll(tr, now)
	require.True(t, tr.setBlocked(true, now))
	now = now.Add(time.Hour)
	step, _ := tr.checkOverdue(now)
	require.Equal(t, keepChannel, step)
	require.True(t, tr.setBlocked(false, now))
	step, _ = tr.checkOverdue(now.Add(time.Millisecond))
	require.Equal(t, keepChannel, step, "the timeout must restart after unblocking")
}

// The confirm timeout does not start until a message has been written, which can take a long time for a
// large message.
func TestConfirmTimeoutExcludesWriting(t *testing.T) {
	tr, _ := newTestTracker(10)
	acceptMessages(tr, "0", "1", "2")
	recoveryAt := func(now time.Time) recovery {
		action, _ := tr.checkOverdue(now)
		return action
	}
	confirmation := new(amqp.DeferredConfirmation)
	tr.beginSession(epoch, 0, epoch)
	m := tr.next(0, epoch)
	now := epoch.Add(10 * testConfirmTimeout)
	require.Equal(t, keepChannel, recoveryAt(now))
	tr.markWritten(m, confirmation, now)
	require.Equal(t, keepChannel, recoveryAt(now.Add(testConfirmTimeout)))
	require.Equal(t, confirmsOverdue, recoveryAt(now.Add(testConfirmTimeout+1)))

	// Repeat the check for the first message of a replacement session, which has a much shorter timeout.
	tr.confirm(m, true, nil, now)
	tr.next(0, now)
	tr.requeue(errors.New("lost"))
	tr.beginSession(now, 0, now)
	m = tr.next(0, now)
	require.Equal(t, "1", m.MessageId)
	now = now.Add(testConfirmTimeout)
	require.Equal(t, keepChannel, recoveryAt(now), "the first-confirm timeout must not run during the write")
	tr.markWritten(m, confirmation, now)
	require.Equal(t, keepChannel, recoveryAt(now.Add(testConfirmTimeout)),
		"the confirm may take as long as the write")
	require.Equal(t, confirmsOverdue, recoveryAt(now.Add(testConfirmTimeout+1)))
}

// If no first confirm arrives after a reconnect, the tracker first requests new channels, and then a new
// connection.
func TestOverdueFirstConfirms(t *testing.T) {
	tr, _ := newTestTracker(10)
	acceptMessages(tr, "0")
	tr.beginSession(epoch, 0, epoch)
	tr.confirm(sendAll(tr, epoch)[0], true, nil, epoch.Add(time.Millisecond))
	acceptMessages(tr, "1")
	sendAll(tr, epoch)
	tr.requeue(errors.New("lost"))
	connectedAt := epoch
	now := epoch
	reopenedChannels := 0
	for {
		tr.beginSession(connectedAt, 0, now)
		sendAll(tr, now)
		step := keepChannel
		for ; step == keepChannel; now = now.Add(time.Millisecond) {
			step, _ = tr.checkOverdue(now)
		}
		tr.requeue(errors.New("no confirm"))
		if step == confirmsOverdue {
			break
		}
		reopenedChannels++
	}
	require.Equal(t, 6, reopenedChannels, "the timeout must start at 25 ms and grow by half each time")
	require.InDelta(t, reopenPeriod.Seconds(), now.Sub(epoch).Seconds(), 0.5)
}

// For any sequence of events, every message gets exactly one outcome, and the limit on messages in flight
// is respected.
func TestTrackerInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		window := rapid.IntRange(1, 4).Draw(t, "window")
		tr, events := newTestTracker(window)
		now := epoch
		accepted := 0
		open := false
		inFlight := func() (entries []*pendingMessage) { return slices.Collect(tr.sent.all()) }
		t.Repeat(map[string]func(*rapid.T){
			"accept": func(t *rapid.T) {
				tr.accept(newPending(fmt.Sprint(accepted), fmt.Sprint(accepted%2)))
				accepted++
			},
			"advance time": func(t *rapid.T) {
				now = now.Add(time.Duration(rapid.IntRange(1, 5000).Draw(t, "ms")) * time.Millisecond)
				tr.expire(now)
				if open {
					tr.checkOverdue(now)
				}
			},
			"begin": func(t *rapid.T) {
				if !open {
					tr.beginSession(now, 0, now)
					open = true
				}
			},
			"send": func(t *rapid.T) {
				if !open {
					return
				}
				if m := tr.next(0, now); m != nil {
					tr.markWritten(m, new(amqp.DeferredConfirmation), now)
				}
			},
			"answer": func(t *rapid.T) {
				if messages := inFlight(); len(messages) > 0 {
					var returnErr error
					if rapid.IntRange(0, 3).Draw(t, "returned") == 0 {
						returnErr = errors.New("no route")
					}
					m := messages[rapid.IntRange(0, len(messages)-1).Draw(t, "which")]
					tr.confirm(m, rapid.Bool().Draw(t, "acked"), returnErr, now)
				}
			},
			"lose": func(t *rapid.T) {
				if messages := inFlight(); len(messages) > 0 {
					tr.markLost(messages[0])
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
			"block": func(t *rapid.T) { tr.setBlocked(rapid.Bool().Draw(t, "blocked"), now) },
			// rapid runs the action with the empty name after every other action, to check the invariants.
			"": func(t *rapid.T) {
				require.LessOrEqual(t, tr.sent.length, window)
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

// If the broker raises an exception while only one message is in flight, that message is the cause and
// fails. However, if the exception closes a whole connection that is shared with other producers or
// consumers, one of those may have caused it. The message then fails only when this happens a second time.
func TestCulpritOnASharedConnection(t *testing.T) {
	// exceptions maps true to an exception that closes only the channel, and false to an exception that closes
	// the connection.
	exceptions := map[bool]error{
		true:  &amqp.Error{Code: amqp.NotFound, Server: true, Recover: true},
		false: &amqp.Error{Code: amqp.NotImplemented, Server: true},
	}
	for _, test := range []struct {
		shared, onlyChannel bool
		want                int // the number of sessions until the message fails
	}{{false, false, 1}, {false, true, 1}, {true, true, 1}, {true, false, 2}} {
		tr, events := newTestTracker(10)
		tr.shared = test.shared
		acceptMessages(tr, "0")
		sessions := 0
		for ; len(events.settled) == 0; sessions++ {
			tr.beginSession(epoch, 0, epoch)
			require.Len(t, sendAll(tr, epoch), 1)
			tr.requeue(exceptions[test.onlyChannel])
		}
		require.Equal(t, test.want, sessions, "%+v", test)
		require.Equal(t, []error{ErrChannelException}, events.settled["0"])
	}
}

// Two messages are in flight when a channel exception occurs, so either may already be stored. The first is
// then resent alone and causes the exception again, for example because its exchange has been deleted. It
// fails with ErrChannelException, but the outcome of its first attempt must remain unknown.
func TestCulpritMayBeStored(t *testing.T) {
	tr, events := newTestTracker(10)
	acceptMessages(tr, "0", "1")
	culprit := tr.window.front
	for range 2 {
		tr.beginSession(epoch, 0, epoch)
		sendAll(tr, epoch)
		tr.requeue(&amqp.Error{Code: amqp.NotFound, Server: true, Recover: true})
	}
	require.Equal(t, []error{ErrChannelException}, events.settled["0"])
	require.True(t, culprit.maybeStored)
}

// All messages in flight during a channel exception are suspected of causing it, and are resent one at a
// time. A nack clears a suspect just as an ack does, so new messages are sent together again without
// waiting for the retries.
func TestNackedSuspectIsCleared(t *testing.T) {
	tr, _ := newTestTracker(10)
	acceptMessages(tr, "0", "1", "2", "3")
	tr.beginSession(epoch, 0, epoch)
	sendAll(tr, epoch)
	tr.requeue(&amqp.Error{Code: amqp.NotFound, Server: true, Recover: true})
	tr.beginSession(epoch, 0, epoch)
	for _, id := range []string{"0", "1", "2", "3"} {
		require.Equal(t, []string{id}, messageIDs(sendAll(tr, epoch)), "suspects must be sent one at a time")
		tr.confirm(tr.sent.front, false, nil, epoch)
	}
	acceptMessages(tr, "4", "5")
	require.Equal(t, []string{"4", "5"}, messageIDs(sendAll(tr, epoch)))
}

// The broker nacks a message if any of the queues that its exchange routes it to is full. The other queues
// receive a copy on every attempt, so the number of attempts must be small.
func TestRefusedByAnExchange(t *testing.T) {
	tr, events := newTestTracker(1)
	m := newPending("0", "q")
	m.exchange = "x"
	tr.accept(m)
	tr.beginSession(epoch, 0, epoch)
	var elapsed time.Duration
	attempts := 0
	for ; elapsed < 30*time.Second; attempts++ {
		require.Len(t, sendAll(tr, epoch), 1)
		tr.confirm(tr.sent.front, false, nil, epoch)
		elapsed += events.lastRetryDelay
		tr.retry(m)
	}
	require.LessOrEqual(t, attempts, 8)
}

// After a move to another node with no messages in flight, later messages are sent in order. If a message
// is still in flight, the new session is on probation, which means that it sends only one message per
// routing key until the first confirm arrives.
func TestMoveKeepsTheOrder(t *testing.T) {
	// The keys are the number of messages in flight during the move, and the values are the messages that the
	// new session sends at first.
	for inFlight, want := range map[int][]string{0: {"1", "2", "3"}, 1: {"0", "3"}} {
		tr, _ := newTestTracker(10)
		acceptMessages(tr, "before", "0")
		tr.beginSession(epoch, 0, epoch)
		sent := sendAll(tr, epoch)
		tr.beginMove()
		for _, m := range sent[:2-inFlight] {
			tr.confirm(m, true, nil, epoch.Add(time.Millisecond))
		}
		acceptMessages(tr, "1", "2")
		tr.accept(newPending("3", "another key"))
		require.Empty(t, sendAll(tr, epoch))
		tr.requeue(amqp.ErrClosed)
		require.True(t, tr.beginSession(epoch, 0, epoch))
		require.Equal(t, want, messageIDs(sendAll(tr, epoch)))
	}
}

// A session that gets only nacks from a destination is replaced, alternately by a new channel and a new
// connection. The timeout doubles each time, and an ack ends the run of nacks.
func TestSessionWithOnlyNacksIsReplaced(t *testing.T) {
	for _, shared := range []bool{false, true} {
		tr, events := newTestTracker(10)
		tr.shared = shared
		acceptMessages(tr, "0")
		now := epoch
		// nackAfter advances the time, sends the message, nacks it and queues it again. It returns the recovery
		// step that the tracker requests.
		nackAfter := func(after time.Duration) recovery {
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
			tr.beginSession(now, 0, now)
			require.Equal(t, keepChannel, nackAfter(0))
			require.Equal(t, keepChannel, nackAfter(timeout-1))
			require.Equal(t, want, nackAfter(1))
			tr.requeue(errors.New("refused"))
			timeout *= 2
		}
		tr.beginSession(now, 0, now)
		require.Equal(t, keepChannel, nackAfter(0))
		sendAll(tr, now)
		tr.confirm(tr.sent.front, true, nil, now)
		require.Empty(t, tr.nacks.since)
	}
}

// Before a session is replaced because of nacks, sending stops until the outstanding confirms have arrived.
// If one queue never confirms, the replacement is cancelled after minDrainTimeout, so that messages to
// healthy queues are not delayed any longer.
func TestSessionStaysIfADestinationIsSilent(t *testing.T) {
	tr, events := newTestTracker(10)
	tr.beginSession(epoch, 0, epoch)
	tr.accept(newPending("silent", "without a majority"))
	tr.accept(newPending("full", "full"))
	now := epoch
	for tr.nacks.recovery == keepChannel {
		sendAll(tr, now)
		// Nack the second message in flight, which is "full". The first, "silent", never gets a confirm.
		tr.confirm(tr.sent.front.links[inStage].next, false, nil, now)
		tr.retry(events.delayed[len(events.delayed)-1])
		now = now.Add(minNackTimeout / 2)
		require.Less(t, now.Sub(epoch), time.Second)
	}
	require.Equal(t, keepChannel, tr.nackRecovery(), "a confirm is still outstanding")
	tr.accept(newPending("healthy", "healthy"))
	require.Empty(t, sendAll(tr, now))
	tr.expire(now.Add(minDrainTimeout + 1))
	require.Contains(t, messageIDs(sendAll(tr, now)), "healthy")
}

// Queues that really are full cause only a few session replacements, however many routing keys lead to
// them.
func TestManyNacksReplaceFewSessions(t *testing.T) {
	streaks := nackStreaks{since: make(map[destination]time.Time)}
	replacements := 0
	for now := epoch; now.Before(epoch.Add(10 * time.Minute)); now = now.Add(10 * time.Millisecond) {
		key := now.Sub(epoch).Truncate(20 * time.Second).String() // each key is nacked for 20 s
		// 100 is the maximum number of destinations to track.
		streaks.nack(destination{routingKey: key}, now, 100)
		if streaks.recovery != keepChannel {
			replacements++
			streaks.begin()
		}
	}
	require.Less(t, replacements, 50)
}
