//go:build cluster

package doctor_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/test/livetest"
	"warren/verify/traffic"
)

// TestWhatDoesNotRunIsSeen kills two of three nodes. The queues that do not run then are seen by name: lists
// of queues with their messages leave them out.
func TestWhatDoesNotRunIsSeen(t *testing.T) {
	c := livetest.Open(t)
	dead := c.Nodes()[1:3]
	quorum := livetest.QuorumQueue(t, c).Queue
	classic := traffic.Queue{Name: "warren-test-classic", Type: cluster.Classic, Node: dead[0].NodeName}
	require.NoError(t, classic.Declare(t.Context(), c))
	t.Cleanup(func() { assert.NoError(t, classic.Delete(context.Background(), c)) })
	livetest.Healthy(t, c)
	writeRegistrations(t, c)

	for _, node := range dead {
		require.NoError(t, c.Kill(t.Context(), node.Container))
	}
	missing := map[string]doctor.Kind{quorum: "queue-without-leader", classic.Name: "queue-down"}
	require.NoError(t, wait.Progress(t.Context(), livetest.Patience, time.Second, "the queues to be seen",
		func(ctx context.Context) error {
			status, err := doctor.Observe(ctx, c)
			if err != nil {
				return err
			}
			problems := status.Problems()
			for name, kind := range missing {
				if !slices.ContainsFunc(problems, func(p doctor.Problem) bool {
					return p.Kind == kind && p.Queue.Name == name
				}) {
					return fmt.Errorf("no problem %s of %s among %v", kind, name, problems)
				}
			}
			return nil
		}))
	for _, node := range dead {
		require.NoError(t, c.Start(t.Context(), node.Container))
	}
	livetest.Healthy(t, c)
}

// writeRegistrations has every node write down which queues it has replicas of. RabbitMQ does so half a
// second after a queue was declared, and a majority that is killed before that loses the queue's messages
// (docs/storage.md).
func writeRegistrations(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	for _, node := range c.Nodes() {
		_, err := c.Run(t.Context(), node.Container, "rabbitmqctl", "eval",
			"#{names := #{directory_rev := Names}} = ra_system:fetch(quorum_queues), ok = dets:sync(Names).")
		require.NoError(t, err)
	}
}
