package reconcile

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
)

// A job that gets further may take as long as it needs, and one that goes in circles ends.
func TestTheStallTimeoutIsForProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start, stalled := time.Now(), make(chan time.Time, 1)
		p := newProgress(func() { stalled <- time.Now() })
		for i := range 40 {
			time.Sleep(stallTimeout / 2)
			p.step(fmt.Sprintf("queue %d", i))
		}
		for i := range 10 { // one large queue is copied
			time.Sleep(stallTimeout / 2)
			p.copied(int64(i + 1))
		}
		for range 10 {
			time.Sleep(stallTimeout / 4)
			p.step("queue 38")
			p.step("queue 39")
			p.copied(10)
		}
		assert.Equal(t, 50*stallTimeout/2+stallTimeout, (<-stalled).Sub(start))
	})
}

func TestErrorsThatDifferEachTimeAreNoProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancelCause(t.Context())
		j := &job{log: slog.New(slog.DiscardHandler), progress: newProgress(func() { cancel(errStalled) })}
		err := j.retry(ctx, "it works", func(context.Context) error { return errors.New(time.Now().String()) })
		assert.ErrorIs(t, err, errStalled)
	})
}
