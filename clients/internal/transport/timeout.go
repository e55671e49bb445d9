package transport

import (
	"context"
	"fmt"
	"math"
	"sync/atomic"
	"time"
)

// Timeout is the cause of a deadline that we set ourselves; unlike context.DeadlineExceeded it says how long.
type Timeout time.Duration

// Error implements error.
func (t Timeout) Error() string { return fmt.Sprintf("within %v", time.Duration(t)) }

// Is makes it match context.DeadlineExceeded.
func (t Timeout) Is(target error) bool { return target == context.DeadlineExceeded }

// WithTimeout is context.WithTimeout with a Timeout as the cause.
func WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, d, Timeout(d))
}

// await makes a call of the client library, which takes no context. If the call has not returned when ctx
// ends, giveUp is told why; if it aborts the connection, which makes the call return, await waits for that.
func await[T any](
	ctx context.Context, what string, giveUp func(error) (aborted bool), call func() (T, error),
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
			return r.value, fmt.Errorf("%s: %w", what, r.err)
		}
		return r.value, nil
	case <-ctx.Done():
		cause := fmt.Errorf("%s: no answer: %w", what, context.Cause(ctx))
		if giveUp(cause) {
			<-results
		}
		var none T
		return none, cause
	}
}

// started is what timestamps are counted from.
var started = time.Now()

// Timestamp is when something happened last; the zero value stands for never. It is kept as the time since
// the program started, which goes on evenly when the computer's clock is set. It is safe for concurrent use.
type Timestamp struct{ atomic.Int64 }

// Touch makes it now.
func (t *Timestamp) Touch() { t.Store(int64(time.Since(started))) }

// IsZero reports whether it has not happened yet.
func (t *Timestamp) IsZero() bool { return t.Load() == 0 }

// Since is how long ago it was: forever if it never was.
func (t *Timestamp) Since() time.Duration {
	at := t.Load()
	if at == 0 {
		return math.MaxInt64
	}
	return time.Since(started) - time.Duration(at)
}
