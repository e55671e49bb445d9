package hosts

import (
	"context"
	"fmt"

	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/topology"
)

// Load copies images from the machine's own Docker engine to every host of the lab.
func (l *Lab) Load(ctx context.Context, images ...string) error {
	local, err := engine.Connect(topology.Host{})
	if err != nil {
		return err
	}
	defer local.Close()
	return parallel.Each(l.Hosts, func(h Host) error {
		docker, err := engine.Connect(topology.Host{Engine: h.Engine})
		if err != nil {
			return err
		}
		defer docker.Close()
		if _, _, err := local.CopyImages(ctx, docker, images...); err != nil {
			return fmt.Errorf("copying images to host %s: %w", h.Name, err)
		}
		return nil
	})
}
