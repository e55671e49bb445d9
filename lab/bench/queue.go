package bench

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/traffic"
)

// queuePrefix is the name prefix of all benchmark queues. It identifies the queues that a killed run has
// left behind, so that they can be deleted.
const queuePrefix = "warren-bench-"

// declareQueues declares queues, a few at a time, and retries failed declarations. A failed request can
// leave behind a queue without replicas, and declaring that queue again would succeed without repairing it.
// The queue is therefore deleted before each retry.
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

// declareIdleQueues declares count quorum queues, and waits until all their replicas are online.
func (b *Bench) declareIdleQueues(ctx context.Context, c *cluster.Cluster, count int) error {
	b.logf("  declaring %d queues", count)
	queues := traffic.Queue{Name: queuePrefix + "idle", Type: topology.QuorumQueue, Count: count}
	if err := declareQueues(ctx, c, queues.Family()...); err != nil {
		return err
	}
	return waitRecovered(ctx, c)
}

// deleteBenchmarkQueues deletes all benchmark queues.
func deleteBenchmarkQueues(ctx context.Context, c *cluster.Cluster) error {
	return retry(ctx, func(ctx context.Context) error { return traffic.Sweep(ctx, c, queuePrefix) })
}

// retry calls try until it succeeds, for up to a minute. A cluster that has just started or runs on a busy
// machine may not respond in time.
func retry(ctx context.Context, try func(context.Context) error) error {
	return wait.Within(ctx, time.Minute, 500*time.Millisecond, "the cluster to answer", try)
}
