package reconcile

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// The pause between two observations is twice the duration of the last observation, or a twentieth of the
// time that the loop has already waited, whichever is longer. It always stays between shortestPause and
// longestPause.
func TestPause(t *testing.T) {
	for _, test := range []struct{ observeTime, waitedSoFar, wantPause time.Duration }{
		{0, 0, shortestPause},
		{0, 8 * time.Second, shortestPause},
		{0, 40 * time.Second, 2 * time.Second},
		{0, time.Hour, longestPause},
		{time.Second, 0, 2 * time.Second},
		{10 * time.Second, time.Hour, longestPause},
	} {
		assert.Equal(t, test.wantPause, nextPause(test.observeTime, test.waitedSoFar))
	}
}
