package transport

import (
	"context"
	"sync"
	"time"
)

const (
	// maxHandshakes is the maximum number of concurrent attempts per endpoint.
	maxHandshakes = 16
	// maxSlotTime is how long an attempt occupies a slot before it continues without one. Attempts that a load
	// balancer has routed to a dead node must not delay those that would reach a healthy node.
	maxSlotTime = 250 * time.Millisecond
)

// DialLimiter limits the number of concurrent attempts to connect to each endpoint. When a node fails,
// hundreds of clients in one process can reconnect at the same moment. If they competed for the next node's
// CPU, all of them would wait long enough to try further endpoints. The zero value is ready to use.
type DialLimiter struct {
	slots sync.Map // a semaphore of the type chan struct{} for each address
}

// acquire waits for a slot for the given address. The caller must call release when its attempt has ended.
func (l *DialLimiter) acquire(ctx context.Context, address string) (release func(), err error) {
	entry, _ := l.slots.LoadOrStore(address, make(chan struct{}, maxHandshakes))
	slots, _ := entry.(chan struct{})
	select {
	case slots <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	slot, release := context.WithTimeout(ctx, maxSlotTime)
	context.AfterFunc(slot, func() { <-slots })
	return release, nil
}
