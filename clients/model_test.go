package clients

import (
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"io"
	"math"
	"os"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// These tests run a producer against random schedules of broker behaviour, in virtual time. Each schedule
// is generated in full before it runs, so that a failing schedule can be shrunk and replayed.

// schedulesEnvVar is the environment variable that sets the number of schedules to run.
const schedulesEnvVar = "WARREN_SCHEDULES"

// step is the fake broker's reaction to one message.
type step int

const (
	stepAck             step = iota // store the message and ack it
	stepNack                        // nack the message, as a full queue does
	stepAckLate                     // ack the message after a delay
	stepAckMultiple                 // after a delay, ack the message and all earlier unconfirmed messages
	stepReturn                      // return the message as unroutable, then ack it
	stepDropBeforeStore             // drop the connection before storing the message
	stepDropAfterStore              // drop the connection after storing the message
	stepCloseChannel                // raise a channel exception
	stepCloseConnection             // close the connection, as a node does when it shuts down
	stepBlock                       // ack the message, and block the connection temporarily
	stepStopConfirming              // never confirm this or any later message on the channel
	stepNackMultiple                // nack the message and all earlier unconfirmed messages
	stepReturnLate                  // return the message immediately, and ack it after a delay
	// stepRefuseDials drops the connection, and temporarily refuses new connections.
	stepRefuseDials
	stepCount // the number of steps; not a step itself
)

// schedule describes one test run.
type schedule struct {
	Window   int // the producer's maximum number of unconfirmed messages
	Brokers  int // the number of fake brokers, each of which is an endpoint
	Messages []plannedMessage
	Steps    []plannedStep // one step for each received message; any further messages are acked
}

// plannedMessage describes how the test publishes one message.
type plannedMessage struct {
	Pause   time.Duration // the delay before publishing
	Timeout time.Duration // the timeout of the context, or 0
	Wait    bool          // whether to wait for the outcome before publishing the next message
	Queue   int           // the number of the destination queue
}

// plannedStep is a step together with its delay.
type plannedStep struct {
	Step  step
	Delay time.Duration // the delay, for steps that have one
}

// drawDuration generates durations of up to 10 s. Squaring the random number makes short durations more
// likely.
var drawDuration = rapid.Map(rapid.IntRange(0, 400), func(n int) time.Duration {
	return time.Duration(n*n/16) * time.Millisecond
})

func drawSchedule(t *rapid.T) schedule {
	return schedule{
		Window:  rapid.IntRange(1, 6).Draw(t, "window"),
		Brokers: rapid.IntRange(1, 3).Draw(t, "brokers"),
		Messages: rapid.SliceOfN(rapid.Custom(func(t *rapid.T) plannedMessage {
			m := plannedMessage{Queue: rapid.IntRange(0, 2).Draw(t, "queue")}
			if rapid.Bool().Draw(t, "paused") {
				m.Pause = drawDuration.Draw(t, "pause")
			}
			if rapid.IntRange(0, 3).Draw(t, "has timeout") == 0 {
				m.Timeout = max(time.Millisecond, drawDuration.Draw(t, "timeout"))
			}
			m.Wait = rapid.IntRange(0, 3).Draw(t, "wait") == 0
			return m
		}), 1, 12).Draw(t, "messages"),
		Steps: rapid.SliceOfN(rapid.Custom(func(t *rapid.T) plannedStep {
			return plannedStep{step(rapid.IntRange(0, int(stepCount)-1).Draw(t, "step")), drawDuration.Draw(t,
				"time")}
		}), 0, 12).Draw(t, "steps"),
	}
}

// ledger records what the brokers did with each message, keyed by message ID.
type ledger struct {
	mu              sync.Mutex
	nextStepIndex   int             // the index of the next step
	received        map[string]int  // how often the message reached a broker
	stored          map[string]int  // how often the message was added to a queue
	acked           map[string]bool // a broker acked the message, possibly after returning it
	nacked          map[string]bool // a broker nacked the message
	returned        map[string]bool // a broker returned the message as unroutable
	causedException map[string]bool // the broker closed the channel because of the message
	problems        []string        // the violations found so far
}

func (l *ledger) addProblem(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.problems = append(l.problems, fmt.Sprintf(format, args...))
}

// modelChannel is the broker's state for one channel.
type modelChannel struct {
	unconfirmed  map[uint64]string // the IDs of the unconfirmed messages, by delivery tag
	unresponsive bool              // whether the channel has stopped confirming
}

// modelBroker is a fake broker that follows a schedule.
type modelBroker struct {
	schedule schedule
	ledger   *ledger
	network  *memoryNetwork

	mu       sync.Mutex
	channels map[*fakeChannel]*modelChannel
}

// nextStep consumes the next step of the schedule, which all brokers share. When no steps are left, it
// returns stepAck.
func (b *modelBroker) nextStep() plannedStep {
	b.ledger.mu.Lock()
	defer b.ledger.mu.Unlock()
	i := b.ledger.nextStepIndex
	b.ledger.nextStepIndex++
	if i >= len(b.schedule.Steps) {
		return plannedStep{}
	}
	return b.schedule.Steps[i]
}

// receive applies the next step of the schedule to a message.
func (b *modelBroker) receive(c *fakeChannel, tag uint64, m published) {
	b.mu.Lock()
	ch := b.channels[c]
	if ch == nil {
		ch = &modelChannel{unconfirmed: make(map[uint64]string)}
		b.channels[c] = ch
	}
	ch.unconfirmed[tag] = m.id
	inFlight := len(ch.unconfirmed)
	unresponsive := ch.unresponsive
	b.mu.Unlock()
	b.ledger.mu.Lock()
	b.ledger.received[m.id]++
	b.ledger.mu.Unlock()
	if inFlight > b.schedule.Window {
		b.ledger.addProblem("%d messages were in flight on one channel, with a window of %d", inFlight,
			b.schedule.Window)
	}
	if unresponsive {
		return
	}
	s := b.nextStep()
	switch s.Step {
	case stepAck:
		b.store(m.id)
		b.sendConfirm(c, tag, basicAck, false)
	case stepNack:
		b.sendConfirm(c, tag, basicNack, false)
	case stepNackMultiple:
		b.sendConfirm(c, tag, basicNack, true)
	case stepAckLate:
		b.store(m.id)
		time.AfterFunc(s.Delay, func() { b.sendConfirm(c, tag, basicAck, false) })
	case stepAckMultiple:
		b.store(m.id)
		time.AfterFunc(s.Delay, func() { b.sendConfirm(c, tag, basicAck, true) })
	case stepReturn:
		b.returnMessage(c, m)
		b.sendConfirm(c, tag, basicAck, false)
	case stepReturnLate:
		b.returnMessage(c, m)
		time.AfterFunc(s.Delay, func() { b.sendConfirm(c, tag, basicAck, false) })
	case stepDropBeforeStore:
		_ = c.Close()
	case stepDropAfterStore:
		b.store(m.id)
		_ = c.Close()
	case stepRefuseDials:
		_ = c.Close()
		b.network.setRefuseDials(true)
		time.AfterFunc(s.Delay, func() { b.network.setRefuseDials(false) })
	case stepCloseChannel:
		b.ledger.mu.Lock()
		b.ledger.causedException[m.id] = true
		b.ledger.mu.Unlock()
		b.discardChannel(c)
		c.closeChannel(404, "NOT_FOUND - no exchange")
	case stepCloseConnection:
		b.discardChannel(c)
		c.closeConnection(320, "CONNECTION_FORCED - shutdown")
	case stepBlock:
		b.store(m.id)
		c.block()
		b.sendConfirm(c, tag, basicAck, false)
		time.AfterFunc(s.Delay, c.unblock)
	case stepStopConfirming:
		b.mu.Lock()
		ch.unresponsive = true
		b.mu.Unlock()
	}
}

// discardChannel discards the unconfirmed messages of a channel.
func (b *modelBroker) discardChannel(c *fakeChannel) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.channels, c)
}

func (b *modelBroker) store(id string) {
	b.ledger.mu.Lock()
	defer b.ledger.mu.Unlock()
	b.ledger.stored[id]++
}

func (b *modelBroker) returnMessage(c *fakeChannel, m published) {
	b.ledger.mu.Lock()
	b.ledger.returned[m.id] = true
	b.ledger.mu.Unlock()
	c.returnUnroutable(m)
}

// sendConfirm sends an ack or a nack, unless an earlier confirm has already covered the message. A nack
// with the multiple flag would be wrong if it covered a stored message, so in that case only the message
// with the given tag is nacked.
func (b *modelBroker) sendConfirm(c *fakeChannel, tag uint64, method uint32, multiple bool) {
	b.mu.Lock()
	ch := b.channels[c]
	if ch == nil || ch.unresponsive {
		b.mu.Unlock()
		return
	}
	if method == basicNack && multiple {
		multiple = b.noneStoredLocked(ch, tag)
	}
	var confirmedIDs []string
	for t, id := range ch.unconfirmed {
		if t == tag || multiple && t < tag {
			confirmedIDs = append(confirmedIDs, id)
		}
	}
	if ch.unconfirmed[tag] == "" {
		b.mu.Unlock()
		return
	}
	for t := range ch.unconfirmed {
		if t == tag || multiple && t < tag {
			delete(ch.unconfirmed, t)
		}
	}
	b.mu.Unlock()
	b.ledger.mu.Lock()
	for _, id := range confirmedIDs {
		if method == basicNack {
			b.ledger.nacked[id] = true
			continue
		}
		b.ledger.acked[id] = true
		if b.ledger.stored[id] == 0 && !b.ledger.returned[id] {
			b.ledger.stored[id]++ // a message that is covered by a multiple ack is also stored
		}
	}
	b.ledger.mu.Unlock()
	c.confirm(method, tag, multiple)
}

// noneStoredLocked reports whether none of the unconfirmed messages up to tag has been stored.
func (b *modelBroker) noneStoredLocked(ch *modelChannel, tag uint64) bool {
	b.ledger.mu.Lock()
	defer b.ledger.mu.Unlock()
	for t, id := range ch.unconfirmed {
		if t <= tag && b.ledger.stored[id] > 0 {
			return false
		}
	}
	return true
}

// run runs the schedule and returns the violations that it found.
func (s schedule) run(t *testing.T, opts ...ProducerOption) (problems []string) {
	synctest.Test(t, func(t *testing.T) {
		l := &ledger{
			received: map[string]int{}, stored: map[string]int{}, acked: map[string]bool{},
			nacked: map[string]bool{}, returned: map[string]bool{}, causedException: map[string]bool{},
		}
		network := newMemoryNetwork()
		var endpoints []string
		for i := range s.Brokers {
			address := fmt.Sprintf("broker%d:5672", i)
			b := &modelBroker{schedule: s, ledger: l, network: network, channels: map[*fakeChannel]*modelChannel{}}
			serveFakeBroker(t, network.listen(address), b.receive)
			endpoints = append(endpoints, "amqp://user:password@"+address+"/")
		}
		opts := append([]ProducerOption{withNetwork(network), WithWindow(s.Window)}, opts...)
		p, err := NewProducer(endpoints, opts...)
		if err != nil {
			t.Fatal(err)
		}
		outcomes := s.publish(p, l)
		synctest.Wait() // let the goroutine that settled the last message release its slot
		if usedSlots := len(p.window); usedSlots != 0 {
			l.addProblem("%d window slots are in use although no messages are pending", usedSlots)
		}
		checkStats(p.Stats(), len(outcomes), l)
		began := time.Now()
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		if err := p.Close(ctx); err != nil {
			l.addProblem("Close: %v", err)
		}
		if took := time.Since(began); took > 5*time.Second {
			l.addProblem("Close took %v", took)
		}
		for id, err := range outcomes {
			l.check(id, err)
		}
		problems = l.problems
	})
	return problems
}

// publish publishes the messages and waits for their outcomes.
func (s schedule) publish(p *Producer, l *ledger) map[string]error {
	const maxWait = 31 * time.Second // the publish timeout, plus time to detect its expiry
	outcomes := make(map[string]error)
	confirmations := make(map[string]*Confirmation)
	for i, m := range s.Messages {
		time.Sleep(m.Pause)
		id := strconv.Itoa(i)
		timeout := 2 * maxWait // reached only if the producer has leaked window slots
		if m.Timeout > 0 {
			timeout = m.Timeout
		}
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		message := Message{ID: id, RoutingKey: fmt.Sprint("q", m.Queue)}
		began := time.Now()
		if m.Wait {
			outcomes[id] = p.Publish(ctx, message)
			if took := time.Since(began); took > timeout || took >= 2*maxWait {
				l.addProblem("Publish of %s with a timeout of %v took %v", id, timeout, took)
			}
			continue
		}
		c, err := p.PublishAsync(ctx, message)
		if took := time.Since(began); took >= 2*maxWait {
			l.addProblem("%s waited for a window slot for %v", id, took)
		}
		if err != nil {
			outcomes[id] = err
			continue
		}
		confirmations[id] = c
	}
	began := time.Now()
	for id, c := range confirmations {
		select {
		case <-c.Done():
			outcomes[id] = c.Err()
		case <-time.After(maxWait):
			l.addProblem("%s has no outcome after %v", id, time.Since(began))
			outcomes[id] = errors.New("no outcome")
		}
	}
	return outcomes
}

// checkStats adds a problem to the ledger unless every accepted message is counted under exactly one
// outcome.
func checkStats(s ProducerStats, messageCount int, l *ledger) {
	sum := s.Confirmed + s.Returned + s.Nacked + s.ChannelExceptions + s.Unconfirmed + int64(s.InFlight)
	if s.Accepted != sum || s.Accepted > int64(messageCount) || s.InFlight != 0 {
		l.addProblem("the counters do not add up for %d messages: %+v", messageCount, s)
	}
}

// check compares the reported outcome of a message with what the brokers recorded.
func (l *ledger) check(id string, err error) {
	received := l.received[id]
	stored := l.stored[id] > 0
	acked := l.acked[id]
	var publishErr *PublishError
	switch {
	case err == nil:
		if !acked || !stored {
			l.addProblem("%s was reported as confirmed, but no broker acked it", id)
		}
		return
	case !errors.As(err, &publishErr):
		l.addProblem("%s: %v is not a PublishError", id, err)
		return
	}
	matchingOutcomeCount := 0
	for _, outcomeErr := range []error{ErrUnconfirmed, ErrNacked, ErrUnroutable, ErrChannelException} {
		if errors.Is(publishErr.Err, outcomeErr) {
			matchingOutcomeCount++
		}
	}
	maybeStored := errors.Is(err, ErrUnconfirmed)
	switch {
	case matchingOutcomeCount != 1:
		l.addProblem("%s has %d outcomes: %v", id, matchingOutcomeCount, err)
	case publishErr.Attempts < received:
		l.addProblem("%s was received %d times: %v", id, received, err)
	case !maybeStored && stored:
		l.addProblem("%s was reported as not stored, but it is in a queue: %v", id, err)
	case errors.Is(publishErr.Err, ErrNacked) && !l.nacked[id]:
		l.addProblem("%s was never nacked: %v", id, err)
	case errors.Is(publishErr.Err, ErrUnroutable) && !l.returned[id]:
		l.addProblem("%s was never returned: %v", id, err)
	case errors.Is(publishErr.Err, ErrChannelException) && !l.causedException[id]:
		l.addProblem("%s never caused a channel exception: %v", id, err)
	}
}

// scheduleCount returns the number of schedules to run, which is defaultCount unless WARREN_SCHEDULES is
// set.
func scheduleCount(t *testing.T, defaultCount int) int {
	t.Helper()
	value := os.Getenv(schedulesEnvVar)
	if value == "" {
		return defaultCount
	}
	n, err := strconv.Atoi(value)
	if err != nil {
		t.Fatalf("%s: %v", schedulesEnvVar, err)
	}
	return n
}

// setRapidChecks sets the number of cases that rapid runs, until the test ends.
func setRapidChecks(t *testing.T, n int) {
	t.Helper()
	before := flag.Lookup("rapid.checks").Value.String()
	if err := flag.Set("rapid.checks", strconv.Itoa(n)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = flag.Set("rapid.checks", before) })
}

// TestSchedules checks the producer's invariants:
//
//   - A message is never reported as confirmed without an ack.
//   - Every message gets exactly one correct outcome by its deadline.
//   - No window slots are leaked, and no more messages are in flight than the window allows.
//   - Close returns before its context expires.
func TestSchedules(t *testing.T) {
	setRapidChecks(t, scheduleCount(t, 500))
	rapid.Check(t, func(rt *rapid.T) {
		s := drawSchedule(rt)
		if problems := s.run(t); problems != nil {
			rt.Fatalf("%+v\n%q", s, problems)
		}
	})
}

// maxCopies returns the maximum number of times that a message is sent if its first connection is lost and
// the broker then takes latency to confirm each copy. After a reconnect, the producer waits only briefly
// for the first confirm. Whenever this first-confirm timeout expires, the producer sends another copy and
// increases the timeout, until the timeout is at least as long as the latency.
func maxCopies(latency time.Duration) int {
	copies := 1   // the copy on the lost connection
	stalls := 0   // attempts that waited for the full confirm timeout
	attempts := 0 // attempts that have timed out since the reconnect
	for {
		copies++
		// Mirror connector.scaleTimeout for up to three endpoints: the confirm timeout is doubled after three
		// stalls, and multiplied by five after six.
		confirmTimeout := defaultConfirmTimeout * []time.Duration{1, 2, 5}[min(stalls/3, 2)]
		// The timeout for the first confirm grows with each attempt, up to the confirm timeout.
		uncappedTimeout := float64(minFirstConfirmTimeout) * math.Pow(firstConfirmGrowth, float64(attempts))
		firstConfirmTimeout := time.Duration(min(uncappedTimeout, float64(confirmTimeout)))
		if firstConfirmTimeout >= latency {
			return copies
		}
		if firstConfirmTimeout == confirmTimeout {
			stalls++
		}
		attempts++
	}
}

// If a broker is slow but healthy after a failure, it receives a bounded number of copies of each message,
// and every message is confirmed.
func TestSlowBroker(t *testing.T) {
	require.LessOrEqual(t, maxCopies(2*time.Second), 13, "WithConfirmTimeout documents this limit")
	require.LessOrEqual(t, maxCopies(11*time.Second), 20, "WithConfirmTimeout documents this limit")
	setRapidChecks(t, scheduleCount(t, 100))
	rapid.Check(t, func(rt *rapid.T) {
		latency := time.Duration(rapid.IntRange(0, 10_000).Draw(rt, "latency")) * time.Millisecond
		messages := rapid.IntRange(1, 6).Draw(rt, "messages")
		queues := rapid.IntRange(1, 3).Draw(rt, "queues")
		received, err := publishToSlowBroker(t, latency, messages, queues)
		if err != nil {
			rt.Fatalf("publishing failed with a confirm latency of %v: %v", latency, err)
		}
		for id, times := range received {
			if limit := maxCopies(latency); times > limit {
				rt.Fatalf("with a confirm latency of %v, message %s was received %d times, but the limit is %d",
					latency, id, times, limit)
			}
		}
	})
}

// publishToSlowBroker publishes to a broker that drops the first connection and confirms slowly on all
// later connections. It returns the number of times that each message was received.
func publishToSlowBroker(t *testing.T, latency time.Duration, messages, queues int) (received map[string]int,
	err error) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		b := serveFakeBroker(t, network.listen("broker:5672"), func(c *fakeChannel, tag uint64, m published) {
			switch {
			case m.id == "before":
				c.ack(tag)
			case c.connNumber == 1:
				_ = c.Close()
			default:
				time.AfterFunc(latency, func() { c.ack(tag) })
			}
		})
		p, newErr := NewProducer([]string{"amqp://user:password@broker:5672/"}, withNetwork(network),
			WithPublishTimeout(5*time.Minute))
		require.NoError(t, newErr)
		// Only a producer that has received a confirm uses the short first-confirm timeout after a reconnect.
		require.NoError(t, p.Publish(t.Context(), Message{ID: "before"}))
		var confirmations []*Confirmation
		for i := range messages {
			c, publishErr := p.PublishAsync(t.Context(), Message{ID: fmt.Sprint(i), RoutingKey: fmt.Sprint("q",
				i%queues)})
			require.NoError(t, publishErr)
			confirmations = append(confirmations, c)
		}
		for _, c := range confirmations {
			err = errors.Join(err, c.Wait(t.Context()))
		}
		require.NoError(t, p.Close(t.Context()))
		received = make(map[string]int)
		for _, m := range b.received() {
			received[m.id]++
		}
	})
	return received, err
}

// AMQP forbids any frame on a channel after channel.close-ok, and amqp091-go responds to such a frame by
// closing the connection. If a confirm that is due at that moment slipped through, the second lost connection
// would add a copy that maxCopies does not allow for.
func TestFakeBrokerConfirmsNothingAfterCloseOk(t *testing.T) {
	client, server := memoryPipe()
	ch := &fakeChannel{fakeConn: &fakeConn{Conn: server}, id: 1}
	new(fakeBroker).handleMethod(ch, channelClose, nil)
	ch.ack(1)
	require.NoError(t, server.Close())
	_, _, payload, err := readFrame(client)
	require.NoError(t, err)
	require.EqualValues(t, channelCloseOk, binary.BigEndian.Uint32(payload))
	_, _, _, err = readFrame(client)
	require.ErrorIs(t, err, io.EOF, "channel.close-ok must be the last frame")
}
