package clients

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// roundRobin simulates a load balancer that routes each new connection to the next node. The returned
// function maps a connection's number, starting at 1, to the name of its node.
func roundRobin(nodes ...string) func(int) string {
	return func(connection int) string { return nodes[(connection-1)%len(nodes)] }
}

// fixedLocator returns a Locator that always returns node and counts its calls.
func fixedLocator(node string, calls *atomic.Int32) Locator {
	return func(context.Context) (string, error) {
		calls.Add(1)
		return node, nil
	}
}

// withAffinityInterval sets the interval between calls to the Locator. The first call still happens right
// after the first confirm.
func withAffinityInterval(interval time.Duration) ProducerOption {
	return producerOption(func(c *producerConfig) { c.affinityInterval = interval })
}

// publishUntil publishes messages until the condition is true, and then waits for all confirms. It returns
// the message IDs in order.
func publishUntil(t *testing.T, p *Producer, isDone func() bool) (ids []string) {
	t.Helper()
	var confirmations []*Confirmation
	deadline := time.Now().Add(5 * time.Second)
	for n := 0; !isDone() && time.Now().Before(deadline); n++ {
		c, err := p.PublishAsync(context.Background(), Message{ID: fmt.Sprint(n)})
		require.NoError(t, err)
		confirmations = append(confirmations, c)
		ids = append(ids, c.MessageID())
		time.Sleep(100 * time.Microsecond) // simulate a realistic publish rate
	}
	require.True(t, isDone(), "the condition did not become true in time")
	for _, c := range confirmations {
		require.NoError(t, c.Wait(testContext(t, 5*time.Second)))
	}
	return ids
}

// A producer that starts on node "a" moves to its preferred node "c", which the third connection reaches,
// without losing, duplicating or reordering messages.
func TestAffinityMovesToTheNode(t *testing.T) {
	b := startFakeBroker(t, ackAll)
	b.nodeName = roundRobin("a", "b", "c")
	var calls atomic.Int32
	p := newTestProducer(t, []string{b.uri()}, WithAffinity(fixedLocator("c", &calls)),
		withAffinityInterval(2*time.Millisecond))
	// Continue for a few more lookups, to show that the producer stays once it has moved.
	ids := publishUntil(t, p, func() bool { return p.Stats().Moves > 0 && calls.Load() > 3 })

	var got []string
	for _, m := range b.received() {
		require.Contains(t, []int{1, 3}, m.conn, "messages must use only the connections to a and c")
		got = append(got, m.id)
	}
	// The search for node "c" must not disturb the messages, and the last message must use the third
	// connection.
	require.Equal(t, ids, got, "each message must arrive once and in order")
	require.Equal(t, 3, b.received()[len(got)-1].conn)
	require.Equal(t, 3, b.connections(), "a producer on the preferred node must not reconnect")
	require.Equal(t, 1, b.openConnections())
	require.EqualValues(t, 1, p.Stats().Moves)
	require.Zero(t, p.Stats().Reconnects)
}

// The producer keeps its connection if it is on the preferred node or cannot determine whether it is.
func TestAffinityStays(t *testing.T) {
	for name, test := range map[string]struct {
		node   func(int) string
		locate func(context.Context) (string, error)
	}{
		"already on the node":     {roundRobin("a"), func(context.Context) (string, error) { return "a", nil }},
		"the queue has no leader": {roundRobin("a", "b"), func(context.Context) (string, error) { return "", nil }},
		"the locator fails": {roundRobin("a", "b"), func(context.Context) (string, error) {
			return "b", errors.New("no answer")
		}},
		"the broker reports no node name": {nil, func(context.Context) (string, error) { return "b", nil }},
		"the broker reports an empty name": {roundRobin(""),
			func(context.Context) (string, error) { return "b", nil }},
	} {
		t.Run(name, func(t *testing.T) {
			b := startFakeBroker(t, ackAll)
			b.nodeName = test.node
			p := newTestProducer(t, []string{b.uri()}, WithAffinity(test.locate),
				withAffinityInterval(2*time.Millisecond))
			start := time.Now()
			publishUntil(t, p, func() bool { return time.Since(start) > 50*time.Millisecond })
			require.Equal(t, 1, b.connections())
			require.Zero(t, p.Stats().Moves)
		})
	}
}

// If no connection ever leads to the preferred node, the producer keeps its original connection and closes
// the connections that it opened during the search.
func TestAffinityToAnUnreachableNode(t *testing.T) {
	b := startFakeBroker(t, ackAll)
	b.nodeName = roundRobin("a", "b")
	var calls atomic.Int32
	p := newTestProducer(t, []string{b.uri()}, WithAffinity(fixedLocator("c", &calls)),
		withAffinityInterval(time.Hour))
	publishUntil(t, p, func() bool { return b.connections() == 1+maxDialsPerSearch && b.openConnections() == 1 })
	for _, m := range b.received() {
		require.Equal(t, 1, m.conn)
	}
	require.EqualValues(t, 1, calls.Load())
}

// The producer starts on the first endpoint and moves to the second, which is also the next one to be dialed.
// When that node starts to refuse access, the producer must neither dial it again nor move back to it.
func TestAffinityLeavesANodeThatRefusesAccess(t *testing.T) {
	var refuses atomic.Bool
	other := startFakeBroker(t, ackAll)
	other.nodeName = roundRobin("a")
	preferred := startFakeBroker(t, func(c *fakeChannel, tag uint64, _ published) {
		if refuses.Load() {
			c.closeChannel(403, forbiddenReply)
			return
		}
		c.ack(tag)
	})
	preferred.nodeName = roundRobin("b")
	var calls atomic.Int32
	p := newTestProducer(t, []string{other.uri(), preferred.uri()}, WithAffinity(fixedLocator("b", &calls)),
		withAffinityInterval(2*time.Millisecond))
	publishUntil(t, p, func() bool { return len(preferred.received()) > 0 })

	refuses.Store(true)
	require.NoError(t, p.Publish(testContext(t, time.Minute), Message{}))
	callsBefore := calls.Load()
	require.Eventually(t, func() bool { return calls.Load() > callsBefore+2 }, 30*time.Second, time.Millisecond,
		"the producer must keep looking up the preferred node, without moving to it")
	require.NoError(t, p.Publish(testContext(t, time.Minute), Message{}))
	require.EqualValues(t, 1, preferred.logins.Load())
}

// Before it switches to the new connection, the producer waits for the messages in flight and sends no new
// messages.
func TestAffinityWaitsForMessagesInFlight(t *testing.T) {
	releaseAck := make(chan struct{})
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, m published) {
		if m.id == "slow" {
			go func() { <-releaseAck; c.ack(tag) }()
			return
		}
		c.ack(tag)
	})
	b.nodeName = roundRobin("a", "b")
	releaseLocator := make(chan struct{})
	p := newTestProducer(t, []string{b.uri()}, WithAffinity(func(context.Context) (string, error) {
		<-releaseLocator
		return "b", nil
	}))
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{ID: "first"}))
	slow, err := p.PublishAsync(context.Background(), Message{ID: "slow"})
	require.NoError(t, err)
	// Let the Locator return only when "slow" is in flight, so that the move has to wait for its confirm.
	require.Eventually(t, func() bool { return len(b.received()) == 2 }, 5*time.Second, time.Millisecond)
	close(releaseLocator)
	require.Eventually(t, p.hasSuccessor,
		5*time.Second, time.Millisecond)
	next, err := p.PublishAsync(context.Background(), Message{ID: "next"})
	require.NoError(t, err)
	require.Len(t, b.received(), 2, "the third message must not be sent before the move")
	close(releaseAck)
	require.NoError(t, slow.Wait(testContext(t, 5*time.Second)))
	require.NoError(t, next.Wait(testContext(t, 5*time.Second)))
	require.Equal(t, []published{{id: "first", conn: 1}, {id: "slow", conn: 1}, {id: "next", conn: 2}},
		b.received())
}

// If the old connection is lost while confirms are outstanding, the unconfirmed messages are republished on
// the new connection.
func TestAffinityWhenTheOldConnectionIsLost(t *testing.T) {
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, m published) {
		if m.id != "slow" || c.connNumber > 1 {
			c.ack(tag)
		}
	})
	b.nodeName = roundRobin("a", "b")
	p := newTestProducer(t, []string{b.uri()}, WithAffinity(func(context.Context) (string, error) {
		return "b", nil
	}),
		WithConfirmTimeout(time.Minute))
	slow, err := p.PublishAsync(context.Background(), Message{ID: "slow"})
	require.NoError(t, err)
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{ID: "second"}))
	require.Eventually(t, p.hasSuccessor,
		5*time.Second, time.Millisecond)
	b.mu.Lock()
	_ = b.conns[0].Close()
	b.mu.Unlock()
	require.NoError(t, slow.Wait(testContext(t, 5*time.Second)))
	require.Equal(t, published{id: "slow", conn: 2}, b.received()[2])
	require.Equal(t, 2, b.connections())
}

// After a reconnect, the producer waits before it looks up the preferred node again.
func TestAffinityIsDelayedAfterAReconnect(t *testing.T) {
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, m published) {
		if m.id == "last" && c.connNumber == 1 {
			_ = c.Close()
			return
		}
		c.ack(tag)
	})
	b.nodeName = roundRobin("a", "b")
	var calls atomic.Int32
	p := newTestProducer(t, []string{b.uri()}, WithAffinity(fixedLocator("a", &calls)),
		withAffinityInterval(2*time.Millisecond))
	publishUntil(t, p, func() bool { return calls.Load() > 0 })
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{ID: "last"}))
	callsBefore := calls.Load()
	// Watch for only a quarter of affinityDelay, to stay well within the shortest possible wait.
	require.Never(t, func() bool { return calls.Load() != callsBefore }, affinityDelay/4, time.Millisecond,
		"the locator must not be called before half of affinityDelay has passed")
	require.Equal(t, 2, b.connections())
	require.Eventually(t, func() bool { return p.Stats().Moves == 1 }, 10*time.Second, 10*time.Millisecond)
	require.Equal(t, 3, b.connections())
}

// A Locator that ignores its context does not block Close.
func TestAffinityDoesNotWaitForTheApplication(t *testing.T) {
	b := startFakeBroker(t, ackAll)
	b.nodeName = roundRobin("a", "b")
	called := make(chan struct{})
	release := make(chan struct{})
	p := newTestProducer(t, []string{b.uri()}, WithAffinity(func(context.Context) (string, error) {
		close(called)
		<-release
		return "b", nil
	}))
	defer close(release)
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{}))
	<-called
	require.NoError(t, p.Close(testContext(t, time.Second)))
}

// Close interrupts a running lookup and leaves no connection open.
func TestAffinityEndsWithTheProducer(t *testing.T) {
	b := startFakeBroker(t, ackAll)
	b.nodeName = roundRobin("a", "b")
	lookupStarted := make(chan struct{})
	p := newTestProducer(t, []string{b.uri()}, WithAffinity(func(ctx context.Context) (string, error) {
		close(lookupStarted)
		<-ctx.Done()
		return "", ctx.Err()
	}))
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{}))
	<-lookupStarted
	require.NoError(t, p.Close(testContext(t, time.Second)))
	require.Eventually(t, func() bool { return b.openConnections() == 0 }, 5*time.Second, time.Millisecond)
}

// hasSuccessor reports whether the producer has opened a connection to its preferred node, and is waiting
// to move to that connection.
func (p *Producer) hasSuccessor() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.successor != nil
}
