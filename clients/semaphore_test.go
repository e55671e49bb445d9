package clients

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSemaphoreIsBounded(t *testing.T) {
	r := make(semaphore, 2)
	for range 2 {
		require.NoError(t, r.acquire(t.Context(), nil))
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, r.acquire(ended, nil), context.Canceled)
	require.ErrorIs(t, r.drain(ended), context.Canceled)
	closing := make(chan struct{})
	close(closing)
	require.ErrorIs(t, r.acquire(t.Context(), closing), ErrClosed)
	r.release()
	require.NoError(t, r.acquire(t.Context(), nil))
	r.release()
	r.release()
	require.NoError(t, r.drain(t.Context()))
}
