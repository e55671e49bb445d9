package hosts

import (
	"context"
	"fmt"

	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/topology"
)

// Load copies images from the machine's own engine to those of all hosts.
func (l *Lab) Load(ctx context.Context, images ...string) error {
	own, err := engine.Connect(topology.Host{})
	if err != nil {
		return err
	}
	defer own.Close()
	return parallel.Each(l.Hosts, func(h Host) error {
		docker, err := engine.Connect(topology.Host{Engine: h.Engine})
		if err != nil {
			return err
		}
		defer docker.Close()
		if _, _, err := own.CopyImages(ctx, docker, images...); err != nil {
			return fmt.Errorf("copy images to host %s: %w", h.Name, err)
		}
		return nil
	})
}
