package preflight

import (
	"context"
	"fmt"

	cerrdefs "github.com/containerd/errdefs"

	"warren/internal/engine"
	"warren/topology"
)

// AbandonFormation ends the formation of an earlier deployment that was interrupted. Otherwise it might
// remove nodes that this deployment adds. A formation that has done its work only watches, and is left alone.
func (f *LiveState) AbandonFormation(ctx context.Context, docker engine.Group, cluster *topology.Cluster) error {
	c := f.Containers[Place{cluster.FormationHostName(), cluster.FormationContainerName()}]
	if !c.Working {
		return nil
	}
	err := docker.On(cluster.FormationHostName()).Kill(ctx, c.ID, "KILL")
	if err != nil && !cerrdefs.IsNotFound(err) && !cerrdefs.IsConflict(err) {
		// a conflict: it does not run any more
		return fmt.Errorf("end the formation of an earlier deployment: %w", err)
	}
	return nil
}
