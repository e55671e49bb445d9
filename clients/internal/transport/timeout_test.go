package transport

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTimestamp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var timestamp Timestamp
		require.True(t, timestamp.IsZero())
		// Before the first Touch, Since returns the maximum duration.
		require.EqualValues(t, math.MaxInt64, timestamp.Since())
		timestamp.Touch()
		time.Sleep(time.Minute)
		require.False(t, timestamp.IsZero())
		require.Equal(t, time.Minute, timestamp.Since())
	})
}
