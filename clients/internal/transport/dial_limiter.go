package transport

import (
	"context"
	"sync"
	"time"
)

// When a node dies, hundreds of clients in one process may turn to the next node at the same moment. Each new
// connection costs a broker milliseconds of a core, so all of them get a late answer. Clients that give up
// and start again elsewhere make it worse. So a process makes only a few attempts on an endpoint at once. The
// others wait for their turn, which comes sooner than an answer would otherwise.

const (
	// maxHandshakes is how many attempts are made on one endpoint at once.
	maxHandshakes = 16
	// maxSlotTime is how long an attempt counts as one of them. A healthy broker is much faster. But some
	// brokers behind a load balancer may be ill, and must not hold up the attempts to reach the others.
	maxSlotTime = 250 * time.Millisecond
)

// DialLimiter lets a process make only so many attempts to connect to an endpoint at once. The zero value is
// ready to use, and safe for concurrent use.
type DialLimiter struct {
	mu     sync.Mutex
	queues map[string]*dialQueue
}

// processLimiter is the limiter of this process.
var processLimiter DialLimiter

// dialQueue holds the attempts on one endpoint.
type dialQueue struct {
	active  int
	waiting []chan struct{} // each is closed when its turn has come, oldest first
	served  time.Time       // when the endpoint last let somebody in
}

// acquire waits for a turn at an endpoint. It waits as long as the endpoint lets others in. If nobody got in
// within timeout, it returns that as an error; if ctx ends, it returns the error of ctx. Call release when
// the attempt is over, and say whether it succeeded.
func (l *DialLimiter) acquire(ctx context.Context, address string, timeout time.Duration) (
	release func(in bool), err error,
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
		return l.grant(address, q), nil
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
			return l.grant(address, q), nil
		case <-ctx.Done():
			err = context.Cause(ctx)
		case <-timer.C:
			l.mu.Lock()
			served := q.served
			l.mu.Unlock()
			if left := timeout - time.Since(served); left > 0 && served.After(began) {
				timer.Reset(left)
				continue
			}
			err = Timeout(timeout)
		}
		if !l.dequeue(q, turn) {
			l.grant(address, q)(false) // it had just come
		}
		return nil, err
	}
}

// grant makes one of the attempts under way end its turn: when it leaves, and after maxSlotTime at the
// latest.
func (l *DialLimiter) grant(address string, q *dialQueue) (release func(in bool)) {
	end := sync.OnceFunc(func() { l.next(address, q) })
	timer := time.AfterFunc(maxSlotTime, end)
	return func(in bool) {
		timer.Stop()
		if in {
			l.mu.Lock()
			q.served = time.Now()
			l.mu.Unlock()
		}
		end()
	}
}

// next gives a turn to the one that has waited for the longest time.
func (l *DialLimiter) next(address string, q *dialQueue) {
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

// isBusy reports whether others wait for their turn at an endpoint, or it has let somebody in since.
func (l *DialLimiter) isBusy(address string, since time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	q := l.queues[address]
	return q != nil && (len(q.waiting) > 0 || q.served.After(since))
}

// dequeue reports whether the one that waits for a turn did not get it yet, and will not.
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
