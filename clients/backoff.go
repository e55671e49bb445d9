package clients

import (
	"context"
	"math/rand/v2"
	"time"
)

// backoff is an exponential backoff. The upper bound of the delay starts at base and doubles with each
// attempt until it reaches ceiling.
//
// The delay itself is random. When many clients lose the same node at the same moment, full jitter (a
// uniformly random delay between zero and the bound) spreads their reconnects out better than a fixed delay
// with a little jitter added.
type backoff struct {
	base    time.Duration
	ceiling time.Duration
}

// bound returns the maximum delay before the given attempt. Attempts are numbered from 0.
func (b backoff) bound(attempt int) time.Duration {
	bound := b.base
	for range attempt {
		if bound >= b.ceiling {
			break
		}
		bound *= 2
	}
	return min(bound, b.ceiling)
}

// fullJitter returns a random delay between zero and the bound for the given attempt.
func (b backoff) fullJitter(attempt int) time.Duration {
	return rand.N(b.bound(attempt) + 1)
}

// equalJitter returns a random delay between half the bound and the bound for the given attempt. It is for
// callers that need a minimum delay.
func (b backoff) equalJitter(attempt int) time.Duration {
	bound := b.bound(attempt)
	return bound/2 + rand.N(bound/2+1)
}

// sleep waits for d. If ctx is done first, it returns the context's error.
func sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}
