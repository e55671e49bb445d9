package transport

import (
	"context"
	"sync"
	"time"
)

// When a node fails, hundreds of clients in one process can reconnect to the next node at the same moment.
// Each new connection costs the broker milliseconds of CPU time, so all of them get a slow response, and
// clients that time out and retry elsewhere make the problem worse. A process therefore allows only a fixed
// number of concurrent attempts per endpoint, each of which occupies a "slot". The other clients wait for a
// free slot, which is faster than competing for the broker.

const (
	// maxHandshakes is the maximum number of concurrent attempts per endpoint.
	maxHandshakes = 16
	// maxSlotTime is the maximum time for which an attempt occupies a slot. After that, the attempt continues
	// without one. A healthy broker responds much faster, but some of the brokers behind a load balancer may
	// be unhealthy, and attempts that hang on those must not delay the attempts that would reach a healthy
	// one.
	maxSlotTime = 250 * time.Millisecond
)

// DialLimiter limits the number of concurrent attempts to connect to each endpoint. The zero value is ready
// to use. It is safe for concurrent use.
type DialLimiter struct {
	mu     sync.Mutex
	queues map[string]*dialQueue
}

// processLimiter is the default limiter, which is shared by the whole process.
var processLimiter DialLimiter

// dialQueue tracks the attempts to connect to one endpoint.
type dialQueue struct {
	active      int             // the number of slots in use
	waiting     []chan struct{} // oldest first; a channel is closed to grant a slot
	lastSuccess time.Time       // when an attempt last succeeded
}

// acquire waits for a slot for the given address. It keeps waiting as long as other attempts succeed. It
// returns a Timeout if no attempt succeeds within timeout, and the context's cause if ctx is done. The
// caller must call release with the result of its attempt.
func (l *DialLimiter) acquire(ctx context.Context, address string, timeout time.Duration) (
	release func(connected bool), err error,
) {
	l.mu.Lock()
	if l.queues == nil {
		l.queues = make(map[string]*dialQueue)
	}
	q := l.queues[address]
	if q == nil {
		q = new(dialQueue)
		l.queues[address] = q
	}
	if q.active < maxHandshakes {
		q.active++
		l.mu.Unlock()
		return l.holdSlot(address, q), nil
	}
	turn := make(chan struct{})
	q.waiting = append(q.waiting, turn)
	l.mu.Unlock()

	began := time.Now()
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for {
		select {
		case <-turn:
			return l.holdSlot(address, q), nil
		case <-ctx.Done():
			err = context.Cause(ctx)
		case <-timer.C:
			l.mu.Lock()
			lastSuccess := q.lastSuccess
			l.mu.Unlock()
			if remaining := timeout - time.Since(lastSuccess); remaining > 0 && lastSuccess.After(began) {
				timer.Reset(remaining)
				continue
			}
			err = Timeout(timeout)
		}
		if !l.dequeue(q, turn) {
			l.holdSlot(address, q)(false) // the slot was granted at the same moment, so release it
		}
		return nil, err
	}
}

// holdSlot starts the timer for a slot, and returns the function that releases the slot. The slot is released
// automatically after maxSlotTime.
func (l *DialLimiter) holdSlot(address string, q *dialQueue) (release func(connected bool)) {
	releaseOnce := sync.OnceFunc(func() { l.passSlot(address, q) })
	timer := time.AfterFunc(maxSlotTime, releaseOnce)
	return func(connected bool) {
		timer.Stop()
		if connected {
			l.mu.Lock()
			q.lastSuccess = time.Now()
			l.mu.Unlock()
		}
		releaseOnce()
	}
}

// passSlot passes a released slot to the attempt that has been waiting the longest. If none is waiting, the
// slot becomes free.
func (l *DialLimiter) passSlot(address string, q *dialQueue) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(q.waiting) > 0 {
		close(q.waiting[0])
		q.waiting[0] = nil
		q.waiting = q.waiting[1:]
		return
	}
	q.active--
	if q.active == 0 {
		delete(l.queues, address)
	}
}

// isBusy reports whether attempts are waiting for a slot for the address, or an attempt has succeeded since
// the given time.
func (l *DialLimiter) isBusy(address string, since time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	q := l.queues[address]
	return q != nil && (len(q.waiting) > 0 || q.lastSuccess.After(since))
}

// dequeue removes a waiting attempt from the queue. It returns false if the attempt has already been
// granted a slot.
func (l *DialLimiter) dequeue(q *dialQueue, turn chan struct{}) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, w := range q.waiting {
		if w == turn {
			q.waiting = append(q.waiting[:i], q.waiting[i+1:]...)
			return true
		}
	}
	return false
}
