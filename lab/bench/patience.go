package bench

import (
	"context"
	"time"

	"warren/internal/wait"
)

// retryTimeout is how long preparations are tried again: a cluster that has just come up, or a machine that is
// busy, may not answer in time.
const retryTimeout = time.Minute

// Patiently tries what may be repeated until it succeeds.
func Patiently(ctx context.Context, try func(context.Context) error) error {
	return wait.Within(ctx, retryTimeout, 500*time.Millisecond, "the cluster to answer", try)
}
