//go:build cluster

package daytwo

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/internal/testimage"
	"warren/internal/wait"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

// The containers of a first deployment are allowed to form a cluster, but only once.
//
//cluster:long
func TestEmptiedVolumesFormANewClusterOnlyIfTheLossIsConfirmed(t *testing.T) {
	s := livestack.New(t, nil)
	c := openHealthy(t, s.MustUp())
	for _, node := range c.Nodes() {
		require.NoError(t, s.Docker.Kill(t.Context(), node.Container, "KILL"))
		_, err := s.Docker.Run(t.Context(),
			&container.Config{Image: testimage.Reference(), Entrypoint: []string{"sh", "-c", "rm -r /data/*"}},
			&container.HostConfig{Binds: []string{node.Container + topology.VolumeSuffix + ":/data"}})
		require.NoError(t, err)
	}
	for _, node := range c.Nodes() {
		require.NoError(t, s.Docker.Start(t.Context(), node.Container))
	}
	for _, node := range c.Nodes() {
		condition := plan.Condition{Predicate: plan.BootstrapAllowed, Node: plan.NodeName(node.NodeName)}
		require.NoError(t, wait.Within(t.Context(), livetest.RecoveryTimeout, time.Second, "the node to wait",
			func(ctx context.Context) error {
				log, err := s.Docker.Logs(ctx, node.Container, 20)
				if err == nil && !strings.Contains(log, condition.String()) {
					return errors.New(log)
				}
				return err
			}))
	}

	_, err := s.Up(t.Context())
	require.ErrorContains(t, err, "would form a new, empty cluster")
	output, err := s.Warren("up", "--lost").CombinedOutput()
	require.NoError(t, err, "%s", output)
	requireHealthy(t, c)
	s.UpExpectingNoChanges()
}
