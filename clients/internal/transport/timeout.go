package transport

import (
	"context"
	"fmt"
	"math"
	"sync/atomic"
	"time"
)

// Timeout is the error for a timeout that was set by the client library rather than by the caller. Unlike
// context.DeadlineExceeded, it includes the duration.
type Timeout time.Duration

// Error implements error.
func (t Timeout) Error() string { return fmt.Sprintf("timed out after %v", time.Duration(t)) }

// Is makes a Timeout match context.DeadlineExceeded.
func (t Timeout) Is(target error) bool { return target == context.DeadlineExceeded }

// WithTimeout is context.WithTimeout with a Timeout as the cause.
func WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, d, Timeout(d))
}

// await runs an amqp091-go call, which does not accept a context. If ctx is done before the call returns,
// await calls giveUp with the cause, and returns an error. giveUp reports whether it has aborted the
// connection. That unblocks the call, so in that case await waits for the call to end before it returns.
func await[T any](
	ctx context.Context, operation string, giveUp func(error) (aborted bool), call func() (T, error),
) (T, error) {
	type result struct {
		value T
		err   error
	}
	results := make(chan result, 1)
	go func() {
		value, err := call()
		results <- result{value, err}
	}()
	select {
	case r := <-results:
		if r.err != nil {
			return r.value, fmt.Errorf("%s: %w", operation, r.err)
		}
		return r.value, nil
	case <-ctx.Done():
		cause := fmt.Errorf("%s: no response: %w", operation, context.Cause(ctx))
		if giveUp(cause) {
			<-results
		}
		var zero T
		return zero, cause
	}
}

// processStart is the reference point for Timestamps.
var processStart = time.Now()

// Timestamp records when an event last happened. The zero value means never. It is stored as the monotonic
// time since the process started, so it is not affected by changes to the system clock. It is safe for
// concurrent use.
type Timestamp struct{ atomic.Int64 }

// Touch sets the timestamp to the current time.
func (t *Timestamp) Touch() { t.Store(int64(time.Since(processStart))) }

// Since returns the time since the last call to Touch, or the maximum duration if there has been none.
func (t *Timestamp) Since() time.Duration {
	offset := t.Load()
	if offset == 0 {
		return math.MaxInt64
	}
	return time.Since(processStart) - time.Duration(offset)
}
