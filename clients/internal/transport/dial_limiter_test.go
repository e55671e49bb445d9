package transport

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// No more than maxHandshakes attempts run concurrently, and every attempt eventually gets a slot.
func TestDialLimiterBoundsAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients = 500
		var limiter DialLimiter
		var active, peak, connected atomic.Int32
		began := time.Now()
		var wg sync.WaitGroup
		for range clients {
			wg.Go(func() {
				release, err := limiter.acquire(t.Context(), "broker")
				if err != nil {
					return
				}
				peak.Store(max(peak.Load(), active.Add(1)))
				time.Sleep(10 * time.Millisecond) // a handshake
				active.Add(-1)
				connected.Add(1)
				release()
			})
		}
		wg.Wait()
		require.EqualValues(t, clients, connected.Load())
		require.LessOrEqual(t, peak.Load(), int32(maxHandshakes))
		// The clients connect in batches of maxHandshakes, and each batch takes 10 ms.
		require.Equal(t, (clients+maxHandshakes-1)/maxHandshakes*10*time.Millisecond, time.Since(began))
	})
}

// An attempt whose context expires while it waits for a slot leaves the queue, so the next free slot goes
// to a later attempt.
func TestDialLimiterWithACancelledAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var limiter DialLimiter
		var releases []func()
		for range maxHandshakes {
			release, err := limiter.acquire(t.Context(), "broker")
			require.NoError(t, err)
			releases = append(releases, release)
		}
		ctx, cancel := context.WithTimeout(t.Context(), maxSlotTime/2)
		defer cancel()
		_, err := limiter.acquire(ctx, "broker")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		_, err = limiter.acquire(t.Context(), "another")
		require.NoError(t, err, "each endpoint must have its own slots")
		began := time.Now()
		release, err := limiter.acquire(t.Context(), "broker")
		require.NoError(t, err)
		require.Equal(t, maxSlotTime/2, time.Since(began), "a slow attempt must release its slot after maxSlotTime")
		release()
		for _, release := range releases {
			release()
		}
	})
}

// AcquireOpenSlot limits how many channels are being opened at once to maxOpening. It fails when the
// context is done or the connection ends.
func TestAcquireOpenSlot(t *testing.T) {
	c := &Conn{openSlots: make(chan struct{}, maxOpening)}
	c.ctx, c.cancel = context.WithCancelCause(t.Context())
	release, err := c.AcquireOpenSlot(t.Context())
	require.NoError(t, err)
	for range maxOpening - 1 {
		_, err := c.AcquireOpenSlot(t.Context())
		require.NoError(t, err)
	}
	cancelledCtx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = c.AcquireOpenSlot(cancelledCtx)
	require.ErrorIs(t, err, context.Canceled)
	release()
	_, err = c.AcquireOpenSlot(t.Context())
	require.NoError(t, err)
	c.cancel(context.DeadlineExceeded)
	_, err = c.AcquireOpenSlot(t.Context())
	require.ErrorIs(t, err, context.DeadlineExceeded)
}
