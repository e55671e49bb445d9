package clients

import (
	"context"
	"sync"

	amqp "github.com/rabbitmq/amqp091-go"
)

// dedup tracks the IDs of the messages that have been handled recently or are being handled now.
type dedup struct {
	mu         sync.Mutex
	inProgress map[string]chan struct{} // each channel is closed when its handler returns
	handled    map[string]struct{}      // the IDs whose handlers have succeeded recently
	ring       []string                 // a ring buffer of the keys of handled; the oldest is at index next
	next       int
}

// newDedup returns a dedup that remembers the IDs of the most recently handled messages. window is the
// number of IDs to remember.
func newDedup(window int) *dedup {
	return &dedup{
		inProgress: make(map[string]chan struct{}),
		handled:    make(map[string]struct{}, window),
		ring:       make([]string, window),
	}
}

// begin reports whether the message should be handled. If so, the caller must call end afterwards.
//
// If a message with the same ID is currently being handled, begin waits for the result, because a duplicate
// can be acknowledged only after the original has succeeded. If ctx is done first, begin returns the
// context's error.
func (d *dedup) begin(ctx context.Context, id string) (handle bool, err error) {
	for {
		d.mu.Lock()
		if _, done := d.handled[id]; done {
			d.mu.Unlock()
			return false, nil
		}
		handlerDone, isInProgress := d.inProgress[id]
		if !isInProgress {
			d.inProgress[id] = make(chan struct{})
			d.mu.Unlock()
			return true, nil
		}
		d.mu.Unlock()
		select {
		case <-handlerDone:
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
}

// end records the result of handling a message. If the handler succeeded, the ID is remembered and replaces
// the oldest ID in the window.
func (d *dedup) end(id string, succeeded bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	close(d.inProgress[id])
	delete(d.inProgress, id)
	if !succeeded {
		return
	}
	if oldest := d.ring[d.next]; oldest != "" {
		delete(d.handled, oldest)
	}
	d.handled[id] = struct{}{}
	d.ring[d.next] = id
	d.next = (d.next + 1) % len(d.ring)
}

// maxFailureCounts is the maximum number of messages whose failures are counted.
const maxFailureCounts = 4096

// failureCounts counts handler failures by message ID, for queues that do not count failed deliveries
// themselves. The count determines how long the consumer waits before it retries a message.
type failureCounts struct {
	mu     sync.Mutex
	counts map[string]int
}

func newFailureCounts() *failureCounts { return &failureCounts{counts: make(map[string]int)} }

// add records a failure and returns the total number of failures of the message.
func (f *failureCounts) add(d *amqp.Delivery) int {
	if count := deliveryCount(d); count > 0 {
		return int(count) + 1 // use the queue's count
	}
	if d.MessageId == "" {
		if d.Redelivered {
			// Without an ID, the failures cannot be counted. Assume five, which with the default backoff gives a
			// retry delay of 0.8 to 1.6 s.
			return 5
		}
		return 1
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, known := f.counts[d.MessageId]; !known && len(f.counts) >= maxFailureCounts {
		for id := range f.counts { // evict an arbitrary entry
			delete(f.counts, id)
			break
		}
	}
	f.counts[d.MessageId]++
	return f.counts[d.MessageId]
}

// forget removes the count of a message that has been acknowledged or dead-lettered.
func (f *failureCounts) forget(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.counts, id)
}
