package clients

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestBackoff(t *testing.T) {
	b := backoff{base: 20 * time.Millisecond, ceiling: time.Second}
	for attempt, bound := range []time.Duration{20, 40, 80, 160, 320, 640, 1000, 1000} {
		require.Equal(t, bound*time.Millisecond, b.bound(attempt))
	}
	require.Equal(t, time.Second, b.bound(1_000_000), "the bound must not overflow")
	// The bound for attempt 2 is 80 ms. Of 1,000 random delays, some must fall into the lowest tenth of that
	// range, and some into the highest tenth.
	shortest := time.Hour
	var longest time.Duration
	for range 1000 {
		wait := b.fullJitter(2)
		shortest = min(shortest, wait)
		longest = max(longest, wait)
	}
	require.LessOrEqual(t, longest, 80*time.Millisecond)
	require.Less(t, shortest, 8*time.Millisecond, "full jitter must include delays close to zero")
	require.Greater(t, longest, 72*time.Millisecond)
}
