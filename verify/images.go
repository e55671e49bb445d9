package verify

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"warren/images"
	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault"
)

// missingImages returns the images that the faults need, and that the stack's engines do not have.
func missingImages(c *cluster.Cluster, faults []fault.Fault) []string {
	var names []string
	for _, f := range faults {
		missing, isMissing := errors.AsType[fault.MissingImageError](f.Available(c))
		if isMissing && !slices.Contains(names, missing.Image) {
			names = append(names, missing.Image)
		}
	}
	return names
}

// obtainImages builds images on this machine's engine, and copies them to the stack's other engines.
func obtainImages(ctx context.Context, c *cluster.Cluster, names []string, out io.Writer) error {
	local, err := engine.Connect(topology.Host{})
	if err != nil {
		return err
	}
	defer local.Close()
	if err := images.Build(ctx, local, names, out); err != nil {
		return err
	}
	return parallel.Each(c.Engines(), func(docker *engine.Client) error {
		if _, _, err := local.CopyImages(ctx, docker, names...); err != nil {
			return fmt.Errorf("copying to the engine at %s: %w", docker.DaemonHost(), err)
		}
		return nil
	})
}
