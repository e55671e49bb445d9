package bench

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/verify/traffic"
)

// queuePrefix begins the names of the queues that benchmarks declare, so that those of a run that was killed
// are found and deleted.
const queuePrefix = "warren-bench-"

// declareQueues declares queues, a few at a time. A request that was given up may have left half a queue,
// without replicas, which another one would take for whole: it is deleted before the next try.
func declareQueues(ctx context.Context, c *cluster.Cluster, queues ...traffic.Queue) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(8)
	for _, q := range queues {
		group.Go(func() error {
			return retry(ctx, func(ctx context.Context) error {
				err := q.Declare(ctx, c)
				if err != nil {
					err = errors.Join(err, q.Delete(ctx, c))
				}
				return err
			})
		})
	}
	return group.Wait()
}

// sweepQueues deletes all queues of the benchmarks.
func sweepQueues(ctx context.Context, c *cluster.Cluster) error {
	return retry(ctx, func(ctx context.Context) error { return traffic.Sweep(ctx, c, queuePrefix) })
}

// retry tries for a minute: a cluster that has just come up, or a busy machine, may not answer in time.
func retry(ctx context.Context, try func(context.Context) error) error {
	return wait.Within(ctx, time.Minute, 500*time.Millisecond, "the cluster to answer", try)
}
