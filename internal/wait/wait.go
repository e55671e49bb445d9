// Package wait sleeps, and polls until a condition holds. Every function returns early when its context is
// done.
package wait

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Sleep waits for d. It returns context.Cause(ctx) as soon as ctx is done. If ctx is already done, Sleep
// returns that error even for a d of zero or less.
func Sleep(ctx context.Context, d time.Duration) error {
	if err := context.Cause(ctx); err != nil || d <= 0 {
		return err
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-timer.C:
		return nil
	}
}

// Until calls check immediately, and then repeatedly with a pause of interval between calls, until check
// returns nil or ctx is done. The error from check should describe what is still missing, such as "rabbit2
// sees 2 of 3 nodes running". An error wrapped with [Abort] ends the wait.
//
// The returned error contains the description of the goal (for example "every node to run"), the last error
// from check, and the reason why the wait ended. It wraps both that last error and the cause of ctx.
func Until(
	ctx context.Context, interval time.Duration, goal string, check func(context.Context) error,
) error {
	var lastErr error
	for {
		err := check(ctx)
		var aborted abortError
		switch {
		case err == nil:
			return nil
		case errors.As(err, &aborted):
			return fmt.Errorf("wait for %s: %w", goal, aborted.error)
		case ctx.Err() == nil || lastErr == nil:
			lastErr = err // The error of a check that ctx interrupted is only kept if there is no other.
		}
		if cause := Sleep(ctx, interval); cause != nil {
			return fmt.Errorf("wait for %s: %w (%w)", goal, lastErr, cause)
		}
	}
}

// WithTimeout calls do with a context that expires after limit. On expiry, [context.Cause] returns an error
// that states the limit, such as "timed out after 30s".
func WithTimeout(ctx context.Context, limit time.Duration, do func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, timeoutError(limit))
	defer cancel()
	return do(ctx)
}

// Within is like [Until], but gives up after limit.
func Within(
	ctx context.Context, limit, interval time.Duration, goal string, check func(context.Context) error,
) error {
	return WithTimeout(ctx, limit, func(ctx context.Context) error { return Until(ctx, interval, goal, check) })
}

// WhileProgressing is like [Until], but gives up when check has not reached a new stage for stallTimeout;
// see [AtStage]. Because there is no overall limit, it suits both slow and fast machines.
//
// Returning to a stage that was reached before does not count as progress. On a busy machine a check can
// time out again and again, and alternating between a timeout and a stage must not extend the wait. All
// errors without a stage count as the same stage.
func WhileProgressing(
	ctx context.Context, stallTimeout, interval time.Duration, goal string, check func(context.Context) error,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	reached := map[any]bool{}
	giveUp := time.AfterFunc(stallTimeout, func() { cancel(stallError(stallTimeout)) })
	defer giveUp.Stop()
	return Until(ctx, interval, goal, func(ctx context.Context) error {
		err := check(ctx)
		var stageErr stagedError
		errors.As(err, &stageErr) // An error without a stage leaves stageErr.stage nil.
		if err != nil && ctx.Err() == nil && !reached[stageErr.stage] {
			reached[stageErr.stage] = true
			giveUp.Reset(stallTimeout)
		}
		return err
	})
}

// AtStage annotates an error from a check with the stage that has been reached, such as the number of
// remaining messages. It returns nil if err is nil.
func AtStage[Stage comparable](stage Stage, err error) error {
	if err == nil {
		return nil
	}
	return stagedError{err, stage}
}

// stagedError is an error that [AtStage] has annotated with a stage.
type stagedError struct {
	error
	stage any
}

func (s stagedError) Unwrap() error { return s.error }

// stallError reports how long there was no progress. It matches context.DeadlineExceeded.
type stallError time.Duration

func (s stallError) Error() string { return "nothing changed for " + time.Duration(s).String() }

func (stallError) Is(target error) bool { return target == context.DeadlineExceeded }

// Abort marks an error from a check as permanent, so that the wait ends immediately.
func Abort(err error) error { return abortError{err} }

type abortError struct{ error }

func (a abortError) Unwrap() error { return a.error }

// timeoutError reports the limit that expired. It matches context.DeadlineExceeded.
type timeoutError time.Duration

func (t timeoutError) Error() string { return "timed out after " + time.Duration(t).String() }

func (timeoutError) Is(target error) bool { return target == context.DeadlineExceeded }
