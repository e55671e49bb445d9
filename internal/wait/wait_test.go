package wait_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
)

var (
	errStop     = errors.New("stop")
	errNotReady = errors.New("two of three")
)

func TestSleepWaitsForTheDuration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		require.NoError(t, wait.Sleep(t.Context(), time.Minute))
		assert.Equal(t, time.Minute, time.Since(start))
	})
}

func TestSleepEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(time.Second, func() { cancel(errStop) })
		start := time.Now()
		require.ErrorIs(t, wait.Sleep(ctx, time.Minute), errStop)
		assert.Equal(t, time.Second, time.Since(start))
	})
}

func TestZeroSleepReportsACanceledContext(t *testing.T) {
	require.NoError(t, wait.Sleep(t.Context(), 0))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, wait.Sleep(ctx, 0), context.Canceled)
}

// succeedOnCall returns a check that succeeds on its nth call, and a counter of its calls.
func succeedOnCall(n int) (check func(context.Context) error, calls *int) {
	calls = new(int)
	return func(context.Context) error {
		*calls++
		if *calls < n {
			return fmt.Errorf("call %d", *calls)
		}
		return nil
	}, calls
}

func TestUntilChecksImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		check, calls := succeedOnCall(1)
		start := time.Now()
		require.NoError(t, wait.Until(t.Context(), time.Second, "it", check))
		assert.Equal(t, 1, *calls)
		assert.Zero(t, time.Since(start))
	})
}

func TestUntilRetriesAtEachInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		check, calls := succeedOnCall(4)
		start := time.Now()
		require.NoError(t, wait.Until(t.Context(), time.Second, "it", check))
		assert.Equal(t, 4, *calls)
		assert.Equal(t, 3*time.Second, time.Since(start))
	})
}

func TestUntilReportsTheLastError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		err := wait.Within(t.Context(), 5*time.Second, 2*time.Second, "every node to run",
			func(context.Context) error { return errNotReady })
		require.EqualError(t, err, "wait for every node to run: two of three (timed out after 5s)")
		require.ErrorIs(t, err, errNotReady)
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}

// If the timeout interrupts a check, the result must contain the error of the previous check, which is more
// informative.
func TestUntilIgnoresAnInterruptedCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := true
		err := wait.Within(t.Context(), 5*time.Second, time.Second, "it", func(ctx context.Context) error {
			if first {
				first = false
				return errNotReady
			}
			<-ctx.Done()
			return ctx.Err()
		})
		require.ErrorIs(t, err, errNotReady)
		require.NotContains(t, err.Error(), context.DeadlineExceeded.Error())
	})
}

func TestUntilEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(time.Second, func() { cancel(errStop) })
		err := wait.Within(ctx, time.Hour, time.Minute, "it", func(context.Context) error { return errNotReady })
		require.ErrorIs(t, err, errStop)
		require.NotErrorIs(t, err, context.DeadlineExceeded)
	})
}

func TestUntilEndsWhenItsCheckAborts(t *testing.T) {
	calls := 0
	err := wait.Until(t.Context(), time.Hour, "it", func(context.Context) error {
		calls++
		return wait.Abort(errStop)
	})
	require.ErrorIs(t, err, errStop)
	assert.Equal(t, 1, calls)
}

func TestUntilPausesAfterACheckThatTakesLongerThanTheInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		calls := 0
		require.NoError(t, wait.Until(t.Context(), time.Second, "it", func(context.Context) error {
			time.Sleep(3 * time.Second)
			calls++
			if calls < 3 {
				return errNotReady
			}
			return nil
		}))
		// Three checks take 3 s each, with two pauses of 1 s between them.
		assert.Equal(t, 11*time.Second, time.Since(start))
	})
}

func TestWaitContinuesWhileNewStagesAreReached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		check, _ := succeedOnCall(100)
		require.NoError(t, wait.WhileProgressing(t.Context(), 3*time.Second, 2*time.Second, "it",
			func(ctx context.Context) error { return wait.AtStage(time.Since(start), check(ctx)) }))
		// The 100 checks are separated by 99 pauses of 2 s. Each check reports the elapsed time as its stage, so
		// every stage is new and counts as progress. The limit of 3 s without progress therefore never expires.
		assert.Equal(t, 198*time.Second, time.Since(start))
	})
}

func TestWaitGivesUpWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		err := wait.WhileProgressing(t.Context(), 10*time.Second, time.Second, "every node to run",
			func(context.Context) error { return errNotReady })
		require.EqualError(t, err, "wait for every node to run: two of three (nothing changed for 10s)")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		assert.Equal(t, 10*time.Second, time.Since(start))
	})
}

// A changed error message must not count as progress, because messages differ from one attempt to the next,
// for example in the local port and the elapsed time.
func TestDifferentErrorMessageIsNotProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		calls := 0
		err := wait.WhileProgressing(t.Context(), 10*time.Second, time.Second, "it", func(context.Context) error {
			calls++
			return fmt.Errorf("read tcp 127.0.0.1:%d->127.0.0.1:5672: silent for %s", 40000+calls, time.Since(start))
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		assert.Equal(t, 10*time.Second, time.Since(start))
	})
}

func TestRepeatedStageIsNotProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		calls := 0
		err := wait.WhileProgressing(t.Context(), 10*time.Second, time.Second, "it", func(context.Context) error {
			calls++
			if calls > 100 {
				return nil
			}
			return wait.AtStage(calls%3, errNotReady)
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		// The last of the three stages is first reached after 2 s, and the wait gives up 10 s later.
		assert.Equal(t, 12*time.Second, time.Since(start))
	})
}

func TestTimeoutCancelsASlowCall(t *testing.T) {
	err := wait.WithTimeout(t.Context(), time.Millisecond, func(ctx context.Context) error {
		<-ctx.Done()
		return context.Cause(ctx)
	})
	assert.EqualError(t, err, "timed out after 1ms")
	assert.ErrorIs(t, err, context.DeadlineExceeded)
	// The method expression context.Context.Err has the signature that WithTimeout expects. It returns at
	// once, and its result is nil as long as the context has not expired.
	assert.NoError(t, wait.WithTimeout(t.Context(), time.Minute, context.Context.Err))
}
