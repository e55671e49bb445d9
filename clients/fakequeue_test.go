package clients

import (
	"slices"
	"sync"
)

// fakeQueue makes a fake broker behave like a quorum queue: a message that is unacknowledged when its channel
// ends is requeued, and counts as a failed delivery.
type fakeQueue struct {
	singleActive bool // whether only the oldest consumer receives messages

	mu        sync.Mutex
	ready     []string // message IDs
	consumers []*fakeChannel
	unacked   map[*fakeChannel]map[uint64]string // message IDs by delivery tag
	lastTag   uint64
	acked     int
	failed    int // failed deliveries
}

// fakePrefetch is the number of unacknowledged messages that a fakeQueue allows for each consumer.
const fakePrefetch = 4

// attachQueue adds a queue to b. The broker confirms every message, and stores it in the queue.
func attachQueue(b *fakeBroker, singleActive bool) *fakeQueue {
	q := &fakeQueue{singleActive: singleActive, unacked: make(map[*fakeChannel]map[uint64]string)}
	b.onPublish = func(c *fakeChannel, tag uint64, m published) {
		q.add(m.id)
		c.ack(tag)
	}
	b.afterSubscribe = func(c *fakeChannel) { q.update(func() { q.consumers = append(q.consumers, c) }) }
	b.onCancel = func(c *fakeChannel) {
		q.update(func() {
			q.consumers = slices.DeleteFunc(q.consumers, func(other *fakeChannel) bool { return other == c })
		})
	}
	b.onSettle = q.settle
	b.messageCount = func() uint32 { return 1 }
	b.onChannelClose = func(c *fakeChannel) { q.drop(func(other *fakeChannel) bool { return other == c }) }
	b.onDisconnect = func(conn *fakeConn) { q.drop(func(c *fakeChannel) bool { return c.fakeConn == conn }) }
	return q
}

// update calls change with the lock held, and then delivers as many messages as possible.
func (q *fakeQueue) update(change func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	change()
	for _, c := range q.consumers {
		for len(q.ready) > 0 && len(q.unacked[c]) < fakePrefetch {
			c.deliver(q.assignLocked(c))
		}
		if q.singleActive {
			return
		}
	}
}

// assignLocked assigns the oldest message to c.
func (q *fakeQueue) assignLocked(c *fakeChannel) (tag uint64, id string) {
	if q.unacked[c] == nil {
		q.unacked[c] = make(map[uint64]string)
	}
	q.lastTag++
	id, q.ready = q.ready[0], q.ready[1:]
	q.unacked[c][q.lastTag] = id
	return q.lastTag, id
}

func (q *fakeQueue) add(ids ...string) { q.update(func() { q.ready = append(q.ready, ids...) }) }

func (q *fakeQueue) settle(c *fakeChannel, action string, tag uint64) {
	q.update(func() {
		if action == "ack" {
			q.acked++
		} else {
			q.ready = append(q.ready, q.unacked[c][tag])
		}
		delete(q.unacked[c], tag)
	})
}

// drop removes the channels that have ended, and requeues their messages.
func (q *fakeQueue) drop(ended func(*fakeChannel) bool) {
	q.update(func() {
		q.consumers = slices.DeleteFunc(q.consumers, ended)
		for c, messages := range q.unacked {
			if !ended(c) {
				continue
			}
			for _, id := range messages {
				q.ready = append(q.ready, id)
				q.failed++
			}
			delete(q.unacked, c)
		}
	})
}

// counts returns the numbers of acknowledged messages and failed deliveries.
func (q *fakeQueue) counts() (acked, failed int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.acked, q.failed
}
