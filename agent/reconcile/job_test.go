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

// A job that makes progress may take as long as it needs, but a job that only repeats earlier steps is
// stopped.
func TestWatchdogFiresOnlyWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		stalled := make(chan time.Time, 1)
		w := newWatchdog(func() { stalled <- time.Now() })
		// Each new step counts as progress.
		for i := range 40 {
			time.Sleep(stallTimeout / 2)
			w.recordStep(fmt.Sprintf("queue %d", i))
		}
		// A growing replica counts as progress too, as when a single large queue is being copied.
		for i := range 10 {
			time.Sleep(stallTimeout / 2)
			w.recordCopied(int64(i + 1))
		}
		// Repeated steps and an unchanged amount of copied data do not count.
		for range 10 {
			time.Sleep(stallTimeout / 4)
			w.recordStep("queue 38")
			w.recordStep("queue 39")
			w.recordCopied(10)
		}
		// The 40 new steps and the 10 increases in copied data came stallTimeout/2 apart. The watchdog must fire
		// stallTimeout after the last of those 50 events.
		assert.Equal(t, 50*stallTimeout/2+stallTimeout, (<-stalled).Sub(start))
	})
}

func TestChangingErrorsDoNotCountAsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancelCause(t.Context())
		j := &job{log: slog.New(slog.DiscardHandler), watchdog: newWatchdog(func() { cancel(errStalled) })}
		// Every attempt fails with a different error text. "it works" only names the awaited condition for the
		// log.
		err := j.retry(ctx, "it works", func(context.Context) error { return errors.New(time.Now().String()) })
		assert.ErrorIs(t, err, errStalled)
	})
}
