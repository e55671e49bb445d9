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
		// Before the first Touch, Since returns the maximum duration.
		require.EqualValues(t, math.MaxInt64, timestamp.Since())
		timestamp.Touch()
		time.Sleep(time.Minute)
		require.Equal(t, time.Minute, timestamp.Since())
	})
}
