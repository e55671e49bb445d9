package transport

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestMoment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m Timestamp
		require.True(t, m.IsZero())
		require.EqualValues(t, math.MaxInt64, m.Since())
		m.Touch()
		time.Sleep(time.Minute)
		require.False(t, m.IsZero())
		require.Equal(t, time.Minute, m.Since())
	})
}
