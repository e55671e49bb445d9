package clients

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSemaphoreIsBounded(t *testing.T) {
	sem := make(semaphore, 2)
	for range 2 {
		require.NoError(t, sem.acquire(t.Context(), nil))
	}
	cancelledCtx, cancel := context.WithCancel(t.Context())
	cancel()
	// Both permits are taken, so acquire and drain (which takes all permits) can only return with an error.
	require.ErrorIs(t, sem.acquire(cancelledCtx, nil), context.Canceled)
	require.ErrorIs(t, sem.drain(cancelledCtx), context.Canceled)
	closing := make(chan struct{})
	close(closing)
	require.ErrorIs(t, sem.acquire(t.Context(), closing), ErrClosed)
	sem.release()
	require.NoError(t, sem.acquire(t.Context(), nil))
	sem.release()
	sem.release()
	require.NoError(t, sem.drain(t.Context()))
}
