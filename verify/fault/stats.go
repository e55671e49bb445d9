package fault

import (
	"context"
	"fmt"

	"github.com/moby/moby/api/types/container"

	"warren/operate/cluster"
)

// ContainerStats is what a container uses right now, as the engine counts it.
func ContainerStats(ctx context.Context, c *cluster.Cluster, name string) (container.StatsResponse, error) {
	stats, err := c.DockerOf(name).Stats(ctx, name)
	if err != nil {
		return stats, fmt.Errorf("ask what container %s uses: %w", name, err)
	}
	return stats, nil
}
